//! Brings the Raft log under the current data key.
//!
//! 1. The values and entries of each replica are written again, unless a compaction has removed them.
//! 2. All that is live moves to new files, and the old ones are removed. They have dead entries, and would otherwise be recycled.
//!
//! Invariant: the entries of a replica are written again in one batch, because an entry replaces all later ones. Writers wait during both
//! steps, so each waits until compactions have made it short.

use std::sync::atomic::Ordering;

use base::ReplicaId;
use raft_engine::env::FileSystem;

use super::{EVICTION_REGION, EngineRaftLog, EntryIndexed, caught, items};
use crate::encryption::KeyId;
use crate::{Purpose, RaftLog, ReplicaWrites, Result};

/// The most that the first step writes for a replica, and the second for all.
const REPLICA_BYTES_MAX: u64 = 4 << 20;
const LIVE_BYTES_MAX: u64 = 64 << 20;
/// That grows with each attempt, because a node under load may never have so little.
const LIVE_BYTES_GROWTH: u64 = 1 << 20;
/// The fsyncs of one call.
const BATCHES_MAX: usize = 64;

impl<F: FileSystem + 'static> EngineRaftLog<F> {
    /// The size of its files, until a rewrite has replaced them all.
    pub fn outdated_bytes(&self) -> Result<u64> {
        if self.is_rewritten() { Ok(0) } else { self.files.stored_bytes() }
    }

    /// Does a part of the rewrite. Returns whether all files are under the current key. Until then, replicas should compact their logs.
    pub fn rewrite_outdated(&self) -> Result<bool> {
        if self.is_rewritten() {
            return Ok(true);
        }
        let (current, mut regions) = (self.keyring.current_id(), self.files.engine.raft_groups());
        let (mut batches, mut is_ready) = (0, true);
        regions.sort_unstable();
        for region in regions.into_iter().filter(|region| *region != EVICTION_REGION) {
            let _writing = self.writing.lock();
            self.files.check_poison()?;
            match self.outdated_items(region, current)? {
                Some(batch) if batch.is_empty() => {}
                Some(_) if batches == BATCHES_MAX => return Ok(false),
                Some(mut batch) => batches += self.files.append_between_purges(&mut batch).map(|()| 1)?,
                None => is_ready = false,
            }
        }
        let bytes_max =
            || LIVE_BYTES_MAX + LIVE_BYTES_GROWTH * self.rewrite_attempts.fetch_add(1, Ordering::Relaxed);
        let Some(bytes) = is_ready.then(|| self.live_bytes(bytes_max())).transpose()?.flatten() else {
            return Ok(false);
        };
        let (_space, _writing) = (self.budget.reserve(Purpose::Compaction, bytes)?, self.writing.lock());
        self.files.remove_torn()?;
        self.files.replace_files(None)?;
        self.rewrite_attempts.store(0, Ordering::Relaxed);
        *self.rewritten_with.lock() = current;
        Ok(true)
    }

    fn is_rewritten(&self) -> bool {
        *self.rewritten_with.lock() == self.keyring.current_id()
    }

    /// What a region has under other keys, encrypted anew. `None` if that is too much. The caller holds `writing`.
    fn outdated_items(&self, region: u64, current: Option<KeyId>) -> Result<Option<raft_engine::LogBatch>> {
        let (engine, replica) = (&self.files.engine, ReplicaId(region));
        let (mut batch, mut keys) = (raft_engine::LogBatch::default(), Vec::new());
        if let Some((first, last)) = self.bounds(replica)? {
            let oldest = self.files.read(|| {
                self.evict_cached_block()?;
                caught("reading", || engine.get_entry::<EntryIndexed>(region, first.get()))
            })?;
            if oldest.as_ref().and_then(items::key_of) != current {
                if self.entry_bytes(replica, last, REPLICA_BYTES_MAX)? > REPLICA_BYTES_MAX {
                    return Ok(None);
                }
                let writes = ReplicaWrites {
                    entries: self.entries(replica, first, last.next(), usize::MAX)?,
                    ..ReplicaWrites::default()
                };
                caught("writing", || items::add_writes(replica, writes, &self.keyring, &mut batch))?;
            }
        }
        caught("reading", || {
            engine.scan_raw_messages(region, None, None, false, |key, record| {
                keys.extend((KeyId::of_record(record) != current).then(|| key.to_vec()));
                true
            })
        })?;
        for key in keys {
            if let Some(value) = self.value(region, &key, "a value in the Raft log")? {
                caught("writing", || items::put_value(&mut batch, &self.keyring, (region, &key), &value))?;
            }
        }
        Ok(Some(batch))
    }
}
