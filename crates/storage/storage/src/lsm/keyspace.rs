//! One keyspace in memory.
//!
//! Invariant: a [`Version`] never changes, except that its first memtable gets more batches. Flushes and compactions make a
//! new one, so a view is a pointer and a sequence number.
//!
//! A deleted range becomes tombstones for the keys in memtables, and holes in the tables that views read. The flush of its memtable
//! makes the same holes in the tables of the manifest.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use base::LogIndex;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::gaps::{Gap, Gaps};
use super::ingest::Ingestion;
use super::large_values::SizeMark;
use super::memtable::{Memtable, Sequence};
use super::reclaim::{Epoch, Reclaimer};
use super::run::TableRun;
use super::runs;
use super::signal::Activity;
use super::table::Table;
use super::throttle::Throttle;
use crate::{CompactionDone, Fault, FaultKind, KeyRange, KeyspaceName, KvBatch, Result};

/// Reads wake the compactions whenever they have stepped over so many more tombstones of tables.
pub(super) const SKIPPED_NOTABLE: u64 = 4_096;

pub(super) struct Keyspace {
    pub(super) name: KeyspaceName,
    /// Locked while a batch is applied, while the memtable is sealed, and while the keyspace is dropped.
    pub(super) writing: Mutex<()>,
    /// A running ingestion, or why it has failed. Locked before `writing`.
    pub(super) ingestion: Mutex<Option<Result<Box<Ingestion>>>>,
    current: RwLock<Current>,
    /// The applied index in the manifest.
    pub(super) durable: AtomicU64,
    /// Whether it has changed since a memtable was last sealed.
    pub(super) is_dirty: AtomicBool,
    pub(super) is_dropped: AtomicBool,
    /// Locked while a job takes its tables.
    pub(super) upkeep: Mutex<Upkeep>,
    /// The tombstones of tables that reads have stepped over since a compaction for them was last looked for in vain.
    pub(super) skipped: AtomicU64,
    pub(super) throttle: Mutex<Throttle>,
    pub(super) largest_value: SizeMark,
    damage: Mutex<Option<Fault>>,
    /// They change only while `writing` is locked.
    gaps: RwLock<Gaps>,
    reclaimer: Mutex<Reclaimer>,
    activity: Arc<Activity>,
}

/// What the choice of compactions depends on, besides the runs.
#[derive(Default)]
pub(super) struct Upkeep {
    /// When it last had a good share of a large flush.
    pub(super) loaded: Option<Instant>,
    /// When its hidden bytes were last estimated.
    pub(super) surveyed: Option<Instant>,
    /// Whether that was without load, and its runs are still the same.
    pub(super) is_settled: bool,
    /// Whether the disk was nearly full then.
    pub(super) was_in_need: bool,
    /// The callers of `Store::compact` whose job has not begun.
    pub(super) waiting: Vec<CompactionDone>,
}

/// What a view that is opened now reads.
#[derive(Clone)]
pub(super) struct Current {
    pub(super) version: Arc<Version>,
    pub(super) sequence: Sequence,
    pub(super) applied: LogIndex,
    /// Keeps the versions that it reads in the memtables.
    epoch: Epoch,
}

/// Where the entries of a keyspace are, newest first.
#[derive(Clone)]
pub(super) struct Version {
    /// The one that gets new batches, and the sealed one while it is written to a run.
    pub(super) memtables: Vec<Arc<Memtable>>,
    /// Its tables by their age, and the same ones as they are read (`runs`).
    pub(super) runs: Vec<TableRun>,
    pub(super) layers: Vec<TableRun>,
    pub(super) sealed: Option<Sealed>,
    /// The ranges that the batches of the memtables have deleted, oldest first. The layers lack them, and the runs do not.
    deleted: Vec<KeyRange>,
}

/// A memtable that gets no more batches. If its flush lacks space, it waits for the next one.
#[derive(Clone)]
pub(super) struct Sealed {
    pub(super) memtable: Arc<Memtable>,
    /// The applied index that it ends with.
    pub(super) applied: LogIndex,
    /// The ranges that its batches have deleted.
    pub(super) deleted: Vec<KeyRange>,
}

impl Version {
    fn largest_value(&self) -> usize {
        let tables = self.layers.iter().flat_map(TableRun::tables).map(|table| table.largest_value.get());
        tables.chain(self.memtables.iter().map(|memtable| memtable.largest_value.get())).max().unwrap_or(0)
    }

