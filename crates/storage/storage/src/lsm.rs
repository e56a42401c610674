//! The store's engine: a log-structured merge tree for each keyspace, without a journal
//! (`docs/decisions/034-own-store-engine.md`).
//!
//! 1. A batch goes to the keyspace's `memtable`, and nowhere else. The Raft log has it already, and replays it after a crash.
//! 2. A flush writes memtables to `table`s, which are sequences of checksummed `block`s. The small tables of many
//!    keyspaces share a `file`.
//! 3. The `manifest` then names the new tables and the applied indexes, in one `commit`.
//! 4. A `compaction` will `merge` the `runs` of tables that the `policy` chooses, or in which a `survey` finds much that is no
//!    longer needed. Flushes and compactions are `job`s. The `throttle` slows writers that outrun them.
//! 5. A read `view` keeps the memtables and runs that the `keyspace` had when the view was opened. Its scans return the `live`
//!    keys, and jump over the `gaps` that earlier ones have found. Memtables that only views keep can `spill` to disk.
//!
//! A view can `export` its blocks as a snapshot. An empty keyspace can `ingest` them, and they go to tables directly.
//!
//! A deleted range writes no tombstones to tables. The manifest lists it as a hole of each table that it overlaps
//! (`docs/decisions/054-deletes-and-views.md`).
//!
//! Invariants: opening changes no file of an existing store, and reads only the manifest. Every byte that is read has passed a
//! checksum. Damage of a table concerns only its keyspace, whose other blocks stay readable. After a failed write or fsync,
//! every later write returns the same fault. Only a job that lacks disk space is tried again.

mod background;
mod block;
mod cache;
mod carve;
mod commit;
mod compaction;
mod erase;
pub(crate) mod export;
mod file;
mod filter;
pub mod fuzz;
mod gaps;
mod group;
mod ingest;
mod job;
mod keyspace;
mod label;
mod live;
mod lookup;
mod manifest;
mod memtable;
mod merge;
mod output;
mod pacing;
mod policy;
mod prefetch;
mod read_ahead;
mod read_buffers;
mod reclaim;
mod recompress;
mod rewrite;
mod run;
mod run_cursor;
mod runs;
mod salvage;
mod sample;
mod large_values;
mod signal;
mod spill;
mod survey;
mod table;
#[cfg(test)]
mod tests;
mod throttle;
mod verify;
mod view;
mod writer;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Instant;

use base::{Generation, LogIndex, ReplicaId};
use parking_lot::{Mutex, RwLock};

pub use self::erase::TableErasure;
use self::file::{FileNumber, Files, TableFile};
use self::ingest::Pairs;
use self::job::Job;
use self::keyspace::Keyspace;
use self::manifest::{KeyspaceRecord, KeyspaceState, Manifest};
use self::run::TableRun;
pub use self::salvage::SalvagedStore;
use self::signal::{Activity, Signal};
use self::table::{Table, TableFacts};
use self::throttle::{FREE_LAYERS_MAX, LAYERS_MAX};
use self::view::LsmView;
use crate::files::io;
use crate::store::{ImportedBlock, check_keys, no_keyspace, not_ascending, not_empty};
use crate::{
    CompactionDone, CompactionPacer, Compressors, Fault, FaultKind, KeyspaceName, KvBatch, Purpose, Result,
    Store, StoreOptions, StoreStatistics, View,
};

/// The [`Store`] on disk. Dropping it stops its background work and flushes it. Views may outlive it.
pub struct DiskStore {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    verified: Mutex<Option<verify::Pass>>,
}

