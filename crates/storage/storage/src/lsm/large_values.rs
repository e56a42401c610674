//! Remembers which shards have large values, because an operation on one of them can take much memory.
//!
//! Invariant: it knows what was written or read since the store was opened. Without large values, it takes no lock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use base::ShardId;
use parking_lot::RwLock;

/// Smaller values are not noted.
const LARGE_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct LargeValues {
    has_any: AtomicBool,
    largest: RwLock<BTreeMap<ShardId, usize>>,
}

impl LargeValues {
    #[inline]
    pub(super) fn note(&self, shard: ShardId, bytes: usize) {
        if bytes >= LARGE_BYTES && bytes > self.largest(shard) {
            self.largest.write().entry(shard).and_modify(|known| *known = bytes.max(*known)).or_insert(bytes);
            self.has_any.store(true, Ordering::Release);
        }
    }

    pub(super) fn largest(&self, shard: ShardId) -> usize {
        match self.has_any.load(Ordering::Acquire) {
            true => self.largest.read().get(&shard).copied().unwrap_or(0),
            false => 0,
        }
    }
}
