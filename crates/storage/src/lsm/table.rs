//! Tables and runs, and how they are read.
//!
//! A table is a sequence of blocks, then an index of the blocks, then a Bloom filter. The manifest has its place and its
//! first and last key, so opening a store reads no table. A run is a sequence of tables whose keys do not overlap.

use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::block::{Block, Entry};
use super::file::{Extent, FileNumber, TableFile};
use super::filter::{self, KeyHash};
use crate::{Direction, KeyRange, Result};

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
}

/// Tables in the order of their keys.
#[derive(Clone, Default)]
pub(super) struct Run(pub(super) Arc<[Arc<Table>]>);

/// The entries of a run in a range of keys.
pub(super) struct RunCursor {
    run: Run,
    range: KeyRange,
    direction: Direction,
    /// Whether blocks go to the cache.
    keep: bool,
    /// What is left of the run, of the current table, and of the current block.
    tables: Range<usize>,
    table: Option<(Arc<Table>, Block)>,
    blocks: Range<usize>,
    /// The first and the last block of the current table in the range. Only these can have keys outside of it.
    edges: (usize, usize),
    block: Block,
    entries: Range<usize>,
}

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

    fn block(&self, extent: Extent, keep: bool) -> Result<Block> {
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

    /// The value of a key, which is `None` for a tombstone. `None` if the run has no entry of the key.
    pub(super) fn get(&self, key: &[u8], hash: KeyHash) -> Result<Option<Option<Bytes>>> {
        match self.0.get(self.0.partition_point(|table| *table.facts.last < *key)) {
            Some(table) if *table.facts.first <= *key => table.get(key, hash),
            _ => Ok(None),
        }
    }

    /// `None` if no table has keys in the range.
    pub(super) fn cursor(&self, range: &KeyRange, direction: Direction, keep: bool) -> Option<RunCursor> {
        let first = self.0.partition_point(|table| table.facts.last < range.start);
        let end =
            self.0.partition_point(|table| range.end.as_ref().is_none_or(|end| table.facts.first < *end));
        (first < end).then(|| RunCursor {
            run: self.clone(),
            range: range.clone(),
            direction,
            keep,
            tables: first..end,
            table: None,
            blocks: 0..0,
            edges: (0, 0),
            block: Block::default(),
            entries: 0..0,
        })
    }
}

impl RunCursor {
    pub(super) fn next(&mut self) -> Result<Option<Entry>> {
        loop {
            if let Some(position) = step(&mut self.entries, self.direction) {
                return Ok(self.block.entry(position));
            }
            if let Some(position) = step(&mut self.blocks, self.direction) {
                self.enter_block(position)?;
                continue;
            }
            let next = step(&mut self.tables, self.direction).and_then(|position| self.run.0.get(position));
            let Some(table) = next.cloned() else { return Ok(None) };
            let index = table.block(table.facts.index, self.keep)?;
            let Range { start, end } = self.positions(&index);
            // The index has last keys, so the first block that ends after the range may begin in it.
            self.blocks = start..(end + 1).min(index.len());
            self.edges = (start, end);
            self.table = Some((table, index));
        }
    }

    fn enter_block(&mut self, position: usize) -> Result<()> {
        let Some((table, index)) = &self.table else { return Ok(()) };
        self.block = table.block(table.extent(index, position)?, self.keep)?;
        let is_edge = position == self.edges.0 || position == self.edges.1;
        self.entries = if is_edge { self.positions(&self.block) } else { 0..self.block.len() };
        Ok(())
    }

    /// The positions of a block whose keys are in the range.
    fn positions(&self, block: &Block) -> Range<usize> {
        block.below(&self.range.start)..self.range.end.as_ref().map_or(block.len(), |end| block.below(end))
    }
}

fn step(positions: &mut Range<usize>, direction: Direction) -> Option<usize> {
    match direction {
        Direction::Forward => positions.next(),
        Direction::Reverse => positions.next_back(),
    }
}
