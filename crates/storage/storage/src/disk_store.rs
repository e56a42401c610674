//! The store on disk. Its engine is `lsm`. In a data directory of format 1 it is `fjall` until it is migrated, so that the earlier
//! program can open the directory for as long as the cluster may still need that program.
//!
//! Invariant: the file `migrated` decides which engine has the data. Before it exists, the new engine's folder is an
//! unfinished copy. Afterwards, the files of `fjall` are obsolete.

mod legacy;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use base::{LogIndex, ShardId};
use parking_lot::{Mutex, RwLock};

use crate::legacy::fjall_store::{self, FjallStore};
use crate::lsm::{LsmStore, SalvagedStore, TableErasure};
use crate::{
    CompactionDone, Compressors, Fault, KeyspaceName, KvBatch, Purpose, Result, Store, StoreOptions,
    StoreStatistics, View,
};

pub use self::legacy::MigrationLimits;

const LSM_FOLDER: &str = "lsm";
const MIGRATED_FILE: &str = "migrated";

/// The [`Store`] on disk. Dropping it stops its background work. Views may outlive it.
pub struct DiskStore {
    folder: PathBuf,
    options: StoreOptions,
    /// Set before `earlier` is taken away.
    current: OnceLock<LsmStore>,
    earlier: RwLock<Option<Earlier>>,
    /// The keyspaces whose ingestion has begun in format 1, which fills them instead.
    filling: Mutex<BTreeSet<KeyspaceName>>,
}

/// A store of format 1.
struct Earlier {
    store: FjallStore,
    /// During a migration, the new store, or why writing it has failed. Locked during each write, which goes to both.
    copy: Mutex<Option<Result<Arc<LsmStore>>>>,
    /// Keyspaces that a migration could not read.
    damaged: Mutex<BTreeMap<KeyspaceName, Fault>>,
}

impl DiskStore {
    /// Opens the store in `folder`, or creates it. A store of format 1 that `fjall` cannot open is migrated at once.
    pub fn open(folder: &Path, options: StoreOptions) -> Result<DiskStore> {
        let store = DiskStore {
            folder: folder.to_owned(),
            options,
            current: OnceLock::new(),
            earlier: RwLock::new(None),
            filling: Mutex::default(),
        };
        store
            .open_engine()
            .map_err(|fault| fault.context(format!("opening the store in {}", folder.display())))?;
        Ok(store)
    }

    /// Reads all of the store in `folder`, and opens what is intact. Changes no file. `None` for a store of format 1.
    pub fn salvage(folder: &Path, options: &StoreOptions) -> Result<Option<SalvagedStore>> {
        let is_earlier = fjall_store::exists(folder) && !folder.join(MIGRATED_FILE).exists();
        (!is_earlier).then(|| SalvagedStore::open(&folder.join(LSM_FOLDER), options)).transpose()
    }

    /// Whether the store has format 1.
    pub fn needs_migration(&self) -> bool {
        self.current.get().is_none()
    }

    /// Current sizes and counters. Visits every keyspace, but does not read from disk.
    pub fn statistics(&self) -> StoreStatistics {
        self.either(LsmStore::statistics, |earlier| earlier.store.statistics())
    }

    /// Lets the manifest record edits, as in data directory format 3. Call it after the migration from format 1.
    pub fn allow_edits(&self) {
        self.either(LsmStore::allow_edits, |_| ());
    }

    /// Lets new blocks share the prefixes of their keys, and use zstd. Call it once the data directory has `Format::PREFIXES`.
    pub fn allow_prefixes(&self) {
        self.either(LsmStore::allow_prefixes, |_| ());
    }

    /// Keeps the cache below this size, even if [`StoreOptions::cache_bytes`] is larger.
    pub fn limit_cache(&self, bytes: u64) {
        self.current.get().inspect(|store| store.limit_cache(bytes));
    }

    /// The size of the blocks in the cache.
    pub fn cached_bytes(&self) -> u64 {
        self.current.get().map_or(0, LsmStore::cached_bytes)
    }

    /// Sets [`StoreOptions::pacer`], once.
    pub fn pace_with(&self, pacer: Box<dyn crate::CompactionPacer>) {
        self.options.pacer.get_or_init(|| pacer);
    }

    /// Does the next background work of a store without threads. Returns whether there was any.
    pub fn step(&self) -> Result<bool> {
        self.either(LsmStore::step, |_| Ok(false))
    }

