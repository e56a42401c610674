//! Erases what dropped keyspaces have left: their tables in files that others share, and their first and last keys in the manifest
//! (`docs/decisions/108-erasing-removed-replicas.md`).
//!
//! Invariant: the labels in a file tell whose tables it has, so no record is needed over a restart. Only small tables share files, and
//! only the live tables of such files are written again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::Ordering;

use super::file::FileNumber;
use super::run::TableRun;
use super::{LsmStore, commit, label, manifest};
use crate::files::synced;
use crate::{KeyspaceName, Purpose, Result, StoreOptions};

/// The commits of one call. Each rewrites one table of each keyspace.
const ROUNDS_MAX: usize = 16;

impl LsmStore {
    /// The keyspaces in the manifest of a store that is not open.
    pub(crate) fn keyspaces_in(folder: &Path, options: &StoreOptions) -> Result<Vec<KeyspaceName>> {
        Ok(manifest::read(&*options.file_system, folder, &options.keyring)?.into_keys().collect())
    }

    pub(crate) fn erase_dropped(&self) -> Result<bool> {
        if !self.shared.needs_erasure.swap(false, Ordering::AcqRel) {
            return Ok(true);
        }
        let result = self.erase_some();
        self.shared.needs_erasure.fetch_or(result != Ok(true), Ordering::AcqRel);
        result
    }

    pub(crate) fn remove_damaged_manifests(&self) -> Result<()> {
        let files = &self.shared.files;
        self.shared.manifest.lock().remove_damaged()?;
        self.shared.poison_on_fault(synced(&files.folder, files.system.sync_folder(&files.folder)))
    }

    fn erase_some(&self) -> Result<bool> {
        let shared = &self.shared;
        // This makes the drops durable, and removes the files that a crash has left.
        commit::execute(shared, Vec::new())?;
        {
            let mut manifest = shared.manifest.lock();
            shared.check_poison()?;
            if let Some(bytes) = manifest.bytes_to_erase() {
                let _space = shared.options.budget.reserve(Purpose::Compaction, bytes)?;
                shared.poison_on_fault(manifest.rewrite())?;
            }
        }
        let (files, mut bytes) = (self.files_with_dropped()?, 0);
        for _ in 0..ROUNDS_MAX {
            let more = self.rewrite_tables(|table| files.contains(&table.file.number))?;
            bytes += more;
            if more == 0 || bytes >= shared.options.table_bytes {
                break;
            }
        }
        Ok(!shared.files.all().iter().any(|file| files.contains(&file.number)))
    }

    /// The files that may have a table of a dropped keyspace, also those that only views still read.
    fn files_with_dropped(&self) -> Result<BTreeSet<FileNumber>> {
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
            let owners = label::keyspaces_of(&file)?;
            let present = self.shared.keyspaces.read();
            if owners.is_none_or(|owners| owners.iter().any(|name| !present.contains_key(name))) {
                found.insert(file.number);
            }
        }
        Ok(found)
    }
}
