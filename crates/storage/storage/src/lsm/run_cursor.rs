//! Reads the entries of a run in a range of keys. It keeps its table and its block for the next range.

use std::ops::Range;

use bytes::Bytes;

use super::block::{Block, Entry, Packed};
use super::read_ahead::ReadAhead;
use super::read_buffers::ReadBuffers;
use super::run::TableRun;
use super::table::Table;
use crate::cursor::{WARMED_VALUE_BYTES_MAX, warm};
use crate::store::LARGE_VALUE_BYTES;
use crate::{Chunk, Direction, KeyRange, Pair, Result};

/// The range and the direction are those of its caller, and stay the same until [`RunCursor::restart`].
pub(super) struct RunCursor {
    run: TableRun,
    /// Whether blocks go to the cache.
    keep: bool,
    /// If present, it reads all blocks of a range but the first.
    pub(super) ahead: Option<Box<ReadAhead>>,
    reach: Reach,
    /// The position of a table in the run, and the table's index.
    table: Option<usize>,
    index: Block,
    /// The position of a block in that index, and the block.
    position: Option<usize>,
    block: Block,
    /// What is left of the block.
    entries: Range<usize>,
    /// Where the block has the current entry.
    key: Range<usize>,
    value: Option<Range<usize>>,
    /// The entries of the block that [`RunCursor::look_ahead`] has returned last.
    seen_ahead: Range<usize>,
    /// Whether `block` has only the current key, in place of a large block.
    is_released: bool,
}

/// Which block has the entries after those that are left.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    First,
    Next,
    None,
}

impl RunCursor {
    pub(super) fn new(run: TableRun, keep: bool) -> RunCursor {
        RunCursor {
            run,
            keep,
            ahead: None,
            reach: Reach::None,
            table: None,
            index: Block::default(),
            position: None,
            block: Block::default(),
            entries: 0..0,
            key: 0..0,
            value: None,
            seen_ahead: 0..0,
            is_released: false,
        }
    }

    pub(super) fn restart(&mut self) {
        (self.reach, self.entries) = (Reach::First, 0..0);
    }

    /// Steps to the next entry. Returns false at the end.
    #[inline]
    pub(super) fn advance(&mut self, range: &KeyRange, direction: Direction) -> Result<bool> {
        loop {
            let next = match direction {
                Direction::Forward => self.entries.next(),
                Direction::Reverse => self.entries.next_back(),
            };
            if let Some(ranges) = next.and_then(|position| self.block.ranges(position)) {
                (self.key, self.value) = ranges;
                return Ok(true);
            }
            if !self.enter_block(range, direction)? {
                return Ok(false);
            }
        }
    }

    /// The size of its block, if that has only one large value.
    #[inline]
    pub(super) fn large_bytes(&self) -> usize {
        let bytes = self.block.bytes().len();
        if bytes >= LARGE_VALUE_BYTES && self.block.len() == 1 { bytes } else { 0 }
    }

    /// Frees a large block. The current entry has only its key until [`RunCursor::restore`].
    pub(super) fn release(&mut self) {
        if self.large_bytes() > 0 {
            let key = Bytes::copy_from_slice(self.block.key(0).unwrap_or_default());
            (self.key, self.value) = (0..key.len(), None);
            (self.block, self.is_released) = (Block::without_entries(key), true);
        }
    }

    /// Reads the block of the current entry again, if it was released.
    #[inline]
    pub(super) fn restore(&mut self) -> Result<()> {
        if self.is_released
            && let Some((table, position)) = self.table().zip(self.position)
        {
            let block = table.data(&self.index, position, self.keep)?;
            (self.key, self.value) = block.ranges(0).ok_or_else(|| table.file.damage(table.facts.start))?;
            (self.block, self.is_released) = (block, false);
        }
        Ok(())
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        self.block.bytes().get(self.key.clone()).unwrap_or_default()
    }

