//! Ingestion: a sorted stream of pairs becomes the tables of an empty keyspace, without a memtable or a compaction
//! (`docs/decisions/116-ingestion.md`).
//!
//! Invariants: views and crashes see all pairs or none, because one commit of the manifest adopts the tables. Until then their files
//! are obsolete: a fault, the drop of the keyspace or the next start removes them. An ingestion that has failed stays failed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::LogIndex;
use bytes::Bytes;
use parking_lot::Mutex;

use super::block::Entry;
use super::job::Job;
use super::keyspace::Keyspace;
use super::run::Run;
use super::table::Table;
use super::writer::{FileWriter, TableWriter};
use super::{LsmStore, Shared, commit, label};
use crate::store::{check_keys, no_keyspace};
use crate::{DiskReservation, Fault, FaultKind, KeyspaceName, KvBatch, Purpose, Result, Store};

pub(super) struct Ingestion {
    name: KeyspaceName,
    space: Arc<Mutex<DiskReservation>>,
    /// The bytes of all pairs so far, and their last key.
    bytes: u64,
    last: Bytes,
    /// The pairs, while they are too few for a file of their own.
    held: KvBatch,
    file: Option<FileWriter>,
    table: Option<TableWriter>,
    tables: Vec<Arc<Table>>,
}

/// See [`Store::ingest`].
pub(super) fn add(shared: &Shared, keyspace: &Keyspace, batch: &KvBatch, purpose: Purpose) -> Result<()> {
    let mut state = keyspace.ingestion.lock();
    let begun = state.take().unwrap_or_else(|| Ingestion::begin(shared, keyspace.name, purpose));
    let added = begun.and_then(|mut ingestion| {
        check_usable(shared, keyspace)?;
        ingestion.check(batch)?;
        poison_unless_full(shared, ingestion.add(shared, batch))?;
        Ok(ingestion)
    });
    state.insert(added).as_ref().map(drop).map_err(Fault::clone)
}

/// See [`Store::finish_ingestion`].
pub(super) fn finish(store: &LsmStore, keyspace: &Arc<Keyspace>) -> Result<()> {
    let (shared, mut state) = (&store.shared, keyspace.ingestion.lock());
    let Some(ingestion) = state.take() else { return Ok(()) };
    let adopted = ingestion.and_then(|mut ingestion| {
        check_usable(shared, keyspace)?;
        if ingestion.file.is_none() {
            return store.fill(keyspace.name, &ingestion.held);
        }
        poison_unless_full(shared, ingestion.end_table(0))?;
        adopt(shared, keyspace, Run::new(&ingestion.tables))
    });
    adopted.inspect_err(|fault| *state = Some(Err(fault.clone())))
}

/// Commits the tables like the result of a compaction without inputs.
fn adopt(shared: &Shared, keyspace: &Arc<Keyspace>, run: Run) -> Result<()> {
    let _writing = keyspace.writing.lock();
    check_usable(shared, keyspace)?;
    let job = Job::compaction(keyspace, &keyspace.upkeep.lock(), &shared.options, Vec::new(), true);
    shared.poison_on_fault(commit::commit(shared, &[job], &mut [Some(run)])).map(drop)
}

fn check_usable(shared: &Shared, keyspace: &Keyspace) -> Result<()> {
    shared.check_poison()?;
    let (name, current) = (keyspace.name, keyspace.current());
    if keyspace.is_dropped.load(Ordering::Acquire) {
        return Err(no_keyspace(name));
    }
    if current.applied != LogIndex(0) || current.sequence.0 > 0 || !current.version.runs.is_empty() {
        return Err(Fault::corruption(format!(
            "keyspace {name} was written before, and cannot ingest tables"
        )));
    }
    Ok(())
}

fn poison_unless_full(shared: &Shared, result: Result<()>) -> Result<()> {
    match result {
        Err(fault) if fault.kind == FaultKind::Full => Err(fault),
        result => shared.poison_on_fault(result),
    }
}

impl Ingestion {
    fn begin(shared: &Shared, name: KeyspaceName, purpose: Purpose) -> Result<Box<Ingestion>> {
        // They may be the tables of the attempt that a crash has ended.
        shared.poison_on_fault(commit::remove_leftovers(shared))?;
        Ok(Box::new(Ingestion {
            name,
            space: Arc::new(Mutex::new(shared.options.budget.reserve(purpose, 0)?)),
            bytes: 0,
            last: Bytes::new(),
            held: KvBatch::default(),
            file: None,
            table: None,
            tables: Vec::new(),
        }))
    }

    fn check(&self, batch: &KvBatch) -> Result<()> {
        let keys = std::iter::once(&self.last).chain(batch.ops.iter().map(|op| op.key()));
        let deletes = !batch.deleted_ranges.is_empty() || batch.ops.iter().any(|op| op.value().is_none());
        if deletes || !keys.is_sorted_by(|one, next| one < next) {
            return Err(Fault::corruption(format!(
                "keyspace {} can ingest only values whose keys ascend",
                self.name
            )));
        }
        check_keys(self.name, batch)
    }

    fn add(&mut self, shared: &Shared, batch: &KvBatch) -> Result<()> {
        let Some(last) = batch.ops.last() else { return Ok(()) };
        self.last = last.key().clone();
        self.bytes += batch.size_bytes() as u64;
        if self.bytes < shared.options.small_table_bytes() {
            self.held.ops.extend_from_slice(&batch.ops);
            return Ok(());
        }
        let held = std::mem::take(&mut self.held);
        held.ops
            .iter()
            .chain(&batch.ops)
            .try_for_each(|op| self.push(shared, (op.key().clone(), op.value().cloned())))
    }

    fn push(&mut self, shared: &Shared, entry: Entry) -> Result<()> {
        if let (Some(file), Some(table)) = (&mut self.file, &mut self.table)
            && !table.ends_before(file, &entry, true)
        {
            return table.push(file, entry);
        }
        self.end_table(shared.options.small_table_bytes())?;
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(FileWriter::create(&shared.files, self.space.clone())?),
        };
        file.compress_for(self.name);
        self.table = Some(TableWriter::begin(file, &shared.options, entry)?);
        Ok(())
    }

    /// Also ends the file if it has so many bytes.
    fn end_table(&mut self, file_bytes: u64) -> Result<()> {
        if let (Some(file), Some(table)) = (&mut self.file, self.table.take()) {
            let table = table.finish(file)?;
            file.append_label(&label::encode(self.name, LogIndex(0), &table.facts))?;
            self.tables.push(table);
        }
        self.file.take_if(|file| file.bytes() >= file_bytes).map_or(Ok(()), FileWriter::finish)
    }
}
