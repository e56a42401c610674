//! Whether another cluster lists this node's address as that of a member.
//!
//! `server` decides and stores that, and `other_cluster` turns the clients away.

use base::Result;

/// Why such a node refuses its clients.
pub(crate) const CLAIM_REASON: &str = "another cluster lists the address of this node as that of a member";
/// The ways on.
pub const CLAIM_ADVICE: &str = "If this node should be that member, stop it, mount its volume or move its data directory away, \
    and start it again; 'psdb start --read-only' reads what was written here. If the other cluster is mistaken, run \
    'psdb node keep-address' on this node";

/// See the module's comment.
pub trait AddressClaim: std::fmt::Debug + Send + Sync + 'static {
    /// Whether there is a claim on which no operator has decided. It is asked for every command.
    fn is_open(&self) -> bool;

    /// Rejects the open claims, durably, and returns the ids of their clusters.
    fn reject(&self) -> Result<Vec<String>>;
}
