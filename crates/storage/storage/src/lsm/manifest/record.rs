//! The record of a keyspace in the manifest, in both of its forms (`docs/internals/formats/STORE.md`).
//!
//! An edit lists only new tables, and refers to the others by their positions in the keyspace's previous record. So a commit writes in
//! proportion to what it has changed. A whole record lists every table. Only earlier releases wrote whole records.
//!
//! Invariant: a decoded record is safe to use. The parts of each table are in order, and so are the tables of each run.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use base::LogIndex;
use bytes::{BufMut, Bytes};

use crate::codec::{self, Reader};
use crate::lsm::file::{Extent, FileNumber};
use crate::lsm::run::TableRun;
use crate::lsm::runs;
use crate::lsm::table::TableFacts;
use crate::{Fault, Result};

/// An edit has this where a whole record has its applied index.
const EDIT_MARK: u64 = u64::MAX;
const NEW_TABLE: u8 = 1;
const KEPT_TABLES: u8 = 2;
const END_OF_RUN: u8 = 3;
/// The encoding of a table, without its keys.
const TABLE_BYTES: u64 = 69;
/// No file, and no count of a table, comes near this. Sums of such numbers do not overflow.
const NUMBER_MAX: u64 = 1 << 40;

/// The durable state of a keyspace, as it is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::lsm) struct KeyspaceRecord {
    pub(in crate::lsm) applied: LogIndex,
    /// Newest first.
    pub(in crate::lsm) runs: Vec<Vec<TableFacts>>,
}

impl Default for KeyspaceRecord {
    fn default() -> KeyspaceRecord {
        KeyspaceRecord { applied: LogIndex(0), runs: Vec::new() }
    }
}

/// The same in an open store, with which it shares its tables.
pub(in crate::lsm) struct KeyspaceState {
    pub(in crate::lsm) applied: LogIndex,
    pub(in crate::lsm) runs: Vec<TableRun>,
}

/// The records of a keyspace so far. An edit moves no table, so its cost does not depend on how many it keeps.
#[derive(Default)]
pub(super) struct Replay {
    applied: u64,
    /// Every table that they have named.
    tables: Vec<Option<TableFacts>>,
    /// The runs of the last record, as positions in `tables`.
    runs: Vec<Vec<Range<usize>>>,
}

impl KeyspaceState {
    /// About the size of an encoding that refers to no other.
    pub(super) fn size_bytes(&self) -> u64 {
        let groups = self.runs.iter().flat_map(TableRun::groups);
        TABLE_BYTES
            + groups.map(|group| TABLE_BYTES * group.tables.len() as u64 + group.bounds_bytes).sum::<u64>()
    }

    pub(super) fn encode_edit(&self, previous: &[TableRun]) -> Vec<u8> {
        // The previous positions of the groups that stay, and of the tables of the other groups.
        let (staying, mut groups, mut tables) =
            (runs::addresses(&self.runs), BTreeMap::new(), BTreeMap::new());
        let mut positions = 0..0;
        for group in previous.iter().flat_map(TableRun::groups) {
            positions = positions.end..positions.end + group.tables.len() as u32;
            match staying.contains(&Arc::as_ptr(group)) {
                true => drop(groups.insert(Arc::as_ptr(group), positions.clone())),
                false => tables.extend(group.tables.iter().map(Arc::as_ptr).zip(positions.clone())),
            }
        }
        let mut out = Vec::new();
        out.put_u64_le(EDIT_MARK);
        out.put_u64_le(self.applied.get());
        for run in &self.runs {
            let mut kept = 0..0;
            for group in run.groups() {
                if let Some(positions) = groups.remove(&Arc::as_ptr(group)) {
                    keep(&mut out, &mut kept, positions);
                    continue;
                }
                for table in &group.tables {
                    if let Some(&position) = tables.get(&Arc::as_ptr(table)) {
                        keep(&mut out, &mut kept, position..position + 1);
                    } else {
                        put_kept(&mut out, std::mem::take(&mut kept));
                        out.put_u8(NEW_TABLE);
                        put_table(&mut out, &table.facts);
                        codec::put_ranges(&mut out, &table.facts.holes);
                    }
                }
            }
            put_kept(&mut out, kept);
            out.put_u8(END_OF_RUN);
        }
        out
    }
}

