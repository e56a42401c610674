//! Tells the server whether replicas were removed since it has last erased their entries from the files of the Raft log.
//!
//! Always holds: a removal is recorded in the batch that cleans the replica's log, also by earlier programs. So no crash hides one.

use base::ReplicaId;
use bytes::Bytes;
use storage::LogBatch;

use super::HostOf;
use crate::machine::StateMachine;
use crate::open::REMOVED_KEY;

/// The key among the node's values in the Raft log with the last removed replica that an erasure has covered.
const ERASED_KEY: &str = "erased";

impl<S: StateMachine, C: StateMachine> HostOf<S, C> {
    /// The replica that was removed last, unless its erasure is recorded.
    pub fn unerased_removal(&self) -> storage::Result<Option<ReplicaId>> {
        let last_of = |key| -> storage::Result<Option<ReplicaId>> {
            let ids = self.inner.context.options.raft_log.node_value(key)?.unwrap_or_default();
            Ok(ids.last_chunk().map(|id| ReplicaId(u64::from_be_bytes(*id))))
        };
        let (removed, erased) = (last_of(REMOVED_KEY)?, last_of(ERASED_KEY)?);
        Ok(removed.filter(|_| removed != erased))
    }

    /// Records that this replica is erased, and all that were removed before it.
    pub async fn note_erased(&self, replica: ReplicaId) -> base::Result<()> {
        let node = vec![(ERASED_KEY.to_owned(), Bytes::copy_from_slice(&replica.get().to_be_bytes()))];
        let written = self.inner.context.write_log(LogBatch { replicas: Vec::new(), node }).await;
        written.map_err(|fault| self.fail(fault))
    }
}
