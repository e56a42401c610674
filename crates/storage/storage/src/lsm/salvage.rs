//! Opens a store for reading, without its damaged blocks (`docs/decisions/060-salvage.md`).
//!
//! Every block is checked once. A damaged table gets an index in memory that has only its intact blocks, so the usual views read it.
//! Blocks are found without an index by `carve`, and tables without a manifest by their `label`s.
//!
//! Invariants: no file is changed. Outside of its lost ranges, a keyspace reads as it was written.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::LogIndex;
use bytes::Bytes;

use super::block::{self, Block, BlockBuilder};
use super::file::{Extent, FileNumber, Files};
use super::keyspace::Keyspace;
use super::manifest::{self, Records};
use super::run::TableRun;
use super::table::{Table, TableFacts, index_value};
use super::view::LsmView;
use super::{carve, label};
use crate::kv::key_after;
use crate::lost_range::{LostRange, read_only, read_readable};
use crate::store::no_keyspace;
use crate::{Fault, FaultKind, KeyRange, KeyspaceName, KvBatch, Result, Store, StoreOptions, View};

/// What can be read of a store. It refuses writes.
#[derive(Default)]
pub struct SalvagedStore {
    keyspaces: BTreeMap<KeyspaceName, Arc<Keyspace>>,
    /// What the views of each damaged keyspace leave out.
    pub lost_ranges: BTreeMap<KeyspaceName, Vec<LostRange>>,
    /// Sentences about other damage.
    pub notes: Vec<String>,
}

impl SalvagedStore {
    pub(crate) fn open(folder: &Path, options: &StoreOptions) -> Result<SalvagedStore> {
        let (files, mut store) = (Files::new(folder, options, FileNumber(0)), SalvagedStore::default());
        let records = match manifest::read(&*files.system, folder, &files.keyring) {
            Err(fault) if fault.kind == FaultKind::Corruption => store.read_labels(&files, &fault)?,
            records => records?,
        };
        for (name, record) in records {
            // The oldest first, so that it is known what lies under a lost block.
            let mut runs: Vec<TableRun> = Vec::new();
            for run in record.runs.into_iter().rev() {
                let tables =
                    run.into_iter().filter_map(|facts| store.check(&files, name, facts, &runs).transpose());
                let run = TableRun::new(&tables.collect::<Result<Vec<_>>>()?);
                runs.push(run);
            }
            runs.reverse();
            store.keyspaces.insert(name, Arc::new(Keyspace::new(name, record.applied, runs, Arc::default())));
        }
        Ok(store)
    }

    /// A substitute for the manifest, in which each table is a run.
    fn read_labels(&mut self, files: &Files, fault: &Fault) -> Result<Records> {
        let (mut labels, mut unlabelled) = (Vec::<label::Label>::new(), 0_u64);
        for path in files.system.list_folder(&files.folder)? {
            let Some(number) = FileNumber::of(&path) else { continue };
            let contents = read_readable(&*files.system, &path, 0..u64::MAX)?;
            unlabelled += contents.len() as u64;
            labels.extend(label::find(number, &contents));
        }
        labels.sort_by_key(|label| Reverse((label.age, label.table.file)));
        let mut records = Records::new();
        for label in labels {
            unlabelled = unlabelled.saturating_sub(label.table.bytes() + label::STORED_BYTES as u64);
            let record = records.entry(label.keyspace).or_default();
            record.applied = record.applied.max(label.age);
            record.runs.push(vec![label.table]);
        }
        self.lost_ranges.extend(
            records.keys().map(|name| (*name, vec![LostRange::anywhere("the store's manifest is lost")])),
        );
        self.notes.push(format!("The store's manifest is lost ({fault}). Tables are found by their labels."));
        self.notes.extend((unlabelled > 0).then(|| {
            format!(
                "{unlabelled} bytes of tables have no label, and are not used. Earlier releases wrote none."
            )
        }));
        Ok(records)
    }

