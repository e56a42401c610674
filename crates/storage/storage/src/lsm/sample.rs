//! Draws random keys of a range without reading the range, by rejection sampling.
//!
//! Each key of a memtable is one slot. Each block has as many slots as the fullest block that was seen has entries, so keys
//! with large values are not favoured. A slot is rejected if it is empty, a tombstone, or an older version of its key.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::block::{Block, Entry};
use super::filter::KeyHash;
use super::memtable::{Memtable, Sequence};
use super::run::TableRun;
use super::table::Table;
use crate::{KeyRange, Result};

/// After this many slots for each wanted key, a scan is likely to be cheaper.
const DRAWS_PER_KEY_MAX: usize = 32;
/// The fewest slots of a round, so that the first one sees several blocks.
const ROUND_DRAWS_MIN: usize = 16;

/// The keys of a view in a range.
pub(super) struct Population<'a> {
    pub(super) memtables: &'a [Arc<Memtable>],
    pub(super) runs: &'a [TableRun],
    pub(super) sequence: Sequence,
    pub(super) range: &'a KeyRange,
}

/// The blocks of a table that may have keys in the range.
struct Blocks<'a> {
    run: usize,
    table: &'a Table,
    index: Block,
    positions: std::ops::Range<usize>,
}

impl Population<'_> {
    /// See [`crate::View::sample`].
    pub(super) fn sample(
        &self,
        count: usize,
        random: &mut dyn FnMut() -> Option<u64>,
    ) -> Result<Option<Vec<Bytes>>> {
        let in_memory: Vec<usize> =
            self.memtables.iter().map(|memtable| memtable.count(self.range)).collect();
        let tables = self.blocks()?;
        let (mut keys, mut block_slots, mut draws_left) =
            (BTreeSet::new(), 1, (count + 2) * DRAWS_PER_KEY_MAX);
        while keys.len() < count {
            let blocks: usize = tables.iter().map(|blocks| blocks.positions.len()).sum();
            let slots = (in_memory.iter().sum::<usize>() + blocks * block_slots) as u64;
            let draws = (2 * (count - keys.len())).max(ROUND_DRAWS_MIN);
            let drawn =
                (0..draws).map(|_| Some(random()?.checked_rem(slots)? as usize)).collect::<Option<Vec<_>>>();
            let (Some(drawn), Some(left)) = (drawn, draws_left.checked_sub(draws)) else { return Ok(None) };
            draws_left = left;
            let mut found = self.in_memtables(&drawn, &in_memory);
            let mut fullest = block_slots;
            for (slot, found) in drawn.iter().zip(&mut found) {
                if let Some(slot) = slot.checked_sub(in_memory.iter().sum()) {
                    *found = self.in_tables(&tables, slot / block_slots, slot % block_slots, &mut fullest)?;
                }
            }
            if fullest > block_slots {
                // The keys of such blocks had too small a chance so far.
                (block_slots, keys) = (fullest, BTreeSet::new());
                continue;
            }
            for (source, (key, value)) in found.into_iter().flatten() {
                if keys.len() < count && value.is_some() && self.is_newest(source, &key)? {
                    keys.insert(Bytes::copy_from_slice(&key));
                }
            }
        }
        Ok(Some(keys.into_iter().collect()))
    }

    fn blocks(&self) -> Result<Vec<Blocks<'_>>> {
        let mut all = Vec::new();
        for (run, tables) in self.runs.iter().enumerate() {
            for table in tables.tables_from(&self.range.start).take_while(|table| table.overlaps(self.range))
            {
                let index = table.index(true)?;
                // The index has last keys, so the first block that ends after the range may begin in it.
                let inside = index.within(self.range);
                all.push(Blocks {
                    run,
                    table,
                    positions: inside.start..(inside.end + 1).min(index.len()),
                    index,
                });
            }
        }
        Ok(all)
    }

    /// For each slot that is one of a memtable: the number of the memtable, and its entry.
    fn in_memtables(&self, slots: &[usize], counts: &[usize]) -> Vec<Option<(usize, Entry)>> {
        let (mut found, mut first) = (vec![None; slots.len()], 0);
        for (source, (memtable, count)) in self.memtables.iter().zip(counts).enumerate() {
            let is_own = |slot: &&usize| (first..first + count).contains(*slot);
            let positions: BTreeSet<usize> = slots.iter().filter(is_own).map(|slot| slot - first).collect();
            let entries = memtable.entries_at(self.range, self.sequence, &positions);
            for (slot, found) in slots.iter().zip(&mut found).filter(|(slot, _)| is_own(slot)) {
                *found = entries.get(&(slot - first)).map(|entry| (source, entry.clone()));
            }
            first += count;
        }
        found
    }

    /// The entry in a slot of a block, and the number of its source. Runs count after the memtables.
    fn in_tables(
        &self,
        tables: &[Blocks<'_>],
        mut block: usize,
        slot: usize,
        fullest: &mut usize,
    ) -> Result<Option<(usize, Entry)>> {
        for Blocks { run, table, index, positions } in tables {
            if block < positions.len() {
                let block = table.data(index, positions.start + block, true)?;
                let mut entries = block.within(self.range);
                *fullest = entries.len().max(*fullest);
                let entry = entries.nth(slot).and_then(|position| block.entry(position));
                return Ok(entry.map(|entry| (self.memtables.len() + run, entry)));
            }
            block -= positions.len();
        }
        Ok(None)
    }

    /// Whether no source before this one has an entry of the key.
    fn is_newest(&self, source: usize, key: &[u8]) -> Result<bool> {
        for memtable in self.memtables.iter().take(source) {
            if memtable.get(key, self.sequence)?.is_some() {
                return Ok(false);
            }
        }
        for run in self.runs.iter().take(source.saturating_sub(self.memtables.len())) {
            if run.get(key, KeyHash::of(key))?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