/// What the store and its threads share.
struct Shared {
    options: StoreOptions,
    files: Arc<Files>,
    keyspaces: RwLock<BTreeMap<KeyspaceName, Arc<Keyspace>>>,
    /// Locked during a flush, before the manifest.
    flushing: Mutex<()>,
    /// A thread locks one of them while it looks for a large compaction, and during one. One thread is always left for small ones.
    large_merges: Vec<Mutex<()>>,
    /// Locked during a commit. The runs of keyspaces change only then.
    manifest: Mutex<Manifest>,
    /// Dropped keyspaces that the manifest may still have.
    dropped: Mutex<Vec<Arc<Keyspace>>>,
    /// Files that the intact manifest did not name at the start: results of unfinished jobs, and inputs of finished ones.
    leftovers: Mutex<Vec<PathBuf>>,
    /// Whether files may have something of a dropped keyspace.
    needs_erasure: AtomicBool,
    /// The bytes of all memtables, sealed ones included.
    memtable_bytes: AtomicU64,
    retired: spill::Retired,
    compactions_active: AtomicU64,
    compactions: AtomicU64,
    flush_wanted: Signal,
    activity: Arc<Activity>,
    /// Whether the manifest is known to be durable. The one that a start finds may not be.
    is_durable: AtomicBool,
    /// Whether the last flush has found the disk full.
    lacks_space: AtomicBool,
    stopped: Signal,
    stopping: AtomicBool,
    poison: OnceLock<Fault>,
}

impl DiskStore {
    /// Opens the store in `folder`, or creates it. The data directory must not have an earlier format.
    pub fn open(folder: &Path, options: StoreOptions) -> Result<DiskStore> {
        let created = options.file_system.ensure_folder(folder);
        created
            .and_then(|()| DiskStore::open_files(&DiskStore::files_path(folder), options))
            .map_err(|fault| fault.context(format!("opening the store in {}", folder.display())))
    }

    /// Reads all of the store in `folder`, and opens what is intact. Changes no file.
    pub fn salvage(folder: &Path, options: &StoreOptions) -> Result<SalvagedStore> {
        SalvagedStore::open(&DiskStore::files_path(folder), options)
    }

    /// The subfolder that has all files of the store in `folder`.
    pub fn files_path(folder: &Path) -> PathBuf {
        folder.join("lsm")
    }

    fn open_files(folder: &Path, options: StoreOptions) -> Result<DiskStore> {
        let system = &options.file_system;
        system.ensure_folder(folder)?;
        let (mut manifest, records) = Manifest::open(folder, &options)?;
        let mut present = BTreeMap::new();
        for path in system.list_folder(folder)? {
            if let Some(number) = FileNumber::of(&path).or_else(|| FileNumber::of_temporary(&path)) {
                present.insert(number, (io("reading", &path, system.file_bytes(&path))?, path));
            }
        }
        let named = records.values().flat_map(|record| record.runs.iter().flatten()).map(|table| table.file);
        let next = FileNumber(named.chain(present.keys().copied()).max().map_or(1, |last| last.0 + 1));
        let files = Files::new(folder, &options, next);
        let mut used = BTreeMap::new();
        let mut file_of = |number| {
            let bytes = present.get(&number).map_or(0, |(bytes, _)| *bytes);
            used.entry(number).or_insert_with(|| files.existing(number, bytes)).clone()
        };
        let activity = Arc::<Activity>::default();
        let keyspaces =
            records.into_iter().map(|(name, record)| (name, restore(name, record, &activity, &mut file_of)));
        let keyspaces: BTreeMap<_, _> = keyspaces.collect();
        for (name, keyspace) in &keyspaces {
            manifest.restore(
                *name,
                KeyspaceState { applied: keyspace.applied(), runs: keyspace.version().runs.clone() },
            );
        }
        let leftovers = present.into_iter().filter(|(number, _)| !used.contains_key(number));
        let shared = Arc::new(Shared {
            large_merges: (1..options.compaction_threads()).map(|_| Mutex::new(())).collect(),
            options,
            files,
            keyspaces: RwLock::new(keyspaces),
            flushing: Mutex::new(()),
            is_durable: manifest.is_durable().into(),
            manifest: Mutex::new(manifest),
            dropped: Mutex::default(),
            leftovers: Mutex::new(leftovers.map(|(_, (_, path))| path).collect()),
            needs_erasure: true.into(),
            memtable_bytes: 0.into(),
            retired: spill::Retired::default(),
            compactions_active: 0.into(),
            compactions: 0.into(),
            flush_wanted: Signal::default(),
            activity,
            lacks_space: false.into(),
            stopped: Signal::default(),
            stopping: false.into(),
            poison: OnceLock::new(),
        });
        let mut store = DiskStore { shared, threads: Vec::new(), verified: Mutex::default() };
        if store.shared.options.has_threads {
            background::start(&store.shared, &mut store.threads)?;
        }
        Ok(store)
    }

