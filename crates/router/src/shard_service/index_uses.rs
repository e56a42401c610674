//! Counts how often reads use each index, for `$indexStats`. It shows operators which indexes are not worth their cost.
//!
//! Each node counts for its own replicas since its process started. Reads of a single document by its `_id` are not
//! counted, so that they stay as fast as possible. Always holds: when `collMod` changes an index, its count begins anew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{CollectionId, HybridClock, IndexId, ShardId};
use catalog::IndexSpec;
use parking_lot::RwLock;
use query::plan::Access;

use super::ShardService;
use crate::cluster::resolve::live_indexes;
use crate::command::IndexUse;

/// A shard, an index of it, and how often the options of the index have been changed.
type Key = (ShardId, IndexId, u32);

/// See the module's comment.
pub(super) struct IndexUses {
    clock: Arc<HybridClock>,
    started_ms: i64,
    counters: RwLock<BTreeMap<Key, Arc<Counter>>>,
}

struct Counter {
    reads: AtomicU64,
    since_ms: i64,
}

impl Counter {
    fn add_read(&self) {
        self.reads.fetch_add(1, Ordering::Relaxed);
    }
}

impl IndexUses {
    /// Begins to count.
    pub(super) fn new(clock: Arc<HybridClock>) -> IndexUses {
        IndexUses { started_ms: clock.wall_ms(), clock, counters: RwLock::default() }
    }

    /// Counts a read of these shards.
    pub(super) fn count(&self, shards: impl Iterator<Item = ShardId>, access: &Access) {
        if access.scans().is_empty() {
            return;
        }
        let (counters, mut unknown) = (self.counters.read(), Vec::new());
        for shard in shards {
            for spec in access.scans().iter().map(|scan| &scan.index.spec) {
                match counters.get(&(shard, spec.id, spec.options.changes)) {
                    Some(counter) => counter.add_read(),
                    None => unknown.push((shard, spec)),
                }
            }
        }
        drop(counters);
        unknown.into_iter().for_each(|(shard, spec)| self.counter(shard, spec).add_read());
    }

    /// How often reads of the shard have used these indexes.
    pub(super) fn of<'s>(
        &self,
        shard: ShardId,
        indexes: impl Iterator<Item = &'s IndexSpec>,
    ) -> Vec<IndexUse> {
        let describe = |spec: &'s IndexSpec| {
            let counter = self.counter(shard, spec);
            let reads = counter.reads.load(Ordering::Relaxed);
            IndexUse { index: spec.name.clone(), reads, since_ms: counter.since_ms }
        };
        indexes.map(describe).collect()
    }

    fn counter(&self, shard: ShardId, spec: &IndexSpec) -> Arc<Counter> {
        let changes = spec.options.changes;
        if let Some(counter) = self.counters.read().get(&(shard, spec.id, changes)) {
            return Arc::clone(counter);
        }
        let mut counters = self.counters.write();
        counters.retain(|(of, index, earlier), _| (*of, *index) != (shard, spec.id) || *earlier >= changes);
        let since_ms = if changes == 0 { self.started_ms } else { self.clock.wall_ms() };
        let new = || Arc::new(Counter { reads: AtomicU64::default(), since_ms });
        Arc::clone(counters.entry((shard, spec.id, changes)).or_insert_with(new))
    }
}

impl ShardService {
    /// The uses of a collection's indexes on those replicas of this node that do not lead.
    pub(crate) fn follower_index_uses(&self, collection: CollectionId) -> Vec<(ShardId, IndexUse)> {
        let (catalog, mut all) = (self.cluster.catalog_copy(), Vec::new());
        let Some(record) = catalog.collection(collection) else { return all };
        for shard in record.shard_map.shards.iter().map(|placement| placement.shard) {
            if self.cluster.host.with_shard(shard, |replica| self.cluster.is_here(replica)) == Some(false) {
                let uses = self.index_uses.of(shard, live_indexes(record)).into_iter();
                all.extend(uses.filter(|uses| uses.reads > 0).map(|uses| (shard, uses)));
            }
        }
        all
    }
}
