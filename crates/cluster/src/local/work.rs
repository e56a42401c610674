//! Counts the work of collections with several shards, by which the balancer keeps their primaries together or apart.
//!
//! Always holds: how an operation counts does not depend on where the primaries are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::CollectionId;
use catalog::balance::Work;
use catalog::{Catalog, CollectionRecord};
use parking_lot::Mutex;
use query::directory::Keys;
use query::read::ReadSpec;

use super::resolve::{placed_shard, shards_matching};

/// One of this many operations is looked at.
const SAMPLED: u64 = 16;
/// 2^64 divided by the golden ratio. Its multiples fall into step with no cycle of a client's operations.
const STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// The work since this node started: the operations of its clients, and the scans of its replicas.
#[derive(Default)]
pub struct WorkCounters {
    phase: AtomicU64,
    collections: Mutex<BTreeMap<CollectionId, Work>>,
}

impl WorkCounters {
    /// Counts a read, or the statements of a write like its first one. `read` is `None` if it is known to be targeted.
    #[inline]
    pub fn count(&self, record: &Arc<CollectionRecord>, read: Option<&ReadSpec>, statements: usize) {
        if record.shard_map.shards.len() == 1 {
            return;
        }
        if statements > 1 {
            self.add(record, read, statements as u64);
        } else if self.phase.fetch_add(STEP, Ordering::Relaxed) <= u64::MAX / SAMPLED {
            self.add(record, read, SAMPLED);
        }
    }

    fn add(&self, record: &Arc<CollectionRecord>, read: Option<&ReadSpec>, operations: u64) {
        let filter = read.and_then(|read| read.parse_filter(&read.parse_variables()).ok());
        let scatters = filter.is_some_and(|filter| {
            shards_matching(record, &filter).len() == record.shard_map.shards.len()
                && Keys::of_filter(record, &filter).is_none()
                && placed_shard(record, &filter).is_none()
        });
        let mut collections = self.collections.lock();
        let work = collections.entry(record.id).or_default();
        *(if scatters { &mut work.scattered } else { &mut work.targeted }) += operations;
    }

    /// Counts a slice of a long scan.
    pub fn count_slice(&self, record: &CollectionRecord) {
        if record.shard_map.shards.len() > 1 {
            self.collections.lock().entry(record.id).or_default().slices += 1;
        }
    }

    /// The current counts. Forgets those of dropped collections.
    pub fn read(&self, catalog: &Catalog) -> BTreeMap<CollectionId, Work> {
        let mut collections = self.collections.lock();
        collections.retain(|collection, _| catalog.collection(*collection).is_some());
        collections.clone()
    }
}