    /// The current entry, unless it is a tombstone.
    #[inline]
    pub(super) fn pair(&self) -> Option<Pair<'_>> {
        let owner = self.block.bytes();
        let value = owner.get(self.value.clone()?)?;
        Some(Pair { key: self.key(), value, key_owner: owner, value_owner: owner })
    }

    /// The key of the last entry that is left of the block, in a forward scan.
    pub(super) fn last_key_in_block(&self) -> Option<&[u8]> {
        self.block.key(self.entries.clone().next_back()?)
    }

    /// The block of a forward scan, if the current entry is its first and all of it is in the range.
    pub(super) fn whole_block(&self) -> Option<&Block> {
        (self.entries == (1..self.block.len())).then_some(&self.block)
    }

    /// Steps over that block, and returns it with its form on disk. `None`, and no step, if that form is not compressed or may have
    /// entries of holes.
    pub(super) fn take_block(&mut self) -> Result<Option<(Block, Packed<'static>)>> {
        let Some((table, position)) = self.table().zip(self.position) else { return Ok(None) };
        let extent = table.extent(&self.index, position)?;
        if !table.facts.holes.is_empty() || extent.bytes as usize >= self.block.bytes().len() {
            return Ok(None);
        }
        let packed = table.file.read_packed(extent)?;
        self.entries = 0..0;
        Ok(Some((self.block.clone(), packed)))
    }

    pub(super) fn is_at_block_end(&self) -> bool {
        self.entries.is_empty()
    }

    /// At the end of a block in a forward scan: steps over the table's next blocks whose keys are below `end`, without decompressing
    /// them. `take` gets each with its key in the index. Does nothing in a table with tombstones or holes.
    pub(super) fn take_unread_blocks(
        &mut self,
        end: Option<&[u8]>,
        bytes_max: u64,
        buffers: &mut ReadBuffers,
        mut take: impl FnMut(Bytes, &[u8]),
    ) -> Result<()> {
        let table = self.table().filter(|table| table.facts.tombstones == 0 && table.facts.holes.is_empty());
        let Some((table, mut position)) = table.zip(self.position) else { return Ok(()) };
        let (mut extents, mut bounds, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < bytes_max
            && let Some(bound) =
                self.index.key(position + 1).filter(|bound| end.is_none_or(|end| *bound < end))
        {
            position += 1;
            let extent = table.extent(&self.index, position)?;
            bytes += u64::from(extent.bytes);
            extents.push(extent);
            bounds.push(bound);
        }
        for (exported, bound) in table.file.read_exported(&extents, buffers)?.into_iter().zip(bounds) {
            take(exported, bound);
        }
        self.position = Some(position);
        Ok(())
    }

    /// Steps forward through the block up to a tombstone, and adds the entries to a chunk that ends with the current one.
    #[inline]
    pub(super) fn extend(&mut self, pairs_max: usize, chunk: &mut Chunk) {
        while chunk.has_room(pairs_max)
            && !self.entries.is_empty()
            && let Some((key, Some(value))) = self.block.ranges(self.entries.start)
        {
            self.entries.start += 1;
            (self.key, self.value) = (key.clone(), Some(value.clone()));
            chunk.push_neighbour(key, value);
        }
    }

    /// Up to `count` next pairs of the block, or none if the last call has returned the next one already.
    pub(super) fn look_ahead(
        &mut self,
        direction: Direction,
        count: usize,
    ) -> Option<impl Iterator<Item = Pair<'_>>> {
        let (Range { start, end }, count) = (self.entries.clone(), count.min(self.entries.len()));
        let (next, ahead) = match direction {
            Direction::Forward => (start, start..start + count),
            Direction::Reverse => (end.checked_sub(1)?, end - count..end),
        };
        if self.seen_ahead.contains(&next) {
            return None;
        }
        self.seen_ahead = ahead.clone();
        let (block, owner) = (&self.block, self.block.bytes());
        Some(ahead.filter_map(move |position| {
            Some(Pair {
                key: block.key(position)?,
                value: block.value(position)?,
                key_owner: owner,
                value_owner: owner,
            })
        }))
    }

    pub(super) fn entry(&self) -> Entry {
        let bytes = self.block.bytes();
        (bytes.slice(self.key.clone()), self.value.clone().map(|value| bytes.slice(value)))
    }

    /// The table of the current entry.
    pub(super) fn table(&self) -> Option<&Table> {
        self.run.table(self.table?)
    }

    /// Enters the next block that may have keys in the range. Returns false if there is none.
    fn enter_block(&mut self, range: &KeyRange, direction: Direction) -> Result<bool> {
        let reach = std::mem::replace(&mut self.reach, Reach::None);
        let position = match reach {
            Reach::First => self.first_block(range, direction)?,
            Reach::Next => self.next_block(range, direction)?,
            Reach::None => None,
        };
        let (Some(position), Some(table)) = (position, self.table.and_then(|table| self.run.table(table)))
        else {
            return Ok(false);
        };
        if self.position != Some(position) || self.is_released {
            // Two large blocks need not be in memory together.
            (self.block, self.is_released) = (Block::default(), true);
            self.block = match &mut self.ahead {
                Some(ahead) if reach == Reach::Next => ahead.block(table, &self.index, position)?,
                _ => table.data(&self.index, position, self.keep)?,
            };
            (self.position, self.seen_ahead, self.is_released) = (Some(position), 0..0, false);
        }
        // A scan that has left one block will probably read all of the next.
        if reach == Reach::Next && self.block.bytes().len() <= 2 * WARMED_VALUE_BYTES_MAX * self.block.len() {
            warm(self.block.bytes());
        }
        self.entries = self.block.within(range);
        let has_more = match direction {
            Direction::Forward => self.entries.end == self.block.len(),
            Direction::Reverse => self.entries.start == 0,
        };
        self.reach = if has_more { Reach::Next } else { Reach::None };
        Ok(true)
    }

    fn first_block(&mut self, range: &KeyRange, direction: Direction) -> Result<Option<usize>> {
        let (table, bound) = match direction {
            Direction::Forward => {
                (self.run.seek(&range.start).map(|(position, _)| position), Some(&range.start))
            }
            Direction::Reverse => {
                let end = range.end.as_ref();
                let below = end.and_then(|end| {
                    self.run
                        .seek(end)
                        .map(|(position, table)| position + usize::from(table.facts.first < *end))
                });
                (below.unwrap_or(self.run.len()).checked_sub(1), end)
            }
        };
        if !self.enter_table(table, range)? {
            return Ok(None);
        }
        // A scan that skips mostly stays in its block.
        if self.position.zip(bound).is_some_and(|(position, bound)| self.index.is_place_of(position, bound)) {
            return Ok(self.position);
        }
        // The index has the last key of each block.
        let last = self.index.len().saturating_sub(1);
        Ok(Some(bound.map_or(last, |bound| self.index.below(bound).min(last))))
    }

    fn next_block(&mut self, range: &KeyRange, direction: Direction) -> Result<Option<usize>> {
        let step = |position: Option<usize>| match direction {
            Direction::Forward => Some(position? + 1),
            Direction::Reverse => position?.checked_sub(1),
        };
        if let Some(next) = step(self.position).filter(|next| *next < self.index.len()) {
            return Ok(Some(next));
        }
        let is_entered = self.enter_table(step(self.table), range)?;
        Ok(is_entered
            .then(|| if direction == Direction::Forward { 0 } else { self.index.len().saturating_sub(1) }))
    }

    /// Returns false if there is no such table, or if its keys are outside of the range.
    fn enter_table(&mut self, position: Option<usize>, range: &KeyRange) -> Result<bool> {
        let table = position.and_then(|position| self.run.table(position));
        let Some(table) = table.filter(|table| table.overlaps(range)) else { return Ok(false) };
        if self.table != position {
            self.index = table.index(self.keep)?;
            (self.table, self.position) = (position, None);
        }
        Ok(true)
    }
}
