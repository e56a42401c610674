//! The store of data directory format 1: one tree of `fjall` for the keyspace of each replica and generation (see `trees`).
//! [`crate::DiskStore`] uses it until it is migrated.
//!
//! Applying a batch does not fsync, because the Raft log is the write-ahead log. `fjall` has its own journal, which is
//! fsynced periodically (see `maintenance`). `fjall` silently drops everything after a damaged position of its journal,
//! so a separate file records what each fsync made durable (see `durable_note`).
//!
//! Invariants: after a failed write or fsync, every later write returns the same fault. A keyspace that has less data
//! than was durable returns a fault for every operation except a drop.

mod check;
mod crowded;
mod durable_note;
mod journal_reader;
mod journals;
mod maintenance;
mod trees;
mod view;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::{Generation, LogIndex, ReplicaId, ShardId};
use bytes::Bytes;
use fjall::config::{
    BlockSizePolicy, BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry,
};
use fjall::{AbstractTree, CompressionType, PersistMode, Readable};
use parking_lot::{Mutex, RwLock};

pub(crate) use self::crowded::{CrowdedKeyspace, read_crowded};
use self::durable_note::DurableNote;
use self::journals::JournalFiles;
use self::maintenance::Maintenance;
use self::trees::{TreeMaker, Trees};
use self::view::EngineView;
use crate::fault::FaultKind;
use crate::files::{PRIVATE_FILE, create_folder, io, list_folder, remove_if_present, replace_file};
use crate::store::{check_keys, no_keyspace, not_ascending, not_empty};
use crate::{
    Fault, KeyspaceName, KvBatch, KvOp, Progress, Result, Store, StoreOptions, StoreStatistics, View, codec,
};

/// The lowest sequence number of a snapshot. When `fjall` 3.1 looks for its oldest snapshot, it takes 0 for "none yet". While a
/// snapshot of an empty store is open, it would therefore overlook others, and remove what they read.
const FIRST_SEQUENCE: u64 = 1;

/// The folder of `fjall`'s database in the folder of the store.
const DATABASE: &str = "fjall";
const BLOCK_BYTES: u32 = 16 << 10;
const FLUSH_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(5);

/// Settings of a store of format 1.
#[derive(Clone, Debug)]
pub struct FjallOptions {
    /// The settings that both engines have.
    pub store: StoreOptions,
    /// Longest time between a change and the fsync of the store's journal. It limits how much of the Raft log a restart
    /// replays, and has no effect on durability.
    pub persist_interval_ms: u64,
    /// Number of journals above which the memtables that pin them are written to tables.
    pub journals_max: usize,
    /// Threads that write and compact tables. The first one never compacts: while all others are busy, it takes a
    /// waiting compaction from the queue and puts it back in a busy loop. So have more threads than concurrent
    /// compactions.
    pub worker_threads: usize,
    /// Number of empty trees that are kept ready for new keyspaces. Creating one takes several fsyncs.
    pub trees_ready: usize,
}

impl From<StoreOptions> for FjallOptions {
    fn from(store: StoreOptions) -> FjallOptions {
        // This store limits only the memtables that are not being written to tables.
        let store = StoreOptions { memtable_bytes_max: store.memtable_bytes_max / 2, ..store };
        FjallOptions { store, persist_interval_ms: 1000, journals_max: 3, worker_threads: 4, trees_ready: 4 }
    }
}

/// The [`Store`] of format 1. Dropping it stops its background work. Views may outlive it.
pub struct FjallStore {
    shared: Arc<Shared>,
    maintenance: Option<Maintenance>,
    /// Each view and scan has a clone.
    readers: Arc<()>,
}

