//! The batch of an evaluation in progress, and a view of the store that includes it.
//!
//! Always holds: the changes of a step are not visible before the step is kept. A step that fails half-way therefore
//! changes nothing.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;

use base::limits::ENTRY_BYTES_MAX;
use base::{IndexId, Timestamp};
use bytes::Bytes;
use storage::{Direction, KEY_BYTES_MAX, KeyRange, KvBatch, KvOp, Result};

use super::events::Events;
use super::{Evaluation, Reader, ShardReply};
use crate::encoding::{self, CountChange};
use crate::series::{Lookup, place};
use crate::state::{ShardIndex, ShardState};

/// Size of a request's changes after which it leaves the rest of its work to the next request. All other writes of the
/// shard wait for a request, and its changes are one entry of the Raft log.
const CHANGES_BYTES_MAX: usize = ENTRY_BYTES_MAX / 2;
/// A changed key costs as much as this many bytes.
const KEY_COST_BYTES: usize = 400;

/// The changes of one document's write, which are not kept yet.
#[derive(Default)]
pub(super) struct Staged {
    ops: Vec<KvOp>,
    documents: i64,
    bytes: i64,
    novelties: Vec<(IndexId, Novelty)>,
}

/// What no document has had in an index before. The shard's state records it for the planner.
enum Novelty {
    /// An array on the path of a field, at this component.
    Array {
        field: u16,
        component: u16,
    },
    CutKey,
}

impl Staged {
    pub(super) fn with_capacity(changes: usize) -> Staged {
        Staged { ops: Vec::with_capacity(changes), ..Staged::default() }
    }

    pub(super) fn put(&mut self, key: impl Into<Bytes>, value: Bytes) {
        self.ops.push(KvOp::Put { key: key.into(), value });
    }

    /// Deletes a key. Nothing has a key of more than [`KEY_BYTES_MAX`] bytes: an index that is being built has no entry for
    /// a document whose key would be longer, and the store would refuse such a batch.
    pub(super) fn delete(&mut self, key: impl Into<Bytes>) {
        let key = key.into();
        if key.len() <= KEY_BYTES_MAX {
            self.ops.push(KvOp::Delete { key });
        }
    }

    /// Records where a document has arrays in an index.
    pub(super) fn met_arrays(&mut self, index: &ShardIndex, arrays: &[(u16, u16)]) {
        for &(field, component) in arrays {
            if !index.knows_array(field, component) {
                self.novelties.push((index.spec.id, Novelty::Array { field, component }));
            }
        }
    }

    /// Records that a key of a document was cut.
    pub(super) fn met_cut_key(&mut self, index: &ShardIndex) {
        if !index.has_cut_keys {
            self.novelties.push((index.spec.id, Novelty::CutKey));
        }
    }

    /// Counts the replacement of a document of `old` bytes by one of `new` bytes. `None` means no document.
    pub(super) fn count(&mut self, old: Option<usize>, new: Option<usize>) {
        let signed = |bytes: Option<usize>| {
            bytes.map_or(0, |bytes| i64::try_from(bytes).expect("a document is shorter than 2^63 bytes"))
        };
        self.documents += i64::from(new.is_some()) - i64::from(old.is_some());
        self.bytes += signed(new) - signed(old);
    }
}

/// The batch of an evaluation, and the reader under it.
pub(super) struct Scratch<'r> {
    reader: &'r dyn Reader,
    batch: KvBatch,
    /// The new value of each key in the batch, `None` if it is deleted. Only filled if later steps read it.
    written: BTreeMap<Bytes, Option<Bytes>>,
    /// The positions in the batch of inserted documents with ascending keys, which a load need not copy to `written`. If that has
    /// one of their keys, it has the newer value.
    ascending: Vec<usize>,
    remember: bool,
    /// The size of the changes, including [`KEY_COST_BYTES`] for each key. Only counted if `remember`.
    size: usize,
    /// The bytes of the keys and values of documents and index entries.
    changed_bytes: usize,
    documents: i64,
    bytes: i64,
    novelties: Vec<(IndexId, Novelty)>,
    /// The last place that was assigned in the insertion order of a capped collection.
    last_place: Option<(Timestamp, u32)>,
    /// The key of the last place whose document was removed because it was the oldest, and the number of these documents.
    removed_oldest: (Option<Bytes>, usize),
    measurements: RefCell<Lookup>,
    pub(super) places: RefCell<place::Places>,
    /// The tag of the keys that no step reads after an earlier one has written them.
    pub(super) unread_tag: Option<u8>,
    pub(super) events: Events,
}

