//! Moves a store from format 1 to format 2 while the node serves.
//!
//! 1. From the beginning on, every write goes to both engines, and reads stay with the earlier one.
//! 2. Each keyspace is copied in short pieces. No write happens during a piece, so the copy gets current values.
//! 3. The copy is flushed, and the file `migrated` is written. From then on only the new engine is used.
//! 4. The earlier engine's files are removed when its last read view has ended, or at the next start.
//!
//! Invariant: until step 3 the earlier engine has everything. A crash or a failure loses only the copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use base::LogIndex;
use bytes::Bytes;

use super::{DiskStore, Earlier, LSM_FOLDER, MIGRATED_FILE};
use crate::directory::free_bytes;
use crate::files::{PRIVATE_FILE, io, replace_file};
use crate::legacy::fjall_store::{self, CrowdedKeyspace};
use crate::lsm::LsmStore;
use crate::{
    Direction, Fault, FaultKind, KeyRange, KeyspaceName, KvBatch, Result, Scan, Store, StoreOptions,
};

/// Writers wait while a piece of this size is copied.
const PIECE_BYTES: usize = 256 << 10;
const VIEWS_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What ends a migration before it is complete.
pub struct MigrationLimits<'a> {
    /// Free space of the disk that it leaves untouched.
    pub reserve_bytes: u64,
    /// Set when the node stops.
    pub stop: &'a AtomicBool,
}

impl DiskStore {
    /// Migrates the store, unless it has format 2. Blocks until then. `before_switch` runs when the copy is complete, and must
    /// keep earlier programs from opening the directory. After a failure the store works as before.
    pub fn migrate(
        &self,
        limits: &MigrationLimits<'_>,
        before_switch: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        if !self.needs_migration() {
            return Ok(());
        }
        let statistics = self.statistics();
        self.check_space(statistics.table_bytes + statistics.memtable_bytes, limits.reserve_bytes)?;
        let copy = Arc::new(self.new_copy()?);
        if let Err(fault) =
            self.copy_all(&copy, limits).and_then(|()| copy.flush()).and_then(|()| before_switch())
        {
            self.with_earlier(|earlier| Ok(earlier.copy.lock().take()))?;
            drop(copy);
            self.remove_unfinished_copy()?;
            return Err(fault);
        }
        drop(copy);
        let Some(earlier) = self.switch()? else { return Ok(()) };
        while earlier.store.has_views() {
            if limits.stop.load(Ordering::Acquire) {
                return Ok(());
            }
            std::thread::sleep(VIEWS_CHECK_INTERVAL);
        }
        drop(earlier);
        fjall_store::remove(&self.folder, &self.options.progress)
    }

    /// Migrates a store that is not open.
    pub(super) fn migrate_crowded(&self, keyspaces: &[CrowdedKeyspace]) -> Result<()> {
        tracing::info!(
            keyspaces = keyspaces.len(),
            "the earlier program cannot open this store, so it is migrated now"
        );
        self.check_space(keyspaces.iter().map(|keyspace| keyspace.bytes).sum(), 0)?;
        let (copy, progress) = (self.new_copy()?, &self.options.progress);
        progress.begin("migrating the keyspaces of the store", keyspaces.len());
        for keyspace in keyspaces {
            copy.create_keyspace(keyspace.name)?;
            let mut scan = keyspace.scan();
            while copy_piece(&mut scan, &copy, keyspace.name, keyspace.applied)?.is_some() {
                progress.advance();
            }
            progress.step();
        }
        copy.flush()?;
        self.mark_migrated()
    }

    pub(super) fn remove_unfinished_copy(&self) -> Result<()> {
        let folder = self.folder.join(LSM_FOLDER);
        if folder.exists() { io("removing", &folder, std::fs::remove_dir_all(&folder)) } else { Ok(()) }
    }

    fn new_copy(&self) -> Result<LsmStore> {
        self.remove_unfinished_copy()?;
        LsmStore::open(&self.folder.join(LSM_FOLDER), StoreOptions::clone(&self.options))
    }

