//! Tables and runs, and how they are read.
//!
//! A table is a sequence of blocks, then an index of the blocks, then a Bloom filter. The manifest has its place and its
//! first and last key, so opening a store reads no table. A run is a sequence of tables whose keys do not overlap.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{BufMut, Bytes};

use super::block::Block;
use super::file::{Extent, FileNumber, TableFile};
use super::filter::{self, KeyHash};
use crate::{KeyRange, Result};

/// A file with less unused space than this is not worth a job.
const UNUSED_BYTES_MIN: u64 = 16 << 10;

/// What the manifest says about a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TableFacts {
    pub(super) file: FileNumber,
    /// The offset of its first block.
    pub(super) start: u64,
    pub(super) index: Extent,
    pub(super) filter: Extent,
    /// Its entries, tombstones included.
    pub(super) entries: u64,
    pub(super) tombstones: u64,
    pub(super) first: Bytes,
    pub(super) last: Bytes,
}

pub(super) struct Table {
    pub(super) facts: TableFacts,
    pub(super) file: Arc<TableFile>,
    /// Whether a job is replacing it. It is set while the upkeep of its keyspace is locked.
    is_busy: AtomicBool,
}

/// Tables in the order of their keys.
#[derive(Clone, Default)]
pub(super) struct Run(pub(super) Arc<[Arc<Table>]>);

impl TableFacts {
    /// The offset after the table.
    pub(super) fn end(&self) -> u64 {
        self.filter.offset + u64::from(self.filter.bytes)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.end() - self.start
    }
}

impl Table {
    pub(super) fn new(facts: TableFacts, file: Arc<TableFile>) -> Arc<Table> {
        Arc::new(Table { facts, file, is_busy: false.into() })
    }

    /// The first bytes of its keys.
    pub(super) fn kinds(&self) -> RangeInclusive<u8> {
        let kind = |key: &Bytes| key.first().copied().unwrap_or_default();
        kind(&self.facts.first)..=kind(&self.facts.last)
    }

    /// Whether most of its file is unused, or whether it has several kinds of keys although its keyspace `divides` them.
    pub(super) fn needs_rewrite(&self, divides: bool) -> bool {
        let live = self.file.live_bytes.load(Ordering::Relaxed);
        self.file.bytes.load(Ordering::Relaxed).saturating_sub(live) > live.max(UNUSED_BYTES_MIN)
            || divides && self.kinds().len() > 1
    }

    /// Whether its range of keys meets that of one of the tables of a run.
    pub(super) fn overlaps_any(&self, run: &[Arc<Table>]) -> bool {
        let next = run.get(run.partition_point(|other| other.facts.last < self.facts.first));
        next.is_some_and(|other| other.facts.first <= self.facts.last)
    }

    /// The place of the block at a position of the index.
    pub(super) fn extent(&self, index: &Block, position: usize) -> Result<Extent> {
        let decode = |value: &[u8]| {
            let (offset, bytes) = value.split_first_chunk()?;
            Some(Extent {
                offset: u64::from_le_bytes(*offset),
                bytes: u32::from_le_bytes(bytes.try_into().ok()?),
            })
        };
        index.value(position).and_then(decode).ok_or_else(|| self.file.damage(self.facts.index.offset))
    }

    /// Whether the table may have keys in a range.
    pub(super) fn overlaps(&self, range: &KeyRange) -> bool {
        self.facts.last >= range.start && range.end.as_ref().is_none_or(|end| self.facts.first < *end)
    }

    /// The bytes of the blocks that end within a range, or of the table if it lies there.
    pub(super) fn bytes_in(&self, range: &KeyRange) -> Result<u64> {
        if range.contains(&self.facts.first) && range.contains(&self.facts.last) {
            return Ok(self.facts.bytes());
        }
        let index = self.block(self.facts.index, true)?;
        index.within(range).map(|position| Ok(u64::from(self.extent(&index, position)?.bytes))).sum()
    }

    pub(super) fn block(&self, extent: Extent, keep: bool) -> Result<Block> {
        Block::new(self.file.read(extent, keep)?).ok_or_else(|| self.file.damage(extent.offset))
    }

    fn get(&self, key: &[u8], hash: KeyHash) -> Result<Option<Option<Bytes>>> {
        if !filter::may_contain(&self.file.read(self.facts.filter, true)?, hash) {
            return Ok(None);
        }
        let index = self.block(self.facts.index, true)?;
        Ok(self.block(self.extent(&index, index.below(key))?, true)?.get(key))
    }
}

/// The value of a block's entry in the index. Its key is the block's last one.
pub(super) fn index_value(extent: Extent) -> [u8; 12] {
    let mut value = [0; 12];
    let mut out = value.as_mut_slice();
    out.put_u64_le(extent.offset);
    out.put_u32_le(extent.bytes);
    value
}

impl Run {
    pub(super) fn bytes(&self) -> u64 {
        self.0.iter().map(|table| table.facts.bytes()).sum()
    }

    pub(super) fn is(&self, other: &Run) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.0.iter().any(|table| table.is_busy.load(Ordering::Acquire))
    }

    pub(super) fn set_busy(&self, is_busy: bool) {
        self.0.iter().for_each(|table| table.is_busy.store(is_busy, Ordering::Release));
    }

    /// The value of a key, which is `None` for a tombstone. `None` if the run has no entry of the key.
    pub(super) fn get(&self, key: &[u8], hash: KeyHash) -> Result<Option<Option<Bytes>>> {
        self.table_of(key).map_or(Ok(None), |(_, table)| table.get(key, hash))
    }

    /// The table that may have a key, and its position.
    #[inline]
    pub(super) fn table_of(&self, key: &[u8]) -> Option<(usize, &Table)> {
        let position = self.0.partition_point(|table| *table.facts.last < *key);
        self.0.get(position).filter(|table| *table.facts.first <= *key).map(|table| (position, &**table))
    }
}
