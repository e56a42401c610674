//! Reads all files of the store, a few blocks at a time, to find damage before a client does.
//!
//! A pass takes the keyspaces in the order of their names, and the tables of each in the order in which they were written. It
//! holds no file back, opens files by their names and does not use the cache.
//!
//! After a restart, a pass begins where the interrupted one was, and goes round to there. So frequent restarts leave no table unread.
//! Invariant: a complete pass has read everything in this process, whatever the saved position says.

use std::cmp::Reverse;
use std::ops::Bound;
use std::sync::{Arc, Weak};

use bytes::BufMut;

use super::block::{Block, BlockAddress};
use super::file::{FileNumber, Files};
use super::keyspace::Keyspace;
use super::run::TableRun;
use super::table::Table;
use super::{Shared, label};
use crate::codec::{self, Reader};
use crate::files::{PRIVATE_FILE, io};
use crate::{FaultKind, KeyspaceName, Result};

/// What opening a file counts as.
const OPENING_BYTES: u64 = 4 << 10;
const POSITION_FILE: &str = "verified";
/// The position is saved whenever the bytes of so many full tables were read.
const TABLES_PER_SAVE: u64 = 8;

/// A keyspace, and the place up to which its tables were read.
type Position = (KeyspaceName, BlockAddress);

/// A pass that has begun.
pub(super) struct Pass {
    /// The keyspaces that are left before the end of the store.
    from: Bound<KeyspaceName>,
    reached: Option<Position>,
    /// The keyspace in which it has resumed. The pass ends with all of it, because compactions move its entries to other places.
    resumed: Option<KeyspaceName>,
    has_wrapped: bool,
    /// The tables after `reached`, the next one last.
    queue: Vec<Weak<Table>>,
    unsaved_bytes: u64,
}

/// Continues the pass, or begins one. Returns whether it is complete.
pub(super) fn step(shared: &Shared, current: &mut Option<Pass>, bytes_max: u64) -> Result<bool> {
    let pass = current.get_or_insert_with(|| Pass::begin(shared));
    if !pass.advance(shared, bytes_max)? {
        pass.unsaved_bytes = pass.unsaved_bytes.saturating_add(bytes_max);
        if pass.unsaved_bytes >= TABLES_PER_SAVE * shared.options.table_bytes {
            pass.unsaved_bytes = 0;
            save(shared, pass.reached);
        }
        return Ok(false);
    }
    *current = None;
    save(shared, None);
    let mut manifest = shared.manifest.lock();
    shared.check_poison()?;
    shared.poison_on_fault(manifest.verify())?;
    Ok(true)
}

impl Pass {
    fn begin(shared: &Shared) -> Pass {
        let reached = shared.options.saves_verification.then(|| load(&shared.files)).flatten();
        let resumed = reached.map(|(name, _)| name);
        let from = resumed.map_or(Bound::Unbounded, Bound::Included);
        Pass { from, reached, resumed, has_wrapped: false, queue: Vec::new(), unsaved_bytes: 0 }
    }

    /// Returns whether all tables were read.
    fn advance(&mut self, shared: &Shared, mut bytes_left: u64) -> Result<bool> {
        while let Some(keyspace) = self.next_keyspace(shared) {
            let from = self.reached.take().filter(|(name, _)| *name == keyspace.name).map(|(_, place)| place);
            match self.read_keyspace(&keyspace, from, &mut bytes_left).map_err(|fault| keyspace.note(fault)) {
                Ok(Some(place)) => {
                    (self.from, self.reached) =
                        (Bound::Included(keyspace.name), Some((keyspace.name, place)));
                    return Ok(false);
                }
                Err(fault) if fault.kind != FaultKind::Corruption => return Err(fault),
                _ => self.from = Bound::Excluded(keyspace.name),
            }
        }
        Ok(true)
    }

