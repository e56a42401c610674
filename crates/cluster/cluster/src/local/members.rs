//! The nodes of the cluster and the catalog's leader, as this node knows them, and questions to those nodes.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, LogIndex, NodeId, ReplicaId, Result, Term};
use catalog::{Catalog, NodeRecord};
use futures::future::{BoxFuture, join_all};

use super::catalog::CatalogClient;
use super::options::RouterOptions;
use super::survey::{ANSWER_TIMEOUT, NodeReply};
use crate::OperationContext;
use crate::peer::{PeerFailure, PeerRequest, Peers};

/// How long a write concern waits for a node of the configuration file to join.
const JOIN_WAIT: Duration = Duration::from_secs(30);

/// The nodes of the cluster at one moment.
#[derive(Clone, Debug)]
pub struct Members {
    /// The name of the cluster.
    pub cluster: String,
    /// This node.
    pub own: NodeId,
    /// All members. A node that has just joined may not be among them yet.
    pub nodes: Vec<Arc<NodeRecord>>,
    /// The node of the catalog's leader.
    pub leader: Option<NodeId>,
    /// The term of the catalog's group. Each new leader has a higher one.
    pub term: Term,
    /// If this node is the established leader: a number that no later leader falls below, not even one of another cluster.
    pub election: Option<u64>,
    /// The state of the catalog's replica from which this was read: its applied index, and its leader.
    pub source: (LogIndex, Option<ReplicaId>),
}

/// Lists the nodes of the cluster, and sends questions to them.
pub struct Roster {
    node: NodeId,
    peers: Arc<dyn Peers>,
    catalog: Arc<CatalogClient>,
}

impl Roster {
    pub(super) fn new(options: &RouterOptions, catalog: Arc<CatalogClient>) -> Roster {
        Roster { node: options.node, peers: Arc::clone(&options.peers), catalog }
    }

    /// The address of this node for clients.
    pub fn host_name(&self) -> String {
        let catalog = self.catalog.copy();
        catalog.node(self.node).map_or_else(String::new, |node| node.facts.listen.clone())
    }

    /// See [`Members`].
    pub fn members(&self) -> Members {
        let replica = self.catalog.replica();
        // Read first, so that a change of what follows ends `members_changed` at once.
        let source = (replica.applied_index(), replica.leader());
        let (leader, term) = (replica.leader_node(), replica.term());
        let catalog = self.catalog.copy();
        let nodes = catalog.nodes().filter(|node| node.is_member()).cloned().collect();
        let election = match catalog.has(base::versions::Feature::ElectionTimes) {
            true => replica.elected_at(term).map(base::Timestamp::to_u64),
            // Drivers would take a leader of an earlier release for outdated, once they have seen a time.
            false => Some(term.get()),
        };
        let election = election.filter(|_| leader == Some(self.node));
        Members {
            cluster: catalog.cluster().name.clone(),
            own: self.node,
            nodes,
            leader,
            term,
            election,
            source,
        }
    }

    /// Waits until the members may differ from `known`.
    pub async fn members_changed(&self, known: &Members) {
        let (applied, leader) = known.source;
        self.catalog.replica().changed(applied, leader).await;
    }

    /// The members of the cluster without this node.
    pub fn other_members(&self) -> Vec<NodeId> {
        let catalog = self.catalog.copy();
        catalog.nodes().filter(|node| node.is_member() && node.id != self.node).map(|node| node.id).collect()
    }

    /// Whether a node is another one, to which this node has no connection.
    pub fn is_disconnected(&self, node: NodeId) -> bool {
        node != self.node && self.peers.outage(node).is_some()
    }

    /// The name of a node, as this node's copy of the catalog has it.
    pub fn node_name(&self, node: NodeId) -> Option<String> {
        self.catalog.copy().node(node).map(|node| node.facts.name.clone())
    }

    /// The node of this name or client address. Ids are not accepted: they look like common names, so a repeated removal
    /// of `n2` would find the node with the id 2 when the node of this name is gone. Fails with `NodeNotFound` (74).
    pub async fn node_named(&self, name: &str) -> Result<NodeId> {
        let catalog = self.catalog.now().await?;
        let mut members = catalog.nodes().filter(|node| node.is_member());
        let found = members.find(|node| node.facts.name == name || node.facts.listen == name);
        found.map(|node| node.id).ok_or_else(|| {
            let mut message = format!("the cluster has no node named '{name}'");
            if let Some(node) = catalog.nodes().find(|node| node.is_member() && node.id.to_string() == name) {
                message.push_str(&format!("; {name} is the id of the node named '{}'", node.facts.name));
            }
            Error::new(Code::NODE_NOT_FOUND, message)
        })
    }

    /// Fails with `InvalidOptions` if the cluster's name is not `wanted`.
    pub fn check_cluster_name(&self, wanted: &str) -> Result<()> {
        let catalog = self.catalog.copy();
        let name = &catalog.cluster().name;
        if name == wanted {
            return Ok(());
        }
        let message = format!("this node belongs to the cluster '{name}', not to '{wanted}'");
        Err(Error::new(Code::INVALID_OPTIONS, message))
    }

    /// The number of nodes that each document is on, according to this node's copy of the catalog.
    pub fn copies_max(&self) -> usize {
        let catalog = self.catalog.copy();
        let factor = usize::try_from(catalog.cluster().replication_factor).unwrap_or(usize::MAX);
        catalog.nodes().filter(|node| node.facts.storage && node.is_member()).count().min(factor)
    }

    /// Waits until each document can be on `copies` nodes, if nodes that the operator has `listed` have yet to join. Gives up after
    /// [`JOIN_WAIT`], because such a node may never start.
    pub async fn await_listed_nodes(&self, cx: &OperationContext, copies: usize, listed: usize) {
        let is_settled = |catalog: &Catalog| {
            let factor = usize::try_from(catalog.cluster().replication_factor).unwrap_or(usize::MAX);
            let may_grow = copies <= factor.min(listed) && catalog.nodes().count() < listed;
            (!may_grow || self.copies_max() >= copies).then_some(())
        };
        // The caller reports the write concern that is still not possible.
        let _ = tokio::time::timeout(JOIN_WAIT, self.catalog.wait_for(cx, is_settled)).await;
    }

    /// The replies of these nodes, in their order. `here` makes that of this node.
    pub async fn ask_nodes<'a>(
        &'a self,
        nodes: &[&Arc<NodeRecord>],
        request: PeerRequest,
        here: BoxFuture<'a, NodeReply>,
    ) -> Vec<NodeReply> {
        let (mut here, mut asked) = (Some(here), Vec::new());
        for node in nodes {
            let own = here.take_if(|_| node.id == self.node);
            asked.push(
                own.unwrap_or_else(|| Box::pin(self.ask_within(node.id, request.clone(), ANSWER_TIMEOUT))),
            );
        }
        join_all(asked).await
    }

    /// The reply of another node. Does not wait for one without a connection.
    pub async fn ask_within(&self, node: NodeId, request: PeerRequest, timeout: Duration) -> NodeReply {
        if let Some(outage) = self.peers.outage(node) {
            return Err(outage.reason);
        }
        self.peers.call(node, request, timeout).await.map_err(|failure| match failure {
            PeerFailure::Unreachable(reason) | PeerFailure::Lost(reason) => reason,
            PeerFailure::Refused { error, .. } => error.message,
        })
    }
}
