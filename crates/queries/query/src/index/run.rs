//! A sorted run: the entries of consecutive documents for an index that is being built. One scan makes the runs of several indexes.
//!
//! A run is made of a read view, outside of the owner loop, and is written in the order of its keys. Documents may change
//! meanwhile. [`ChangedDocuments`] tells the leader whose entries it must not write. Always holds: each document of a run has all of
//! its entries in the run, or is among those that are left to a backfill.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::{IndexId, KeyHead};
use bytes::Bytes;
use catalog::IndexSpec;
use document::key_values::{Arrays, add_arrays};
use document::{DocRef, RawDoc, key};
use storage::{Cursor, Direction, KeyRange, View};

use super::ordered::{Fields, Names, OrderedKey};
use crate::encoding;

/// The memory of the runs of one scan.
const RUNS_BYTES_MAX: usize = 16 << 20;
/// The bytes of their documents. Their view keeps replaced tables on disk.
const SCANNED_BYTES_MAX: u64 = 256 << 20;
/// A slice of a scan ends after so many documents and entries, or so many bytes of documents.
const SLICE_STEPS: usize = 3_000;
const SLICE_BYTES: u64 = 512 << 10;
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
#[derive(Debug)]
pub struct RunPiece {
    pub(crate) index: IndexId,
    /// What has changed since a time before the run's view.
    pub(crate) changed: Arc<ChangedDocuments>,
    /// The keys and the values.
    pub(crate) bytes: Bytes,
    /// Where each entry begins among them, where its value begins, and where it ends.
    pub(crate) places: Vec<[usize; 3]>,
    /// Where documents of the run have arrays.
    pub(crate) arrays: Arrays,
}

impl RunPiece {
    /// The number of its entries.
    pub fn entry_count(&self) -> usize {
        self.places.len()
    }
}

/// An entry of a run.
struct Slot {
    /// The beginning of its key after the prefix of the index, which decides most comparisons.
    head: KeyHead,
    /// Its place among the bytes of the run: its start, that of its value, and its end.
    place: [u32; 3],
}

/// The entries of one index.
pub struct IndexRun {
    /// The index.
    pub index: IndexId,
    bytes: Vec<u8>,
    slots: Vec<Slot>,
    arrays: Arrays,
    /// The keys of the documents that are left to a backfill.
    pub left_out: Vec<Bytes>,
    left_out_bytes: usize,
}

/// The result of a [`RunBuilder`].
pub struct Scanned {
    /// One for each index.
    pub runs: Vec<IndexRun>,
    /// The number of their documents.
    pub documents: u64,
    /// The key of the next document. `None` at the end of the range.
    pub next: Option<Bytes>,
}

/// Makes the runs of several indexes.
pub struct RunBuilder {
    indexes: Vec<(IndexSpec, Option<OrderedKey>)>,
    names: Names,
    has_payloads: bool,
    /// `None` after the last document.
    cursor: Option<Box<dyn Cursor>>,
    documents_max: u64,
    scanned_bytes: u64,
    scanned: Scanned,
    /// The number of runs that are sorted.
    sorted: usize,
}

impl RunBuilder {
    /// For the first documents of a range.
    pub fn new(
        specs: Vec<IndexSpec>,
        has_payloads: bool,
        view: Arc<dyn View>,
        documents: KeyRange,
        documents_max: u64,
    ) -> RunBuilder {
        let (mut cursor, mut names) = (view.cursor(), Names::new());
        cursor.seek(documents, Direction::Forward);
        let scanned = Scanned {
            runs: specs.iter().map(|spec| IndexRun::new(spec.id)).collect(),
            documents: 0,
            next: None,
        };
        let keys = Vec::from_iter(specs.iter().map(|spec| names.add(spec)));
        let indexes = specs.into_iter().zip(keys).collect();
        RunBuilder {
            indexes,
            names,
            has_payloads,
            cursor: Some(cursor),
            documents_max,
            scanned_bytes: 0,
            scanned,
            sorted: 0,
        }
    }

