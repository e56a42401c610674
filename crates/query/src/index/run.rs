//! A sorted run: the entries of consecutive documents for an index that is being built.
//!
//! A run is made of a read view, outside of the owner loop, and is written in the order of its keys. Documents may change
//! meanwhile. [`ChangedDocuments`] tells the leader whose entries it must not write. Always holds: each document of a run has all of
//! its entries in the run, or is among those that are left to a backfill.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::IndexId;
use bytes::Bytes;
use catalog::IndexSpec;
use document::key_values::{Arrays, add_arrays};
use document::{DocRef, RawDoc, key};
use storage::kv::KeyHead;
use storage::{Cursor, Direction, KeyRange, View};

use crate::encoding;

/// The memory of a run.
const RUN_BYTES_MAX: usize = 16 << 20;
/// A document with larger keys is left to the backfill, which knows the limits.
const DOCUMENT_KEYS_BYTES_MAX: usize = 32 << 10;
/// The most entries and bytes in one command. Writes of clients are executed in between.
const PIECE_ENTRIES_MAX: usize = 4_000;
const PIECE_BYTES_MAX: usize = 512 << 10;
/// The size of the filter of changed documents.
const FILTER_WORDS: usize = 8_192;

/// The documents that a leader has changed since it was given this filter. It may also contain others.
pub struct ChangedDocuments {
    is_empty: AtomicBool,
    words: Box<[AtomicU64]>,
}

impl Default for ChangedDocuments {
    fn default() -> ChangedDocuments {
        let words = std::iter::repeat_with(AtomicU64::default).take(FILTER_WORDS).collect();
        ChangedDocuments { is_empty: AtomicBool::new(true), words }
    }
}

impl std::fmt::Debug for ChangedDocuments {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ChangedDocuments")
    }
}

impl ChangedDocuments {
    /// Here and in the next function, `id` is the key of a document without its tag. Only the owner loop calls them.
    pub(crate) fn add(&self, id: &[u8]) {
        let (word, bit) = self.place(id);
        word.fetch_or(bit, Ordering::Relaxed);
        self.is_empty.store(false, Ordering::Relaxed);
    }

    pub(crate) fn may_contain(&self, id: &[u8]) -> bool {
        !self.is_empty.load(Ordering::Relaxed) && {
            let (word, bit) = self.place(id);
            word.load(Ordering::Relaxed) & bit != 0
        }
    }

    fn place(&self, id: &[u8]) -> (&AtomicU64, u64) {
        // The documents of a shard share the high bits.
        let hash = key::hash(id);
        (&self.words[(hash >> 6) as usize % FILTER_WORDS], 1 << (hash & 63))
    }
}

/// Consecutive entries of a run, for one command.
#[derive(Clone, Debug)]
pub struct RunPiece {
    pub(crate) index: IndexId,
    /// What has changed since a time before the run's view.
    pub(crate) changed: Arc<ChangedDocuments>,
    /// Shared, because a command is copied for each attempt.
    pub(crate) entries: Arc<Vec<(Bytes, Bytes)>>,
    /// Where documents of the run have arrays.
    pub(crate) arrays: Arrays,
}

impl RunPiece {
    /// The number of its entries.
    pub fn entry_count(&self) -> usize {
        self.entries.len()
    }
}

/// An entry of a run.
struct Slot {
    /// The beginning of its key after the prefix of the index, which decides most comparisons.
    head: KeyHead,
    /// Its place among the bytes of the run: its start, that of its value, and its end.
    place: [u32; 3],
}

/// A run that is being made.
pub struct RunBuilder {
    spec: IndexSpec,
    has_payloads: bool,
    cursor: Box<dyn Cursor>,
    bytes: Vec<u8>,
    slots: Vec<Slot>,
    arrays: Arrays,
    left_out: Vec<Bytes>,
    left_out_bytes: usize,
    documents: u64,
    rest: Option<KeyRange>,
}

/// A complete run.
pub struct Run {
    index: IndexId,
    bytes: Bytes,
    slots: Vec<Slot>,
    arrays: Arrays,
    /// The number of documents whose entries it has.
    pub documents: u64,
    /// The keys of the documents that are left to a backfill.
    pub left_out: Vec<Bytes>,
    /// The documents after the run. `None` if there are none.
    pub rest: Option<KeyRange>,
}

