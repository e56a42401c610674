//! The nodes of the cluster and the catalog's leader, as this node knows them without asking anybody.

use std::sync::Arc;

use base::{Code, Error, LogIndex, NodeId, ReplicaId, Result, Term};
use catalog::NodeRecord;

use super::Cluster;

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
    /// The state of the catalog's replica from which this was read: its applied index, and its leader.
    pub source: (LogIndex, Option<ReplicaId>),
}

impl Cluster {
    /// The address of this node for clients.
    pub fn host_name(&self) -> String {
        let catalog = self.catalog_copy();
        catalog.node(self.node).map_or_else(String::new, |node| node.facts.listen.clone())
    }

    /// See [`Members`].
    pub fn members(&self) -> Members {
        let replica = self.catalog_replica();
        // Read first, so that a change of what follows ends `members_changed` at once.
        let source = (replica.applied_index(), replica.leader());
        let (leader, term) = (replica.leader_node(), replica.term());
        let catalog = self.catalog_copy();
        let nodes = catalog.nodes().filter(|node| node.is_member()).cloned().collect();
        Members { cluster: catalog.cluster().name.clone(), own: self.node, nodes, leader, term, source }
    }

    /// Waits until the members may differ from `known`.
    pub async fn members_changed(&self, known: &Members) {
        let (applied, leader) = known.source;
        self.catalog_replica().changed(applied, leader).await;
    }

    /// The node of this name or client address. Ids are not accepted: they look like common names, so a repeated removal
    /// of `n2` would find the node with the id 2 when the node of this name is gone. Fails with `NodeNotFound` (74).
    pub async fn node_named(&self, name: &str) -> Result<NodeId> {
        let catalog = self.catalog_now().await?;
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
}
