//! Group prefetching: looks up several keys together, before a cursor is asked for them.
//!
//! A lookup in cached blocks spends its time on a dozen misses of the CPU's cache, each of which waits for the one before. Here
//! each step is taken for all keys before the next one, so their misses overlap (Chen, Ailamaki, Gibbons and Mowry, 2004).
//!
//! Invariants: it never reads a file, and never fails. What it finds is the newest entry of the key in all runs. It gives up on any
//! key for which that is not certain.

use std::collections::VecDeque;

use bytes::Bytes;

use super::block::Block;
use super::filter::{self, KeyHash};
use super::lookup::{Kept, RunLookup};
use super::run::TableRun;
use super::table::Table;
use crate::cursor::warm_value;

/// The keys that are looked up together.
pub(super) const GROUP_KEYS: usize = 32;
/// Several runs of an index each have their group. Beyond this, the oldest entries are forgotten.
const ENTRIES_MAX: usize = 4 * GROUP_KEYS;
/// Larger blocks are not held.
const BLOCK_BYTES_MAX: usize = 24 << 10;

/// Entries that were found ahead of time: the hash of the key, the block, and the position there.
#[derive(Default)]
pub(super) struct Prefetched(VecDeque<(KeyHash, Block, usize)>);

/// The lookup of one key in one table.
#[derive(Clone, Copy)]
struct Probe<'a> {
    key: &'a [u8],
    hash: KeyHash,
    table: &'a Table,
    kept: &'a Kept,
}

impl Prefetched {
    /// The value of a key, which is `None` for a tombstone. `None` if it was not found ahead of time.
    #[inline]
    pub(super) fn take(&mut self, key: &[u8], hash: KeyHash) -> Option<Option<Bytes>> {
        let (_, block, position) = self.0.remove(self.0.iter().position(|(known, ..)| *known == hash)?)?;
        block.get_at(position, key)
    }

    /// Looks up keys. `lookups` has an entry for each run.
    pub(super) fn add(&mut self, keys: &[&[u8]], runs: &[TableRun], lookups: &[RunLookup]) {
        let probes = choose_tables(keys, runs, lookups);
        let probes: Vec<_> =
            probes.iter().filter_map(|probe| Some((probe, probe.kept.index.as_ref()?))).collect();
        let positions = search(&probes.iter().map(|(probe, index)| (*index, probe.key)).collect::<Vec<_>>());
        let extents = probes
            .iter()
            .zip(positions)
            .map(|((probe, index), position)| Some((probe, probe.table.extent(index, position).ok()?)));
        let mut cached = Vec::with_capacity(keys.len());
        for (probe, extent) in extents.collect::<Vec<_>>().into_iter().flatten() {
            cached.extend(
                probe
                    .table
                    .file
                    .cached(extent)
                    .filter(|bytes| bytes.len() <= BLOCK_BYTES_MAX)
                    .map(|bytes| (probe, bytes)),
            );
        }
        touch(cached.iter().filter_map(|(_, bytes)| bytes.last()));
        let blocks: Vec<_> =
            cached.into_iter().filter_map(|(probe, bytes)| Some((probe, Block::new(bytes)?))).collect();
        let positions = search(&blocks.iter().map(|(probe, block)| (block, probe.key)).collect::<Vec<_>>());
        let values =
            blocks.iter().zip(&positions).filter_map(|((_, block), position)| block.value(*position));
        values.for_each(warm_value);
        self.0.extend(
            blocks.into_iter().zip(positions).map(|((probe, block), position)| (probe.hash, block, position)),
        );
        self.0.drain(..self.0.len().saturating_sub(ENTRIES_MAX));
    }
}

/// For each key, the newest table that may have it.
fn choose_tables<'a>(keys: &[&'a [u8]], runs: &'a [TableRun], lookups: &'a [RunLookup]) -> Vec<Probe<'a>> {
    let mut open: Vec<_> = keys.iter().map(|key| (*key, KeyHash::of(key))).collect();
    let (mut chosen, mut probes) = (Vec::with_capacity(keys.len()), Vec::with_capacity(keys.len()));
    for (run, lookup) in runs.iter().zip(lookups) {
        open.retain(|&(key, hash)| {
            let Some((position, table)) = run.table_of(key) else { return true };
            let kept = lookup.kept(position).filter(|_| table.facts.holes.is_empty());
            probes.extend(kept.map(|kept| Probe { key, hash, table, kept }));
            false
        });
        touch(probes.iter().filter_map(|probe| filter::first_byte(probe.kept.filter.as_ref()?, probe.hash)));
        for probe in probes.drain(..) {
            match probe.kept.filter.as_ref().is_none_or(|filter| filter::may_contain(filter, probe.hash)) {
                true => chosen.push(probe),
                false => open.push((probe.key, probe.hash)),
            }
        }
    }
    chosen
}

/// [`Block::below`] for each block and key, in lockstep.
fn search(searches: &[(&Block, &[u8])]) -> Vec<usize> {
    let mut ranges: Vec<_> = searches.iter().map(|(block, _)| (0, block.len())).collect();
    while ranges.iter().any(|(low, high)| low < high) {
        touch(
            searches
                .iter()
                .zip(&ranges)
                .filter_map(|((block, _), (low, high))| block.first_byte(usize::midpoint(*low, *high))),
        );
        for ((block, key), range) in searches.iter().zip(&mut ranges).filter(|(_, (low, high))| low < high) {
            let middle = usize::midpoint(range.0, range.1);
            *range = std::hint::select_unpredictable(
                block.is_below(middle, key),
                (middle + 1, range.1),
                (range.0, middle),
            );
        }
    }
    ranges.into_iter().map(|(low, _)| low).collect()
}

/// Brings bytes into the CPU's cache. No load waits for another.
#[inline]
fn touch<'a>(bytes: impl Iterator<Item = &'a u8>) {
    std::hint::black_box(bytes.fold(0, |all, byte| all ^ byte));
}
