//! What the server or the simulator provides to the roles of a node.

use std::sync::Arc;

use base::{Entropy, MemoryBudget, NodeId, SpillArea};
use replica::spawn::Spawner;

use crate::Host;
use crate::peer::Peers;

/// The parts of a node that all roles use.
pub struct RouterOptions {
    /// This node.
    pub node: NodeId,
    /// The random name that only the nodes of its cluster have.
    pub cluster_id: String,
    /// The replicas of this node, including one of the catalog, and its clock.
    pub host: Arc<Host>,
    /// The connections to other nodes.
    pub peers: Arc<dyn Peers>,
    /// Describes this process, for the status of the cluster.
    pub describe: Arc<dyn Fn() -> bson::Document + Send + Sync>,
    /// Randomness, for UUIDs and cursor ids.
    pub entropy: Arc<dyn Entropy>,
    /// Runs index builds and other background tasks.
    pub spawner: Arc<dyn Spawner>,
    /// The memory for this node's clients.
    pub memory: MemoryBudget,
    /// Where pipelines put what exceeds the memory of their stages. Without it, they fail.
    pub spill: Option<&'static dyn SpillArea>,
    /// The segments of search indexes ([`super::search_indexes::open_segments`]).
    pub segments: Arc<segments::Segments>,
}