    pub(super) fn table_bytes(&self) -> u64 {
        self.runs.iter().map(TableRun::bytes).sum()
    }
}

impl Keyspace {
    pub(super) fn new(
        name: KeyspaceName,
        applied: LogIndex,
        runs: Vec<TableRun>,
        activity: Arc<Activity>,
    ) -> Keyspace {
        let (memtables, layers) = (vec![Arc::default()], runs::layers(&runs));
        let version = Arc::new(Version { memtables, runs, layers, sealed: None, deleted: Vec::new() });
        Keyspace {
            name,
            writing: Mutex::new(()),
            ingestion: Mutex::new(None),
            current: RwLock::new(Current {
                version,
                sequence: Sequence::default(),
                applied,
                epoch: Epoch::default(),
            }),
            durable: applied.get().into(),
            is_dirty: false.into(),
            is_dropped: false.into(),
            upkeep: Mutex::default(),
            skipped: 0.into(),
            throttle: Mutex::default(),
            largest_value: SizeMark::default(),
            damage: Mutex::new(None),
            gaps: RwLock::default(),
            reclaimer: Mutex::default(),
            activity,
        }
    }

    pub(super) fn version(&self) -> Arc<Version> {
        self.current.read().version.clone()
    }

    pub(super) fn applied(&self) -> LogIndex {
        self.current.read().applied
    }

    pub(super) fn layers_len(&self) -> usize {
        self.current.read().version.layers.len()
    }

    /// The bytes of the memtable that gets new batches.
    pub(super) fn unsealed_bytes(&self) -> u64 {
        self.current.read().version.memtables[0].bytes()
    }

    /// Notes the size of a value that is written or read.
    #[inline]
    pub(super) fn note_size(&self, bytes: usize) {
        self.largest_value.note(bytes);
        self.activity.largest_value.note(bytes);
    }

    /// Inserts a batch, and then shows it to new views. Returns the memory that it takes, and the memory that it frees. The caller
    /// holds `writing`.
    pub(super) fn insert(&self, batch: &KvBatch, applied: LogIndex) -> (u64, u64) {
        let current = self.current.read();
        let (version, sequence) = (current.version.clone(), Sequence(current.sequence.0 + 1));
        drop(current);
        let (mut bytes, mut deleted, mut replaced) = (0, Vec::new(), Vec::new());
        for range in batch.deleted_ranges.iter().filter(|range| !range.is_empty()) {
            let mut deletes = KvBatch::default();
            version.memtables.iter().for_each(|memtable| memtable.add_deletes(range, &mut deletes));
            bytes += version.memtables[0].insert(&deletes, sequence, &mut replaced);
            // Slices would keep their Raft entry in memory.
            deleted.push(KeyRange {
                start: Bytes::copy_from_slice(&range.start),
                end: range.end.as_deref().map(Bytes::copy_from_slice),
            });
        }
        bytes += version.memtables[0].insert(batch, sequence, &mut replaced);
        let largest = batch.ops.iter().map(|op| op.value().map_or(0, Bytes::len)).max().unwrap_or(0);
        version.memtables[0].largest_value.note(largest);
        self.gaps.write().cut(batch);
        self.is_dirty.store(true, Ordering::Release);
        let mut current = self.current.write();
        (current.sequence, current.applied) = (sequence, applied);
        self.note_size(largest);
        if !deleted.is_empty() {
            let version = Arc::make_mut(&mut current.version);
            version.layers = runs::without(&version.layers, &deleted);
            version.deleted.extend(deleted);
        }
        if replaced.is_empty() {
            return (bytes, 0);
        }
        let ended = std::mem::replace(&mut current.epoch, Epoch::new(sequence));
        drop(current);
        let mut reclaimer = self.reclaimer.lock();
        reclaimer.end_epoch(ended, sequence, replaced);
        (bytes, reclaimer.reclaim(&version.memtables[0]))
    }

    /// The memtable to flush. Begins a new one, unless a sealed one is waiting. `None` if the keyspace was dropped.
    pub(super) fn seal(&self) -> Option<Sealed> {
        let _writing = self.writing.lock();
        if self.is_dropped.load(Ordering::Acquire) {
            return None;
        }
        if !self.has_sealed() {
            self.is_dirty.store(false, Ordering::Release);
            let applied = self.applied();
            self.change(|version| {
                let (memtable, deleted) = (version.memtables[0].clone(), version.deleted.clone());
                version.sealed = Some(Sealed { memtable, applied, deleted });
                version.memtables.insert(0, Arc::default());
            });
        }
        self.version().sealed.clone()
    }

