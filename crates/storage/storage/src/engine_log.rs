//! The Raft log on disk: one `raft-engine` for all replicas of a node. The server opens it.
//! [`crate::GroupCommitWriter`] is its only writer, and replicas read entries from their own threads.
//!
//! Each replica is a region of `raft-engine`, and region 0 holds values of the node. `raft-engine` checks the CRC-32 of
//! a block of entries on each read. It keeps keys and values in memory. All files pass a `check` before the engine opens
//! them, against a `record` of what was durable.
//!
//! If a replica has fewer entries than its state requires, its log returns a fault until it is cleaned.
//!
//! Invariant: a condition that would make `raft-engine` panic (a gap in a replica's log, a failed fsync) becomes a
//! [`Fault`]. After a failed write, every later write returns the same fault.

mod check;
mod erase;
mod format;
mod items;
mod os_files;
mod padded;
mod record;
mod rewrite;
mod shrink;
mod salvage;
mod upkeep;
mod waiting;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{LogIndex, ReplicaId};
use bytes::Bytes;
use parking_lot::Mutex;
use raft::eraftpb::Entry;
use raft_engine::env::FileSystem;
use raft_engine::{Command, MessageExt, ReadableSize, RecoveryMode};

pub use self::erase::LogErasure;
use self::format::LogFolder;
use self::items::{add_batch, from_engine};
pub use self::os_files::OsLogFiles;
use self::record::{RecordedFiles, Recorder};
pub use self::salvage::SalvagedLog;
use self::upkeep::{LogFiles, RecordThread};
use crate::encryption::{KeyId, Location};
use crate::file_system::OsFileSystem;
use crate::log::{LogExtent, check_entries, check_range};
use crate::{
    DiskBudget, Fault, Keyring, LogBatch, LogEntry, Progress, Purpose, RaftLog, ReplicaLogState, Result,
    codec,
};

/// The buffer of a larger write is not kept for the next one.
const SPARE_BYTES_MAX: usize = 8 << 20;
/// The region of the node's own values. Replica ids are never zero.
const NODE_REGION: u64 = 0;

/// A region with one entry, read to make `raft-engine` forget the block that a thread read last.
const EVICTION_REGION: u64 = u64::MAX;

/// After a read of this size, the thread forgets its block. Otherwise each thread of a pool would keep a large one.
const CACHED_BYTES_MAX: usize = 512 << 10;

/// Key of a replica's state.
const STATE_KEY: &[u8] = b"state";
/// Key of [`crate::ReplicaWrites::initial`].
const INITIAL_KEY: &[u8] = b"initial";

/// Settings of the Raft log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Size on disk, in bytes, from which old files are removed and [`RaftLog::usage`] names the replicas that pin
    /// them. During a burst of writes, it is twice as much.
    pub purge_threshold_bytes: u64,
    /// Size of one file.
    pub file_bytes: u64,
    /// Where the files are checked and recorded. `raft-engine` reaches them through an interface of its own.
    pub file_system: Arc<dyn crate::file_system::FileSystem>,
    /// The disk space for writes and rewrites.
    pub budget: DiskBudget,
    /// Where opening reports what it does.
    pub progress: Arc<Progress>,
    /// What its entries and values are encrypted with.
    pub keyring: Keyring,
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions {
            purge_threshold_bytes: 256 << 20,
            file_bytes: 32 << 20,
            file_system: Arc::new(OsFileSystem),
            budget: DiskBudget::default(),
            progress: Arc::default(),
            keyring: Keyring::default(),
        }
    }
}

/// The [`RaftLog`] on disk. `F` is its file system, where tests inject faults.
pub struct EngineRaftLog<F: FileSystem = OsLogFiles> {
    /// First, so that it ends while the files are open.
    _recording: RecordThread,
    files: Arc<LogFiles<F>>,
    /// Identifies this log among those of the process.
    id: u64,
    /// Locked while a batch is checked and written.
    /// It has the last batch, which the engine has emptied. A new buffer for each large write would be copied as it grows.
    writing: Mutex<Option<raft_engine::LogBatch>>,
    purge_threshold_bytes: u64,
    file_bytes: u64,
    budget: DiskBudget,
    keyring: Keyring,
    /// The key under which all files are known to be.
    rewritten_with: Mutex<Option<KeyId>>,
    rewrite_attempts: AtomicU64,
    /// The size on disk after the last call of [`RaftLog::usage`].
    used_bytes: AtomicU64,
    /// Replicas whose logs have fewer entries than their state requires.
    damaged: Mutex<BTreeMap<ReplicaId, Fault>>,
}

/// Tells `raft-engine` the index of an entry.
struct EntryIndexed;

