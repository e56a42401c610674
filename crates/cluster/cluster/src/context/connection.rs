//! The number of a client's connection on other nodes than its own. The id of its node is in the upper bits, so that connections of
//! different nodes stay apart.

use base::NodeId;

const NUMBER_BITS: u32 = 40;

/// The number for a connection that a node has named. That node may itself work for another one.
pub fn of_node(sender: NodeId, connection: u64) -> u64 {
    let (node, number) = origin(sender, connection);
    (u64::from(node.get()) << NUMBER_BITS) | number
}

/// The node of a connection that has this number `here`, and its number there.
pub fn origin(here: NodeId, connection: u64) -> (NodeId, u64) {
    match (connection >> NUMBER_BITS).try_into() {
        Ok(0) | Err(_) => (here, connection),
        Ok(node) => (NodeId(node), connection & ((1 << NUMBER_BITS) - 1)),
    }
}
