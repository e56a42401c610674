//! The record of a keyspace in the manifest, in both of its forms (`docs/internals/formats/STORE.md`).
//!
//! A whole record lists every table. An edit lists only new tables, and refers to the others by their positions in the keyspace's
//! previous record. So a commit writes in proportion to what it has changed.
//!
//! Invariant: a decoded record is safe to use. The parts of each table are in order, and so are the tables of each run.

use std::collections::BTreeMap;
use std::ops::Range;

use base::LogIndex;
use bytes::{BufMut, Bytes};

use crate::codec::{self, Reader};
use crate::lsm::file::{Extent, FileNumber};
use crate::lsm::table::TableFacts;
use crate::{Fault, Result};

/// An edit has this where a whole record has its applied index.
const EDIT_MARK: u64 = u64::MAX;
const NEW_TABLE: u8 = 1;
const KEPT_TABLES: u8 = 2;
const END_OF_RUN: u8 = 3;
/// The encoding of a table, without its keys.
const TABLE_BYTES: usize = 69;
/// No file, and no count of a table, comes near this. Sums of such numbers do not overflow.
const NUMBER_MAX: u64 = 1 << 40;

/// The durable state of a keyspace.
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

impl KeyspaceRecord {
    /// About the size of an encoding that refers to no other.
    pub(super) fn size_bytes(&self) -> u64 {
        let tables = self.tables().map(|table| TABLE_BYTES + table.first.len() + table.last.len());
        (TABLE_BYTES + tables.sum::<usize>()) as u64
    }

    /// The form that data directory format 2 has. `None` if a table has holes.
    pub(super) fn encode_whole(&self) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        out.put_u64_le(self.applied.get());
        for run in &self.runs {
            out.put_u64_le(run.len() as u64);
            run.iter().for_each(|table| put_table(&mut out, table));
        }
        self.tables().all(|table| table.holes.is_empty()).then_some(out)
    }

    pub(super) fn encode_edit(&self, previous: &KeyspaceRecord) -> Vec<u8> {
        let known: BTreeMap<_, _> =
            previous.tables().zip(0..).map(|found| ((found.0.file, found.0.start), found)).collect();
        let mut out = Vec::new();
        out.put_u64_le(EDIT_MARK);
        out.put_u64_le(self.applied.get());
        for run in &self.runs {
            let mut kept = 0..0;
            for table in run {
                match known.get(&(table.file, table.start)).filter(|(known, _)| known.holes == table.holes) {
                    Some(&(_, position)) if position == kept.end => kept.end += 1,
                    Some(&(_, position)) => {
                        put_kept(&mut out, std::mem::replace(&mut kept, position..position + 1))
                    }
                    None => {
                        put_kept(&mut out, std::mem::take(&mut kept));
                        out.put_u8(NEW_TABLE);
                        put_table(&mut out, table);
                        codec::put_ranges(&mut out, &table.holes);
                    }
                }
            }
            put_kept(&mut out, kept);
            out.put_u8(END_OF_RUN);
        }
        out
    }

    /// Reads a record of either form.
    pub(super) fn decode(bytes: Bytes, previous: KeyspaceRecord) -> Result<KeyspaceRecord> {
        let mut reader = Reader::new(bytes, "a record of the manifest");
        let (applied, runs) = match reader.u64()? {
            EDIT_MARK => (reader.u64()?, edited_runs(&mut reader, previous)?),
            applied => (applied, whole_runs(&mut reader)?),
        };
        if applied == EDIT_MARK || !runs.iter().all(|run| run.is_sorted_by(|one, two| one.last < two.first)) {
            return Err(impossible());
        }
        Ok(KeyspaceRecord { applied: LogIndex(applied), runs })
    }

    fn tables(&self) -> impl Iterator<Item = &TableFacts> {
        self.runs.iter().flatten()
    }
}

fn whole_runs(reader: &mut Reader<'_>) -> Result<Vec<Vec<TableFacts>>> {
    let mut runs = Vec::new();
    while !reader.is_empty() {
        runs.push((0..reader.u64()?).map(|_| table(reader)).collect::<Result<_>>()?);
    }
    Ok(runs)
}

fn edited_runs(reader: &mut Reader<'_>, previous: KeyspaceRecord) -> Result<Vec<Vec<TableFacts>>> {
    let mut previous: Vec<_> = previous.runs.into_iter().flatten().map(Some).collect();
    let (mut runs, mut run) = (Vec::new(), Vec::new());
    while !reader.is_empty() || !run.is_empty() {
        match reader.u8()? {
            NEW_TABLE => {
                let facts = table(reader)?;
                run.push(TableFacts { holes: codec::ranges(reader)?, ..facts });
            }
            KEPT_TABLES => {
                for kept in
                    previous.get_mut(reader.u32()? as usize..reader.u32()? as usize).ok_or_else(impossible)?
                {
                    run.push(kept.take().ok_or_else(impossible)?);
                }
            }
            END_OF_RUN => runs.push(std::mem::take(&mut run)),
            _ => return Err(impossible()),
        }
    }
    Ok(runs)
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
