//! Indexes that only save time, because their readers can scan the documents instead.
//!
//! No catalog defines one, so its manifest has the definition. It has no schedule either: its owner decides when work is worth its cost.
//! Invariant: a reader waits for nobody, and indexes no more documents than it has allowed.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use base::Interrupt;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use storage::{KeyspaceName, View};

use crate::build::Job;
use crate::journal::unpack;
use crate::maintenance::Task;
use crate::policy::merge_inputs;
use crate::{Index, Kind, Result, Snapshot};

/// From this size on, the segments that readers have left in memory should go to the disk.
const RESIDENT_BYTES_MAX: u64 = 512 << 10;

/// What the segments of an index lack, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lag {
    /// At most changes that the journal has.
    Journaled,
    /// Also, readers have left work that a restart would lose, or a merge is due.
    Unsaved,
    /// The journal or that work takes much memory.
    Filling,
    /// The journal has lost changes, so only a scan can find them.
    Lost,
    /// The first scan has not ended, or a crash or damage needs another one.
    Unbuilt,
}

impl Index {
    /// The keyspace whose documents it has.
    pub fn keyspace(&self) -> KeyspaceName {
        self.keyspace
    }

    /// The definition of an optional index.
    pub fn definition(&self) -> Option<&[u8]> {
        self.definition.as_deref()
    }

    /// Whether it is better than [`Lag::Unbuilt`].
    pub fn is_built(&self) -> bool {
        self.state.lock().sound_at().is_some()
    }

    /// How far it is behind the store. Also frees what the journal no longer needs.
    pub fn lag(&self) -> Lag {
        let state = self.state.lock().clone();
        let Some((applied, now)) = state.sound_at().zip(self.applied_by_store()) else { return Lag::Unbuilt };
        let (saved, has_saved_segments) = {
            let schedule = self.schedule.lock();
            (schedule.saved, schedule.saved_segments == state.numbers())
        };
        let (is_known, is_filling) = {
            let mut journal = self.journal.lock();
            saved.into_iter().for_each(|saved| journal.trim(saved));
            (journal.covers(applied, now), journal.is_filling())
        };
        if !is_known {
            Lag::Lost
        } else if is_filling || !has_saved_segments && state.resident_bytes() > RESIDENT_BYTES_MAX {
            Lag::Filling
        } else if saved != Some(applied) || !merge_inputs(&state.segments, false).is_empty() {
            Lag::Unsaved
        } else {
            Lag::Journaled
        }
    }

    /// The number of documents that were written since the segments fitted the store. `None` if it is not known.
    pub fn changed_documents(&self) -> Option<u64> {
        let state = self.state.lock().clone();
        Some(distinct_keys(&self.changes(&state, self.applied_by_store()?)?))
    }

    /// The snapshot for any view of its shard. `None` if more documents than `changed_max` differ, or if it would have to wait.
    pub fn snapshot_at_once(
        &self,
        kind: &dyn Kind,
        view: &Arc<dyn View>,
        interrupt: &Interrupt,
        changed_max: u64,
    ) -> Result<Option<Snapshot>> {
        let (applied, mut changed) = (view.applied_index()?, self.overlaid(view)?);
        let (writer, state) = (self.writer.try_lock().ok(), self.state.lock().clone());
        let Some(changes) = self.changes(&state, applied) else { return Ok(None) };
        match distinct_keys(&changes) + changed.len() as u64 {
            0 => return Ok(Some(self.snapshot_of(state.segments, view))),
            count if count > changed_max => return Ok(None),
            _ => {}
        }
        let writer = writer.filter(|_| changed.is_empty() && state.applied <= Some(applied));
        changed.extend(changes.iter().flat_map(unpack));
        let job = Job { needs_files: false, scanned: &AtomicU64::new(0), ..self.job(kind, view, interrupt) };
        let updating = tokio::task::unconstrained(self.update(&job, &state, changed, writer.is_some()));
        let updated = updating.now_or_never().transpose()?;
        Ok(updated.map(|state| self.snapshot_of(state.segments, view)))
    }

    /// The work that makes it fit the store, saves it and merges. `None` while earlier work does that.
    pub fn refresh(
        self: &Arc<Index>,
        kind: Arc<dyn Kind>,
    ) -> Option<BoxFuture<'static, storage::Result<()>>> {
        let task = Task {
            catching_up: Arc::clone(&self.catching_up).try_lock_owned().ok()?,
            merging: Arc::clone(&self.merging).try_lock_owned().ok(),
            is_idle: false,
        };
        Some(Arc::clone(self).maintain(kind, task).boxed())
    }
}

fn distinct_keys(batches: &[Bytes]) -> u64 {
    let mut keys = Vec::from_iter(batches.iter().flat_map(unpack));
    keys.sort_unstable();
    keys.dedup();
    keys.len() as u64
}
