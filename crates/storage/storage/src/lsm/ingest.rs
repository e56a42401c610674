//! Ingestion: a sorted stream of pairs or blocks becomes the tables of an empty keyspace, without a memtable or a compaction
//! (`docs/decisions/116-ingestion.md`).
//!
//! Invariants: views and crashes see all pairs or none, because one commit of the manifest adopts the tables. Until then their files
//! are obsolete: a fault, the drop of the keyspace or the next start removes them. An ingestion that has failed stays failed.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::LogIndex;
use bytes::Bytes;
use parking_lot::Mutex;

use super::block::{Block, EntryRef, Packed};
use super::job::Job;
use super::keyspace::Keyspace;
use super::run::TableRun;
use super::table::Table;
use super::writer::{FileWriter, TableWriter};
use super::{DiskStore, Shared, commit, label};
use crate::store::{ImportedBlock, USER_KEYS_START, check_ingested, no_keyspace};
use crate::{DiskReservation, Fault, FaultKind, KeyspaceName, KvBatch, Purpose, Result, Store};

pub(super) struct Ingestion {
    name: KeyspaceName,
    space: Arc<Mutex<DiskReservation>>,
    /// The bytes of all pairs so far, and their last key.
    bytes: u64,
    last: Bytes,
    /// The pairs, while they are too few for a file of their own.
    held: Vec<Pairs<'static>>,
    file: Option<FileWriter>,
    table: Option<TableWriter>,
    tables: Vec<Arc<Table>>,
}

/// What one call adds.
pub(super) enum Pairs<'p> {
    Batch(Cow<'p, KvBatch>),
    Block(Cow<'p, ImportedBlock>),
}

/// See [`Store::ingest`].
pub(super) fn add(shared: &Shared, keyspace: &Keyspace, pairs: Pairs<'_>, purpose: Purpose) -> Result<()> {
    let mut state = keyspace.ingestion.lock();
    let begun = state.take().unwrap_or_else(|| Ingestion::begin(shared, keyspace.name, purpose));
    let added = begun.and_then(|mut ingestion| {
        check_usable(shared, keyspace)?;
        pairs.check(keyspace.name, &ingestion.last)?;
        poison_unless_full(shared, ingestion.add(shared, pairs))?;
        Ok(ingestion)
    });
    state.insert(added).as_ref().map(drop).map_err(Fault::clone)
}

/// See [`Store::finish_ingestion`].
pub(super) fn finish(store: &DiskStore, keyspace: &Arc<Keyspace>) -> Result<()> {
    let (shared, mut state) = (&store.shared, keyspace.ingestion.lock());
    let Some(ingestion) = state.take() else { return Ok(()) };
    let adopted = ingestion.and_then(|mut ingestion| {
        check_usable(shared, keyspace)?;
        if ingestion.file.is_none() {
            let held = ingestion.held.into_iter().flat_map(|pairs| pairs.into_batch().ops);
            return store.fill(keyspace.name, &Vec::from_iter(held).into());
        }
        poison_unless_full(shared, ingestion.end_table(0))?;
        adopt(shared, keyspace, TableRun::new(&ingestion.tables))
    });
    adopted.inspect_err(|fault| *state = Some(Err(fault.clone())))
}

/// Commits the tables like the result of a compaction without inputs.
fn adopt(shared: &Shared, keyspace: &Arc<Keyspace>, run: TableRun) -> Result<()> {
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

impl Pairs<'_> {
    fn check(&self, name: KeyspaceName, last: &Bytes) -> Result<()> {
        match self {
            Pairs::Batch(batch) => check_ingested(name, last, batch),
            // The import has checked that the other keys are higher.
            Pairs::Block(block)
                if block.first_key() > &last[..] && block.first_key().first() >= Some(&USER_KEYS_START) =>
            {
                Ok(())
            }
            Pairs::Block(block) => check_ingested(name, last, &block.to_batch()),
        }
    }

    fn into_owned(self) -> Pairs<'static> {
        match self {
            Pairs::Batch(batch) => Pairs::Batch(Cow::Owned(batch.into_owned())),
            Pairs::Block(block) => {
                // A slice would keep its whole message in memory.
                let exported = Bytes::copy_from_slice(&block.exported);
                Pairs::Block(Cow::Owned(ImportedBlock { exported, ..block.into_owned() }))
            }
        }
    }

    fn into_batch(self) -> KvBatch {
        match self {
            Pairs::Batch(batch) => batch.into_owned(),
            Pairs::Block(block) => block.to_batch(),
        }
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
            held: Vec::new(),
            file: None,
            table: None,
            tables: Vec::new(),
        }))
    }

    fn add(&mut self, shared: &Shared, pairs: Pairs<'_>) -> Result<()> {
        let (last, bytes) = match &pairs {
            Pairs::Batch(batch) => (batch.ops.last().map(|op| &op.key()[..]), batch.size_bytes()),
            Pairs::Block(block) => (Some(block.last_key()), block.size_bytes()),
        };
        let Some(last) = last else { return Ok(()) };
        self.last = Bytes::copy_from_slice(last);
        self.bytes += bytes as u64;
        if self.bytes < shared.options.small_table_bytes() {
            self.held.push(pairs.into_owned());
            return Ok(());
        }
        for held in std::mem::take(&mut self.held) {
            self.write(shared, &held)?;
        }
        self.write(shared, &pairs)
    }

    fn write(&mut self, shared: &Shared, pairs: &Pairs<'_>) -> Result<()> {
        match pairs {
            // A table has one kind of keys.
            Pairs::Block(block) if block.first_key().first() == block.last_key().first() => {
                let decoded = Block::new(block.plain.clone()).zip(Packed::from_exported(&block.exported));
                let (plain, packed) = decoded.expect("the import has decoded it");
                let (file, table) = self.table_for(shared, (block.first_key(), plain.value(0)))?;
                let packed = file.imported(&plain, packed);
                table.push_block(file, &plain, packed)
            }
            Pairs::Block(block) => {
                block.pairs().try_for_each(|(key, value)| self.push(shared, (key, Some(value))))
            }
            Pairs::Batch(batch) => batch
                .ops
                .iter()
                .try_for_each(|op| self.push(shared, (op.key(), op.value().map(|value| &value[..])))),
        }
    }

    fn push(&mut self, shared: &Shared, entry: EntryRef<'_>) -> Result<()> {
        let (file, table) = self.table_for(shared, entry)?;
        table.push(file, entry)
    }

    fn table_for(
        &mut self,
        shared: &Shared,
        next: EntryRef<'_>,
    ) -> Result<(&mut FileWriter, &mut TableWriter)> {
        if let (Some(file), Some(table)) = (&self.file, &self.table)
            && table.ends_before(file, next, true)
        {
            self.end_table(shared.options.small_table_bytes())?;
        }
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(FileWriter::create(&shared.files, self.space.clone())?.synced_in_steps()),
        };
        let table = self.table.get_or_insert_with(|| {
            file.compress_for(self.name);
            TableWriter::before(file, &shared.options, next.0)
        });
        Ok((file, table))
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
