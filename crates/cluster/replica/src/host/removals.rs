//! Tells the server what the files of the Raft log still have of removed replicas and histories.
//!
//! Always holds: a removal is recorded in the batch that cleans the replica's log, also by earlier programs. So no crash hides one.

use std::collections::BTreeSet;

use base::{ReplicaId, ShardId, Timestamp};
use bytes::Bytes;
use storage::LogBatch;

use super::HostOf;
use crate::entry::time_of;
use crate::machine::StateMachine;
use crate::open::REMOVED_KEY;

/// The key among the node's values in the Raft log with the last removed replica that an erasure has covered.
const ERASED_KEY: &str = "erased";
/// The key with the requests to erase removed histories that the node has carried out.
const ERASED_HISTORIES_KEY: &str = "erased histories";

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

    /// What [`HostOf::note_erased_histories`] has last recorded.
    pub fn erased_histories(&self) -> storage::Result<Bytes> {
        Ok(self.inner.context.options.raft_log.node_value(ERASED_HISTORIES_KEY)?.unwrap_or_default())
    }

    /// Records which removed histories the files of this node no longer have.
    pub async fn note_erased_histories(&self, requests: Bytes) -> base::Result<()> {
        self.write_node_value(ERASED_HISTORIES_KEY, requests).await
    }

    /// Lets the store flush now, so that the logs can drop all applied entries.
    pub fn want_flush(&self) {
        self.inner.context.flush_wanted.notify_one();
    }

    /// Whether the log of one of these shards still has a write of this time, or an older one. Blocks on disk.
    pub fn has_entry_until(&self, shards: &BTreeSet<ShardId>, time: Timestamp) -> storage::Result<bool> {
        let log = &self.inner.context.options.raft_log;
        let witnesses = shards.iter().filter_map(|shard| Some(self.witness(*shard)?.replica));
        for replica in shards.iter().filter_map(|shard| Some(self.shard(*shard)?.replica())).chain(witnesses)
        {
            let Some((mut index, last)) = log.bounds(replica)? else { continue };
            let mut oldest = None;
            while oldest.is_none() && index <= last {
                let entries = log.entries(replica, index, index.next(), 0)?;
                oldest =
                    entries.first().filter(|entry| entry.kind == 0).and_then(|entry| time_of(&entry.data));
                index = index.next();
            }
            if oldest.is_some_and(|oldest| oldest <= time) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Records that this replica is erased, and all that were removed before it.
    pub async fn note_erased(&self, replica: ReplicaId) -> base::Result<()> {
        self.write_node_value(ERASED_KEY, Bytes::copy_from_slice(&replica.get().to_be_bytes())).await
    }

    async fn write_node_value(&self, key: &str, value: Bytes) -> base::Result<()> {
        let node = vec![(key.to_owned(), value)];
        let written = self.inner.context.write_log(LogBatch { replicas: Vec::new(), node }).await;
        written.map_err(|fault| self.fail(fault))
    }
}