/// What the store and its background thread share.
struct Shared {
    db: fjall::Database,
    /// The directory of the store.
    directory: PathBuf,
    options: FjallOptions,
    keyspaces: RwLock<BTreeMap<KeyspaceName, Arc<Keyspace>>>,
    /// Locked while a tree is created. Locked before the following two.
    making: Mutex<TreeMaker>,
    /// Locked while the journal is made durable.
    persisting: Mutex<DurabilityFiles>,
    /// Locked while keyspaces are created and dropped, which takes no time.
    trees: Mutex<Trees>,
    /// Whether anything was applied since the journal was last made durable.
    dirty: AtomicBool,
    /// Bytes applied since the memtables were last measured.
    unmeasured_bytes: AtomicU64,
    /// While journals with lower numbers exist, the files of dropped keyspaces may stay on disk. 0 if there are none.
    release_journals_below: AtomicU64,
    poison: Mutex<Option<Fault>>,
    wake: maintenance::Wake,
}

/// The files that determine what is durable.
struct DurabilityFiles {
    note: DurableNote,
    journals: JournalFiles,
}

struct Keyspace {
    tree: fjall::Keyspace,
    /// The key of the applied index. Keys of callers never start with a zero byte.
    applied_key: Vec<u8>,
    /// Whether the keyspace was dropped. Its tree may have another one then.
    dropped: AtomicBool,
    /// Locked while a batch is applied.
    applying: Mutex<()>,
    /// The state before the batch that is being applied, which new views read. See [`Shared::commit`].
    before_batch: RwLock<Option<fjall::Snapshot>>,
    applied: AtomicU64,
    durable: AtomicU64,
    /// Why the keyspace cannot be used: it lost durable data.
    damage: Option<Fault>,
}

impl FjallStore {
    /// Opens the store in `path`, or creates it.
    pub fn open(path: &Path, options: FjallOptions) -> Result<FjallStore> {
        let shared = Shared::open(path, options)?;
        let maintenance = Maintenance::start(shared.clone())?;
        Ok(FjallStore { shared, maintenance: Some(maintenance), readers: Arc::default() })
    }

    /// Number of `fjall`'s journal files: 1 when nothing pins old ones.
    pub fn journal_count(&self) -> usize {
        self.shared.db.journal_count()
    }

    /// Whether a view or a scan is open.
    pub(crate) fn has_views(&self) -> bool {
        Arc::strong_count(&self.readers) > 1
    }

    /// Current sizes and counters. Visits every keyspace, but does not read from disk.
    pub fn statistics(&self) -> StoreStatistics {
        let db = &self.shared.db;
        let keyspaces = self.shared.keyspaces.read();
        StoreStatistics {
            cache_bytes: db.cache_size(),
            cache_bytes_max: db.cache_capacity(),
            memtable_bytes: keyspaces.values().map(|found| found.tree.tree.active_memtable().size()).sum(),
            table_bytes: keyspaces.values().map(|found| found.tree.disk_space()).sum(),
            journals: db.journal_count() as u64,
            compactions_active: db.active_compactions() as u64,
            compactions: db.compactions_completed() as u64,
            ..StoreStatistics::default()
        }
    }

    /// Writes a keyspace's memtable to a table and waits for it. For tests and after bulk loads.
    pub fn write_tables(&self, name: KeyspaceName) -> Result<()> {
        let keyspace = self.shared.get(name)?;
        self.shared.checked(|| keyspace.tree.rotate_memtable_and_wait())
    }
}

impl Drop for FjallStore {
    fn drop(&mut self) {
        if let Some(maintenance) = self.maintenance.take() {
            maintenance.stop();
        }
        // If this fails, the next start finds dropped keyspaces and removes them.
        if self.shared.check_poison().is_ok() {
            let _ = self.shared.save_trees(&mut self.shared.persisting.lock());
        }
    }
}

impl Store for FjallStore {
    fn create_keyspace(&self, name: KeyspaceName) -> Result<()> {
        let shared = &self.shared;
        loop {
            shared.check_poison()?;
            let mut trees = shared.trees.lock();
            if shared.keyspaces.read().contains_key(&name) {
                return Ok(());
            }
            if let Some((tree, applied_key)) = trees.assign(name) {
                let keyspace = Arc::new(Keyspace::new(tree, applied_key, LogIndex(0), None));
                shared.keyspaces.write().insert(name, keyspace);
                drop(trees);
                shared.dirty.store(true, Ordering::Release);
                // Another tree will be made ready.
                shared.wake.wake();
                return Ok(());
            }
            drop(trees);
            shared.make_trees_ready(1)?;
        }
    }