impl Replay {
    /// Reads the next record, of either form.
    pub(super) fn apply(&mut self, bytes: Bytes) -> Result<()> {
        let mut reader = Reader::new(bytes, "a record of the manifest");
        let applied = reader.u64()?;
        if applied == EDIT_MARK {
            return self.edit(&mut reader);
        }
        *self = Replay { applied, ..Replay::default() };
        while !reader.is_empty() {
            let start = self.tables.len();
            for _ in 0..reader.u64()? {
                self.tables.push(Some(table(&mut reader)?));
            }
            self.runs.push(std::iter::once(start..self.tables.len()).collect());
        }
        Ok(())
    }

    fn edit(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        self.applied = reader.u64()?;
        // Each range follows the position after its last table in the previous record.
        let (mut previous, mut count, mut run) = (Vec::new(), 0, Vec::new());
        for range in self.runs.drain(..).flatten() {
            count += range.len();
            previous.push((count, range));
        }
        while !reader.is_empty() || !run.is_empty() {
            match reader.u8()? {
                NEW_TABLE => {
                    let facts = table(reader)?;
                    append(&mut run, self.tables.len()..self.tables.len() + 1);
                    self.tables.push(Some(TableFacts { holes: codec::ranges(reader)?, ..facts }));
                }
                KEPT_TABLES => {
                    let (mut from, to) = (reader.u32()? as usize, reader.u32()? as usize);
                    count = to
                        .checked_sub(from)
                        .and_then(|kept| count.checked_sub(kept))
                        .ok_or_else(impossible)?;
                    let mut ranges = previous.iter().skip(previous.partition_point(|(end, _)| *end <= from));
                    while from < to {
                        let (end, range) = ranges.next().ok_or_else(impossible)?;
                        append(&mut run, range.end - (end - from)..range.end - end.saturating_sub(to));
                        from = *end;
                    }
                }
                END_OF_RUN => self.runs.push(std::mem::take(&mut run)),
                _ => return Err(impossible()),
            }
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<KeyspaceRecord> {
        let mut take = |position: usize| self.tables.get_mut(position)?.take();
        let runs = self.runs.into_iter().map(|run| run.into_iter().flatten().map(&mut take).collect());
        let runs: Vec<Vec<TableFacts>> = runs.collect::<Option<_>>().ok_or_else(impossible)?;
        if self.applied == EDIT_MARK
            || !runs.iter().all(|run| run.is_sorted_by(|one, two| one.last < two.first))
        {
            return Err(impossible());
        }
        Ok(KeyspaceRecord { applied: LogIndex(self.applied), runs })
    }
}

fn append(run: &mut Vec<Range<usize>>, next: Range<usize>) {
    match run.last_mut() {
        Some(last) if last.end == next.start => last.end = next.end,
        _ => run.push(next),
    }
}

/// Adds positions to those that are `kept` and not yet written.
fn keep(out: &mut Vec<u8>, kept: &mut Range<u32>, next: Range<u32>) {
    match kept.end == next.start {
        true => kept.end = next.end,
        false => put_kept(out, std::mem::replace(kept, next)),
    }
}

fn put_kept(out: &mut Vec<u8>, positions: Range<u32>) {
    if !positions.is_empty() {
        out.put_u8(KEPT_TABLES);
        out.put_u32_le(positions.start);
        out.put_u32_le(positions.end);
    }
}

fn put_table(out: &mut Vec<u8>, table: &TableFacts) {
    out.put_u64_le(table.file.0);
    out.put_u64_le(table.start);
    for extent in [table.index, table.filter] {
        out.put_u64_le(extent.offset);
        out.put_u32_le(extent.bytes);
    }
    out.put_u64_le(table.entries);
    out.put_u64_le(table.tombstones);
    codec::put_blob(out, &table.first);
    codec::put_blob(out, &table.last);
}

fn table(reader: &mut Reader<'_>) -> Result<TableFacts> {
    let table = TableFacts {
        file: FileNumber(reader.u64()?),
        start: reader.u64()?,
        index: Extent { offset: reader.u64()?, bytes: reader.u32()? },
        filter: Extent { offset: reader.u64()?, bytes: reader.u32()? },
        entries: reader.u64()?,
        tombstones: reader.u64()?,
        // A slice would keep the whole manifest in memory.
        first: Bytes::copy_from_slice(&reader.blob()?),
        last: Bytes::copy_from_slice(&reader.blob()?),
        holes: Vec::new(),
    };
    let is_possible = [table.start, table.index.offset, table.filter.offset, NUMBER_MAX].is_sorted()
        && [table.tombstones, table.entries, NUMBER_MAX].is_sorted()
        && table.file.0 < NUMBER_MAX
        && table.first <= table.last;
    if is_possible { Ok(table) } else { Err(impossible()) }
}

fn impossible() -> Fault {
    Fault::corruption("a record of the manifest describes tables that cannot exist")
}
