//! Moves the memtables that only views keep to temporary files (`docs/decisions/054-deletes-and-views.md`).
//!
//! Invariants: a view reads the same before and after. No manifest names these files, and they are removed with their last view, or after
//! the next start. A spill that fails changes nothing.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Shared;
use super::block::Entry;
use super::memtable::Memtable;
use super::run::TableRun;
use super::writer::{FileWriter, TableWriter};
use crate::{KeyspaceName, Purpose, Result};

/// The memtables that their keyspaces have let go of, and that may still have views.
#[derive(Default)]
pub(super) struct Retired(Mutex<Vec<(KeyspaceName, Weak<Memtable>)>>);

impl Retired {
    /// Returns their memory.
    pub(super) fn add(&self, name: KeyspaceName, memtables: impl IntoIterator<Item = Arc<Memtable>>) -> u64 {
        let add = |memtable: Arc<Memtable>| {
            let mut all = self.0.lock();
            if all.len() == all.capacity() {
                all.retain(|(_, memtable)| memtable.strong_count() > 0);
            }
            all.push((name, Arc::downgrade(&memtable)));
            memtable.bytes()
        };
        memtables.into_iter().map(add).sum()
    }

    /// The fewest of those in memory that together have so many bytes, or else all.
    fn largest(&self, bytes: u64) -> Vec<(KeyspaceName, Arc<Memtable>)> {
        let mut all: Vec<_> =
            self.0.lock().iter().filter_map(|(name, memtable)| Some((*name, memtable.upgrade()?))).collect();
        all.retain(|(_, memtable)| !memtable.is_spilled() && memtable.bytes() > 0);
        all.sort_by_cached_key(|(_, memtable)| Reverse(memtable.bytes()));
        let mut taken = 0;
        all.retain(|(_, memtable)| {
            let is_needed = taken < bytes;
            taken += memtable.bytes();
            is_needed
        });
        all
    }
}

/// See [`crate::Store::spill_pinned`].
pub(super) fn spill(shared: &Shared, pinned_bytes_max: u64) -> Result<()> {
    let excess = || shared.activity.pinned_bytes.load(Ordering::Relaxed).saturating_sub(pinned_bytes_max);
    if excess() == 0 {
        return Ok(());
    }
    // Flushes wait, so writers cannot pin memory faster than it is spilled.
    let _flushing = shared.flushing.lock();
    let (names, memtables): (Vec<_>, Vec<_>) = shared.retired.largest(excess()).into_iter().unzip();
    if memtables.is_empty() {
        return Ok(());
    }
    let bytes = memtables.iter().map(|memtable| memtable.bytes()).sum();
    shared.options.budget.measure()?;
    let space = Arc::new(Mutex::new(shared.options.budget.reserve(Purpose::Background, bytes)?));
    let mut file = FileWriter::of(shared.files.add_temporary(names.clone()), &shared.files, space)?;
    let copy = |memtable: &Arc<Memtable>| memtable.copy(|entries| write_run(shared, &mut file, entries));
    let copies = memtables.iter().map(copy).collect::<Result<Vec<_>>>()?;
    file.finish()?;
    shared.needs_erasure.fetch_or(names.iter().any(|name| shared.get(*name).is_err()), Ordering::AcqRel);
    memtables.iter().zip(copies).for_each(|(memtable, copy)| memtable.replace_by(copy));
    Ok(())
}

fn write_run(
    shared: &Shared,
    file: &mut FileWriter,
    entries: &mut dyn Iterator<Item = Entry>,
) -> Result<TableRun> {
    let (mut entries, mut tables) = (entries.peekable(), Vec::new());
    while let Some(first) = entries.next() {
        let mut table = TableWriter::before(file, &shared.options, &first.0);
        table.push(file, (&first.0, first.1.as_deref()))?;
        while let Some((key, value)) =
            entries.next_if(|(key, value)| !table.ends_before(file, (key, value.as_deref()), false))
        {
            table.push(file, (&key, value.as_deref()))?;
        }
        tables.push(table.finish(file)?);
    }
    Ok(TableRun::new(&tables))
}