    fn drop_keyspace(&self, name: KeyspaceName) -> Result<()> {
        let shared = &self.shared;
        shared.check_poison()?;
        let mut trees = shared.trees.lock();
        let Some(keyspace) = shared.keyspaces.write().remove(&name) else { return Ok(()) };
        // No batch is applied from now on.
        let applying = keyspace.applying.lock();
        keyspace.dropped.store(true, Ordering::SeqCst);
        drop(applying);
        let is_reused = trees.release(name, &keyspace.tree);
        drop(trees);
        if is_reused {
            shared.dirty.store(true, Ordering::Release);
        } else {
            shared.delete_tree(name, &keyspace)?;
        }
        // The tree is emptied in the background.
        shared.wake.wake();
        Ok(())
    }

    fn keyspaces(&self) -> Result<Vec<KeyspaceName>> {
        Ok(self.shared.keyspaces.read().keys().copied().collect())
    }

    fn contains(&self, name: KeyspaceName) -> Result<bool> {
        Ok(self.shared.keyspaces.read().contains_key(&name))
    }

    fn apply(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        check_keys(name, batch)?;
        let batch = &*crate::store::without_ranges(self, name, batch)?;
        let shared = &self.shared;
        let keyspace = shared.get(name)?;
        let applying = keyspace.applying.lock();
        keyspace.check_exists(name)?;
        let before = keyspace.applied();
        if applied <= before {
            return Err(not_ascending(name, before, applied));
        }
        let mut writes = shared.writes(&keyspace, batch);
        writes.insert(
            &keyspace.tree,
            keyspace.applied_key.as_slice(),
            codec::seal(&applied.get().to_le_bytes()),
        );
        shared.commit(&keyspace, writes)?;
        keyspace.applied.store(applied.get(), Ordering::Release);
        drop(applying);
        shared.note_applied(batch.size_bytes() as u64);
        Ok(())
    }

    fn fill(&self, name: KeyspaceName, batch: &KvBatch) -> Result<()> {
        check_keys(name, batch)?;
        let batch = &*crate::store::without_ranges(self, name, batch)?;
        let shared = &self.shared;
        let keyspace = shared.get(name)?;
        let applying = keyspace.applying.lock();
        keyspace.check_exists(name)?;
        if keyspace.applied() > LogIndex(0) {
            return Err(not_empty(name, keyspace.applied()));
        }
        let writes = shared.writes(&keyspace, batch);
        shared.commit(&keyspace, writes)?;
        drop(applying);
        shared.note_applied(batch.size_bytes() as u64);
        Ok(())
    }

    fn applied_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        Ok(self.shared.get(name)?.applied())
    }

    fn durable_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        Ok(LogIndex(self.shared.get(name)?.durable.load(Ordering::Acquire)))
    }

    fn flush(&self) -> Result<()> {
        self.shared.persist()
    }

    fn view(&self, name: KeyspaceName) -> Result<Arc<dyn View>> {
        let keyspace = self.shared.get(name)?;
        let snapshot = self.shared.batch_consistent_snapshot(&keyspace);
        // If it exists now, the snapshot is from before its tree is emptied.
        keyspace.check_exists(name)?;
        Ok(Arc::new(EngineView::new(name, keyspace, snapshot, self.readers.clone())))
    }

    fn size_bytes(&self, name: KeyspaceName) -> Result<u64> {
        let keyspace = self.shared.get(name)?;
        Ok(keyspace.tree.disk_space() + keyspace.tree.tree.active_memtable().size())
    }

    fn damaged(&self) -> Vec<(KeyspaceName, Fault)> {
        let keyspaces = self.shared.keyspaces.read();
        keyspaces.iter().filter_map(|(name, keyspace)| Some((*name, keyspace.damage.clone()?))).collect()
    }

    /// The migration reads all of this store.
    fn verify(&self, _bytes_max: u64) -> Result<bool> {
        Ok(true)
    }
}

