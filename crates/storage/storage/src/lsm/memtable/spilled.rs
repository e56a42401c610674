//! A memtable on disk, with all versions of its keys, so that it serves views of any sequence number.
//!
//! It is two runs. `keys` has, for each key, the number of its first value and then the ascending sequence numbers of its versions.
//! `values` has the values and tombstones by their numbers. So a key with many versions costs a reader only eight bytes for each.

use bytes::Bytes;

use super::Sequence;
use crate::lsm::block::Entry;
use crate::lsm::filter::KeyHash;
use crate::lsm::run::TableRun;
use crate::lsm::run_cursor::RunCursor;
use crate::{Direction, Fault, KeyRange, Result};

pub(in crate::lsm) struct Spilled {
    pub(super) keys: TableRun,
    pub(super) values: TableRun,
}

/// The key of a value in `values`.
pub(super) fn value_key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// The value of a key in `keys`.
pub(super) fn version_list(first: u64, sequences: impl Iterator<Item = Sequence>) -> Bytes {
    std::iter::once(first).chain(sequences.map(|sequence| sequence.0)).flat_map(u64::to_le_bytes).collect()
}

impl Spilled {
    /// The value of a key, which is `None` for a tombstone. `None` if no batch up to `sequence` has changed the key.
    #[cold]
    pub(super) fn get(&self, key: &[u8], sequence: Sequence) -> Result<Option<Option<Bytes>>> {
        let versions = self.keys.get(key, KeyHash::of(key))?;
        versions.flatten().map_or(Ok(None), |versions| self.value(&versions, sequence))
    }

    /// The first entry of a range that a view sees.
    pub(super) fn first(
        &self,
        range: &KeyRange,
        direction: Direction,
        sequence: Sequence,
    ) -> Result<Option<Entry>> {
        let mut keys = RunCursor::new(self.keys.clone(), true);
        keys.restart();
        while !range.is_empty() && keys.advance(range, direction)? {
            if let Some(value) = self.value(keys.pair().ok_or_else(incomplete)?.value, sequence)? {
                return Ok(Some((keys.entry().0, value)));
            }
        }
        Ok(None)
    }

    fn value(&self, versions: &[u8], sequence: Sequence) -> Result<Option<Option<Bytes>>> {
        let (first, sequences) = versions.as_chunks().0.split_first().ok_or_else(incomplete)?;
        let visible = sequences.partition_point(|written| u64::from_le_bytes(*written) <= sequence.0);
        let Some(newest) = visible.checked_sub(1) else { return Ok(None) };
        let key = value_key(u64::from_le_bytes(*first).saturating_add(newest as u64));
        self.values.get(&key, KeyHash::of(&key))?.ok_or_else(incomplete).map(Some)
    }
}

fn incomplete() -> Fault {
    Fault::corruption("a spilled memtable lacks a value")
}
