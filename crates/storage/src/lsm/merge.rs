//! Merges memtables and runs into one sequence of entries. Of several entries of a key, the newest one counts.

use std::cmp::Ordering;
use std::sync::Arc;

use super::block::Entry;
use super::memtable::{Memtable, MemtableCursor, Sequence};
use super::table::{Run, RunCursor};
use crate::{Direction, KeyRange, Result};

/// The entries of several sources, tombstones included. It must not be used after a fault.
pub(super) struct Merge {
    direction: Direction,
    /// Newest first.
    sources: Vec<Source>,
    /// The next entry of sources, with the source's position. The next key is last, and no key is there twice.
    heads: Vec<(Entry, usize)>,
    /// The sources that have no head and may have more entries. They are read only when the next entry is wanted.
    unread: Vec<usize>,
}

enum Source {
    Memtable(MemtableCursor),
    Run(RunCursor),
}

/// What to read.
pub(super) struct Selection<'a> {
    pub(super) range: &'a KeyRange,
    pub(super) direction: Direction,
    pub(super) sequence: Sequence,
    /// Whether blocks go to the cache.
    pub(super) keep: bool,
}

impl Merge {
    /// Memtables and runs are given newest first.
    pub(super) fn new(memtables: &[Arc<Memtable>], runs: &[Run], selection: &Selection<'_>) -> Merge {
        let Selection { range, direction, sequence, keep } = *selection;
        let mut sources = Vec::new();
        if !range.is_empty() {
            sources.reserve_exact(memtables.len() + runs.len());
            let memtables =
                memtables.iter().filter_map(|memtable| memtable.cursor(range, direction, sequence));
            sources.extend(memtables.map(Source::Memtable));
            sources.extend(runs.iter().filter_map(|run| run.cursor(range, direction, keep)).map(Source::Run));
        }
        Merge { direction, heads: Vec::new(), unread: (0..sources.len()).collect(), sources }
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry>> {
        while let Some(source) = self.unread.pop() {
            let entry = match &mut self.sources[source] {
                Source::Memtable(cursor) => cursor.next(),
                Source::Run(cursor) => cursor.next()?,
            };
            if let Some(entry) = entry {
                self.add_head(entry, source);
            }
        }
        let next = self.heads.pop();
        self.unread.extend(next.as_ref().map(|(_, source)| *source));
        Ok(next.map(|(entry, _)| entry))
    }

    /// One source usually has many keys in a row, and then this takes one comparison.
    fn add_head(&mut self, entry: Entry, source: usize) {
        let mut position = self.heads.len();
        while let Some(other) = position.checked_sub(1).map(|before| &mut self.heads[before]) {
            let order = entry.0.cmp(&other.0.0);
            match if self.direction == Direction::Forward { order } else { order.reverse() } {
                Ordering::Less => break,
                Ordering::Greater => position -= 1,
                Ordering::Equal => {
                    self.unread.push(source.max(other.1));
                    if source < other.1 {
                        *other = (entry, source);
                    }
                    return;
                }
            }
        }
        self.heads.insert(position, (entry, source));
    }
}