impl Shared {
    fn open(path: &Path, options: FjallOptions) -> Result<Arc<Shared>> {
        create_folder(path)?;
        let note = DurableNote::open(path)?;
        let tables = path.join(DATABASE);
        check::check(&tables, &note, &options.store.progress)?;
        options.store.progress.begin("replaying the journals of the store", 1);
        let journals = JournalFiles::before_open(&tables)?;
        let db = open_database(&tables, &options, &note, &journals)?;
        journals.check_after_open(&note)?;
        db.supervisor.seqno.fetch_max(note.unused_sequence().max(FIRST_SEQUENCE));
        db.supervisor.snapshot_tracker.set(FIRST_SEQUENCE);
        let mut trees = Trees::open(path)?;
        let shared = Arc::new(Shared {
            keyspaces: RwLock::new(open_keyspaces(&db, &options, &note, &mut trees)?),
            db,
            directory: path.to_owned(),
            options,
            making: Mutex::default(),
            persisting: Mutex::new(DurabilityFiles { note, journals }),
            trees: Mutex::new(trees),
            dirty: AtomicBool::new(false),
            unmeasured_bytes: AtomicU64::new(0),
            release_journals_below: AtomicU64::new(0),
            poison: Mutex::new(None),
            wake: maintenance::Wake::default(),
        });
        Ok(shared)
    }

    fn get(&self, name: KeyspaceName) -> Result<Arc<Keyspace>> {
        let keyspaces = self.keyspaces.read();
        let keyspace = keyspaces.get(&name).ok_or_else(|| no_keyspace(name))?;
        keyspace.damage.clone().map_or_else(|| Ok(keyspace.clone()), Err)
    }

    /// Converts a batch to the engine's form, with capacity for one more change.
    fn writes(&self, keyspace: &Keyspace, batch: &KvBatch) -> fjall::OwnedWriteBatch {
        let mut writes = fjall::OwnedWriteBatch::with_capacity(self.db.clone(), batch.ops.len() + 1);
        for op in &batch.ops {
            match op {
                KvOp::Put { key, value } => writes.insert(&keyspace.tree, key.clone(), value.clone()),
                KvOp::Delete { key } => writes.remove(&keyspace.tree, key.clone()),
            }
        }
        writes
    }

    /// Commits a batch of one keyspace, so that each view contains all of the batch or nothing of it. The caller holds
    /// the `applying` lock.
    ///
    /// `fjall` alone does not guarantee this: when it writes or compacts a table of any keyspace, it makes all assigned
    /// sequence numbers visible, including that of a batch that is still being inserted. So new views read a snapshot
    /// from before the batch until the batch is complete (`docs/decisions/019-whole-read-views.md`). If the commit
    /// fails, they keep reading that snapshot.
    fn commit(&self, keyspace: &Keyspace, writes: fjall::OwnedWriteBatch) -> Result<()> {
        self.await_flushes(keyspace)?;
        let before = self.db.snapshot();
        *keyspace.before_batch.write() = Some(before);
        self.checked(|| writes.commit())?;
        let before = keyspace.before_batch.write().take();
        drop(before);
        Ok(())
    }

    /// `fjall` halts a commit at four sealed memtables, and for ever if a flush has failed. A commit can see two more being sealed: the
    /// one before it, and its own. So it waits here, where it notices a failure.
    fn await_flushes(&self, keyspace: &Keyspace) -> Result<()> {
        while keyspace.tree.tree.sealed_memtable_count() > 1 {
            self.checked(|| self.db.persist(PersistMode::Buffer))?;
            std::thread::sleep(FLUSH_POLL_INTERVAL);
        }
        Ok(())
    }

    /// A snapshot that contains no partial batch of this keyspace. Does not wait for a running commit.
    fn batch_consistent_snapshot(&self, keyspace: &Keyspace) -> fjall::Snapshot {
        let before_batch = keyspace.before_batch.read();
        // While the lock is held, no commit can begin before the new snapshot is open.
        before_batch.clone().unwrap_or_else(|| self.db.snapshot())
    }