    fn next_keyspace(&mut self, shared: &Shared) -> Option<Arc<Keyspace>> {
        let keyspaces = shared.keyspaces.read();
        let first = |from: Bound<KeyspaceName>| {
            keyspaces.range((from, Bound::Unbounded)).next().map(|(_, found)| found)
        };
        if !self.has_wrapped && first(self.from).is_none() {
            (self.from, self.has_wrapped) = (Bound::Unbounded, true);
        }
        first(self.from).filter(|next| !self.has_wrapped || Some(next.name) <= self.resumed).cloned()
    }

    /// Returns where to continue, or `None` at the end of the keyspace.
    fn read_keyspace(
        &mut self,
        keyspace: &Keyspace,
        from: Option<BlockAddress>,
        bytes_left: &mut u64,
    ) -> Result<Option<BlockAddress>> {
        let end_of = |table: &Table| table.file.place(table.facts.end());
        let (version, mut done) = (keyspace.version(), from);
        loop {
            // The tables are listed again when one of them has been replaced, and at the end, for those that are new.
            let Some(table) = done.and(self.queue.last()).and_then(Weak::upgrade) else {
                let tables = version.runs.iter().flat_map(TableRun::tables);
                let mut tables = Vec::from_iter(tables.filter(|table| Some(end_of(table)) > done));
                tables.sort_by_key(|table| Reverse(end_of(table)));
                let Some(next) = tables.last() else { return Ok(None) };
                done = done.or(Some(next.file.place(next.facts.start)));
                self.queue = tables.into_iter().map(Arc::downgrade).collect();
                continue;
            };
            if let Some(place) = read_table(keyspace.name, &table, from, bytes_left)? {
                return Ok(Some(place));
            }
            done = Some(end_of(&table));
            self.queue.pop();
        }
    }
}

/// Returns where to continue, or `None` at the end of the table.
fn read_table(
    name: KeyspaceName,
    table: &Table,
    from: Option<BlockAddress>,
    bytes_left: &mut u64,
) -> Result<Option<BlockAddress>> {
    let (file, facts) = (table.file.open()?, &table.facts);
    let index = Block::new(table.file.read_from(&*file, facts.index)?);
    let index = index.ok_or_else(|| table.file.damage(facts.index.offset))?;
    for position in 0..index.len() {
        let extent = table.extent(&index, position)?;
        let place = table.file.place(extent.offset);
        if Some(place) < from {
            continue;
        }
        // Each step reads at least one block.
        if *bytes_left == 0 && Some(place) != from {
            return Ok(Some(place));
        }
        table.file.read_from(&*file, extent)?;
        *bytes_left = bytes_left.saturating_sub(extent.bytes.into());
    }
    table.file.read_from(&*file, facts.filter)?;
    label::verify(name, table, &*file)?;
    *bytes_left = bytes_left.saturating_sub(OPENING_BYTES + u64::from(facts.filter.bytes));
    Ok(None)
}

/// Without an fsync: if the position is lost, the next pass only begins elsewhere.
fn save(shared: &Shared, position: Option<Position>) {
    let (system, path) = (&shared.files.system, shared.files.folder.join(POSITION_FILE));
    let write = |(name, place): Position| {
        let mut body = Vec::new();
        codec::put_keyspace(&mut body, name);
        body.put_u64_le(place.file.0);
        body.put_u64_le(place.offset);
        io(
            "writing",
            &path,
            system.create(&path, PRIVATE_FILE).and_then(|file| file.write_at(&codec::seal(&body), 0)),
        )
    };
    if shared.options.saves_verification
        && let Err(fault) = system.remove_if_present(&path).and_then(|()| position.map_or(Ok(()), write))
    {
        tracing::warn!(%fault, "the position of the scrub is not saved");
    }
}

fn load(files: &Files) -> Option<Position> {
    let record = files.system.read_if_present(&files.folder.join(POSITION_FILE)).ok()??;
    let mut reader = Reader::new(codec::unseal(record.into(), POSITION_FILE).ok()?, POSITION_FILE);
    let name = codec::keyspace(&mut reader).ok()?;
    Some((name, BlockAddress { file: FileNumber(reader.u64().ok()?), offset: reader.u64().ok()? }))
}