impl MessageExt for EntryIndexed {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

impl EngineRaftLog {
    /// Opens the Raft log in `path`, or creates it.
    pub fn open(path: &Path, options: &LogOptions) -> Result<EngineRaftLog> {
        EngineRaftLog::open_with_file_system(path, options, Arc::new(OsLogFiles))
    }
}

impl<F: FileSystem + 'static> EngineRaftLog<F> {
    /// Opens the Raft log in `path` of the given file system.
    pub fn open_with_file_system(
        path: &Path,
        options: &LogOptions,
        file_system: Arc<F>,
    ) -> Result<EngineRaftLog<F>> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let context = || format!("opening the Raft log in {}", path.display());
        let directory =
            path.to_str().ok_or_else(|| Fault::directory("the path is not UTF-8").context(context()))?;
        let config = raft_engine::Config {
            dir: directory.to_owned(),
            recovery_mode: RecoveryMode::AbsoluteConsistency,
            batch_compression_threshold: ReadableSize(0),
            target_file_size: ReadableSize(options.file_bytes),
            purge_threshold: ReadableSize(options.purge_threshold_bytes.max(options.file_bytes)),
            enable_log_recycle: true,
            ..raft_engine::Config::default()
        };
        let open = || {
            let folder = LogFolder { system: options.file_system.clone(), path: path.to_owned() };
            let recorder = Arc::new(Recorder::open(&folder)?);
            let ends = check::prepare(&folder, recorder.get().as_ref(), &options.progress)?;
            recorder.confirm()?;
            options.progress.begin("reading the Raft log", 1);
            let files = Arc::new(RecordedFiles {
                inner: file_system,
                recorder: recorder.clone(),
                budget: options.budget.clone(),
                is_recovered: false.into(),
            });
            let engine =
                caught("opening", || raft_engine::Engine::open_with_file_system(config, files.clone()))?;
            files.is_recovered.store(true, Ordering::Relaxed);
            check::sync_ends(&folder, ends)?;
            let files = Arc::new(LogFiles::new(engine, folder, recorder, ends));
            Ok((RecordThread::start(files.clone())?, files))
        };
        let (_recording, files) = open().map_err(|fault: Fault| fault.context(context()))?;
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let log = EngineRaftLog {
            _recording,
            files,
            id,
            writing: Mutex::default(),
            purge_threshold_bytes: options.purge_threshold_bytes,
            file_bytes: options.file_bytes,
            budget: options.budget.clone(),
            keyring: options.keyring.clone(),
            rewritten_with: Mutex::default(),
            rewrite_attempts: 0.into(),
            used_bytes: 0.into(),
            damaged: Mutex::default(),
        };
        log.ensure_eviction_entry()
            .and_then(|()| log.repeat_compactions())
            .and_then(|()| log.find_damage())
            .map_err(|fault| fault.context(context()))?;
        Ok(log)
    }

    /// Begins to record what is durable, now and after every later start. Programs of data directory format 1 would not
    /// update the record, so the directory must be converted first.
    pub fn begin_recording(&self) -> Result<()> {
        self.files.record(true)
    }

    /// Brings the record of what is durable up to date, if there is one. After that, no damage passes for a torn write.
    pub fn record(&self) -> Result<()> {
        self.files.record(false)
    }

    fn value(&self, region: u64, key: &[u8], what: &str) -> Result<Option<Bytes>> {
        let record = self.files.engine.get(region, key);
        record
            .map(|record| self.keyring.unseal(record.into(), Location::LogValue { region, key }, what))
            .transpose()
    }

    fn extent(&self, replica: ReplicaId) -> Result<LogExtent> {
        let bounds = self.bounds(replica)?;
        let truncated = match bounds {
            Some(_) => LogIndex(0),
            None => self.state(replica)?.map_or(LogIndex(0), |state| state.truncated_index),
        };
        Ok(LogExtent { bounds, truncated })
    }

    fn check(&self, batch: &LogBatch) -> Result<()> {
        let mut extents: BTreeMap<ReplicaId, LogExtent> = BTreeMap::new();
        for (replica, writes) in &batch.replicas {
            if matches!(replica.get(), NODE_REGION | EVICTION_REGION) {
                return Err(Fault::corruption(format!("{replica} is not a replica's id")));
            }
            let before = match extents.get(replica) {
                Some(extent) => *extent,
                None if writes.clean => LogExtent::EMPTY,
                None => self.extent(*replica)?,
            };
            extents.insert(*replica, check_entries(*replica, before, writes)?);
        }
        Ok(())
    }

    /// `raft-engine` forgets a compaction when it purges the file with that command. Entries that it had rewritten before are then back
    /// after a start, and a gap may follow them.
    fn repeat_compactions(&self) -> Result<()> {
        let mut batch = raft_engine::LogBatch::default();
        for replica in self.replicas()? {
            let (Some(state), Some((first, last))) = (self.state(replica)?, self.bounds(replica)?) else {
                continue;
            };
            if first <= state.truncated_index {
                // Terms ascend, so a lower one is that of entries which a later leader has replaced.
                let is_replaced = self
                    .entries(replica, last, last.next(), 0)?
                    .iter()
                    .any(|entry| entry.term < state.truncated_term);
                let to = if is_replaced { last } else { state.truncated_index };
                batch.add_command(replica.get(), Command::Compact { index: to.get() + 1 });
            }
        }
        if batch.is_empty() { Ok(()) } else { self.files.append(&mut batch) }
    }

    /// Compares the entries of each replica with its state, which was written with them or after them.
    fn find_damage(&self) -> Result<()> {
        let mut damaged = BTreeMap::new();
        for replica in self.replicas()? {
            let Some(state) = self.state(replica)? else { continue };
            let (first, last) =
                self.bounds(replica)?.unwrap_or((state.truncated_index.next(), state.truncated_index));
            if first > state.truncated_index.next() || last < state.commit {
                let fault = Fault::corruption(format!(
                    "the Raft log lost entries of replica {replica}: it has {first} to {last}, and should have {} to \
                     at least {}",
                    state.truncated_index.next(),
                    state.commit
                ));
                tracing::error!(%replica, %fault, "a replica's Raft log is damaged");
                damaged.insert(replica, fault);
            }
        }
        *self.damaged.lock() = damaged;
        Ok(())
    }

    fn check_undamaged(&self, replica: ReplicaId) -> Result<()> {
        self.damaged.lock().get(&replica).cloned().map_or(Ok(()), Err)
    }

    /// Writes the entry of the eviction region into a new log.
    fn ensure_eviction_entry(&self) -> Result<()> {
        if self.files.engine.first_index(EVICTION_REGION).is_some() {
            return Ok(());
        }
        let mut batch = raft_engine::LogBatch::default();
        let entry = Entry { index: 1, ..Entry::default() };
        caught("writing", || batch.add_entries::<EntryIndexed>(EVICTION_REGION, &[entry]))?;
        self.files.append(&mut batch)
    }

    /// `raft-engine` caches the last block that each thread read, by its position in the log's files. The cache does
    /// not distinguish logs, so a thread that reads several logs must evict the block by reading another one.
    fn evict_cached_block(&self) -> Result<()> {
        thread_local! {
            static LAST_READ: Cell<u64> = const { Cell::new(0) };
        }
        if LAST_READ.get() != self.id {
            caught("reading", || self.files.engine.get_entry::<EntryIndexed>(EVICTION_REGION, 1))?;
            LAST_READ.set(self.id);
        }
        Ok(())
    }
}