    /// Empties the trees of dropped keyspaces, and creates others if fewer than `wanted` are unused then.
    fn make_trees_ready(&self, wanted: usize) -> Result<()> {
        let mut maker = self.making.lock();
        self.empty_dropped_trees()?;
        while self.trees.lock().unused() < wanted {
            self.check_poison()?;
            self.poison_on_fault(self.persisting.lock().note.reserve(self.db.seqno()))?;
            let number = self.trees.lock().new_number();
            let tree =
                self.checked(|| self.db.keyspace(&trees::name_of(number), || self.options.keyspace()))?;
            self.poison_on_fault(maker.remove_earlier_lists(&self.directory))?;
            self.trees.lock().add_unused(number, tree);
        }
        Ok(())
    }

    fn empty_dropped_trees(&self) -> Result<()> {
        let dropped = self.trees.lock().take_dropped();
        if dropped.is_empty() {
            return Ok(());
        }
        let mut persisting = self.persisting.lock();
        self.poison_on_fault(persisting.note.reserve(self.db.seqno()))?;
        self.save_trees(&mut persisting)?;
        drop(persisting);
        for (number, tree) in dropped {
            self.checked(|| trees::empty(&tree))?;
            self.trees.lock().add_emptied(number, tree, self.db.seqno());
        }
        let newest = self.poison_on_fault(self.persisting.lock().journals.newest())?;
        self.release_journals_below.fetch_max(newest, Ordering::AcqRel);
        Ok(())
    }

    /// Writes which keyspace each tree has, if that has changed.
    fn save_trees(&self, persisting: &mut DurabilityFiles) -> Result<()> {
        let Some(changes) = self.trees.lock().take_changes() else { return Ok(()) };
        // A note of a keyspace without data means damage, and a dropped keyspace may have been created again.
        self.poison_on_fault(persisting.note.forget(&changes.dropped))?;
        self.poison_on_fault(replace_file(
            &self.directory.join(trees::FILE_NAME),
            &changes.contents,
            PRIVATE_FILE,
        ))
    }

    /// Deletes a tree of the store's first version.
    fn delete_tree(&self, name: KeyspaceName, keyspace: &Keyspace) -> Result<()> {
        let mut persisting = self.persisting.lock();
        self.poison_on_fault(persisting.note.reserve(self.db.seqno()))?;
        // Remove the index from the note first: a note of a keyspace without data means damage.
        self.poison_on_fault(persisting.note.forget(&[name]))?;
        self.checked(|| self.db.delete_keyspace(keyspace.tree.clone()))?;
        let newest = self.poison_on_fault(persisting.journals.newest())?;
        self.release_journals_below.fetch_max(newest, Ordering::AcqRel);
        Ok(())
    }

    /// Makes everything durable that was applied before the call, and records it in the note.
    fn persist(&self) -> Result<()> {
        let mut persisting = self.persisting.lock();
        self.check_poison()?;
        self.dirty.store(false, Ordering::Release);
        let keyspaces = self.keyspaces.read().clone();
        let usable = keyspaces.into_iter().filter(|(_, keyspace)| keyspace.damage.is_none());
        let applied: Vec<_> = usable.map(|(name, keyspace)| (name, keyspace.applied(), keyspace)).collect();
        // Before the note: it may only name keyspaces that have a tree.
        self.save_trees(&mut persisting)?;
        self.checked(|| self.db.persist(PersistMode::Buffer))?;
        // fjall blocks all writers during its own fsync. An fsync of the same file from here does not.
        let journal = self.poison_on_fault(persisting.journals.sync())?;
        let indexes = applied.iter().map(|&(name, applied, _)| (name, applied)).collect();
        self.poison_on_fault(persisting.note.write(indexes, journal))?;
        for (_, applied, keyspace) in applied {
            keyspace.durable.fetch_max(applied.get(), Ordering::AcqRel);
        }
        Ok(())
    }

    fn note_applied(&self, bytes: u64) {
        self.dirty.store(true, Ordering::Release);
        let before = self.unmeasured_bytes.fetch_add(bytes, Ordering::Relaxed);
        let measure_after = self.options.store.memtable_bytes_max / 16;
        if before < measure_after && before + bytes >= measure_after {
            self.wake.wake();
        }
    }

