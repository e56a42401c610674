//! The background work of an index: it catches up with the store, saves its state, and merges segments.
//!
//! Invariant: an index has at most one task that catches up, and one that merges. A merge keeps no reader waiting.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use base::{Code, Error, Interrupt};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::OwnedMutexGuard;

use crate::build::{Job, Lane, MEDIUM_BYTES_MAX};
use crate::draft::Draft;
use crate::manifest::State;
use crate::policy::merge_inputs;
use crate::sorted_rows::SortedRows;
use crate::{Failure, Index, Kind, Result, Segment};

/// In calls of [`Index::maintenance`]: how long changes are collected, after which time an index is idle, and the pause after a failure.
const CATCH_UP_AFTER: u32 = 3;
const IDLE_AFTER: u32 = 5;
const RETRY_AFTER: u32 = 10;

/// The permits of one background task. It catches up, and then it may merge.
pub(crate) struct Task {
    pub(crate) catching_up: OwnedMutexGuard<()>,
    pub(crate) merging: Option<OwnedMutexGuard<()>>,
    pub(crate) is_idle: bool,
}

impl Index {
    /// The work that is due, which may compute for long. Call it once a second. It fails only with a fault of the store.
    pub fn maintenance(
        self: &Arc<Index>,
        kind: &Arc<dyn Kind>,
    ) -> Option<BoxFuture<'static, storage::Result<()>>> {
        let applied = Some(self.applied_by_store()?);
        let (state, saved) = (self.state.lock().clone(), self.schedule.lock().saved);
        let is_filling = {
            let mut journal = self.journal.lock();
            saved.into_iter().for_each(|saved| journal.trim(saved));
            journal.is_filling()
        };
        let mut schedule = self.schedule.lock();
        schedule.quiet = if std::mem::replace(&mut schedule.seen, applied) == applied {
            schedule.quiet.saturating_add(1)
        } else {
            0
        };
        let is_saved = saved == applied && schedule.saved_segments == state.numbers();
        schedule.behind = if is_saved { 0 } else { schedule.behind.saturating_add(1) };
        schedule.pause = schedule.pause.saturating_sub(1);
        let is_idle = schedule.quiet >= IDLE_AFTER;
        let merging = Arc::clone(&self.merging).try_lock_owned().ok();
        let merging = merging.filter(|_| !merge_inputs(&state.segments, is_idle).is_empty());
        let is_due = merging.is_some()
            || state.sound_at().is_none()
            || is_filling
            || schedule.behind >= CATCH_UP_AFTER
            || schedule.failure.is_some();
        if !is_due || schedule.pause > 0 {
            return None;
        }
        let task =
            Task { catching_up: Arc::clone(&self.catching_up).try_lock_owned().ok()?, merging, is_idle };
        schedule.behind = 0;
        Some(Arc::clone(self).maintain(Arc::clone(kind), task).boxed())
    }

    pub(crate) async fn maintain(self: Arc<Index>, kind: Arc<dyn Kind>, task: Task) -> storage::Result<()> {
        let outcome = guarded(self.work(kind.as_ref(), task).boxed()).await;
        let mut schedule = self.schedule.lock();
        match outcome {
            Err(Failure::Store(fault)) => return Err(fault),
            Err(failure @ Failure::Error(_)) if !self.has_ended() => {
                if schedule.failure.is_none() {
                    tracing::warn!(shard = %self.keyspace.shard, %failure, "the work on a derived index is tried again later");
                }
                (schedule.failure, schedule.pause) = (Some(failure), RETRY_AFTER);
            }
            _ => schedule.failure = None,
        }
        Ok(())
    }

    async fn work(&self, kind: &dyn Kind, task: Task) -> Result<()> {
        let writer = self.writer.lock().await;
        // A view from before the lock could be older than the state that a reader has left.
        let Some(Ok(view)) = self.node.store.upgrade().map(|store| store.view(self.keyspace)) else {
            return Ok(());
        };
        let (job, from) = (self.job(kind, &view, &Interrupt::default()), self.state.lock().clone());
        let inputs = merge_inputs(&self.derive(&job, &from, Vec::new(), true).await?.segments, task.is_idle);
        self.save()?;
        drop((from, writer, task.catching_up));
        match task.merging {
            Some(_merging) if !inputs.is_empty() => self.merge(&job, inputs).await,
            _ => Ok(()),
        }
    }

    async fn merge(&self, job: &Job<'_>, inputs: Vec<Segment>) -> Result<()> {
        let lane = if inputs.iter().map(Segment::live_bytes).sum::<u64>() < MEDIUM_BYTES_MAX / 2 {
            Lane::Medium
        } else {
            Lane::Large
        };
        let mut rows = SortedRows::new(&inputs)?;
        let outputs =
            job.segments_of(lane, &mut || Ok(rows.next_until(None)?.map(|row| (row.key, None)))).await?;
        let _writer = self.writer.lock().await;
        let State { applied, segments } = self.state.lock().clone();
        let mut draft = Draft::new(segments.to_vec());
        draft.replace(&inputs, outputs)?;
        *self.state.lock() = State { applied, segments: draft.segments() };
        // Otherwise the next task saves it, and the manifest keeps its applied index until then.
        if segments.iter().any(Segment::is_resident) { Ok(()) } else { self.save() }
    }
}

/// Makes a failure of a panic, so that the status shows it and the next attempt waits.
async fn guarded<T>(work: BoxFuture<'_, Result<T>>) -> Result<T> {
    let panicked =
        |_| Error::new(Code::INTERNAL_ERROR, "building a segment panicked; the node's log says where");
    AssertUnwindSafe(work).catch_unwind().await.map_err(panicked)?
}
