//! Turns the scans of a reshard's sources into the whole keyspace of one target, in the order of its keys
//! (`docs/decisions/123-targets-from-tables.md`).
//!
//! Documents have the lowest tag of all that a target begins with, and each source sends them in order. So they are merged and returned
//! at once. Their index entries and all other keys pass through a sort, and follow them.
//!
//! Always holds: the result means the same as the batches of those scans would leave (`evaluate::receive`). It keeps at most one page of
//! each source.

use std::collections::VecDeque;
use std::sync::Arc;

use base::pair_sort::{PairSort, SortOptions, file_in_memory};
use base::{Code, Error, Result, SpillArea};
use bytes::Bytes;
use document::{HashRange, RawDoc, ShardKey};
use minicbor::{Decode, Encode};
use storage::{Fault, KvBatch, KvOp};

use super::packed::PackedPairs;
use crate::encoding::{self, COUNT_KEY, Count, TAG_DOCUMENT};
use crate::evaluate::displaced_note;
use crate::index::AllEntries;
use crate::placement_key::Former;
use crate::state::{Reached, ShardState};

/// The most runs in one merge. Each takes the memory of a record and of its file's buffer.
const SORT_RUNS_MAX: usize = 128;

/// Where the sort of a target keeps its pairs.
#[derive(Clone, Copy, Debug)]
pub struct SortSpace {
    /// The size of its buffer.
    pub memory_bytes: usize,
    /// The place for its runs. Without one, they stay in memory.
    pub spill: Option<&'static dyn SpillArea>,
}

/// One target's part of a piece of a scan.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Page {
    /// The progress of the scan after this page.
    #[n(0)]
    pub reached: Reached,
    /// Keys with their values. Those of documents ascend. They end their message, whose buffer then grows only once.
    #[n(1)]
    pub pairs: PackedPairs,
}

/// A stored document, with the first hash of its source.
struct Version {
    key: Bytes,
    value: Bytes,
    source: u64,
}

/// What a source has sent.
struct Input {
    hashes: HashRange,
    reached: Reached,
    /// Its documents that the scan of another source has not passed yet.
    waiting: VecDeque<Version>,
}

/// Computes the keys and values with which a target begins.
pub struct TargetBuilder {
    /// `None` after it was added to the sort.
    state: Option<ShardState>,
    /// The generation of a placement key that the collection gives up.
    former_generation: Option<base::Epoch>,
    inputs: Vec<Input>,
    entries: AllEntries,
    count: Count,
    sorter: PairSort,
}

impl TargetBuilder {
    /// For a target that would begin empty with this state. Its sources own these hashes under `source_key`.
    pub fn new(
        state: ShardState,
        source_key: &ShardKey,
        sources: &[HashRange],
        space: SortSpace,
    ) -> TargetBuilder {
        let input =
            |&hashes: &HashRange| Input { hashes, reached: Reached::default(), waiting: VecDeque::new() };
        TargetBuilder {
            former_generation: source_key.generation().filter(|_| *source_key != state.shard_key),
            inputs: sources.iter().map(input).collect(),
            entries: AllEntries::new(state.indexes.iter().map(|index| index.spec.clone())),
            count: Count::default(),
            sorter: PairSort::new(
                SortOptions { memory_bytes: space.memory_bytes, runs_max: SORT_RUNS_MAX, is_unique: true },
                move || space.spill.map_or_else(|| Ok(file_in_memory()), SpillArea::create),
            ),
            state: Some(state),
        }
    }

    /// Changes [`SortSpace::memory_bytes`].
    pub fn set_sort_memory(&mut self, bytes: usize) {
        self.sorter.set_memory(bytes);
    }

    /// The position of the source whose next page is needed. `None` after the last page of all.
    pub fn wanted(&self) -> Option<usize> {
        let open = self.inputs.iter().enumerate().filter(|(_, input)| !input.reached.all_scanned);
        open.min_by_key(|(_, input)| &input.reached.scanned).map(|(position, _)| position)
    }