    fn check_poison(&self) -> Result<()> {
        self.poison.lock().clone().map_or(Ok(()), Err)
    }

    /// Runs a write of the engine, unless an earlier one failed.
    fn checked<T>(&self, write: impl FnOnce() -> fjall::Result<T>) -> Result<T> {
        self.check_poison()?;
        self.poison_on_fault(write().map_err(|error| fault("writing the store failed", &error)))
    }

    /// Records a fault, so that every later write fails with it.
    fn poison_on_fault<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|fault| self.poison.lock().get_or_insert(fault).clone())
    }
}

impl Keyspace {
    fn new(
        tree: fjall::Keyspace,
        applied_key: Vec<u8>,
        applied: LogIndex,
        damage: Option<Fault>,
    ) -> Keyspace {
        Keyspace {
            tree,
            applied_key,
            dropped: AtomicBool::new(false),
            applying: Mutex::new(()),
            before_batch: RwLock::new(None),
            applied: AtomicU64::new(applied.get()),
            // Opening the store syncs the journal, so everything that was read is durable.
            durable: AtomicU64::new(applied.get()),
            damage,
        }
    }

    /// Fails if the keyspace was dropped after the caller found it.
    fn check_exists(&self, name: KeyspaceName) -> Result<()> {
        if self.dropped.load(Ordering::SeqCst) { Err(no_keyspace(name)) } else { Ok(()) }
    }

    fn applied(&self) -> LogIndex {
        LogIndex(self.applied.load(Ordering::Acquire))
    }
}

impl FjallOptions {
    fn keyspace(&self) -> fjall::KeyspaceCreateOptions {
        let bloom = |construction| FilterPolicyEntry::Bloom(construction);
        fjall::KeyspaceCreateOptions::default()
            .manual_journal_persist(true)
            .max_memtable_size(self.store.memtable_bytes_max / 2)
            .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
            // The newest levels are soon rewritten: compressing them costs more than it saves.
            .data_block_compression_policy(CompressionPolicy::new([
                CompressionType::None,
                CompressionType::None,
                CompressionType::Lz4,
            ]))
            .filter_policy(FilterPolicy::new([
                bloom(BloomConstructionPolicy::FalsePositiveRate(0.0001)),
                bloom(BloomConstructionPolicy::BitsPerKey(10.0)),
            ]))
    }
}

fn open_database(
    tables: &Path,
    options: &FjallOptions,
    note: &DurableNote,
    journals: &JournalFiles,
) -> Result<fjall::Database> {
    match try_open(tables, options) {
        // After a power failure, the journal may contain anything after its synced part, and no acknowledgement
        // depended on it. The synced part must be intact.
        Err(fault) if fault.kind == FaultKind::Corruption && journals.truncate_unsynced_tail(note)? => {
            try_open(tables, options)
        }
        result => result,
    }
}

/// Opens the database. `fjall` panics on some damaged journals; the panic becomes a fault.
fn try_open(tables: &Path, options: &FjallOptions) -> Result<fjall::Database> {
    let open = || {
        fjall::Database::builder(tables)
            .cache_size(options.store.cache_bytes)
            .manual_journal_persist(true)
            // The journal is short-lived: compressing it costs more than it saves.
            .journal_compression(CompressionType::None)
            .worker_threads(options.worker_threads)
            .max_cached_files(Some(options.store.open_tables_max))
            .open()
    };
    match std::panic::catch_unwind(AssertUnwindSafe(open)) {
        Ok(result) => result.map_err(|error| fault("opening the tables failed", &error)),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("it panicked");
            Err(Fault::corruption(format!("opening the tables failed, their files are damaged: {text}")))
        }
    }
}

