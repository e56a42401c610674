//! The answers of all nodes to one question (`ClusterClients::survey`), for the commands that monitor the cluster.
//!
//! These commands matter most while nodes are down. Always holds: a survey uses this node's copy of the catalog and needs no
//! quorum. It does not wait for nodes without a connection, waits only briefly for others, and names those that are silent.

use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use bson::Document;
use catalog::{Catalog, NodeRecord};

use crate::peer::PeerReply;

/// How long a node may take to answer. A busy node is not down, and the connection to one that hangs ends earlier.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest pause between two surveys that clients are advised to make, and the pause for each node that is asked.
const REFRESH_MIN: Duration = Duration::from_secs(2);
const REFRESH_PER_NODE: Duration = Duration::from_millis(100);

/// A node's reply, or why there is none.
pub type NodeReply = std::result::Result<PeerReply, String>;

/// The answers of the nodes.
#[derive(Debug, Default)]
pub struct Survey {
    /// The nodes that have answered.
    pub answers: Vec<NodeAnswer>,
    /// `{node, reason}` for each other node.
    pub silent: Vec<Document>,
}

/// The answer of one node.
#[derive(Debug)]
pub struct NodeAnswer {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// What it has listed.
    pub documents: Vec<Document>,
}

/// `refreshMs`: how long a client should wait before it repeats a command, so that watching a cluster costs its nodes little.
/// `extra` is the pause for work that does not depend on the number of nodes.
pub fn refresh_ms(nodes: usize, extra: Duration) -> i64 {
    let pause = REFRESH_PER_NODE.mul_f64(nodes as f64) + extra;
    i64::try_from(pause.max(REFRESH_MIN).as_millis()).unwrap_or(i64::MAX)
}

/// The nodes of the cluster.
pub fn members(catalog: &Catalog) -> Vec<&Arc<NodeRecord>> {
    catalog.nodes().filter(|node| node.is_member()).collect()
}

/// Why a node has not sent the expected reply.
pub fn reason(reply: NodeReply) -> String {
    reply.err().unwrap_or_else(|| "it sent an unexpected reply".to_owned())
}
