//! Lets a session that keeps losing documents lock them before its next snapshot (`docs/decisions/072-locks-for-progress.md`).
//!
//! Always holds: a session takes these locks in the order of shards and keys, so those who wait cannot form a cycle.

use std::collections::{BTreeSet, VecDeque};

use base::{Result, ShardId, Timestamp};
use bytes::Bytes;
use cluster::OperationContext;
use cluster::resolve::ShardRef;
use parking_lot::Mutex;
use query::transaction::TransactionId;

use super::Participant;

/// Most losses that a node remembers, and the longest key.
const LOSSES_MAX: usize = 1_024;
const KEY_BYTES_MAX: usize = 1_024;

/// The documents that transactions have lost at this node's primaries, oldest first.
#[derive(Default)]
pub(super) struct LostDocuments(Mutex<VecDeque<(TransactionId, ShardId, Bytes)>>);

impl LostDocuments {
    pub(super) fn note(&self, loser: TransactionId, shard: ShardId, key: &Bytes) {
        if key.len() <= KEY_BYTES_MAX {
            let mut losses = self.0.lock();
            if losses.len() == LOSSES_MAX {
                losses.pop_front();
            }
            // The key may be a part of a large buffer.
            losses.push_back((loser, shard, Bytes::copy_from_slice(key)));
        }
    }

    pub(super) fn forget(&self, loser: TransactionId) {
        self.0.lock().retain(|(id, ..)| *id != loser);
    }

    /// What a session has lost in a shard, from its transaction `first` on.
    fn since(&self, first: TransactionId, shard: ShardId) -> BTreeSet<Bytes> {
        let is_later = |id: &TransactionId| id.session == first.session && id.number >= first.number;
        let losses = self.0.lock();
        losses
            .iter()
            .filter(|(id, of, _)| *of == shard && is_later(id))
            .map(|(.., key)| key.clone())
            .collect()
    }
}

impl Participant {
    /// Executes `Operation::LockLost`.
    pub(crate) async fn lock_lost(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        first: i64,
    ) -> Result<()> {
        let shard = shard_ref.shard;
        let Some(owner) = cx.at.writes().and_then(|writes| writes.owner()) else { return Ok(()) };
        let keys = Vec::from_iter(self.losses.since(TransactionId { number: first, ..owner.id }, shard));
        if keys.is_empty() {
            return Ok(());
        }
        for key in &keys {
            self.open.lock_in_line(cx, owner, shard, key).await?;
        }
        // The snapshot must have what was on its way before the locks.
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        self.await_writes(&replica, shard, &keys).await?;
        self.read_after_prepared(cx, shard_ref, Timestamp::default(), &keys).await.map(drop)
    }
}