fn open_keyspaces(
    db: &fjall::Database,
    options: &FjallOptions,
    note: &DurableNote,
    trees: &mut Trees,
) -> Result<BTreeMap<KeyspaceName, Arc<Keyspace>>> {
    let mut keyspaces = BTreeMap::new();
    for text in db.list_keyspace_names() {
        let tree = db
            .keyspace(&text, || options.keyspace())
            .map_err(|error| fault(&format!("opening the tree {} failed", &*text), &error))?;
        // The first version of the store named a tree after its keyspace.
        let (name, applied_key) = match keyspace_from_text(&text) {
            Some(name) => (name, trees::first_applied_key()),
            None => match trees.add(&tree)? {
                Some(found) => found,
                None => continue,
            },
        };
        let applied = read_applied(name, &db.snapshot(), &tree, &applied_key)?;
        let damage = note.damage(name, applied);
        if let Some(fault) = &damage {
            tracing::error!(%name, %fault, "a keyspace lost data");
        }
        keyspaces.insert(name, Arc::new(Keyspace::new(tree, applied_key, applied, damage)));
    }
    trees.check_complete(|name| keyspaces.contains_key(&name))?;
    trees.empty_unused().map_err(|error| fault("emptying an unused tree failed", &error))?;
    Ok(keyspaces)
}

/// The applied index that is stored in a keyspace.
fn read_applied(
    name: KeyspaceName,
    snapshot: &fjall::Snapshot,
    tree: &fjall::Keyspace,
    applied_key: &[u8],
) -> Result<LogIndex> {
    let what = format!("the applied index of keyspace {name}");
    let record =
        snapshot.get(tree, applied_key).map_err(|error| fault(&format!("reading {what} failed"), &error))?;
    decode_applied(name, record.map(Bytes::from))
}

fn decode_applied(name: KeyspaceName, record: Option<Bytes>) -> Result<LogIndex> {
    let what = format!("the applied index of keyspace {name}");
    match record {
        None => Ok(LogIndex(0)),
        Some(record) => {
            let body = codec::unseal(record, &what)?;
            Ok(LogIndex(codec::Reader::new(body, &what).u64()?))
        }
    }
}

/// The keyspace that a tree of the store's first version is named after: shard, replica, generation.
fn keyspace_from_text(text: &str) -> Option<KeyspaceName> {
    let mut parts = text.split('-');
    let mut next = |prefix| parts.next()?.strip_prefix(prefix)?.parse::<u64>().ok();
    let (shard, replica, generation) = (next('s')?, next('r')?, next('g')?);
    let generation = Generation(u32::try_from(generation).ok()?);
    Some(KeyspaceName { shard: ShardId(shard), replica: ReplicaId(replica), generation })
}

/// Converts an error of the engine into a fault, and separates I/O errors from damage.
fn fault(context: &str, error: &fjall::Error) -> Fault {
    let message = match error {
        fjall::Error::Poisoned => format!("{context}: writing its tables or its journal failed earlier"),
        error => format!("{context}: {error}"),
    };
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error))
            if error.kind() == std::io::ErrorKind::UnexpectedEof =>
        {
            Fault::corruption(message)
        }
        fjall::Error::Io(_) | fjall::Error::Poisoned | fjall::Error::Storage(fjall::LsmError::Io(_)) => {
            Fault::io(message)
        }
        fjall::Error::Locked | fjall::Error::InvalidVersion(_) => Fault::directory(message),
        _ => Fault::corruption(message),
    }
}

/// Whether a folder has a store of this format, or a part of one.
pub(crate) fn exists(folder: &Path) -> bool {
    [DATABASE, durable_note::FILE_NAME, trees::FILE_NAME].iter().any(|name| folder.join(name).exists())
}

/// Removes the files of a store of this format, if the folder has any.
pub(crate) fn remove(folder: &Path, progress: &Progress) -> Result<()> {
    let database = folder.join(DATABASE);
    for path in
        list_folder(&database.join("keyspaces"))?.into_iter().chain([database]).filter(|path| path.is_dir())
    {
        io("removing", &path, std::fs::remove_dir_all(&path))?;
        progress.advance();
    }
    [durable_note::FILE_NAME, trees::FILE_NAME]
        .iter()
        .try_for_each(|name| remove_if_present(&folder.join(name)))
}