    /// Takes the page that was wanted, and returns the next documents. Fails if an index refuses a document, and with `OutOfDiskSpace`
    /// (14031) if the temporary files have no room.
    pub fn add(&mut self, position: usize, mut page: Page) -> Result<KvBatch> {
        let input = &mut self.inputs[position];
        input.reached = page.reached;
        while let Some((key, value)) = page.pairs.pop() {
            if key.first() == Some(&TAG_DOCUMENT) {
                input.waiting.push_back(Version { key, value, source: input.hashes.first });
            } else {
                encoding::decode_record(&key, &value).map_err(damaged)?;
                self.sorter.push(&key, &value)?;
            }
        }
        let passed = self.wanted().map(|slowest| self.inputs[slowest].reached.scanned.clone());
        let mut ready = Vec::new();
        for Input { waiting, .. } in &mut self.inputs {
            let count = waiting
                .partition_point(|version| passed.as_ref().is_none_or(|passed| version.key <= *passed));
            ready.extend(waiting.drain(..count));
        }
        ready.sort_by(|a, b| a.key.cmp(&b.key));
        let mut documents = KvBatch::from(Vec::with_capacity(ready.len()));
        for versions in ready.chunk_by_mut(|a, b| a.key == b.key) {
            let kept = self.arbitrate(versions)?;
            self.derive(kept)?;
            documents.put(std::mem::take(&mut kept.key), std::mem::take(&mut kept.value));
        }
        Ok(documents)
    }

    /// The newest version of an `_id`. The others are noted as displaced.
    fn arbitrate<'v>(&mut self, versions: &'v mut [Version]) -> Result<&'v mut Version> {
        let decode =
            |version: &Version| encoding::decode_document(&version.key, &version.value).map_err(damaged);
        let (kept, others) = versions.split_first_mut().expect("a chunk is not empty");
        for other in &mut *others {
            if decode(kept)?.commit < decode(other)?.commit {
                std::mem::swap(kept, other);
            }
        }
        if !others.is_empty() {
            let note = displaced_note(
                decode(kept)?.document.as_doc(),
                others.iter().map(|other| other.source).collect(),
            )?;
            self.sorter.push(&encoding::displaced_key(&kept.key), &note)?;
        }
        Ok(kept)
    }

    /// Counts a document, and adds the keys that follow from it.
    fn derive(&mut self, Version { key, value, source }: &Version) -> Result<()> {
        let document = encoding::document_bytes(key, value, false).map_err(damaged)?;
        self.count.documents += 1;
        self.count.bytes += document.len() as u64;
        if let Some(generation) = self.former_generation {
            self.sorter.push(&Former::key(key), &Former { generation, hash: *source }.encode())?;
        }
        self.entries.visit(key, RawDoc::new(document), |key, value| self.sorter.push(key, value))
    }

    /// After the last page: the next of the keys that follow the documents, which may be none for some calls. `None` at the end.
    pub fn rest(&mut self) -> Result<Option<KvBatch>> {
        if let Some(state) = self.state.take() {
            assert!(self.wanted().is_none(), "the state says that all sources were scanned");
            self.sorter.push(COUNT_KEY, &self.count.encode())?;
            for op in self.after_scans(state).initial_batch().ops {
                self.sorter.push(op.key(), op.value().expect("a state deletes nothing"))?;
            }
        }
        let put = |(key, value)| KvOp::Put { key, value };
        Ok(self.sorter.step()?.map(|pairs| Vec::from_iter(pairs.into_iter().map(put)).into()))
    }

    /// For about how many documents [`TargetBuilder::rest`] has returned the keys, and the number of all documents.
    pub fn rest_progress(&self) -> (u64, u64) {
        ((self.count.documents as f64 * self.sorter.part_returned()) as u64, self.count.documents)
    }

    fn after_scans(&self, mut state: ShardState) -> ShardState {
        state.receiving.iter_mut().for_each(|source| source.reached.all_scanned = true);
        state.has_rich_entries = !state.indexes.is_empty();
        state.adopt_sort_keys();
        for (index, marks) in Arc::make_mut(&mut state.indexes).iter_mut().zip(&self.entries.indexes) {
            index.has_cut_keys = marks.has_cut_keys;
            index.begin_marks();
            // The arrays are sorted, as the components must be.
            for &(field, component) in &marks.arrays {
                index.multikey[usize::from(field)].push(component);
            }
        }
        state
    }
}

/// The value comes from another node, so the store of this node has no fault.
fn damaged(Fault { message, .. }: Fault) -> Error {
    Error::new(Code::INTERNAL_ERROR, format!("a copied value is damaged: {message}"))
}
