//! Whether this node's replica of a group leads, and the refusals that other nodes get if it does not.
//!
//! Always holds: a refusal names the leader's node if this node knows it.

use base::{Code, Error, LogIndex, NodeId, Result, ShardId};
use replica::{ReplicaHandle, StateMachine};

use super::Cluster;
use crate::peer::{Behind, PeerFailure};

impl Cluster {
    /// The node of a shard's primary: according to this node's replica, or else to other nodes.
    pub fn known_primary(&self, shard: ShardId) -> Option<NodeId> {
        let here = self.host.with_shard(shard, |replica| replica.leader_node());
        here.unwrap_or_else(|| self.reported_primaries.lock().get(&shard).copied())
    }

    /// Fails as stale if this node's replica does not lead.
    pub fn check_leads<M: StateMachine>(&self, replica: &ReplicaHandle<M>) -> Result<(), PeerFailure> {
        if self.is_here(replica) {
            return Ok(());
        }
        let error = Error::new(
            Code::NOT_WRITABLE_PRIMARY,
            format!(
                "the replica of {} on {} is not the primary",
                replica.shard(),
                self.catalog_copy().name_of(self.node)
            ),
        );
        Err(refused(replica, self.node, error))
    }

    /// An index that covers everything the shard has committed. Fails as stale if this node's replica does not lead.
    pub async fn shard_index_here(&self, shard: ShardId) -> Result<LogIndex, PeerFailure> {
        let replica = self.host.shard(shard).ok_or_else(|| not_here(shard))?;
        let index = self.committed_index(&replica).await?;
        // The caller waits until another replica has applied this index.
        replica.announce_commit();
        Ok(index)
    }

    /// An index that covers everything committed before the call: the read waits until this replica has applied it.
    /// Fails as stale if the replica does not lead.
    pub async fn committed_index<M: StateMachine>(
        &self,
        replica: &ReplicaHandle<M>,
    ) -> Result<LogIndex, PeerFailure> {
        self.check_leads(replica)?;
        // No client reads this replica, so it is not counted as a read.
        replica.read_internal().await.map_err(|error| refused(replica, self.node, error))?;
        Ok(replica.applied_index())
    }
}

/// The refusal for a shard without a replica on this node.
pub fn not_here(shard: ShardId) -> PeerFailure {
    let error = Error::new(Code::STALE_CONFIG, format!("{shard} has no replica here"));
    PeerFailure::Refused { error, primary: None }
}

/// Refuses a read if the replica is staler than the client allows.
pub fn check_fresh<M: StateMachine>(
    replica: &ReplicaHandle<M>,
    behind: &Behind,
    own: NodeId,
) -> Result<(), PeerFailure> {
    let Some(limit_ms) = behind.staleness_ms_max else { return Ok(()) };
    let staleness_ms = replica.staleness().as_millis();
    if staleness_ms <= u128::from(limit_ms) {
        return Ok(());
    }
    let message = format!(
        "a replica of {} is {staleness_ms} ms behind, and {limit_ms} ms are allowed",
        replica.shard()
    );
    Err(refused(replica, own, Error::new(Code::STALE_CONFIG, message)))
}

/// A refusal that names the primary's node, if this node knows that it is another one.
pub fn refused<M: StateMachine>(replica: &ReplicaHandle<M>, own: NodeId, error: Error) -> PeerFailure {
    // A stopping node may or may not have executed the operation. In both cases the caller retries on another node.
    let error = match error.code {
        Code::SHUTDOWN_IN_PROGRESS | Code::INTERRUPTED_AT_SHUTDOWN => {
            Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, error.message)
        }
        _ => error,
    };
    PeerFailure::Refused { error, primary: replica.leader_node().filter(|node| *node != own) }
}
