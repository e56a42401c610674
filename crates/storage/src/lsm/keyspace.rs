//! One keyspace in memory.
//!
//! Invariant: a [`Version`] never changes, except that its first memtable gets more batches. Flushes and compactions make a
//! new one, so a view is a pointer and a sequence number.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use base::LogIndex;
use parking_lot::{Mutex, RwLock};

use super::memtable::{Memtable, Sequence};
use super::runs;
use super::table::Run;
use crate::{CompactionDone, Fault, FaultKind, KeyspaceName, KvBatch};

pub(super) struct Keyspace {
    pub(super) name: KeyspaceName,
    /// Locked while a batch is applied, while the memtable is sealed, and while the keyspace is dropped.
    pub(super) writing: Mutex<()>,
    current: RwLock<Current>,
    /// The applied index in the manifest.
    pub(super) durable: AtomicU64,
    /// Whether it has changed since its memtable was last sealed.
    pub(super) is_dirty: AtomicBool,
    pub(super) is_dropped: AtomicBool,
    /// Locked while a job takes its tables.
    pub(super) upkeep: Mutex<Upkeep>,
    damage: Mutex<Option<Fault>>,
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
    /// The callers of `Store::compact` whose job has not begun.
    pub(super) waiting: Vec<CompactionDone>,
}

/// What a view that is opened now reads.
#[derive(Clone)]
pub(super) struct Current {
    pub(super) version: Arc<Version>,
    pub(super) sequence: Sequence,
    pub(super) applied: LogIndex,
}

/// Where the entries of a keyspace are, newest first.
#[derive(Clone)]
pub(super) struct Version {
    /// The one that gets new batches, and the sealed one while it is written to a run.
    pub(super) memtables: Vec<Arc<Memtable>>,
    /// Its tables by their age, and the same ones as they are read (`runs`).
    pub(super) runs: Vec<Run>,
    pub(super) layers: Vec<Run>,
}

impl Version {
    pub(super) fn table_bytes(&self) -> u64 {
        self.runs.iter().map(Run::bytes).sum()
    }
}

impl Keyspace {
    pub(super) fn new(name: KeyspaceName, applied: LogIndex, runs: Vec<Run>) -> Keyspace {
        let version =
            Arc::new(Version { memtables: vec![Arc::default()], layers: runs::layers(&runs), runs });
        Keyspace {
            name,
            writing: Mutex::new(()),
            current: RwLock::new(Current { version, sequence: Sequence::default(), applied }),
            durable: applied.get().into(),
            is_dirty: false.into(),
            is_dropped: false.into(),
            upkeep: Mutex::default(),
            damage: Mutex::new(None),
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

    /// Inserts a batch, and then shows it to new views. The caller holds `writing`.
    pub(super) fn insert(&self, batch: &KvBatch, applied: LogIndex) {
        let Current { version, sequence, .. } = self.current.read().clone();
        let sequence = Sequence(sequence.0 + 1);
        version.memtables[0].insert(batch, sequence);
        self.is_dirty.store(true, Ordering::Release);
        let mut current = self.current.write();
        (current.sequence, current.applied) = (sequence, applied);
    }

    /// Begins a new memtable. Returns the earlier one and its applied index, unless the keyspace was dropped.
    pub(super) fn seal(&self) -> Option<(Arc<Memtable>, LogIndex)> {
        let _writing = self.writing.lock();
        if self.is_dropped.load(Ordering::Acquire) {
            return None;
        }
        self.is_dirty.store(false, Ordering::Release);
        let sealed = self.version().memtables[0].clone();
        self.change(|version| version.memtables.insert(0, Arc::default()));
        Some((sealed, self.applied()))
    }

    /// Replaces the version by a changed copy.
    pub(super) fn change(&self, change: impl FnOnce(&mut Version)) {
        let mut current = self.current.write();
        let mut version = Version::clone(&current.version);
        change(&mut version);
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
        let fault = fault.context(format_args!("keyspace {}", self.name));
        let mut damage = self.damage.lock();
        if fault.kind == FaultKind::Corruption && damage.is_none() {
            tracing::error!(%fault, "the store has found damage");
            *damage = Some(fault.clone());
        }
        fault
    }
}