    /// Current sizes and counters. Visits every keyspace, but does not read from disk.
    pub fn statistics(&self) -> StoreStatistics {
        let shared = &self.shared;
        let ((own_bytes, capacity), cache_bytes_max) =
            (shared.files.cache.bytes(), shared.options.cache_bytes);
        let cache_bytes = own_bytes + cache_bytes_max.saturating_sub(capacity);
        StoreStatistics {
            cache_bytes,
            cache_bytes_max,
            memtable_bytes: shared.memtable_bytes.load(Ordering::Relaxed),
            table_bytes: shared.all().iter().map(|keyspace| keyspace.version().table_bytes()).sum(),
            compactions_active: shared.compactions_active.load(Ordering::Relaxed),
            compactions: shared.compactions.load(Ordering::Relaxed),
            pinned_bytes: self.pinned_bytes(),
            tombstones_skipped: shared.activity.tombstones_skipped.load(Ordering::Relaxed),
        }
    }

    /// Keeps the cache below this size, even if [`StoreOptions::cache_bytes`] is larger.
    pub fn limit_cache(&self, bytes: u64) {
        self.shared.files.cache.limit(bytes);
    }

    /// The size of the blocks in the cache.
    pub fn cached_bytes(&self) -> u64 {
        self.shared.files.cache.bytes().0
    }

    /// Sets [`StoreOptions::pacer`], once.
    pub fn pace_with(&self, pacer: Box<dyn CompactionPacer>) {
        self.shared.options.pacer.get_or_init(|| pacer);
    }

    /// Does the next background work of a store without threads. Returns whether there was any.
    pub fn step(&self) -> Result<bool> {
        background::step(&self.shared)
    }

    /// Writes a batch and sets the applied index, if `check` accepts the present one. Waits while flushes or compactions
    /// are behind.
    fn write(
        &self,
        name: KeyspaceName,
        batch: &KvBatch,
        applied: LogIndex,
        check: impl FnOnce(LogIndex) -> Result<()>,
    ) -> Result<()> {
        let keyspace = self.shared.get(name)?;
        self.shared.throttle(&keyspace, batch);
        self.shared.wait_for_room(&keyspace)?;
        self.insert(&keyspace, batch, applied, check)
    }

    /// The same without waiting for room.
    fn insert(
        &self,
        keyspace: &Keyspace,
        batch: &KvBatch,
        applied: LogIndex,
        check: impl FnOnce(LogIndex) -> Result<()>,
    ) -> Result<()> {
        let (shared, name) = (&self.shared, keyspace.name);
        check_keys(name, batch)?;
        shared.check_poison()?;
        let writing = keyspace.writing.lock();
        if keyspace.is_dropped.load(Ordering::Acquire) {
            return Err(no_keyspace(name));
        }
        check(keyspace.applied())?;
        let ((bytes, freed), half) = (keyspace.insert(batch, applied), shared.options.memtable_bytes_max / 2);
        if freed > 0 {
            shared.memtable_bytes.fetch_sub(freed, Ordering::AcqRel);
        }
        let before = shared.memtable_bytes.fetch_add(bytes, Ordering::AcqRel);
        drop(writing);
        if before < half && before + bytes >= half {
            shared.flush_wanted.raise();
        }
        Ok(())
    }
}

/// Checks that a keyspace's applied index is below a new one.
fn ascends(name: KeyspaceName, applied: LogIndex) -> impl FnOnce(LogIndex) -> Result<()> {
    move |before| if applied > before { Ok(()) } else { Err(not_ascending(name, before, applied)) }
}