    pub(super) fn is_unflushed(&self) -> bool {
        self.is_dirty.load(Ordering::Acquire) || self.has_sealed()
    }

    pub(super) fn has_sealed(&self) -> bool {
        self.current.read().version.sealed.is_some()
    }

    /// Shows the runs of a commit to new views. After a flush, they have the sealed memtable. Returns that memtable.
    pub(super) fn set_runs(&self, runs: Vec<TableRun>, is_flush: bool) -> Option<Arc<Memtable>> {
        let (layers, mut released) = (runs::layers(&runs), None);
        self.change(|version| {
            if let Some(sealed) = version.sealed.take_if(|_| is_flush) {
                version.memtables.truncate(1);
                version.deleted.drain(..sealed.deleted.len());
                sealed.memtable.retire(&self.activity);
                released = Some(sealed.memtable);
            }
            (version.runs, version.layers) = (runs, runs::without(&layers, &version.deleted));
        });
        released
    }

    /// Lets go of the memtables of a dropped keyspace, and returns them.
    pub(super) fn release_memtables(&self) -> Vec<Arc<Memtable>> {
        let mut released = Vec::new();
        self.change(|version| {
            version.sealed = None;
            released = std::mem::replace(&mut version.memtables, vec![Arc::default()]);
        });
        released.iter().for_each(|memtable| memtable.retire(&self.activity));
        released
    }

    pub(super) fn gap_around(&self, key: &[u8], sequence: Sequence) -> Option<Gap> {
        self.gaps.read().around(key, sequence)
    }

    /// Remembers a gap that a view has found, if it is certain that no batch has filled it since. The reader does not wait for a writer.
    pub(super) fn add_gap(&self, gap: Gap, seen: &Version) {
        let Some(_writing) = self.writing.try_lock().filter(|_| gap.start < gap.end) else { return };
        let (now, memtable) = (self.current(), &seen.memtables[0]);
        let is_unchanged = || {
            Arc::ptr_eq(&now.version.memtables[0], memtable) && !memtable.has_changed(&gap.range(), gap.since)
        };
        if now.sequence == gap.since || is_unchanged() {
            self.gaps.write().add(gap);
        }
    }

    /// Notes that a read has stepped over tombstones, of a table or of a memtable.
    pub(super) fn count_skipped(&self, count: u64, table: Option<&Table>) {
        self.activity.tombstones_skipped.fetch_add(count, Ordering::Relaxed);
        let Some(table) = table else { return };
        table.skipped.fetch_add(count, Ordering::Relaxed);
        let before = self.skipped.fetch_add(count, Ordering::Relaxed);
        // A store that was only opened and read stays as it is.
        if before % SKIPPED_NOTABLE + count >= SKIPPED_NOTABLE && self.activity.changed.count() > 0 {
            self.activity.changed.raise();
        }
    }

    /// Replaces the version by a changed copy.
    fn change(&self, change: impl FnOnce(&mut Version)) {
        let mut current = self.current.write();
        let mut version = Version::clone(&current.version);
        change(&mut version);
        let largest = version.largest_value();
        self.largest_value.set(largest);
        self.activity.largest_value.note(largest);
        let earlier = std::mem::replace(&mut current.version, Arc::new(version));
        drop(current);
        // This may free a memtable and remove files, for which no reader should wait.
        drop(earlier);
    }

    pub(super) fn current(&self) -> Current {
        self.current.read().clone()
    }

    pub(super) fn damage(&self) -> Option<Fault> {
        self.damage.lock().clone()
    }

    /// Records the fault of a read if it is damage, and returns it with the keyspace's name.
    pub(super) fn note(&self, fault: Fault) -> Fault {
        if fault.kind == FaultKind::WouldBlock {
            return fault;
        }
        let fault = fault.context(format_args!("keyspace {}", self.name));
        let mut damage = self.damage.lock();
        if fault.kind == FaultKind::Corruption && damage.is_none() {
            tracing::error!(%fault, "the store has found damage");
            *damage = Some(fault.clone());
        }
        fault
    }
}
