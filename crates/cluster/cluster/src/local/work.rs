//! Counts the work of collections. By it the balancer judges whether a split would divide that work, and keeps primaries together or apart.
//!
//! Always holds: how an operation counts does not depend on where the primaries are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::CollectionId;
use catalog::balance::Work;
use catalog::{Catalog, CollectionRecord};
use document::ShardKey;
use parking_lot::Mutex;
use query::directory::Keys;
use query::read::ReadSpec;
use xxhash_rust::xxh3::xxh3_64;

use super::placement_key::placed_shards;
use super::resolve::{shard_key, shards_matching};

/// One of this many operations is looked at. Those of a collection with one shard are cheaper, and only their means over many rounds matter.
const SAMPLED: u64 = 16;
const SAMPLED_OF_ONE_SHARD: u64 = 64;
/// A collection is idle if so many reports have had the same counts.
const IDLE_READS_MAX: u32 = 30;
/// 2^64 divided by the golden ratio. Its multiples fall into step with no cycle of a client's operations.
const STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// The work of this node: the operations of its clients, and the scans of its replicas.
#[derive(Default)]
pub struct WorkCounters {
    phase: AtomicU64,
    collections: Mutex<BTreeMap<CollectionId, Counted>>,
}

#[derive(Default)]
struct Counted {
    work: Work,
    /// The hash of the key in the last targeted sample, and of the filter in the last scattered one.
    last_key: Option<u64>,
    last_filter: Option<u64>,
    /// The counts when they were last read, and how often in a row they were the same.
    reported: (Work, u32),
}

impl WorkCounters {
    /// Counts a read, or the statements of a write like its first one. `read` is `None` for an insert.
    #[inline]
    pub fn count(&self, record: &Arc<CollectionRecord>, read: Option<&ReadSpec>, statements: usize) {
        let (sampled, phase_max) = match record.shard_map.shards.len() {
            1 => (SAMPLED_OF_ONE_SHARD, u64::MAX / SAMPLED_OF_ONE_SHARD),
            _ => (SAMPLED, u64::MAX / SAMPLED),
        };
        if statements > 1 {
            self.add(record, read, statements as u64);
        } else if self.phase.fetch_add(STEP, Ordering::Relaxed) <= phase_max {
            self.add(record, read, sampled);
        }
    }

    fn add(&self, record: &Arc<CollectionRecord>, read: Option<&ReadSpec>, operations: u64) {
        let (scatters, hash) = read.and_then(|read| classify(record, read)).unzip();
        let mut collections = self.collections.lock();
        let Counted { work, last_key, last_filter, .. } = collections.entry(record.id).or_default();
        let (all, same, last) = match scatters {
            Some(true) => (&mut work.scattered, &mut work.same_filters, last_filter),
            _ => (&mut work.targeted, &mut work.same_keys, last_key),
        };
        *all += operations;
        if std::mem::replace(last, hash) == hash && hash.is_some() {
            *same += operations;
        }
    }

    /// Counts a slice of a long scan.
    pub fn count_slice(&self, record: &CollectionRecord) {
        self.collections.lock().entry(record.id).or_default().work.slices += 1;
    }

    /// The current counts. Forgets those of dropped and of idle collections, which then count from zero.
    pub fn read(&self, catalog: &Catalog) -> BTreeMap<CollectionId, Work> {
        let mut collections = self.collections.lock();
        collections.retain(|collection, Counted { work, reported, .. }| {
            *reported = (*work, if reported.0 == *work { reported.1 + 1 } else { 0 });
            reported.1 < IDLE_READS_MAX && catalog.collection(*collection).is_some()
        });
        collections.iter().map(|(collection, counted)| (*collection, counted.work)).collect()
    }
}

/// Whether a filter asks all shards, or would after a split, and the hash of its keys or else of itself. `None` if it is invalid.
fn classify(record: &Arc<CollectionRecord>, read: &ReadSpec) -> Option<(bool, u64)> {
    let raw = read.filter.as_ref();
    if let Some(&[id]) = raw.and_then(|raw| ShardKey::plain_hashes("_id", raw.as_doc())).as_deref() {
        return Some((false, id));
    }
    let (filter, key) = (read.parse_filter(&read.parse_variables()).ok()?, shard_key(record));
    let hashes = key.hashes(&filter).or_else(|| key.placed_hashes(&filter)).or_else(|| {
        let mut unique = record.indexes.iter().filter(|(spec, _)| spec.options.unique);
        unique.find_map(|(spec, _)| {
            ShardKey::new(spec.key.iter().map(|(path, _)| path.as_str())).hashes(&filter)
        })
    });
    let scatters = match record.shard_map.shards.len() {
        1 => hashes.is_none(),
        shards => {
            shards_matching(record, &filter).len() == shards
                && Keys::of_filter(record, &filter).is_none()
                && placed_shards(record, &filter).is_none()
        }
    };
    let hash = hashes.map(|hashes| hashes.into_iter().fold(0, u64::wrapping_add));
    Some((scatters, hash.unwrap_or_else(|| raw.map_or(0, |raw| xxh3_64(raw.bytes())))))
}
