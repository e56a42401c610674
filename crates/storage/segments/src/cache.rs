//! The cache of what was read or decoded from the files of segments.
//!
//! Invariant: it borrows its memory from the cache of the store, so both together keep the size that the operator has set.

use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::sync::DefaultLifecycle;
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use storage::{Store, allocated_bytes};

use crate::loan::Loan;

/// The memory of an entry besides its contents.
const ENTRY_BYTES: u64 = 160;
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
    pub(crate) loan: Loan,
    /// Segments that have ended, and may still have entries.
    ended: Mutex<BTreeSet<SegmentNumber>>,
}

impl Cache {
    /// Its loan is up to three quarters of the store's cache, which has this size.
    pub(crate) fn new(lender: &Arc<dyn Store>, shared_bytes: u64) -> Cache {
        let bytes = shared_bytes / 5 * 3;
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
        Cache { entries, loan: Loan::new(lender, shared_bytes), ended: Mutex::default() }
    }

    #[inline]
    pub(crate) fn get(&self, segment: SegmentNumber, slot: Slot) -> Option<Entry> {
        self.entries.get(&(segment, slot))
    }

    pub(crate) fn insert(&self, segment: SegmentNumber, slot: Slot, entry: Entry) {
        self.entries.insert((segment, slot), entry);
        self.loan.cover_entries(self.entries.weight());
    }

    pub(crate) fn end(&self, segment: SegmentNumber) {
        self.ended.lock().insert(segment);
    }

    /// Removes the entries of segments that have ended.
    pub(crate) fn sweep(&self) {
        let ended = std::mem::take(&mut *self.ended.lock());
        if !ended.is_empty() {
            self.entries.retain(|(segment, _), _| !ended.contains(segment));
            self.loan.release_entries(self.entries.weight(), || self.entries.clear());
        }
    }
}
