//! The background work of an index: it catches up with the store, saves its state, and merges segments.
//!
//! Invariant: an index has at most one task that catches up, and one that merges. A merge keeps no reader waiting.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use base::{Code, Error, Interrupt};
use futures::FutureExt;
use futures::future::BoxFuture;
use storage::{Store, View};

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

impl Index {
    /// The work that is due, which may compute for long. Call it once a second. It fails only with a fault of the store.
    pub fn maintenance(
        self: &Arc<Index>,
        kind: &Arc<dyn Kind>,
        store: &dyn Store,
    ) -> Option<BoxFuture<'static, storage::Result<()>>> {
        // The keyspace may have been dropped.
        let applied = Some(store.applied_index(self.keyspace).ok()?);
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
        let has_resident =
            self.node.files.folder.is_some() && state.segments.iter().any(Segment::is_resident);
        schedule.behind =
            if saved == applied && !has_resident { 0 } else { schedule.behind.saturating_add(1) };
        schedule.pause = schedule.pause.saturating_sub(1);
        let is_idle = schedule.quiet >= IDLE_AFTER;
        let merges = !schedule.is_merging && !merge_inputs(&state.segments, is_idle).is_empty();
        let is_due = merges || state.sound_at().is_none() || is_filling || schedule.behind >= CATCH_UP_AFTER;
        if !is_due || schedule.is_catching_up || schedule.pause > 0 {
            return None;
        }
        let view = store.view(self.keyspace).ok()?;
        (schedule.is_catching_up, schedule.behind) = (true, 0);
        schedule.is_merging |= merges;
        Some(Arc::clone(self).maintain(Arc::clone(kind), view, merges.then_some(is_idle)).boxed())
    }

    async fn maintain(
        self: Arc<Index>,
        kind: Arc<dyn Kind>,
        view: Arc<dyn View>,
        merges_as_idle: Option<bool>,
    ) -> storage::Result<()> {
        let job = self.job(kind.as_ref(), &view, &Interrupt::default());
        let caught_up = guarded(self.catch_up(&job).boxed()).await;
        self.schedule.lock().is_catching_up = false;
        let outcome = match (caught_up, merges_as_idle) {
            (Ok(state), Some(is_idle)) => {
                guarded(self.merge(&job, merge_inputs(&state.segments, is_idle)).boxed()).await
            }
            (caught_up, _) => caught_up.map(drop),
        };
        let mut schedule = self.schedule.lock();
        schedule.is_merging &= merges_as_idle.is_none();
        match outcome {
            Err(Failure::Store(fault)) => return Err(fault),
            Err(failure @ Failure::Error(_)) if !self.has_ended() => {
                if schedule.failure.is_none() {
                    tracing::warn!(shard = %self.keyspace.shard, %failure, "the work on a search index is tried again later");
                }
                (schedule.failure, schedule.pause) = (Some(failure), RETRY_AFTER);
            }
            _ => schedule.failure = None,
        }
        Ok(())
    }

    /// Returns the state for the view of the job. A reader may have got further meanwhile, and the next one repeats that little work.
    async fn catch_up(&self, job: &Job<'_>) -> Result<State> {
        let _writer = self.writer.lock().await;
        let from = self.state.lock().clone();
        let state = self.derive(job, &from, Vec::new(), true).await?;
        self.save().map(|()| state)
    }

    async fn merge(&self, job: &Job<'_>, inputs: Vec<Segment>) -> Result<()> {
        let lane = if inputs.iter().map(Segment::live_bytes).sum::<u64>() < MEDIUM_BYTES_MAX / 2 {
            Lane::Medium
        } else {
            Lane::Large
        };
        let mut rows = SortedRows::new(&inputs)?;
        let outputs = job.segments_of(lane, &mut || Ok(rows.next_until(None)?.map(|row| row.key))).await?;
        let _writer = self.writer.lock().await;
        let State { applied, segments } = self.state.lock().clone();
        let mut draft = Draft::new(segments.to_vec());
        draft.replace(&inputs, outputs)?;
        *self.state.lock() = State { applied, segments: draft.segments() };
        // Otherwise the next task saves it, and the manifest keeps its applied index until then.
        if segments.iter().any(Segment::is_resident) { Ok(()) } else { self.save() }
    }
}

/// Without this, an index would wait for ever for a task that has panicked.
async fn guarded<T>(work: BoxFuture<'_, Result<T>>) -> Result<T> {
    let panicked =
        |_| Error::new(Code::INTERNAL_ERROR, "building a segment panicked; the node's log says where");
    AssertUnwindSafe(work).catch_unwind().await.map_err(panicked)?
}