impl<'r> Scratch<'r> {
    /// `remember`: whether later steps of this evaluation read what earlier ones wrote.
    pub(super) fn new(reader: &'r dyn Reader, remember: bool) -> Scratch<'r> {
        Scratch {
            reader,
            batch: KvBatch::default(),
            written: BTreeMap::new(),
            ascending: Vec::new(),
            remember,
            size: 0,
            changed_bytes: 0,
            documents: 0,
            bytes: 0,
            novelties: Vec::new(),
            last_place: None,
            removed_oldest: (None, 0),
            measurements: RefCell::default(),
            places: RefCell::default(),
            unread_tag: None,
            events: Events::default(),
        }
    }

    /// The shard without the batch.
    pub(super) fn reader(&self) -> &'r dyn Reader {
        self.reader
    }

    /// Counts documents and bytes that are not in the batch.
    pub(super) fn count(&mut self, (documents, bytes): (i64, i64)) {
        self.documents += documents;
        self.bytes += bytes;
    }

    /// The change of the shard's counters so far.
    pub(super) fn counted(&self) -> CountChange {
        CountChange { documents: self.documents, bytes: self.bytes }
    }

    /// A number that no document has which was inserted at the same time.
    pub(super) fn next_number(&mut self, commit: Timestamp) -> Result<u32> {
        let number = match self.last_place {
            Some((last, number)) if last == commit => number + 1,
            _ => {
                let range = KeyRange::prefix(encoding::order_prefix(commit));
                let end = range.end.clone().map_or(Bound::Unbounded, Bound::Excluded);
                let own = self.written.range((Bound::Included(range.start.clone()), end)).next_back();
                let own = own.and_then(|(key, _)| encoding::order_number(key));
                let stored = self.reader.scan(range, Direction::Reverse).next().transpose()?;
                let stored = stored.and_then(|(key, _)| encoding::order_number(&key));
                own.max(stored).map_or(0, |last| last + 1)
            }
        };
        self.last_place = Some((commit, number));
        Ok(number)
    }

    /// The number of documents that were removed because they were the oldest.
    pub(super) fn removed_oldest(&self) -> usize {
        self.removed_oldest.1
    }

    /// The place of the oldest document, with its value. The caller removes the document.
    pub(super) fn take_oldest(&mut self) -> Result<Option<(Bytes, Bytes)>> {
        let mut range = encoding::order_range();
        if let Some(last) = &self.removed_oldest.0 {
            let mut after = last.to_vec();
            after.push(0);
            range.start = after.into();
        }
        let end = range.end.clone().map_or(Bound::Unbounded, Bound::Excluded);
        let own = self.written.range((Bound::Included(range.start.clone()), end));
        let own = own.filter_map(|(key, value)| Some((key.clone(), value.clone()?))).next();
        let mut stored = None;
        for pair in self.reader.scan(range, Direction::Forward) {
            let pair = pair?;
            if !self.written.contains_key(&pair.0) {
                stored = Some(pair);
                break;
            }
        }
        // Documents of this request are newer than all others.
        let oldest = stored.or(own);
        if let Some((key, _)) = &oldest {
            self.removed_oldest = (Some(key.clone()), self.removed_oldest.1 + 1);
        }
        Ok(oldest)
    }

