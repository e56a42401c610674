//! Membership of nodes in the cluster, for `server` and for tests: joining, the facts that a node reports about
//! itself, and removal by node id.

use std::sync::Arc;

use base::versions::Versions;
use base::{NodeId, Result};
use catalog::{Catalog, Command, NodeFacts};
use futures::future::BoxFuture;

use crate::{CopyCounts, NodeProgress, OperationContext, Router};

impl Router {
    /// Adds a node to the cluster. On return, the node's id is fsynced on a majority, and the returned catalog
    /// contains the node. The same token always gets the same node.
    pub fn join_node(
        &self,
        token: String,
        facts: NodeFacts,
    ) -> BoxFuture<'_, Result<(NodeId, Arc<Catalog>)>> {
        Box::pin(self.controller.nodes.join_node(token, facts))
    }

    /// The same for a node with an invitation, whose secret has this hash. Fails with `Unauthorized` if the invitation is
    /// not valid at the time `now_ms`, in milliseconds since 1970.
    pub fn join_invited_node(
        &self,
        token: String,
        facts: NodeFacts,
        secret_hash: Vec<u8>,
        now_ms: i64,
    ) -> BoxFuture<'_, Result<(NodeId, Arc<Catalog>)>> {
        let secret_hash = bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: secret_hash };
        Box::pin(self.controller.nodes.add_node(Command::JoinInvited { token, facts, secret_hash, now_ms }))
    }

    /// Adds a node in place of `former`, or of the node that has replaced it. The new node has the same name and no data.
    /// Fails with `ConflictingOperationInProgress` if a process runs as that node, with `NodeNotFound` if it was removed, and
    /// with `HostUnreachable` while one of its groups has no majority on other nodes.
    pub fn replace_node(
        &self,
        former: NodeId,
        token: String,
        facts: NodeFacts,
    ) -> BoxFuture<'_, Result<(NodeId, Arc<Catalog>)>> {
        Box::pin(self.controller.nodes.replace_node(former, token, facts))
    }

    /// Stores this node's facts in the catalog, if they have changed.
    pub fn renew_node(&self, facts: NodeFacts) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.controller.nodes.renew_node(facts))
    }

    /// Fails with `InvalidOptions` if the cluster's name is not `wanted`.
    pub fn check_cluster_name(&self, wanted: &str) -> Result<()> {
        self.cluster.roster.check_cluster_name(wanted)
    }

    /// Fails with `InvalidOptions` if a node with these versions cannot take part in the cluster.
    pub fn check_version(&self, versions: Versions) -> Result<()> {
        self.cluster.catalog.copy().gate().check_supports(versions)
    }

    /// Fails with the reason if this node reaches nothing that it could serve to clients.
    pub fn readiness(&self) -> Result<(), &'static str> {
        self.controller.monitor.readiness()
    }

    /// Reports several times a second why clients should leave this node, or that they need not. Does not end.
    pub fn watch_impairment<'a>(
        &'a self,
        report: &'a (dyn Fn(Option<&'static str>) + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.controller.monitor.watch_impairment(report))
    }

    /// Whether this node's disk hangs, while those of a majority work.
    pub fn has_hung_disk(&self) -> bool {
        self.controller.monitor.has_hung_disk()
    }

    /// Waits briefly while this node lacks the memory for the copies of so many bytes.
    pub async fn await_memory(&self, bytes: usize) {
        self.cluster.large_documents.await_memory(bytes).await;
    }

    /// The name of a node, as this node's copy of the catalog has it.
    pub fn node_name(&self, node: NodeId) -> Option<String> {
        self.cluster.roster.node_name(node)
    }

    /// Starts to move a node's replicas to other nodes, and returns before they have moved. Fails with `NodeNotFound`
    /// (74), and with `IllegalOperation` (20) if there are too few other nodes.
    pub fn drain_node(&self, node: NodeId) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.controller.nodes.drain_nodes(vec![node]))
    }

    /// Cancels the drain of a node. Fails with `NodeNotFound`.
    pub fn cancel_drain(&self, node: NodeId) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.controller.nodes.cancel_drain(node))
    }

    /// Removes an empty or dead node from the cluster. On return, it belongs to no group and may be switched off.
    /// Fails with `NodeNotFound`; with `IllegalOperation` if it holds replicas that others need, or if it is this
    /// node; and with `ConflictingOperationInProgress` (117) until another node has taken over its vote in the
    /// catalog.
    pub fn remove_node<'a>(&'a self, cx: &'a OperationContext, node: NodeId) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.controller.nodes.remove_node(cx, node, false))
    }

    /// The progress of a node's removal. Fails with `NodeNotFound` if the node never existed.
    pub fn node_progress(&self, node: NodeId) -> BoxFuture<'_, Result<NodeProgress>> {
        Box::pin(self.controller.nodes.node_progress(node))
    }

    /// What this node has copied for reshards since it started.
    pub fn copy_counts(&self) -> &CopyCounts {
        self.controller.reshard_copies.counts()
    }
}