    /// Takes over the memory of the runs before these, because fresh pages are expensive.
    pub fn reuse(&mut self, earlier: Vec<IndexRun>) {
        for IndexRun { index, bytes, slots, .. } in earlier {
            if let Some(run) =
                self.scanned.runs.iter_mut().find(|run| run.index == index && run.slots.is_empty())
            {
                (run.bytes, run.slots) = (emptied(bytes), emptied(slots));
            }
        }
    }

    /// Adds some documents, or sorts a run after the last one. Returns the bytes that it has read, or `None` if nothing was left to do.
    pub fn add_slice(&mut self) -> storage::Result<Option<u64>> {
        let before = self.scanned_bytes;
        if let Some(mut cursor) = self.cursor.take() {
            self.cursor = self.add_documents(cursor.as_mut())?.then_some(cursor);
        } else if let Some(run) = self.scanned.runs.get_mut(self.sorted) {
            run.sort();
            self.sorted += 1;
        } else {
            return Ok(None);
        }
        Ok(Some(self.scanned_bytes - before))
    }

    /// Returns whether the runs take more.
    fn add_documents(&mut self, cursor: &mut dyn Cursor) -> storage::Result<bool> {
        let Scanned { runs, documents, next } = &mut self.scanned;
        let (is_checked, until) = (cursor.checks_values(), self.scanned_bytes + SLICE_BYTES);
        let (mut steps, mut buffer) = (0, Vec::new());
        while steps < SLICE_STEPS && self.scanned_bytes < until {
            let Some(pair) = cursor.next()? else { return Ok(false) };
            if *documents >= self.documents_max
                || self.scanned_bytes >= SCANNED_BYTES_MAX
                || runs.iter().map(IndexRun::memory_bytes).sum::<usize>() >= RUNS_BYTES_MAX
            {
                *next = Some(Bytes::copy_from_slice(pair.key));
                return Ok(false);
            }
            let document = RawDoc::new(encoding::document_bytes(pair.key, pair.value, is_checked)?);
            let mut source =
                Source { key: pair.key, document, fields: Fields::new(), has_payloads: self.has_payloads };
            self.names.find(document, &mut source.fields);
            for ((spec, ordered), run) in self.indexes.iter().zip(runs.iter_mut()) {
                let before = run.slots.len();
                if !ordered
                    .as_ref()
                    .is_some_and(|ordered| run.add_ordered(spec, ordered, &source, &mut buffer))
                {
                    run.add_any(spec, &source);
                }
                steps += (run.slots.len() - before).max(1);
            }
            *documents += 1;
            self.scanned_bytes += pair.value.len() as u64;
        }
        Ok(true)
    }

    /// The runs, after the last slice.
    pub fn finish(self) -> Scanned {
        assert_eq!(self.sorted, self.scanned.runs.len(), "the checks of unique keys need sorted runs");
        self.scanned
    }
}

/// A document whose entries are being added.
struct Source<'d> {
    key: &'d [u8],
    document: RawDoc<'d>,
    fields: Fields<'d>,
    has_payloads: bool,
}

/// It keeps no more capacity than its growth would have given it.
fn emptied<T>(mut list: Vec<T>) -> Vec<T> {
    list.shrink_to(2 * list.len());
    list.clear();
    list
}

fn too_large() -> base::Error {
    base::Error::bad_value("the keys are too large for a run")
}

impl IndexRun {
    fn new(index: IndexId) -> IndexRun {
        let (bytes, slots, arrays, left_out) = Default::default();
        IndexRun { index, bytes, slots, arrays, left_out, left_out_bytes: 0 }
    }

    fn memory_bytes(&self) -> usize {
        self.bytes.len() + self.slots.len() * size_of::<Slot>() + self.left_out_bytes
    }

    /// Adds the entries of an ordered index. Returns false, and adds none, if the keys are invalid or long.
    fn add_ordered(
        &mut self,
        spec: &IndexSpec,
        ordered: &OrderedKey,
        source: &Source<'_>,
        buffer: &mut Vec<u8>,
    ) -> bool {
        let (bytes, slots, payload) =
            (self.bytes.len(), self.slots.len(), ordered.payload(spec, &source.fields));
        let added = ordered.visit(spec, (source.document, &source.fields), buffer, |fields, arrays| {
            if fields.len() > super::cut_limits(spec).0
                || self.bytes.len() - bytes + fields.len() + source.key.len() > DOCUMENT_KEYS_BYTES_MAX
            {
                return Err(too_large());
            }
            self.push(fields, &payload, source);
            if !arrays.is_empty() {
                add_arrays(&mut self.arrays, arrays);
            }
            Ok(())
        });
        if added.is_err() {
            self.bytes.truncate(bytes);
            self.slots.truncate(slots);
        }
        added.is_ok()
    }