    /// The size of the files of tables that are not under the current data key. The first call reads the end of each.
    pub fn outdated_bytes(&self) -> Result<u64> {
        self.either(LsmStore::outdated_bytes, |_| Err(not_encrypted()))
    }

    /// Rewrites about one full table of them. Returns whether the whole store is under the current key.
    pub fn rewrite_outdated(&self) -> Result<bool> {
        self.either(LsmStore::rewrite_outdated, |_| Err(not_encrypted()))
    }

    /// The keyspaces of the store in `folder`, which is not open. Changes no file, and fails for a store of format 1.
    pub fn keyspaces_in(folder: &Path, options: &StoreOptions) -> Result<Vec<KeyspaceName>> {
        LsmStore::keyspaces_in(&folder.join(LSM_FOLDER), options)
    }

    /// Rewrites about one full table of the files that dropped keyspaces have shared. Returns whether no file has anything of them.
    /// A store of format 1 leaves that to its migration.
    pub fn erase_dropped(&self) -> Result<bool> {
        self.current.get().map_or(Ok(true), LsmStore::erase_dropped)
    }

    /// Begins to erase the tables of these shards that compactions have replaced, and those of dropped keyspaces.
    pub fn begin_erasure(&self, shards: &BTreeSet<ShardId>) -> Result<TableErasure> {
        let earlier = || Fault::io("the store is still being converted from an earlier format");
        self.current.get().ok_or_else(earlier)?.begin_erasure(shards)
    }

    /// Takes a step of that. Returns whether no file has them any more.
    pub fn finish_erasure(&self, erasure: &TableErasure) -> Result<bool> {
        self.current.get().map_or(Ok(true), |store| store.finish_erasure(erasure))
    }

    /// Removes the damaged copies of the manifest that were kept. They have some keys of each keyspace.
    pub fn remove_damaged_manifests(&self) -> Result<()> {
        self.current.get().map_or(Ok(()), LsmStore::remove_damaged_manifests)
    }

    fn open_engine(&self) -> Result<()> {
        self.options.file_system.ensure_folder(&self.folder)?;
        if fjall_store::exists(&self.folder) && !self.folder.join(MIGRATED_FILE).exists() {
            let Some(keyspaces) = fjall_store::read_crowded(&self.folder, &self.options)? else {
                let store = FjallStore::open(&self.folder, self.options.clone().into())?;
                *self.earlier.write() =
                    Some(Earlier { store, copy: Mutex::new(None), damaged: Mutex::default() });
                return self.remove_unfinished_copy();
            };
            self.migrate_crowded(&keyspaces)?;
        }
        self.options.progress.begin("opening the store", 1);
        let store = LsmStore::open(&self.folder.join(LSM_FOLDER), self.options.clone())?;
        self.current.get_or_init(|| store);
        self.options.progress.begin("removing the files of the store's earlier format", 1);
        fjall_store::remove(&self.folder, &self.options.progress)
    }

    /// Runs one of two functions, depending on the engine. The engine does not change meanwhile.
    fn either<T>(&self, current: impl FnOnce(&LsmStore) -> T, earlier: impl FnOnce(&Earlier) -> T) -> T {
        if self.needs_migration()
            && let Some(found) = self.earlier.read().as_ref()
        {
            return earlier(found);
        }
        current(self.current.get().expect("an open store has one of the engines"))
    }

    fn read<T>(&self, read: impl Fn(&dyn Store) -> T) -> T {
        self.either(|store| read(store), |earlier| read(&earlier.store))
    }

    /// Makes a change. During a migration, `repeat` makes it in the copy too. A failure there only ends the migration.
    fn write(
        &self,
        write: impl Fn(&dyn Store) -> Result<()>,
        repeat: impl FnOnce(&LsmStore) -> Result<()>,
    ) -> Result<()> {
        self.either(
            |store| write(store),
            |earlier| {
                let mut copy = earlier.copy.lock();
                let written = write(&earlier.store);
                if let Some(Ok(store)) = copy.as_ref()
                    && let Err(fault) = written.clone().and_then(|()| repeat(store))
                {
                    *copy = Some(Err(fault));
                }
                written
            },
        )
    }
}

fn not_encrypted() -> Fault {
    Fault::directory("a store of format 1 cannot be encrypted")
}

