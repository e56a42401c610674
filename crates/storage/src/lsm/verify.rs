//! Reads all files of the store, a few blocks at a time, to find damage before a client does.
//!
//! A pass takes the keyspaces in the order of their names, and the tables of each in the order in which they were written. It
//! keeps only a position, so it holds no file back. It opens files by their names and does not use the cache.

use std::ops::Bound;
use std::sync::Arc;

use super::block::{Block, Place};
use super::keyspace::Keyspace;
use super::table::Table;
use super::{Shared, label};
use crate::{FaultKind, KeyspaceName, Result};

/// What opening a file counts as.
const OPENING_BYTES: u64 = 4 << 10;

/// Where a pass continues.
#[derive(Default)]
pub(super) struct Position {
    /// The last keyspace that is done.
    done: Option<KeyspaceName>,
    /// The keyspace after it, and the place up to which its tables were read.
    reached: Option<(KeyspaceName, Place)>,
}

/// Continues the pass. Returns whether it is complete.
pub(super) fn step(shared: &Shared, position: &mut Position, mut bytes_left: u64) -> Result<bool> {
    loop {
        let after = position.done.map_or(Bound::Unbounded, Bound::Excluded);
        let next =
            shared.keyspaces.read().range((after, Bound::Unbounded)).next().map(|(_, found)| found.clone());
        let Some(keyspace) = next else { break };
        let from = position.reached.take().filter(|(name, _)| *name == keyspace.name).map(|(_, place)| place);
        match read_keyspace(&keyspace, from, &mut bytes_left).map_err(|fault| keyspace.note(fault)) {
            Ok(Some(place)) => {
                position.reached = Some((keyspace.name, place));
                return Ok(false);
            }
            Err(fault) if fault.kind != FaultKind::Corruption => return Err(fault),
            _ => position.done = Some(keyspace.name),
        }
    }
    *position = Position::default();
    let mut manifest = shared.manifest.lock();
    shared.check_poison()?;
    shared.poison_on_fault(manifest.verify())?;
    Ok(true)
}

/// Returns where to continue, or `None` at the end of the keyspace.
fn read_keyspace(keyspace: &Keyspace, from: Option<Place>, bytes_left: &mut u64) -> Result<Option<Place>> {
    let version = keyspace.version();
    let end_of = |table: &Table| table.file.place(table.facts.end());
    let tables = version.runs.iter().flat_map(|run| run.0.iter());
    let mut tables: Vec<&Arc<Table>> = tables.filter(|table| Some(end_of(table)) > from).collect();
    tables.sort_by_key(|table| end_of(table));
    for table in tables {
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
        label::verify(keyspace.name, table, &*file)?;
        *bytes_left = bytes_left.saturating_sub(OPENING_BYTES + u64::from(facts.filter.bytes));
    }
    Ok(None)
}