    /// Adds the entries of an index of any kind, or leaves the document out.
    fn add_any(&mut self, spec: &IndexSpec, source: &Source<'_>) {
        let (document, mut bytes) = (DocRef::Raw(source.document), 0);
        let keys = super::admitted_keys(spec, document, &mut |fields| {
            bytes += fields.len() + source.key.len();
            (bytes <= DOCUMENT_KEYS_BYTES_MAX).then_some(()).ok_or_else(too_large)
        });

        let Ok(keys) = keys else {
            self.left_out_bytes += size_of::<Bytes>() + source.key.len();
            return self.left_out.push(Bytes::copy_from_slice(source.key));
        };
        for fields in &keys.keys {
            self.push(fields, keys.payload(fields), source);
        }
        add_arrays(&mut self.arrays, &keys.arrays);
    }

    fn push(&mut self, fields: &[u8], payload: &[u8], source: &Source<'_>) {
        let (start, payload) = (self.bytes.len(), if source.has_payloads { payload } else { &[] });
        let value = encoding::write_index_entry(self.index, (fields, source.key), payload, &mut self.bytes);
        let head = KeyHead::of(&self.bytes[start + encoding::INDEX_PREFIX_BYTES..value]);
        self.slots.push(Slot { head, place: [start, value, self.bytes.len()].map(|offset| offset as u32) });
    }

    fn sort(&mut self) {
        let key = |slot: &Slot| &self.bytes[slot.place[0] as usize..slot.place[1] as usize];
        self.slots.sort_unstable_by_key(|slot| slot.head.as_number());
        // Equal heads are replaced by the next bytes, so that each key is fetched once, and not for each comparison.
        for ties in self.slots.chunk_by_mut(|a, b| a.head == b.head).filter(|ties| ties.len() > 1) {
            for slot in &mut *ties {
                slot.head = KeyHead::of(
                    key(slot).get(encoding::INDEX_PREFIX_BYTES + size_of::<KeyHead>()..).unwrap_or_default(),
                );
            }
            ties.sort_unstable_by(|a, b| a.head.cmp(&b.head).then_with(|| key(a).cmp(key(b))));
        }
        // An array may have a value twice.
        if !self.arrays.is_empty() {
            self.slots.dedup_by(|a, b| a.head == b.head && key(a) == key(b));
        }
    }

    /// The number of its entries.
    pub fn entry_count(&self) -> usize {
        self.slots.len()
    }

    /// All entries in their order. The leader was given `changed` before the run's view was opened.
    pub fn pieces(&self, changed: &Arc<ChangedDocuments>) -> impl Iterator<Item = RunPiece> + Send {
        let mut slots = self.slots.iter().map(|slot| slot.place.map(|offset| offset as usize));
        std::iter::from_fn(move || {
            let count = slots.len().min(PIECE_ENTRIES_MAX);
            let expected = (count * self.bytes.len().div_ceil(self.slots.len().max(1))).min(PIECE_BYTES_MAX);
            // The copy spares the owner loop a miss of the CPU's cache for each entry.
            let (mut places, mut bytes) =
                (Vec::with_capacity(count), Vec::with_capacity(expected + expected / 8));
            while places.len() < count && bytes.len() < PIECE_BYTES_MAX {
                let place @ [start, _, end] = slots.next()?;
                places.push(place.map(|offset| offset - start + bytes.len()));
                bytes.extend_from_slice(&self.bytes[start..end]);
            }
            let (index, changed, arrays) = (self.index, Arc::clone(changed), self.arrays.clone());
            (count > 0).then(|| RunPiece { index, changed, bytes: bytes.into(), places, arrays })
        })
    }
}