    /// Fails unless a copy of so many bytes fits, with a quarter more for tables that compress less.
    fn check_space(&self, bytes: u64, reserve_bytes: u64) -> Result<()> {
        let (needed, free) = ((bytes + bytes / 4).saturating_add(reserve_bytes), free_bytes(&self.folder)?);
        if free >= needed {
            return Ok(());
        }
        Err(Fault::directory(format!(
            "migrating the store needs {} MiB of free disk space, and {} MiB are free; nothing was changed",
            needed.div_ceil(1 << 20),
            free >> 20
        )))
    }

    fn copy_all(&self, copy: &Arc<LsmStore>, limits: &MigrationLimits<'_>) -> Result<()> {
        let names = self.with_earlier(|earlier| {
            let mut target = earlier.copy.lock();
            let names = earlier.store.keyspaces()?;
            names.iter().try_for_each(|&name| copy.create_keyspace(name))?;
            *target = Some(Ok(copy.clone()));
            Ok(names)
        })?;
        for name in names {
            let mut next = Some(Bytes::new());
            while let Some(start) = next {
                if limits.stop.load(Ordering::Acquire) {
                    return Err(Fault::directory("the node is stopping"));
                }
                self.check_space(0, limits.reserve_bytes)?;
                let began = Instant::now();
                next = self.with_earlier(|earlier| earlier.copy_from(name, start))?;
                // Writers get at least half of the time.
                std::thread::sleep(began.elapsed());
            }
        }
        Ok(())
    }

    /// Makes the copy the store. Returns the earlier one.
    fn switch(&self) -> Result<Option<Earlier>> {
        let mut earlier = self.earlier.write();
        let Some(copy) = earlier.as_mut().and_then(|earlier| earlier.copy.get_mut().take()) else {
            return Ok(None);
        };
        let copy = Arc::into_inner(copy?).expect("the migration has dropped its own reference");
        copy.flush()?;
        let marked = self.mark_migrated();
        // If the file exists, the next start uses the copy, so this process must use it too.
        if !self.folder.join(MIGRATED_FILE).exists() {
            return marked.map(|()| None);
        }
        if let Err(fault) = &marked {
            copy.poison(fault.clone());
        }
        self.current.get_or_init(|| copy);
        let earlier = earlier.take();
        marked.map(|()| earlier)
    }

    fn mark_migrated(&self) -> Result<()> {
        replace_file(&self.folder.join(MIGRATED_FILE), b"The store is in the folder lsm.\n", PRIVATE_FILE)
    }

    fn with_earlier<T>(&self, work: impl FnOnce(&Earlier) -> Result<T>) -> Result<T> {
        self.either(|_| Err(Fault::directory("the store was migrated already")), work)
    }
}

impl Earlier {
    /// Copies the piece of a keyspace that begins at a key. Returns the key of the next one.
    fn copy_from(&self, name: KeyspaceName, start: Bytes) -> Result<Option<Bytes>> {
        let target = self.copy.lock();
        let copy = target.clone().unwrap_or_else(|| Err(Fault::directory("no migration is running")))?;
        if !self.store.contains(name)? {
            return Ok(None);
        }
        let view = self.store.view(name)?;
        let mut scan = view.scan(KeyRange { start, end: None }, Direction::Forward);
        copy_piece(&mut scan, &copy, name, view.applied_index()?).inspect_err(|fault| {
            if fault.kind == FaultKind::Corruption {
                self.damaged.lock().insert(name, fault.clone());
            }
        })
    }
}

/// Writes the next keys of a scan, and the applied index. Returns the lowest key that may follow, or `None` at the end.
fn copy_piece(
    scan: &mut Scan,
    copy: &LsmStore,
    name: KeyspaceName,
    applied: LogIndex,
) -> Result<Option<Bytes>> {
    let (mut batch, mut bytes) = (KvBatch::default(), 0);
    while bytes < PIECE_BYTES
        && let Some((key, value)) = scan.next().transpose()?
    {
        bytes += key.len() + value.len();
        batch.put(key, value);
    }
    copy.write(name, &batch, applied, |_| Ok(()))?;
    Ok(batch.ops.last().filter(|_| bytes >= PIECE_BYTES).map(|last| [&last.key()[..], &[0]].concat().into()))
}
