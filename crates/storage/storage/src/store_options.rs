//! The settings and statistics of the store on disk.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::file_system::{FileSystem, OsFileSystem};
use crate::{CompactionPacer, DiskBudget, Keyring, Progress};

const COMPACTION_THREADS_MAX: usize = 16;
const FLUSH_THREADS_MAX: usize = 8;

/// Settings of the store on disk.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Size of the block cache, shared by all keyspaces.
    pub cache_bytes: u64,
    /// Limit for the memtables of all keyspaces together. From half of it on, the largest ones are written to tables.
    pub memtable_bytes_max: u64,
    /// Size of a block of a table: what one cache miss reads.
    pub block_bytes: usize,
    /// Size from which a table ends.
    pub table_bytes: u64,
    /// A keyspace counts as under load for this long after a large flush.
    pub calm_after: Duration,
    /// Number of files of tables that stay open.
    pub open_tables_max: usize,
    /// Whether it flushes and compacts in threads of its own. A test that must be repeatable calls `DiskStore::step` instead.
    pub has_threads: bool,
    /// The cores of the machine, from which the numbers of its threads follow.
    pub cores: usize,
    /// Whether `Store::verify` notes in a file how far it is, so that the next process begins there.
    pub saves_verification: bool,
    /// Where its files are.
    pub file_system: Arc<dyn FileSystem>,
    /// Where opening reports what it does.
    pub progress: Arc<Progress>,
    /// Paces long compactions, once it is set. The store opens before the scheduler exists.
    pub pacer: Arc<OnceLock<Box<dyn CompactionPacer>>>,
    /// The disk space for flushes and compactions.
    pub budget: DiskBudget,
    /// What its files are encrypted with.
    pub keyring: Keyring,
}

impl Default for StoreOptions {
    fn default() -> StoreOptions {
        StoreOptions {
            cache_bytes: 256 << 20,
            memtable_bytes_max: 96 << 20,
            block_bytes: 16 << 10,
            table_bytes: 32 << 20,
            calm_after: Duration::from_secs(10),
            open_tables_max: 900,
            has_threads: true,
            cores: 1,
            saves_verification: false,
            file_system: Arc::new(OsFileSystem),
            progress: Arc::default(),
            pacer: Arc::default(),
            budget: DiskBudget::default(),
            keyring: Keyring::default(),
        }
    }
}

impl StoreOptions {
    /// At least two, so that small runs are merged while a large compaction takes its time.
    pub(crate) fn compaction_threads(&self) -> usize {
        (self.cores / 2).clamp(2, COMPACTION_THREADS_MAX)
    }

    /// How many memtables one flush writes at a time.
    pub(crate) fn flush_threads(&self) -> usize {
        (self.cores / 4).clamp(1, FLUSH_THREADS_MAX)
    }

    /// Smaller tables share their files.
    pub(crate) fn small_table_bytes(&self) -> u64 {
        self.table_bytes / 32
    }

    /// A table of this size is never rewritten only to join its neighbours. The tables of a load's flushes must reach it, or all of the load
    /// would be written again. A flush has half of the memtables, documents are less than half of that, and they shrink.
    pub(crate) fn large_table_bytes(&self) -> u64 {
        (self.table_bytes / 4).min(self.memtable_bytes_max / 32)
    }

    /// Whether a keyspace of this size keeps its kinds of keys in separate tables.
    pub(crate) fn divides(&self, keyspace_bytes: u64) -> bool {
        keyspace_bytes >= self.table_bytes / 4
    }
}

/// Sizes and counters of the store. Read with `DiskStore::statistics`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStatistics {
    /// Size of the cached blocks, and of the part of the cache that is lent.
    pub cache_bytes: u64,
    /// Capacity of the block cache.
    pub cache_bytes_max: u64,
    /// Size of the changes that are in no table yet.
    pub memtable_bytes: u64,
    /// Size of the tables on disk, over all keyspaces.
    pub table_bytes: u64,
    /// Running compactions.
    pub compactions_active: u64,
    /// Completed compactions since the start.
    pub compactions: u64,
    /// See `Store::pinned_bytes`.
    pub pinned_bytes: u64,
    /// About the number of tombstones that reads have stepped over since the start.
    pub tombstones_skipped: u64,
}