impl Drop for DiskStore {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Release);
        self.shared.stopped.raise();
        self.shared.flush_wanted.raise();
        self.shared.activity.changed.raise();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
        if self.shared.all().iter().any(|keyspace| keyspace.is_unflushed())
            || !self.shared.dropped.lock().is_empty()
        {
            // If this fails, the Raft log replays the rest.
            let _ = self.flush();
        }
    }
}

impl Store for DiskStore {
    fn create_keyspace(&self, name: KeyspaceName) -> Result<()> {
        self.shared.check_poison()?;
        self.shared.keyspaces.write().entry(name).or_insert_with(|| {
            let keyspace = Keyspace::new(name, LogIndex(0), Vec::new(), self.shared.activity.clone());
            keyspace.is_dirty.store(true, Ordering::Release);
            Arc::new(keyspace)
        });
        Ok(())
    }

    fn drop_keyspace(&self, name: KeyspaceName) -> Result<()> {
        let shared = &self.shared;
        shared.check_poison()?;
        let Ok(keyspace) = shared.get(name) else { return Ok(()) };
        let writing = keyspace.writing.lock();
        if keyspace.is_dropped.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        shared.dropped.lock().push(keyspace.clone());
        shared.keyspaces.write().remove(&name);
        shared.needs_erasure.store(true, Ordering::Release);
        drop(writing);
        let released = shared.retired.add(name, keyspace.release_memtables());
        shared.memtable_bytes.fetch_sub(released, Ordering::AcqRel);
        // A keyspace without tables frees nothing on disk. Its drop can wait for the next flush.
        if keyspace.layers_len() > 0 || released >= shared.options.small_table_bytes() {
            shared.flush_wanted.raise();
        }
        keyspace.upkeep.lock().waiting.clear();
        *keyspace.ingestion.lock() = None;
        Ok(())
    }

    fn keyspaces(&self) -> Result<Vec<KeyspaceName>> {
        Ok(self.shared.keyspaces.read().keys().copied().collect())
    }

    fn contains(&self, name: KeyspaceName) -> Result<bool> {
        Ok(self.shared.keyspaces.read().contains_key(&name))
    }

    fn apply(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        self.write(name, batch, applied, ascends(name, applied))
    }

    fn has_room(&self, name: KeyspaceName) -> bool {
        self.shared.get(name).is_ok_and(|keyspace| !self.shared.is_behind(&keyspace, FREE_LAYERS_MAX))
    }

    fn apply_at_once(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        self.insert(&*self.shared.get(name)?, batch, applied, ascends(name, applied))
    }

    fn fill(&self, name: KeyspaceName, batch: &KvBatch) -> Result<()> {
        let check = |before| if before == LogIndex(0) { Ok(()) } else { Err(not_empty(name, before)) };
        self.write(name, batch, LogIndex(0), check)
    }

    fn ingest(&self, name: KeyspaceName, batch: &KvBatch, purpose: Purpose) -> Result<()> {
        ingest::add(&self.shared, &*self.shared.get(name)?, Pairs::Batch(Cow::Borrowed(batch)), purpose)
    }

    fn ingest_block(&self, name: KeyspaceName, block: &ImportedBlock, purpose: Purpose) -> Result<()> {
        ingest::add(&self.shared, &*self.shared.get(name)?, Pairs::Block(Cow::Borrowed(block)), purpose)
    }

    fn finish_ingestion(&self, name: KeyspaceName) -> Result<()> {
        ingest::finish(self, &self.shared.get(name)?)
    }