impl Store for DiskStore {
    fn create_keyspace(&self, name: KeyspaceName) -> Result<()> {
        self.write(|store| store.create_keyspace(name), |copy| copy.create_keyspace(name))
    }

    fn drop_keyspace(&self, name: KeyspaceName) -> Result<()> {
        self.filling.lock().remove(&name);
        self.either(|_| None, |earlier| earlier.damaged.lock().remove(&name));
        self.write(|store| store.drop_keyspace(name), |copy| copy.drop_keyspace(name))
    }

    fn keyspaces(&self) -> Result<Vec<KeyspaceName>> {
        self.read(|store| store.keyspaces())
    }

    fn contains(&self, name: KeyspaceName) -> Result<bool> {
        self.read(|store| store.contains(name))
    }

    fn apply(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        self.write(|store| store.apply(name, batch, applied), |copy| copy.apply(name, batch, applied))
    }

    fn has_room(&self, name: KeyspaceName) -> bool {
        self.current.get().is_some_and(|store| store.has_room(name))
    }

    fn apply_at_once(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        self.write(
            |store| store.apply_at_once(name, batch, applied),
            |copy| copy.apply_at_once(name, batch, applied),
        )
    }

    fn fill(&self, name: KeyspaceName, batch: &KvBatch) -> Result<()> {
        self.write(|store| store.fill(name, batch), |copy| copy.fill(name, batch))
    }

    fn ingest(&self, name: KeyspaceName, batch: &KvBatch, purpose: Purpose) -> Result<()> {
        match self.current.get() {
            // What has begun before the end of a migration goes on as it began.
            Some(store) if !self.filling.lock().contains(&name) => store.ingest(name, batch, purpose),
            _ => {
                self.filling.lock().insert(name);
                self.fill(name, batch)
            }
        }
    }

    fn ingest_block(&self, name: KeyspaceName, block: &crate::ImportedBlock, purpose: Purpose) -> Result<()> {
        match self.current.get() {
            Some(store) if !self.filling.lock().contains(&name) => store.ingest_block(name, block, purpose),
            _ => self.ingest(name, &block.to_batch(), purpose),
        }
    }

    fn finish_ingestion(&self, name: KeyspaceName) -> Result<()> {
        self.filling.lock().remove(&name);
        self.read(|store| store.finish_ingestion(name))
    }

    fn applied_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.read(|store| store.applied_index(name))
    }

    fn durable_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.read(|store| store.durable_index(name))
    }

    fn flush(&self) -> Result<()> {
        self.read(|store| store.flush())
    }

    fn view(&self, name: KeyspaceName) -> Result<Arc<dyn View>> {
        self.read(|store| store.view(name))
    }

    fn size_bytes(&self, name: KeyspaceName) -> Result<u64> {
        self.read(|store| store.size_bytes(name))
    }

    fn unused_bytes(&self, name: KeyspaceName) -> Result<u64> {
        self.read(|store| store.unused_bytes(name))
    }

    fn compact(&self, name: KeyspaceName, done: CompactionDone) {
        match self.current.get() {
            Some(store) => store.compact(name, done),
            None => done(Ok(())),
        }
    }

    fn has_spare_cache(&self) -> bool {
        self.current.get().is_some_and(LsmStore::has_spare_cache)
    }

    fn set_compressors(&self, compressors: Compressors) {
        if let Some(store) = self.current.get() {
            store.set_compressors(compressors);
        }
    }

    fn largest_value(&self, shard: base::ShardId) -> usize {
        self.current.get().map_or(0, |store| store.largest_value(shard))
    }

    fn lend_cache(&self, bytes: u64) {
        self.current.get().inspect(|store| store.lend_cache(bytes));
    }

    fn pinned_bytes(&self) -> u64 {
        self.current.get().map_or(0, LsmStore::pinned_bytes)
    }

    fn spill_pinned(&self, pinned_bytes_max: u64) -> Result<()> {
        self.current.get().map_or(Ok(()), |store| store.spill_pinned(pinned_bytes_max))
    }

    fn damaged(&self) -> Vec<(KeyspaceName, Fault)> {
        self.either(LsmStore::damaged, |earlier| {
            let mut damaged = earlier.damaged.lock().clone();
            damaged.extend(earlier.store.damaged());
            damaged.into_iter().collect()
        })
    }

    fn verify(&self, bytes_max: u64) -> Result<bool> {
        self.read(|store| store.verify(bytes_max))
    }
}
