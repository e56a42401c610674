//! Founds a cluster, adds nodes to it, and stores the facts that they report.
//!
//! `server` calls it for nodes that want to join, and for this node when it starts.

pub mod preview;
pub mod remove;
mod replace;

use std::sync::Arc;

use base::{Code, Error, NodeId, ReplicaId, Result};
use catalog::{Catalog, Command, NodeFacts, Reply};
use cluster::{Cluster, Host};
use futures::future::BoxFuture;
use replica::Membership;

use crate::primaries::Primaries;
use crate::status::Status;

/// The node that founds a cluster.
pub const FIRST_NODE: NodeId = NodeId(1);
/// The catalog's first replica.
const FIRST_REPLICA: ReplicaId = ReplicaId(1);

/// Founds a cluster on [`FIRST_NODE`] with the command `found`. Continues an attempt that was interrupted, and does
/// nothing if the cluster exists. On return, the cluster exists and is fsynced.
pub fn found_cluster<'a>(
    host: &'a Host,
    found: impl FnOnce() -> Command + Send + 'a,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let catalog = match host.catalog() {
            Some(catalog) => catalog,
            None => {
                let membership = Membership::sole_voter(FIRST_REPLICA, FIRST_NODE);
                host.create_catalog(FIRST_REPLICA, &membership, storage::KvBatch::default()).await?
            }
        };
        // After a crash, the state is empty until the Raft log is replayed, and another node may lead by then.
        catalog.applied(catalog.commit_index()).await;
        let exists = || catalog.state().nodes().next().is_some();
        if exists() {
            return Ok(());
        }
        // After the read, this node's copy of the catalog has the cluster.
        let founded = async {
            catalog.write(found()).await?;
            catalog.read().await
        };
        match founded.await {
            Err(_) if catalog.membership().nodes.len() > 1 && exists() => Ok(()),
            founded => founded.map(drop),
        }
    })
}

/// Changes which nodes belong to the cluster.
pub struct Nodes {
    cluster: Arc<Cluster>,
    primaries: Arc<Primaries>,
    status: Arc<Status>,
}

impl Nodes {
    pub(crate) fn new(cluster: &Arc<Cluster>, primaries: &Arc<Primaries>, status: &Arc<Status>) -> Nodes {
        Nodes { cluster: Arc::clone(cluster), primaries: Arc::clone(primaries), status: Arc::clone(status) }
    }

    /// Adds a node to the cluster. On return, the node's id is fsynced on a majority, and the returned catalog
    /// contains the node. The same token always gets the same node.
    pub async fn join_node(&self, token: String, facts: NodeFacts) -> Result<(NodeId, Arc<Catalog>)> {
        self.add_node(Command::JoinNode { token, facts }).await
    }

    /// Adds a node with the command `JoinNode` or `JoinInvited`. Fails with `HostUnreachable` while the node would replace
    /// a member that a shard cannot do without.
    pub async fn add_node(&self, join: Command) -> Result<(NodeId, Arc<Catalog>)> {
        self.check_replaceable(&join).await?;
        self.record_join(join).await
    }

    async fn record_join(&self, join: Command) -> Result<(NodeId, Arc<Catalog>)> {
        let Reply::Node(node) = self.cluster.catalog.change(join).await? else {
            return Err(Error::new(Code::INTERNAL_ERROR, "the catalog sent an unexpected reply to a join"));
        };
        let catalog = self.cluster.catalog.now().await?;
        self.cluster.unreconciled.notify_one();
        Ok((node.id, catalog))
    }

    /// Stores this node's facts in the catalog, if they have changed. A node that was started without a name keeps the one it has.
    pub async fn renew_node(&self, facts: NodeFacts) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
        if catalog.node(self.cluster.node).is_some_and(|node| node.is_silent) {
            // The catalog's leader would notice it only at its next look.
            self.cluster
                .catalog
                .change(Command::MarkSilent { node: self.cluster.node, is_silent: false })
                .await?;
        }
        let known = catalog.node(self.cluster.node).map(|node| node.facts.clone());
        let mut facts = facts.at_version(catalog.cluster().version);
        if let Some(known) = known.as_ref().filter(|known| known.is_named() && !facts.is_named()) {
            facts.name.clone_from(&known.name);
        }
        match known {
            Some(known) if known == facts => Ok(()),
            _ => self
                .cluster
                .catalog
                .change(Command::RenewNode { node: self.cluster.node, facts })
                .await
                .map(drop),
        }
    }
}
