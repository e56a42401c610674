//! The background work of an index: it catches up with the store, saves its state, and merges and revises segments.
//!
//! Segments with an earlier revision of terms serve until their changed rows are built again.
//!
//! Invariant: an index has at most one task that catches up, and one that merges or revises. The latter keeps no reader waiting.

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
        let merging = merging.filter(|_| {
            !merge_inputs(&state.segments, is_idle).is_empty() || outdated(&state, kind.as_ref()).is_some()
        });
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

    /// Builds the segments again that have rows of documents which the store no longer has. Readers go on meanwhile, and a file stays
    /// until its last reader ends.
    pub async fn purge(&self, kind: &dyn Kind) -> Result<()> {
        let _merging = self.merging.lock().await;
        let writer = self.writer.lock().await;
        let Some(Ok(view)) = self.node.store.upgrade().map(|store| store.view(self.keyspace)) else {
            return Ok(());
        };
        let (job, from) = (self.job(kind, &view, &Interrupt::default()), self.state.lock().clone());
        let state = self.derive(&job, &from, Vec::new(), true).await?;
        self.save()?;
        let mut stale = state.segments.to_vec();
        stale.retain(|segment| segment.live().count() < segment.rows());
        drop((from, state, writer));
        // One by one, so that the disk needs little room.
        while let Some(input) = stale.pop() {
            let input = std::slice::from_ref(&input);
            self.replace(input, index_again(&job, input).await?).await?;
        }
        let _writer = self.writer.lock().await;
        self.save()
    }

    async fn work(&self, kind: &dyn Kind, task: Task) -> Result<()> {
        let writer = self.writer.lock().await;
        // A view from before the lock could be older than the state that a reader has left.
        let Some(Ok(view)) = self.node.store.upgrade().map(|store| store.view(self.keyspace)) else {
            return Ok(());
        };
        let (job, from) = (self.job(kind, &view, &Interrupt::default()), self.state.lock().clone());
        let state = self.derive(&job, &from, Vec::new(), true).await?;
        let (inputs, outdated) = (merge_inputs(&state.segments, task.is_idle), outdated(&state, kind));
        self.save()?;
        drop((from, state, writer, task.catching_up));
        match (task.merging, outdated) {
            (Some(_merging), _) if !inputs.is_empty() => {
                self.replace(&inputs, index_again(&job, &inputs).await?).await
            }
            (Some(_merging), Some(outdated)) => {
                let outputs = revise(&job, &outdated).await?;
                self.replace(&[outdated], outputs).await
            }
            _ => Ok(()),
        }
    }

    async fn replace(&self, inputs: &[Segment], outputs: Vec<Segment>) -> Result<()> {
        let _writer = self.writer.lock().await;
        let State { applied, segments } = self.state.lock().clone();
        let mut draft = Draft::new(segments.to_vec());
        draft.replace(inputs, outputs)?;
        *self.state.lock() = State { applied, segments: draft.segments() };
        // Otherwise the next task saves it, and the manifest keeps its applied index until then.
        if segments.iter().any(Segment::is_resident) { Ok(()) } else { self.save() }
    }
}

fn outdated(state: &State, kind: &dyn Kind) -> Option<Segment> {
    state.segments.iter().find(|segment| segment.revision() < kind.revision()).cloned()
}

fn lane_for(inputs: &[Segment]) -> Lane {
    let bytes: u64 = inputs.iter().map(Segment::live_bytes).sum();
    if bytes < MEDIUM_BYTES_MAX / 2 { Lane::Medium } else { Lane::Large }
}

/// New segments with the live documents of these.
async fn index_again(job: &Job<'_>, inputs: &[Segment]) -> Result<Vec<Segment>> {
    let mut rows = SortedRows::new(inputs)?;
    job.segments_of(lane_for(inputs), &mut || Ok(rows.next_until(None)?.map(|row| (row.key, None)))).await
}

/// What replaces a segment of an earlier revision: itself with the rows that stay the same, and new segments with the others.
async fn revise(job: &Job<'_>, outdated: &Segment) -> Result<Vec<Segment>> {
    let (mut kept, mut changed) = (outdated.clone(), outdated.clone());
    {
        let input = std::slice::from_ref(outdated);
        let _turn = job.turn(lane_for(input)).await;
        let (mut rows, mut cursor) = (SortedRows::new(input)?, Arc::clone(job.view).cursor());
        while let Some(row) = rows.next_until(None)? {
            match job.fetch(cursor.as_mut(), &row.key)? {
                Some(document) if !job.kind.needs_new_row(document.as_doc()) => changed.kill(row.number),
                _ => kept.kill(row.number),
            }
        }
    }
    kept.facts.revision = Some(job.kind.revision());
    let mut outputs = index_again(job, &[changed]).await?;
    outputs.push(kept);
    Ok(outputs)
}

/// Makes a failure of a panic, so that the status shows it and the next attempt waits.
async fn guarded<T>(work: BoxFuture<'_, Result<T>>) -> Result<T> {
    let panicked =
        |_| Error::new(Code::INTERNAL_ERROR, "building a segment panicked; the node's log says where");
    AssertUnwindSafe(work).catch_unwind().await.map_err(panicked)?
}