    /// The value of a key, or that of the measurement at an address.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        if let Some(place) = place::of_address(key) {
            let loose = self.get(&place)?;
            return self.measurements.borrow_mut().at(self.reader, loose, place);
        }
        match self.written.get(key) {
            Some(value) => Ok(value.clone()),
            None if self.follows_ascending(key) => self.reader.get(key),
            None => match self.ascending.binary_search_by(|at| self.batch.ops[*at].key()[..].cmp(key)) {
                Ok(found) => Ok(self.batch.ops[self.ascending[found]].value().cloned()),
                Err(_) => self.reader.get(key),
            },
        }
    }

    fn follows_ascending(&self, key: &[u8]) -> bool {
        self.ascending.last().is_none_or(|last| self.batch.ops[*last].key()[..] < *key)
    }

    /// The first entry under `prefix` that `wanted` accepts.
    pub(super) fn find_entry(
        &self,
        prefix: Vec<u8>,
        wanted: &mut dyn FnMut(&[u8], &Bytes) -> Result<bool>,
    ) -> Result<Option<Bytes>> {
        let range = KeyRange::prefix(prefix);
        let end = range.end.clone().map_or(Bound::Unbounded, Bound::Excluded);
        for (key, value) in self.written.range((Bound::Included(range.start.clone()), end)) {
            let Some(value) = value else { continue };
            if wanted(key, value)? {
                return Ok(Some(key.clone()));
            }
        }
        for entry in self.reader.scan(range, Direction::Forward) {
            let (key, value) = entry?;
            if !self.written.contains_key(&key) && wanted(&key, &value)? {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// Adds the changes of a step to the batch.
    pub(super) fn keep(&mut self, staged: Staged) {
        self.documents += staged.documents;
        self.bytes += staged.bytes;
        self.novelties.extend(staged.novelties);
        let bytes: usize =
            staged.ops.iter().map(|op| op.key().len() + op.value().map_or(0, Bytes::len)).sum();
        self.changed_bytes += bytes;
        if self.remember {
            self.size += bytes + staged.ops.len() * KEY_COST_BYTES;
            for op in staged.ops {
                self.add_remembered(op);
            }
        } else if self.batch.ops.is_empty() {
            self.batch.ops = staged.ops;
        } else {
            self.batch.ops.extend(staged.ops);
        }
    }

    fn add_remembered(&mut self, op: KvOp) {
        let tag = op.key().first().copied();
        // Such a request consists of inserts, which read no range of documents.
        let is_insert = self.unread_tag == Some(encoding::TAG_INDEX) && tag == Some(encoding::TAG_DOCUMENT);
        if is_insert && self.follows_ascending(op.key()) {
            self.ascending.push(self.batch.ops.len());
        } else if tag != self.unread_tag {
            self.written.insert(op.key().clone(), op.value().cloned());
        }
        self.batch.ops.push(op);
    }

    /// The bytes of the keys and values of all steps that were kept, and of their events.
    pub(super) fn changed_bytes(&self) -> usize {
        self.changed_bytes + self.events.bytes
    }

    /// Whether the request has changed so much that the rest of it must wait for the next one.
    pub(super) fn is_full(&self) -> bool {
        self.size + self.events.bytes >= CHANGES_BYTES_MAX || self.has_decoded_enough()
    }

    /// Whether it has read so many buckets that the rest of it must wait too.
    pub(super) fn has_decoded_enough(&self) -> bool {
        self.measurements.borrow().is_spent()
    }

    /// The changes so far, in order.
    pub(super) fn ops(&self) -> &[KvOp] {
        &self.batch.ops
    }

    pub(super) fn is_unchanged(&self) -> bool {
        self.batch.is_empty()
    }

    /// Adds a record that is not part of a document.
    pub(super) fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.batch.put(key, value);
    }

    /// Sets a key that is not part of a document, or deletes it if there is no value.
    pub(super) fn set(&mut self, key: &Bytes, value: Option<Bytes>) {
        match value {
            Some(value) => self.batch.put(key.clone(), value),
            None => self.batch.delete(key.clone()),
        }
    }

    /// Completes the evaluation with this new state.
    pub(super) fn finish_with(mut self, old: &ShardState, new: ShardState, reply: ShardReply) -> Evaluation {
        self.novelties.clear();
        Evaluation { new_state: (new != *old).then(|| Box::new(new)), ..self.finish(old, reply) }
    }

    /// Completes the evaluation. If documents had novelties, it changes the state.
    pub(super) fn finish(self, state: &ShardState, reply: ShardReply) -> Evaluation {
        let counted = self.counted();
        let new_state = (!self.novelties.is_empty()).then(|| Box::new(self.state_with_novelties(state)));
        Evaluation { new_state, counted, events: self.events, ..Evaluation::new(self.batch, Ok(reply)) }
    }

    /// The shard's state with the novelties.
    pub(super) fn state_with_novelties(&self, state: &ShardState) -> ShardState {
        let mut state = state.clone();
        for (index, novelty) in &self.novelties {
            let index = state.index_mut(*index).expect("a novelty is met in an index of this state");
            let Novelty::Array { field, component } = novelty else {
                index.has_cut_keys = true;
                continue;
            };
            let components =
                index.multikey.get_mut(usize::from(*field)).expect("an array is met in a field of the index");
            if let Err(position) = components.binary_search(component) {
                components.insert(position, *component);
            }
        }
        state
    }
}