    /// The intact blocks of a table, if it has any. Records what the others may have had.
    fn check(
        &mut self,
        files: &Arc<Files>,
        name: KeyspaceName,
        facts: TableFacts,
        older: &[TableRun],
    ) -> Result<Option<Arc<Table>>> {
        let table = Table::new(facts.clone(), files.existing(facts.file, facts.end()));
        let file = &table.file;
        let bytes = read_readable(&*files.system, &file.path(), facts.start..facts.end())?;
        let read = |extent: Extent| {
            let stored = bytes
                .get(extent.offset.checked_sub(facts.start)? as usize..)?
                .get(..extent.bytes as usize)?;
            block::restore(stored.to_vec(), file.place(extent.offset), &files.keyring)
        };
        let (index, has_filter) = (read(facts.index).and_then(Block::new), read(facts.filter).is_some());
        let blocks: Box<dyn Iterator<Item = (Extent, Block)>> = match &index {
            Some(index) => Box::new((0..index.len()).filter_map(|position| {
                let extent = table.extent(index, position).ok()?;
                Some((extent, Block::new(read(extent)?)?))
            })),
            None => carve::blocks(
                &facts,
                bytes.get(..(facts.index.offset - facts.start) as usize).unwrap_or(&bytes),
                &files.keyring,
            ),
        };

        let (mut new_index, mut missing) = (BlockBuilder::default(), Vec::<(u64, KeyRange)>::new());
        let mut keys: Option<(Bytes, Bytes)> = None;
        let (mut offset, mut next_key) = (facts.start, facts.first.clone());
        for (extent, found) in blocks {
            let key = |position| found.key(position).map(Bytes::copy_from_slice);
            let Some((first, last)) = key(0).zip(key(found.len().saturating_sub(1))) else { continue };
            missing
                .extend((extent.offset != offset).then(|| (offset, KeyRange::new(next_key, first.clone()))));
            new_index.push(&last, Some(&index_value(extent)));
            (offset, next_key) = (extent.offset + u64::from(extent.bytes), key_after(&last));
            keys = Some((keys.map_or(first, |(first, _)| first), last));
        }
        missing.extend(
            (offset != facts.index.offset).then(|| (offset, KeyRange::new(next_key, key_after(&facts.last)))),
        );

        if !missing.is_empty() || index.is_none() || !has_filter {
            // An empty filter passes every key.
            file.substitutes.get_or_init(|| {
                vec![(facts.index, new_index.finish(Bytes::copy_from_slice)), (facts.filter, Bytes::new())]
            });
            self.notes.extend(missing.is_empty().then(|| {
                format!(
                    "The index or the filter of a table in {} is damaged. That loses nothing.",
                    file.path().display()
                )
            }));
        }
        for (offset, range) in missing {
            let cause = match (bytes.len() as u64) < facts.bytes() {
                true => format!("{} is missing or truncated", file.path().display()),
                false => file.damage(offset).message,
            };
            let uncovers_older = older.iter().flat_map(TableRun::tables).any(|table| table.overlaps(&range));
            self.lost_ranges.entry(name).or_default().push(LostRange { range, uncovers_older, cause });
        }
        Ok(keys.map(|(first, last)| Table::new(TableFacts { first, last, ..facts.clone() }, file.clone())))
    }

    fn get(&self, name: KeyspaceName) -> Result<&Arc<Keyspace>> {
        self.keyspaces.get(&name).ok_or_else(|| no_keyspace(name))
    }
}

impl Store for SalvagedStore {
    fn create_keyspace(&self, _: KeyspaceName) -> Result<()> {
        Err(read_only())
    }

    fn drop_keyspace(&self, _: KeyspaceName) -> Result<()> {
        Err(read_only())
    }

    fn keyspaces(&self) -> Result<Vec<KeyspaceName>> {
        Ok(self.keyspaces.keys().copied().collect())
    }

    fn contains(&self, name: KeyspaceName) -> Result<bool> {
        Ok(self.keyspaces.contains_key(&name))
    }

    fn apply(&self, _: KeyspaceName, _: &KvBatch, _: LogIndex) -> Result<()> {
        Err(read_only())
    }

    fn fill(&self, _: KeyspaceName, _: &KvBatch) -> Result<()> {
        Err(read_only())
    }

    fn applied_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        Ok(self.get(name)?.applied())
    }

    fn durable_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.applied_index(name)
    }

    fn flush(&self) -> Result<()> {
        Err(read_only())
    }

    fn view(&self, name: KeyspaceName) -> Result<Arc<dyn View>> {
        Ok(LsmView::of(self.get(name)?.clone()))
    }

    fn size_bytes(&self, name: KeyspaceName) -> Result<u64> {
        Ok(self.get(name)?.version().table_bytes())
    }

    /// Only damage that has appeared since it was opened.
    fn damaged(&self) -> Vec<(KeyspaceName, Fault)> {
        self.keyspaces.iter().filter_map(|(name, keyspace)| Some((*name, keyspace.damage()?))).collect()
    }

    /// Opening has made the pass.
    fn verify(&self, _: u64) -> Result<bool> {
        Ok(true)
    }
}