impl<F: FileSystem + 'static> RaftLog for EngineRaftLog<F> {
    fn replicas(&self) -> Result<Vec<ReplicaId>> {
        let mut replicas = Vec::new();
        for region in self.files.engine.raft_groups() {
            let replica = ReplicaId(region);
            if !matches!(region, NODE_REGION | EVICTION_REGION)
                && self.files.engine.get(region, STATE_KEY).is_some()
            {
                replicas.push(replica);
            }
        }
        replicas.sort_unstable();
        Ok(replicas)
    }

    fn state(&self, replica: ReplicaId) -> Result<Option<ReplicaLogState>> {
        self.check_undamaged(replica)?;
        let body =
            self.value(replica.get(), STATE_KEY, &format!("the state of replica {replica} in the Raft log"))?;
        body.map(codec::decode_state).transpose()
    }

    fn initial(&self, replica: ReplicaId) -> Result<Option<Bytes>> {
        self.check_undamaged(replica)?;
        self.value(replica.get(), INITIAL_KEY, &format!("the initial state of replica {replica}"))
    }

    fn bounds(&self, replica: ReplicaId) -> Result<Option<(LogIndex, LogIndex)>> {
        self.check_undamaged(replica)?;
        let first = self.files.engine.first_index(replica.get());
        let last = self.files.engine.last_index(replica.get());
        Ok(first.zip(last).map(|(first, last)| (LogIndex(first), LogIndex(last))))
    }

    fn entries(
        &self,
        replica: ReplicaId,
        low: LogIndex,
        high: LogIndex,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>> {
        if low >= high {
            return Ok(Vec::new());
        }
        check_range(replica, self.bounds(replica)?, low, high)?;
        self.files.read(|| {
            self.evict_cached_block()?;
            let (engine, mut found) = (&self.files.engine, Vec::new());
            let (region, low, high) = (replica.get(), low.get(), high.get());
            caught("reading", || {
                engine.fetch_entries_to::<EntryIndexed>(region, low, high, Some(bytes_max), &mut found)
            })?;
            if found.iter().map(|entry| entry.data.len()).sum::<usize>() >= CACHED_BYTES_MAX {
                caught("reading", || engine.get_entry::<EntryIndexed>(EVICTION_REGION, 1))?;
            }
            found
                .into_iter()
                .zip(low..)
                .map(|(entry, index)| from_engine(replica, LogIndex(index), entry, &self.keyring))
                .collect()
        })
    }

    fn node_value(&self, key: &str) -> Result<Option<Bytes>> {
        self.value(NODE_REGION, key.as_bytes(), &format!("the node's value {key} in the Raft log"))
    }

    fn write(&self, batch: LogBatch) -> Result<()> {
        let mut spare = self.writing.lock();
        self.files.check_poison()?;
        self.check(&batch)?;
        let cleaned: Vec<ReplicaId> =
            batch.replicas.iter().filter(|(_, writes)| writes.clean).map(|(replica, _)| *replica).collect();
        let mut encoded = spare.take().unwrap_or_default();
        self.files.poison_on_fault(caught("writing", || add_batch(batch, &self.keyring, &mut encoded)))?;
        let is_kept = encoded.approximate_size() <= SPARE_BYTES_MAX;
        self.files.append(&mut encoded)?;
        *spare = is_kept.then_some(encoded);
        if !cleaned.is_empty() {
            self.damaged.lock().retain(|replica, _| !cleaned.contains(replica));
        }
        Ok(())
    }

    fn budget(&self) -> DiskBudget {
        self.budget.clone()
    }

    /// Also removes old files and may rewrite their live entries. Call it every few seconds, from a thread that may
    /// block.
    fn usage(&self, kept_bytes: u64) -> Result<(u64, Vec<ReplicaId>)> {
        // An idle node keeps no large buffer.
        drop(self.writing.try_lock().and_then(|mut spare| spare.take()));
        let used = || self.files.engine.get_used_size() as u64;
        let is_scarce = !self.budget.allows(Purpose::Background);
        if is_scarce {
            self.shrink(u64::MAX)?;
        } else if used() < kept_bytes.saturating_mul(2) {
            // A purge would copy more than it frees.
            return Ok((used(), Vec::new()));
        }
        let has_room = self.has_room_to_purge(used())?;
        // In a burst, the entries that are still needed fill much of the log. A purge would copy them.
        let grown = used().saturating_sub(self.used_bytes.load(Ordering::Relaxed));
        let is_early = grown >= self.purge_threshold_bytes / 16 && used() < 2 * self.purge_threshold_bytes;
        let behind = if is_early || !has_room { Vec::new() } else { self.files.purge()? };
        self.used_bytes.store(used(), Ordering::Relaxed);
        if is_scarce || !has_room {
            return Ok((used(), self.replicas()?));
        }
        let replicas = behind.into_iter().filter(|region| !matches!(*region, NODE_REGION | EVICTION_REGION));
        Ok((used(), replicas.map(ReplicaId).collect()))
    }

    fn trim(&self) -> Result<()> {
        self.shrink(self.file_bytes / 4)
    }

    fn verify(&self, bytes_max: u64) -> Result<bool> {
        self.files.verify(bytes_max)
    }
}