    fn applied_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        Ok(self.shared.get(name)?.applied())
    }

    fn durable_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        let in_manifest = self.shared.get(name)?.durable.load(Ordering::Acquire);
        Ok(LogIndex(if self.shared.is_durable.load(Ordering::Acquire) { in_manifest } else { 0 }))
    }

    fn flush(&self) -> Result<()> {
        let shared = &self.shared;
        let _flushing = shared.flushing.lock();
        shared.check_poison()?;
        // A memtable that an earlier flush has left goes first, and the newer one of its keyspace in a second round.
        let rounds = if shared.lacks_space.load(Ordering::Acquire) { 2 } else { 1 };
        (0..rounds).try_for_each(|_| {
            let unflushed = shared.all().into_iter().filter(|keyspace| keyspace.is_unflushed());
            shared.flush_jobs(unflushed.filter_map(|keyspace| Job::flush(shared, keyspace)).collect())
        })
    }

    fn view(&self, name: KeyspaceName) -> Result<Arc<dyn View>> {
        let keyspace = self.shared.get(name)?;
        let view = LsmView::of(keyspace.clone());
        // A drop takes the memtable away. If it has not begun now, the view is from before.
        if keyspace.is_dropped.load(Ordering::Acquire) { Err(no_keyspace(name)) } else { Ok(view) }
    }

    fn size_bytes(&self, name: KeyspaceName) -> Result<u64> {
        let version = self.shared.get(name)?.version();
        Ok(version.table_bytes() + version.memtables.iter().map(|memtable| memtable.bytes()).sum::<u64>())
    }

    fn unused_bytes(&self, name: KeyspaceName) -> Result<u64> {
        let keyspace = self.shared.get(name)?;
        let parts = runs::parts(&keyspace.version().runs);
        parts.iter().map(|part| survey::hidden_bytes(part).map_err(|fault| keyspace.note(fault))).sum()
    }

    fn compact(&self, name: KeyspaceName, done: CompactionDone) {
        match self.shared.get(name) {
            Ok(keyspace) => keyspace.upkeep.lock().waiting.push(done),
            Err(fault) => done(Err(fault)),
        }
        self.shared.refuse_waiting();
        self.shared.activity.changed.raise();
    }

    fn has_spare_cache(&self) -> bool {
        // The parts of the cache fill unevenly.
        let (used, capacity) = self.shared.files.cache.bytes();
        used < capacity - capacity / 4
    }

    fn set_compressors(&self, compressors: Compressors) {
        *self.shared.files.compressors.lock() = compressors;
    }

    fn largest_value(&self, shard: base::ShardId) -> usize {
        if self.shared.activity.largest_value.get() == 0 {
            return 0;
        }
        let (keyspaces, first) = (
            self.shared.keyspaces.read(),
            KeyspaceName { shard, replica: ReplicaId(0), generation: Generation(0) },
        );
        let own = keyspaces.range(first..).take_while(|(name, _)| name.shard == shard);
        own.map(|(_, keyspace)| keyspace.largest_value.get()).max().unwrap_or(0)
    }

    fn lend_cache(&self, bytes: u64) {
        self.shared.files.cache.resize(self.shared.options.cache_bytes.saturating_sub(bytes));
    }

    fn pinned_bytes(&self) -> u64 {
        self.shared.activity.pinned_bytes.load(Ordering::Relaxed)
    }

    fn spill_pinned(&self, pinned_bytes_max: u64) -> Result<()> {
        spill::spill(&self.shared, pinned_bytes_max)
    }

    fn damaged(&self) -> Vec<(KeyspaceName, Fault)> {
        let keyspaces = self.shared.keyspaces.read();
        keyspaces.iter().filter_map(|(name, keyspace)| Some((*name, keyspace.damage()?))).collect()
    }

    fn verify(&self, bytes_max: u64) -> Result<bool> {
        verify::step(&self.shared, &mut self.verified.lock(), bytes_max)
    }
}

impl Shared {
    fn get(&self, name: KeyspaceName) -> Result<Arc<Keyspace>> {
        self.keyspaces.read().get(&name).cloned().ok_or_else(|| no_keyspace(name))
    }

    fn all(&self) -> Vec<Arc<Keyspace>> {
        self.keyspaces.read().values().cloned().collect()
    }

