//! Merges memtables and runs into one sequence of entries. Of several entries of a key, the newest one counts.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::block::{Block, Entry, EntryRef, Packed};
use super::memtable::{Memtable, MemtableCursor, Sequence};
use super::read_buffers::ReadBuffers;
use super::run::TableRun;
use super::run_cursor::RunCursor;
use super::table::Table;
use crate::{Chunk, Direction, KeyRange, Pair, Result};

/// The large blocks that a merge keeps for later entries, unless one is larger. Further ones are read a second time.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The entries of several sources in a range, tombstones included. It must not be used after a fault.
pub(super) struct Merge {
    range: KeyRange,
    direction: Direction,
    /// Newest first.
    sources: Vec<Source>,
    /// The source of the current entry.
    current: Option<usize>,
    /// The other sources that are at an entry. The next key is last, and no key is there twice.
    heads: SmallVec<[usize; 8]>,
    /// The sources that must step to their next entry. They do so only when it is wanted.
    unread: SmallVec<[usize; 8]>,
    /// The tombstones that a read has stepped over.
    pub(super) skipped: u64,
}

enum Source {
    Memtable(MemtableCursor),
    Run(RunCursor),
}

impl Source {
    #[inline]
    fn large_bytes(&self) -> usize {
        match self {
            Source::Memtable(_) => 0,
            Source::Run(cursor) => cursor.large_bytes(),
        }
    }

    #[inline]
    fn advance(&mut self, range: &KeyRange, direction: Direction) -> Result<bool> {
        match self {
            Source::Memtable(cursor) => cursor.advance(range, direction),
            Source::Run(cursor) => cursor.advance(range, direction),
        }
    }

    #[inline]
    fn key(&self) -> &[u8] {
        match self {
            Source::Memtable(cursor) => cursor.key(),
            Source::Run(cursor) => cursor.key(),
        }
    }
}

impl Merge {
    /// A merge without entries, until [`Merge::seek`]. Memtables and runs are given newest first. `keep` says whether blocks
    /// go to the cache.
    pub(super) fn new(
        memtables: &[Arc<Memtable>],
        runs: &[TableRun],
        sequence: Sequence,
        keep: bool,
    ) -> Merge {
        let mut sources = Vec::with_capacity(memtables.len() + runs.len());
        sources
            .extend(memtables.iter().filter_map(|memtable| memtable.cursor(sequence)).map(Source::Memtable));
        sources.extend(runs.iter().map(|run| Source::Run(RunCursor::new(run.clone(), keep))));
        Merge {
            range: KeyRange { start: Bytes::new(), end: None },
            direction: Direction::Forward,
            sources,
            current: None,
            heads: SmallVec::new(),
            unread: SmallVec::new(),
            skipped: 0,
        }
    }

    /// For a forward merge that nobody repeats: see `read_ahead`.
    pub(super) fn reading_ahead(mut self) -> Merge {
        for source in &mut self.sources {
            if let Source::Run(cursor) = source {
                cursor.ahead = Some(Box::default());
            }
        }
        self
    }

    pub(super) fn seek(&mut self, range: KeyRange, direction: Direction) {
        self.current = None;
        self.heads.clear();
        self.unread.clear();
        if !range.is_empty() {
            self.unread.extend(0..self.sources.len());
        }
        (self.range, self.direction) = (range, direction);
        for source in &mut self.sources {
            match source {
                Source::Memtable(cursor) => cursor.restart(),
                Source::Run(cursor) => cursor.restart(),
            }
        }
    }

    /// Leaves out the entries from here to a bound: those below it, or in reverse, those from it on.
    pub(super) fn jump_to(&mut self, bound: Bytes) {
        // Only a table whose keys are out of order could lead back to a bound.
        let is_ahead = match self.direction {
            Direction::Forward => bound > self.range.start,
            Direction::Reverse => self.range.end.as_ref().is_none_or(|end| bound < *end),
        };
        if !is_ahead {
            return;
        }
        let rest = match self.direction {
            Direction::Forward => KeyRange { start: bound, end: self.range.end.take() },
            Direction::Reverse => KeyRange::new(std::mem::take(&mut self.range.start), bound),
        };
        self.seek(rest, self.direction);
    }

    pub(super) fn direction(&self) -> Direction {
        self.direction
    }

    /// Steps to the next entry. Returns false at the end.
    #[inline]
    pub(super) fn advance(&mut self) -> Result<bool> {
        if let Some(source) = self.current.take() {
            let has_entry = self.sources[source].advance(&self.range, self.direction)?;
            // One source usually has many keys in a row.
            if has_entry && self.heads.last().is_none_or(|other| self.order(source, *other).is_lt()) {
                self.current = Some(source);
                return Ok(true);
            }
            self.set_aside(source, has_entry);
        }
        while let Some(source) = self.unread.pop() {
            let has_entry = self.sources[source].advance(&self.range, self.direction)?;
            self.set_aside(source, has_entry);
        }
        self.current = self.heads.pop();
        if let Some(Source::Run(cursor)) = self.current.map(|source| &mut self.sources[source]) {
            cursor.restore()?;
        }
        Ok(self.current.is_some())
    }

    /// Takes a source that has stepped to its next entry, or to its end.
    #[inline]
    fn set_aside(&mut self, source: usize, has_entry: bool) {
        if has_entry {
            self.add_head(source);
        }
        if self.sources[source].large_bytes() > 0 {
            self.release_large_blocks();
        }
    }