/// Calls the engine and converts its errors and panics into faults.
fn caught<T>(doing: &str, call: impl FnOnce() -> raft_engine::Result<T>) -> Result<T> {
    match std::panic::catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => {
            let message = failure(doing, &error.to_string());
            Err(match error {
                raft_engine::Error::Io(_) | raft_engine::Error::TryAgain(_) | raft_engine::Error::Full => {
                    Fault::io(message)
                }
                _ => Fault::corruption(message),
            })
        }
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("it panicked");
            // A forced rewrite unwraps its errors. Damage must rebuild the node, and not merely stop it.
            let (is_damage, message) = (text.contains("Corruption("), failure(doing, text));
            Err(if is_damage { Fault::corruption(message) } else { Fault::io(message) })
        }
    }
}

/// The message of a fault. The engine prints errors in their debug form, and operators look for the system's words for a full disk.
fn failure(doing: &str, cause: &str) -> String {
    let is_full = cause.contains("StorageFull");
    format!("{doing} the Raft log failed: {}", if is_full { "No space left on device" } else { cause })
}

#[cfg(test)]
mod tests {
    use std::io::{Error, ErrorKind};

    use super::*;

    #[test]
    fn a_full_disk_is_named_in_the_words_of_the_system() {
        let said =
            |error: raft_engine::Error| caught::<()>("writing", || Err(error)).expect_err("fails").message;
        for error in [Error::from(rustix::io::Errno::NOSPC), Error::from(ErrorKind::StorageFull)] {
            assert_eq!(said(error.into()), "writing the Raft log failed: No space left on device");
        }
        assert!(said(Error::other("pwrite").into()).contains("pwrite"));
    }
}