    /// The caller holds `flushing`, and has a job for each sealed memtable.
    fn flush_jobs(&self, jobs: Vec<Job>) -> Result<()> {
        let result = commit::execute(self, jobs);
        let shortage = result.as_ref().err().filter(|fault| fault.kind == FaultKind::Full);
        if !self.lacks_space.swap(shortage.is_some(), Ordering::AcqRel)
            && let Some(fault) = shortage
        {
            tracing::warn!(%fault, "the store keeps changes in memory until the disk has room for them");
            self.flush_wanted.raise();
            self.activity.changed.raise();
        }
        result
    }

    /// Whether writes must wait for a flush or a compaction. On a full disk they do not: the budget admits only those that make room.
    fn is_behind(&self, keyspace: &Keyspace, layers_max: usize) -> bool {
        let is_behind = self.memtable_bytes.load(Ordering::Acquire) > self.options.memtable_bytes_max
            || self.compactions_active.load(Ordering::Acquire) > 0 && keyspace.layers_len() > layers_max;
        is_behind && !self.lacks_space.load(Ordering::Acquire)
    }

    fn throttle(&self, keyspace: &Keyspace, batch: &KvBatch) {
        let layers = keyspace.layers_len();
        if layers > FREE_LAYERS_MAX && self.is_behind(keyspace, FREE_LAYERS_MAX) {
            let pause = keyspace.throttle.lock().pause(batch.size_bytes(), layers, Instant::now());
            pause.into_iter().for_each(std::thread::sleep);
        }
    }

    fn wait_for_room(&self, keyspace: &Keyspace) -> Result<()> {
        while self.is_behind(keyspace, LAYERS_MAX) {
            let seen = self.activity.changed.count();
            self.check_poison()?;
            if !self.options.has_threads {
                background::step(self)?;
            } else if self.is_behind(keyspace, LAYERS_MAX) {
                self.flush_wanted.raise();
                self.activity.changed.wait(seen);
            }
        }
        Ok(())
    }

    fn release_memtable_bytes(&self, bytes: u64) {
        let left = self.memtable_bytes.fetch_sub(bytes, Ordering::AcqRel) - bytes;
        if bytes > 0 && left >= self.options.memtable_bytes_max / 2 {
            self.flush_wanted.raise();
        }
        self.activity.changed.raise();
    }

    /// After a fault, no thread compacts any more.
    fn refuse_waiting(&self) {
        let Err(fault) = self.check_poison() else { return };
        let waiting =
            self.all().into_iter().flat_map(|keyspace| std::mem::take(&mut keyspace.upkeep.lock().waiting));
        waiting.for_each(|done| done(Err(fault.clone())));
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    fn check_poison(&self) -> Result<()> {
        self.poison.get().cloned().map_or(Ok(()), Err)
    }

    /// Records a fault, so that every later write fails with it.
    fn poison_on_fault<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|fault| {
            // Callers take a lack of space for something that passes.
            let fault = if fault.kind == FaultKind::Full { Fault::io(fault.message) } else { fault };
            let first = self.poison.get_or_init(|| fault.context("writing the store")).clone();
            self.activity.changed.raise();
            first
        })
    }
}

/// A keyspace as the manifest has it. It is damaged if a file is missing or too short.
fn restore(
    name: KeyspaceName,
    record: KeyspaceRecord,
    activity: &Arc<Activity>,
    file_of: &mut impl FnMut(FileNumber) -> Arc<TableFile>,
) -> Arc<Keyspace> {
    let mut table = |facts: TableFacts| {
        let file = file_of(facts.file);
        Table::new(facts, file)
    };
    let runs: Vec<TableRun> = record
        .runs
        .into_iter()
        .map(|run| TableRun::new(&Vec::from_iter(run.into_iter().map(&mut table))))
        .collect();
    runs.iter().flat_map(TableRun::groups).for_each(commit::hold);
    let lost = runs
        .iter()
        .flat_map(TableRun::tables)
        .find(|table| table.file.bytes.load(Ordering::Relaxed) < table.facts.end())
        .cloned();
    let keyspace = Keyspace::new(name, record.applied, runs, activity.clone());
    if let Some(table) = lost {
        keyspace.note(Fault::corruption(format!("{} is missing or truncated", table.file.path().display())));
    }
    Arc::new(keyspace)
}