impl RunBuilder {
    /// A run of the first documents of a range.
    pub fn new(spec: IndexSpec, has_payloads: bool, view: Arc<dyn View>, documents: KeyRange) -> RunBuilder {
        let mut cursor = view.cursor();
        cursor.seek(documents, Direction::Forward);
        let (bytes, slots, arrays, left_out) = Default::default();
        RunBuilder {
            spec,
            has_payloads,
            cursor,
            bytes,
            slots,
            arrays,
            left_out,
            left_out_bytes: 0,
            documents: 0,
            rest: None,
        }
    }

    /// Adds this many documents at most. Returns whether the run takes more.
    pub fn add(&mut self, documents: usize) -> storage::Result<bool> {
        let is_checked = self.cursor.checks_values();
        for _ in 0..documents {
            let Some(pair) = self.cursor.next()? else { return Ok(false) };
            if self.bytes.len() + self.slots.len() * size_of::<Slot>() + self.left_out_bytes >= RUN_BYTES_MAX
            {
                let start = Bytes::copy_from_slice(pair.key);
                self.rest = Some(KeyRange { start, ..encoding::document_range() });
                return Ok(false);
            }
            let document = RawDoc::new(encoding::document_bytes(pair.key, pair.value, is_checked)?);
            let mut bytes = 0;
            let keys = super::admitted_keys(&self.spec, DocRef::Raw(document), &mut |fields| {
                bytes += fields.len() + pair.key.len();
                let too_large = || base::Error::bad_value("the keys are too large for a run");
                (bytes <= DOCUMENT_KEYS_BYTES_MAX).then_some(()).ok_or_else(too_large)
            });
            // The backfill of single documents knows whether the cluster accepts them.
            let Ok(keys) = self.spec.refuse_odd_locations(DocRef::Raw(document)).and(keys) else {
                self.left_out_bytes += size_of::<Bytes>() + pair.key.len();
                self.left_out.push(Bytes::copy_from_slice(pair.key));
                continue;
            };
            for fields in &keys.keys {
                let start = self.bytes.len();
                let payload = if self.has_payloads { keys.payload(fields) } else { &[] };
                let value =
                    encoding::write_index_entry(self.spec.id, (fields, pair.key), payload, &mut self.bytes);
                let head = KeyHead::of(&self.bytes[start + encoding::INDEX_PREFIX_BYTES..value]);
                self.slots
                    .push(Slot { head, place: [start, value, self.bytes.len()].map(|offset| offset as u32) });
            }
            add_arrays(&mut self.arrays, &keys.arrays);
            self.documents += 1;
        }
        Ok(true)
    }

    /// Sorts the entries.
    pub fn finish(self) -> Run {
        let RunBuilder { spec, bytes, mut slots, arrays, documents, left_out, rest, .. } = self;
        let key = |slot: &Slot| &bytes[slot.place[0] as usize..slot.place[1] as usize];
        slots.sort_unstable_by(|a, b| a.head.cmp(&b.head).then_with(|| key(a).cmp(key(b))));
        Run { index: spec.id, bytes: bytes.into(), slots, arrays, documents, left_out, rest }
    }
}

impl Run {
    /// The number of its entries.
    pub fn entry_count(&self) -> usize {
        self.slots.len()
    }

    /// All entries in their order. The leader was given `changed` before the run's view was opened.
    pub fn pieces(&self, changed: &Arc<ChangedDocuments>) -> impl Iterator<Item = RunPiece> + Send {
        let mut slots = self.slots.iter().map(|slot| slot.place.map(|offset| offset as usize));
        std::iter::from_fn(move || {
            let (mut entries, mut bytes) = (Vec::new(), 0);
            while entries.len() < PIECE_ENTRIES_MAX && bytes < PIECE_BYTES_MAX {
                let Some([start, value, end]) = slots.next() else { break };
                bytes += end - start;
                entries.push((self.bytes.slice(start..value), self.bytes.slice(value..end)));
            }
            let (index, changed, arrays) = (self.index, Arc::clone(changed), self.arrays.clone());
            (!entries.is_empty()).then(|| RunPiece { index, changed, entries: Arc::new(entries), arrays })
        })
    }
}
