//! Lets the primary of a shard cache a transaction's writes, so that a statement carries only what is new.
//!
//! The router counts the changes of a transaction. Their number is the *version* of its writes. A reply tells which version the
//! primary has cached, and the next request has the keys that were changed since. Both sides give up what they know when they use it,
//! and get it back when the operation succeeds. So after any failure, the router sends everything.
//!
//! Always holds: one version of a transaction has one content. A primary caches only what it has received, never what it has evaluated.

use std::collections::{BTreeMap, BTreeSet};

use base::{Reservation, ShardId};
use bytes::Bytes;
use query::layered::Changes;
use query::staged::Layer;

use super::message::{Caching, UniqueEntries};
use super::shard::{Content, KEY_OVERHEAD_BYTES};

/// The history may take this much more memory than the writes. Beyond that, it is cheaper to send everything again.
const HISTORY_EXTRA_BYTES: usize = 64 * 1024;

/// Changed keys, for each shard.
pub(super) type ChangedKeys = BTreeMap<ShardId, BTreeSet<Bytes>>;

/// The router's side: the versions that primaries have cached, and what was changed since.
#[derive(Default)]
pub(super) struct History {
    version: u64,
    /// The latest changes. `None` until a primary is asked to cache something.
    keys: Option<Vec<(ShardId, Bytes)>>,
    bytes: usize,
    cached: BTreeMap<ShardId, u64>,
}

impl History {
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, shard: ShardId, key: &Bytes) {
        self.version += 1;
        if let Some(keys) = &mut self.keys {
            keys.push((shard, key.clone()));
            self.bytes += size_of::<(ShardId, Bytes)>() + key.len();
        }
    }

    /// Begins a version that no earlier one leads to, because changes were removed.
    pub(super) fn restart(&mut self) {
        *self = History { version: self.version + 1, ..History::default() };
    }

    /// Keeps the history in proportion to writes of this size.
    pub(super) fn limit(&mut self, written_bytes: usize) {
        if self.bytes > written_bytes + HISTORY_EXTRA_BYTES {
            self.restart();
        }
    }

    pub(super) fn note_cached(&mut self, shard: ShardId, version: u64) {
        self.cached.insert(shard, version);
    }

    /// How a shard's primary gets to this version, and the keys that it lacks for that, unless it needs all. `None` for the version
    /// of a cursor that is older than the cached one.
    pub(super) fn update_for(
        &mut self,
        shard: ShardId,
        version: u64,
    ) -> Option<(Caching, Option<ChangedKeys>)> {
        if self.cached.get(&shard).is_some_and(|cached| *cached > version) {
            return None;
        }
        let keys = self.keys.get_or_insert_default();
        let position = |version: u64| keys.len().checked_sub(usize::try_from(self.version - version).ok()?);
        let known = self.cached.remove(&shard).and_then(|since| {
            let mut changed = ChangedKeys::new();
            for (shard, key) in keys.get(position(since)?..position(version)?)? {
                changed.entry(*shard).or_default().insert(key.clone());
            }
            Some((since, changed))
        });
        let (since, changed) = known.unzip();
        Some((Caching { since, version }, changed))
    }
}

/// The primary's side: what it has received for one shard.
pub struct CachedWrites {
    /// Which of the transaction's states they are.
    pub version: u64,
    pub(super) content: Content,
    pub(super) unique: ReceivedEntries,
    pub(super) memory: Reservation,
}

impl CachedWrites {
    /// The memory that they take.
    pub fn memory_bytes(&self) -> usize {
        self.memory.used()
    }
}

/// What a router has sent of the global unique indexes in other shards. The entries have no values.
#[derive(Default)]
pub(super) struct ReceivedEntries {
    pub(super) shards: BTreeMap<ShardId, (Changes, Option<Layer>)>,
    pub(super) bytes: usize,
}

impl ReceivedEntries {
    pub(super) fn add(&mut self, UniqueEntries { shard, added, removed, staged }: UniqueEntries) {
        let (entries, layer) = self.shards.entry(shard).or_default();
        *layer = staged;
        let added = added.into_iter().map(|key| (key, Some(Bytes::new())));
        for (key, value) in added.chain(removed.into_iter().map(|key| (key, None))) {
            let bytes = KEY_OVERHEAD_BYTES + key.len();
            self.bytes += if entries.insert(key, value).is_none() { bytes } else { 0 };
        }
    }
}