    /// Keeps the large blocks of only the next entries. With one for each run, a merge could take more memory than its node has.
    #[cold]
    fn release_large_blocks(&mut self) {
        let (mut kept, mut bytes) = (SmallVec::<[usize; 8]>::new(), 0);
        for &source in self.heads.iter().rev() {
            let more = self.sources[source].large_bytes();
            if bytes == 0 || bytes + more <= WAITING_BYTES_MAX {
                kept.push(source);
                bytes += more;
            }
        }
        for (position, source) in self.sources.iter_mut().enumerate() {
            if let Source::Run(cursor) = source
                && !kept.contains(&position)
            {
                cursor.release();
            }
        }
    }

    /// The size of the large blocks that it has in memory.
    #[cfg(test)]
    pub(super) fn large_bytes(&self) -> usize {
        self.sources.iter().map(Source::large_bytes).sum()
    }

    /// The current entry, unless it is a tombstone.
    #[inline]
    pub(super) fn pair(&self) -> Option<Pair<'_>> {
        match &self.sources[self.current?] {
            Source::Memtable(cursor) => cursor.pair(),
            Source::Run(cursor) => cursor.pair(),
        }
    }

    /// Adds the rest of the current block to a chunk that ends with the current entry, if no other source has a key in between.
    #[inline]
    pub(super) fn extend(&mut self, pairs_max: usize, chunk: &mut Chunk) {
        let (Some(current), Direction::Forward) = (self.current, self.direction) else { return };
        let Source::Run(cursor) = &self.sources[current] else { return };
        let is_alone = self.is_alone(cursor);
        if let (true, Source::Run(cursor)) = (is_alone, &mut self.sources[current]) {
            cursor.extend(pairs_max, chunk);
        }
    }

    /// In a forward merge: steps over the block that begins with the current entry, if no other source has a key within it and it
    /// `is_wanted`. See [`RunCursor::take_block`].
    pub(super) fn take_block(
        &mut self,
        is_wanted: impl FnOnce(&Block) -> bool,
    ) -> Result<Option<(Block, Packed<'static>)>> {
        let Some(current) = self.current else { return Ok(None) };
        let Source::Run(cursor) = &self.sources[current] else { return Ok(None) };
        let is_taken = cursor.whole_block().is_some_and(|block| self.is_alone(cursor) && is_wanted(block));
        match &mut self.sources[current] {
            Source::Run(cursor) if is_taken => cursor.take_block(),
            _ => Ok(None),
        }
    }

    /// In a forward merge without an end: steps over the blocks right after the current entry that come before all other sources. See
    /// [`RunCursor::take_unread_blocks`]. The merge must not seek afterwards.
    #[inline]
    pub(super) fn take_unread_blocks(
        &mut self,
        bytes_max: u64,
        buffers: &mut ReadBuffers,
        take: impl FnMut(Bytes, &[u8]),
    ) -> Result<()> {
        let is_at_end = |source: &usize| matches!(&self.sources[*source], Source::Run(cursor) if cursor.is_at_block_end());
        let Some(current) = self.current.filter(is_at_end) else { return Ok(()) };
        let end = self.heads.last().map(|other| self.sources[*other].key().to_vec());
        match &mut self.sources[current] {
            Source::Run(cursor) => cursor.take_unread_blocks(end.as_deref(), bytes_max, buffers, take),
            Source::Memtable(_) => Ok(()),
        }
    }

    /// Whether the rest of the current source's block comes before all other sources.
    #[inline]
    fn is_alone(&self, current: &RunCursor) -> bool {
        self.heads.last().is_none_or(|other| current.last_key_in_block() < Some(self.sources[*other].key()))
    }

    /// Pairs that will probably follow soon, each once: see [`RunCursor::look_ahead`].
    pub(super) fn look_ahead(&mut self, count: usize) -> Option<impl Iterator<Item = Pair<'_>>> {
        match &mut self.sources[self.current?] {
            Source::Memtable(_) => None,
            Source::Run(cursor) => cursor.look_ahead(self.direction, count),
        }
    }

    /// The current entry, for a caller that copies it.
    #[inline]
    pub(super) fn entry_ref(&self) -> Option<EntryRef<'_>> {
        match self.pair() {
            Some(pair) => Some((pair.key, Some(pair.value))),
            None => Some((self.sources[self.current?].key(), None)),
        }
    }

    /// The current entry.
    #[inline]
    pub(super) fn entry(&self) -> Option<Entry> {
        self.current.map(|source| match &self.sources[source] {
            Source::Memtable(cursor) => cursor.entry(),
            Source::Run(cursor) => cursor.entry(),
        })
    }

    /// The table of the current entry, unless that is in a memtable.
    pub(super) fn table(&self) -> Option<&Table> {
        match &self.sources[self.current?] {
            Source::Memtable(_) => None,
            Source::Run(cursor) => cursor.table(),
        }
    }

    /// The order in which the entries of two sources are returned.
    #[inline]
    fn order(&self, source: usize, other: usize) -> Ordering {
        let order = self.sources[source].key().cmp(self.sources[other].key());
        if self.direction == Direction::Forward { order } else { order.reverse() }
    }

    fn add_head(&mut self, source: usize) {
        let mut position = self.heads.len();
        while let Some(before) = position.checked_sub(1) {
            let other = self.heads[before];
            match self.order(source, other) {
                Ordering::Less => break,
                Ordering::Greater => position = before,
                Ordering::Equal => {
                    self.unread.push(source.max(other));
                    self.heads[before] = source.min(other);
                    return;
                }
            }
        }
        self.heads.insert(position, source);
    }
}
