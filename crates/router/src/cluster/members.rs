//! The nodes of the cluster and the catalog's leader, as this node knows them without asking anybody.

use std::sync::Arc;

use base::{LogIndex, NodeId, ReplicaId, Term};
use catalog::NodeRecord;

use super::Cluster;

/// The nodes of the cluster at one moment.
#[derive(Clone, Debug)]
pub struct Members {
    /// This node.
    pub own: NodeId,
    /// All members. A node that has just joined may not be among them yet.
    pub nodes: Vec<Arc<NodeRecord>>,
    /// The node of the catalog's leader.
    pub leader: Option<NodeId>,
    /// The term of the catalog's group. Each new leader has a higher one.
    pub term: Term,
    /// The state of the catalog's replica from which this was read: its applied index, and its leader.
    pub source: (LogIndex, Option<ReplicaId>),
}

impl Cluster {
    /// See [`Members`].
    pub(crate) fn members(&self) -> Members {
        let replica = self.catalog_replica();
        // Read first, so that a change of what follows ends `members_changed` at once.
        let source = (replica.applied_index(), replica.leader());
        let (leader, term) = (replica.leader_node(), replica.term());
        let nodes = self.catalog_copy().nodes().filter(|node| node.is_member()).cloned().collect();
        Members { own: self.node, nodes, leader, term, source }
    }

    /// Waits until the members may differ from `known`.
    pub(crate) async fn members_changed(&self, known: &Members) {
        let (applied, leader) = known.source;
        self.catalog_replica().changed(applied, leader).await;
    }
}
