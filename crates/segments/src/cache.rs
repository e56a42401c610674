//! The cache of what was read or decoded from the files of segments.
//!
//! Invariant: it borrows its memory from the cache of the store, so both together keep the size that the operator has set.

use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::sync::DefaultLifecycle;
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use storage::{Store, allocated_bytes};

/// The memory of an entry besides its contents.
const ENTRY_BYTES: u64 = 160;
/// Each step of a loan makes the store pass over its cache.
const LOAN_STEPS: u64 = 32;
/// What the build of a large segment borrows: this share of its input, up to a limit.
const BUILD_SHARE: u64 = 8;
const BUILD_BYTES_MAX: u64 = 192 << 20;
/// An entry must fit into one part, and a dictionary of terms can have many megabytes.
const PART_BYTES_MIN: u64 = 256 << 20;
const PARTS_MAX: u64 = 16;

/// The number of a segment. Two segments of a node never have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub(crate) struct SegmentNumber(#[n(0)] pub(crate) u64);

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Slot {
    Range { offset: u64, bytes: usize },
    Decoded(TypeId, u64),
}

#[derive(Clone)]
pub(crate) enum Entry {
    Range(Bytes),
    /// With its size.
    Decoded(Arc<dyn Any + Send + Sync>, usize),
}

#[derive(Clone)]
struct Weight;

impl Weighter<(SegmentNumber, Slot), Entry> for Weight {
    fn weight(&self, _: &(SegmentNumber, Slot), entry: &Entry) -> u64 {
        let bytes = match entry {
            Entry::Range(bytes) => bytes.len(),
            Entry::Decoded(_, bytes) => *bytes,
        };
        ENTRY_BYTES + allocated_bytes(bytes) as u64
    }
}

pub(crate) struct Cache {
    entries: quick_cache::sync::Cache<(SegmentNumber, Slot), Entry, Weight>,
    lender: Weak<dyn Store>,
    step_bytes: u64,
    loan: Mutex<Loan>,
    /// Segments that have ended, and may still have entries.
    ended: Mutex<BTreeSet<SegmentNumber>>,
}

/// The steps that are borrowed.
#[derive(Clone, Copy, Default, PartialEq)]
struct Loan {
    for_entries: u64,
    for_build: u64,
}

/// The memory that the only large build has borrowed, until this is dropped.
pub(crate) struct BuildLoan<'a> {
    cache: &'a Cache,
    steps: u64,
}

impl BuildLoan<'_> {
    /// Borrows for a build that has read so many bytes.
    pub(crate) fn cover(&mut self, input_bytes: u64) {
        let steps =
            ((input_bytes / BUILD_SHARE).min(BUILD_BYTES_MAX) / self.cache.step_bytes).min(LOAN_STEPS / 5);
        if std::mem::replace(&mut self.steps, steps) != steps {
            self.cache.borrow(|loan| loan.for_build = steps);
        }
    }
}

impl Drop for BuildLoan<'_> {
    fn drop(&mut self) {
        self.cover(0);
    }
}

impl Cache {
    /// It takes up to three quarters of the store's cache, which has this size.
    pub(crate) fn new(lender: &Arc<dyn Store>, shared_bytes: u64) -> Cache {
        let bytes = shared_bytes / 4 * 3;
        let options = OptionsBuilder::new()
            .weight_capacity(bytes)
            .estimated_items_capacity((bytes >> 13).max(64) as usize)
            .shards((bytes / PART_BYTES_MIN).clamp(1, PARTS_MAX) as usize)
            .build()
            .expect("capacity and number of items are set");
        let entries = quick_cache::sync::Cache::with_options(
            options,
            Weight,
            DefaultHashBuilder::default(),
            DefaultLifecycle::default(),
        );
        Cache {
            entries,
            lender: Arc::downgrade(lender),
            step_bytes: (shared_bytes / LOAN_STEPS).max(1),
            loan: Mutex::default(),
            ended: Mutex::default(),
        }
    }

    #[inline]
    pub(crate) fn get(&self, segment: SegmentNumber, slot: Slot) -> Option<Entry> {
        self.entries.get(&(segment, slot))
    }

    pub(crate) fn insert(&self, segment: SegmentNumber, slot: Slot, entry: Entry) {
        self.entries.insert((segment, slot), entry);
        let needed = self.needed_steps();
        self.borrow(|loan| loan.for_entries = loan.for_entries.max(needed));
    }

    pub(crate) fn build_loan(&self) -> BuildLoan<'_> {
        BuildLoan { cache: self, steps: 0 }
    }

    pub(crate) fn end(&self, segment: SegmentNumber) {
        self.ended.lock().insert(segment);
    }

    /// Removes the entries of segments that have ended. The store cannot use the gaps between the others, so the loan
    /// stays until most of it is unused. Then all entries go.
    pub(crate) fn sweep(&self) {
        let ended = std::mem::take(&mut *self.ended.lock());
        if !ended.is_empty() {
            self.entries.retain(|(segment, _), _| !ended.contains(segment));
            self.borrow(|loan| {
                if 2 * self.needed_steps() < loan.for_entries {
                    self.entries.clear();
                    loan.for_entries = 0;
                }
            });
        }
    }

    fn needed_steps(&self) -> u64 {
        self.entries.weight().min(self.entries.capacity()).div_ceil(self.step_bytes)
    }

    fn borrow(&self, change: impl FnOnce(&mut Loan)) {
        let mut loan = self.loan.lock();
        let before = *loan;
        change(&mut loan);
        if *loan != before
            && let Some(store) = self.lender.upgrade()
        {
            store.lend_cache((loan.for_entries + loan.for_build) * self.step_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use storage::{DiskStore, StoreOptions};

    use super::*;

    #[test]
    fn entries_and_a_large_build_borrow_from_the_store_and_pay_back() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let options = StoreOptions { cache_bytes: 32 << 20, ..StoreOptions::default() };
        let store = Arc::new(DiskStore::open(directory.path(), options).expect("it opens"));
        let lender: Arc<dyn Store> = store.clone();
        let (cache, lent_mib) = (Cache::new(&lender, 32 << 20), || store.statistics().cache_bytes >> 20);
        for segment in (0..4).map(SegmentNumber) {
            cache.insert(
                segment,
                Slot::Range { offset: 0, bytes: 0 },
                Entry::Decoded(Arc::new(()), 900 << 10),
            );
        }
        let mut build = cache.build_loan();
        build.cover(1 << 30);
        assert_eq!(lent_mib(), 4 + 6);
        drop(build);
        for (segment, expected) in [(0, 4), (1, 4), (2, 0)] {
            cache.end(SegmentNumber(segment));
            cache.sweep();
            assert_eq!(lent_mib(), expected);
        }
    }
}
