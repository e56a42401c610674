//! Writes the measurements of a time series: gives them keys, although they may share an `_id`, and puts them at their places.
//!
//! Always holds: no two measurements of a collection have the same document key, in whichever shards they are, so a reshard can put
//! any of them together. A key with a suffix begins with the plain one, so the keys keep the order of `_id`.

use std::cell::Cell;

use base::Timestamp;
use bytes::Bytes;
use catalog::TimeSeries;
use document::{DocBuf, Value, key};

use super::allowance::Allowance;
use super::maintain::Maintainer;
use super::scratch::{Scratch, Staged};
use super::{Stop, WriteContext};
use crate::encoding;
use crate::index::IndexKeys;
use crate::series::{Loose, source_index};
use crate::state::{Layout, ShardIndex, ShardState};

/// The suffixes that one evaluator gives: the time of its first command with one, and consecutive numbers. These take almost no
/// space in a bucket.
#[derive(Default)]
pub(super) struct Suffixes(Cell<Option<(Timestamp, u64)>>);

impl Suffixes {
    fn next(&self, state: &ShardState, cx: &WriteContext) -> [[u8; 8]; 2] {
        let (time, number) = self.0.get().unwrap_or_else(|| {
            // Other shards and other nodes may have a command with the same time, but begin their numbers elsewhere.
            let origin = [state.hash_range.first, cx.apart_on.map_or(0, |node| node.get().into())];
            (cx.command_timestamp, key::hash(origin.map(u64::to_be_bytes).as_flattened()) >> 1)
        });
        self.0.set(Some((time, number + 1)));
        [time.to_u64(), number].map(u64::to_be_bytes)
    }
}

impl Maintainer<'_> {
    /// The key for a new document with this `_id`.
    #[inline]
    pub(super) fn new_key(&self, id: &Value<'_>, cx: &WriteContext, suffixes: &Suffixes) -> Vec<u8> {
        let mut key = encoding::document_key(id);
        // Measurements may have equal `_id`s.
        if self.state.options.time_series.is_some() {
            key.extend_from_slice(suffixes.next(self.state, cx).as_flattened());
        }
        key
    }

    /// Inserts, replaces or removes a measurement in a shard with buckets.
    pub(super) fn write_measurement(
        &self,
        scratch: &mut Scratch<'_>,
        key: &[u8],
        old: Option<&DocBuf>,
        new: Option<&DocBuf>,
    ) -> Result<(), Stop> {
        let (mut staged, mut allowance) = (Staged::default(), Allowance::new(key));
        for (index, new) in self.maintained().filter_map(|index| Some((index, new?))) {
            self.check_keys(&mut staged, &mut allowance, index, new)?;
        }
        self.stage_places(scratch, &mut staged, key, old, new)?;
        staged.count(old.map(|old| old.bytes().len()), new.map(|new| new.bytes().len()));
        scratch.keep(staged);
        Ok(())
    }

    /// While a series is being converted, repeats the change of a document at its places.
    #[inline]
    pub(super) fn mirror(
        &self,
        scratch: &Scratch<'_>,
        staged: &mut Staged,
        key: &[u8],
        old: Option<&DocBuf>,
        new: Option<&DocBuf>,
    ) -> storage::Result<()> {
        match self.state.layout {
            Layout::Converting(_) => self.stage_places(scratch, staged, key, old, new),
            Layout::Documents | Layout::Buckets => Ok(()),
        }
    }

    /// Stages a tombstone for the old version of a measurement, and the new one with the index entries of its source.
    pub(super) fn stage_places(
        &self,
        scratch: &Scratch<'_>,
        staged: &mut Staged,
        key: &[u8],
        old: Option<&DocBuf>,
        new: Option<&DocBuf>,
    ) -> storage::Result<()> {
        if let Some(old) = old {
            staged.put(self.place_of(scratch, key, old), Loose::encode(None, self.commit));
        }
        if let Some(new) = new {
            let place = self.place_of(scratch, key, new);
            for index in self.maintained() {
                self.index_source(scratch, staged, index, &place, new)?;
            }
            staged.put(place, Loose::encode(Some(new), self.commit));
        }
        Ok(())
    }

    /// Adds a stored measurement to an index that is being built.
    pub(super) fn fill_measurement(
        &self,
        scratch: &mut Scratch<'_>,
        index: &ShardIndex,
        key: &[u8],
        document: &DocBuf,
    ) -> Result<(), Stop> {
        let mut staged = Staged::default();
        self.check_keys(&mut staged, &mut Allowance::new(key), index, document)?;
        self.index_source(scratch, &mut staged, index, &self.place_of(scratch, key, document), document)?;
        scratch.keep(staged);
        Ok(())
    }

    fn series(&self) -> &TimeSeries {
        self.state.options.time_series.as_ref().expect("only a time series has places")
    }

    fn place_of(&self, scratch: &Scratch<'_>, key: &[u8], document: &DocBuf) -> Bytes {
        scratch.places.borrow_mut().of(self.series(), key, document.as_raw())
    }

    /// Fails if a plain collection could not index the document. A read with a hint makes its keys again.
    fn check_keys(
        &self,
        staged: &mut Staged,
        allowance: &mut Allowance,
        index: &ShardIndex,
        document: &DocBuf,
    ) -> base::Result<()> {
        if !source_index::has_simple_key(&index.spec, document) {
            note_novelties(staged, index, &self.new_keys(allowance, index, document)?);
        }
        Ok(())
    }

    fn index_source(
        &self,
        scratch: &Scratch<'_>,
        staged: &mut Staged,
        index: &ShardIndex,
        place: &[u8],
        document: &DocBuf,
    ) -> storage::Result<()> {
        let Some(by_source) = source_index::of(self.series(), index) else { return Ok(()) };
        // If these keys are invalid, the whole index has none of the document, and no read expects it there.
        let keys = self.new_keys(&mut Allowance::new(&[]), &by_source, document).unwrap_or_default();
        note_novelties(staged, index, &keys);
        for entry in source_index::entries(index.spec.id, &keys, place) {
            if scratch.get(&entry)?.is_none() {
                staged.put(entry, encoding::encode_record(&[]));
            }
        }
        Ok(())
    }
}

fn note_novelties(staged: &mut Staged, index: &ShardIndex, keys: &IndexKeys) {
    staged.met_arrays(index, &keys.arrays);
    if keys.has_cut {
        staged.met_cut_key(index);
    }
}
