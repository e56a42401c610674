//! Erases what dropped keyspaces, and on request the replaced tables of others, have left: their tables in files that others share, and their first and last keys in the manifest
//! (`docs/decisions/108-erasing-removed-replicas.md`).
//!
//! Invariant: the labels in a file tell whose tables it has, so no record is needed over a restart. Only small tables share files, and
//! only the live tables of such files are written again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::Ordering;

use base::ShardId;

use super::file::FileNumber;
use super::run::TableRun;
use super::{DiskStore, commit, label, manifest};
use crate::files::synced;
use crate::{KeyspaceName, Purpose, Result, StoreOptions};

/// The commits of one call. Each rewrites one table of each keyspace.
const ROUNDS_MAX: usize = 16;

/// The files that had replaced tables of some keyspaces when their erasure began.
#[derive(Debug, Default)]
pub struct TableErasure(BTreeSet<FileNumber>);

impl DiskStore {
    /// Begins to erase the tables of these shards that compactions have replaced, and those of dropped keyspaces.
    pub fn begin_erasure(&self, shards: &BTreeSet<ShardId>) -> Result<TableErasure> {
        // This removes the files that only replaced tables have used.
        commit::execute(&self.shared, Vec::new())?;
        let is_dropped = |name: &KeyspaceName| self.shared.get(*name).is_err();
        self.files_with_dead(|name| shards.contains(&name.shard) || is_dropped(name)).map(TableErasure)
    }

    /// Takes a step of an erasure. Returns whether no file has its tables any more.
    pub fn finish_erasure(&self, erasure: &TableErasure) -> Result<bool> {
        self.empty_files(&erasure.0)?;
        let mut is_done = true;
        {
            // The snapshots and cursors of other collections go on, and must not keep the files.
            let _manifest = self.shared.manifest.lock();
            self.shared.check_poison()?;
            for file in self.shared.files.all().iter().filter(|file| erasure.0.contains(&file.number)) {
                is_done &= file.unlink()?;
            }
        }
        if is_done {
            self.shared.manifest.lock().note_replaced_keys();
            self.erase_manifest()?;
        }
        Ok(is_done)
    }

    /// The keyspaces in the manifest of the store in `folder`, which is not open. Changes no file.
    pub fn keyspaces_in(folder: &Path, options: &StoreOptions) -> Result<Vec<KeyspaceName>> {
        let records =
            manifest::read(&*options.file_system, &DiskStore::files_path(folder), &options.keyring)?;
        Ok(records.into_keys().collect())
    }

    /// Rewrites about one full table of the files that dropped keyspaces have shared. Returns whether no file has anything of them.
    pub fn erase_dropped(&self) -> Result<bool> {
        if !self.shared.needs_erasure.swap(false, Ordering::AcqRel) {
            return Ok(true);
        }
        let result = self.erase_some();
        self.shared.needs_erasure.fetch_or(result != Ok(true), Ordering::AcqRel);
        result
    }

    /// Removes the damaged copies of the manifest that were kept. They have some keys of each keyspace.
    pub fn remove_damaged_manifests(&self) -> Result<()> {
        let files = &self.shared.files;
        self.shared.manifest.lock().remove_damaged()?;
        self.shared.poison_on_fault(synced(&files.folder, files.system.sync_folder(&files.folder)))
    }

    fn erase_some(&self) -> Result<bool> {
        let shared = &self.shared;
        // This makes the drops durable, and removes the files that a crash has left.
        commit::execute(shared, Vec::new())?;
        self.erase_manifest()?;
        self.empty_files(&self.files_with_dead(|name| shared.get(*name).is_err())?)
    }

    fn erase_manifest(&self) -> Result<()> {
        let (shared, mut manifest) = (&self.shared, self.shared.manifest.lock());
        shared.check_poison()?;
        let Some(bytes) = manifest.bytes_to_erase() else { return Ok(()) };
        let _space = shared.options.budget.reserve(Purpose::Compaction, bytes)?;
        shared.poison_on_fault(manifest.rewrite())
    }

    /// Rewrites some live tables of these files. Returns whether the files are gone.
    fn empty_files(&self, files: &BTreeSet<FileNumber>) -> Result<bool> {
        let (shared, mut bytes) = (&self.shared, 0);
        for _ in 0..ROUNDS_MAX {
            let more = self.rewrite_tables(|table| files.contains(&table.file.number))?;
            bytes += more;
            if more == 0 || bytes >= shared.options.table_bytes {
                break;
            }
        }
        Ok(!shared.files.all().iter().any(|file| files.contains(&file.number)))
    }

    /// The files that may have an unused table of a meant keyspace, also those that only views still read.
    fn files_with_dead(&self, is_meant: impl Fn(&KeyspaceName) -> bool) -> Result<BTreeSet<FileNumber>> {
        let mut live = BTreeMap::<FileNumber, (u64, u64)>::new();
        for keyspace in self.shared.all() {
            for table in keyspace.version().runs.iter().flat_map(TableRun::tables) {
                let (bytes, label_bytes) = live.entry(table.file.number).or_default();
                *bytes += table.facts.bytes();
                *label_bytes += label::STORED_BYTES as u64;
            }
        }
        let mut found = BTreeSet::new();
        for file in self.shared.files.all() {
            let (bytes, label_bytes) = live.get(&file.number).copied().unwrap_or_default();
            // Earlier programs wrote no labels, and a file that is being written has no length yet.
            let length = file.bytes.load(Ordering::Relaxed);
            if length <= bytes || length == bytes + label_bytes {
                continue;
            }
            if label::keyspaces_of(&file)?.is_none_or(|owners| owners.iter().any(&is_meant)) {
                found.insert(file.number);
            }
        }
        Ok(found)
    }
}
