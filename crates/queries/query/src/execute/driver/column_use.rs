//! How a running read asks for derived columns, gets them, and goes back to the documents.
//!
//! Always holds: a read asks once for each view, and counts at most once towards a build.

use std::collections::VecDeque;
use std::sync::Arc;

use document::pipeline::operator::{Context, Input};
use segments::Snapshot;
use storage::{KeyRange, View};

use super::ShardRead;
use crate::execute::compile::{Output, compile};
use crate::execute::derived::{ColumnPlan, cuts};
use crate::position::Bookmark;
use crate::{Failure, encoding};

pub(super) struct ColumnUse {
    plan: Arc<ColumnPlan>,
    phase: Phase,
    partition: Option<KeyRange>,
    /// For a read that may have to start again.
    output: Option<Output>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Unasked,
    Served,
    Missed,
    Counted,
}

impl ColumnUse {
    pub(super) fn of(output: &Output, partition: Option<&KeyRange>) -> Option<Box<ColumnUse>> {
        let plan = output.columns.clone()?;
        let output = plan.allows_any_order().then(|| Output { columns: None, ..output.clone() });
        Some(Box::new(ColumnUse { plan, phase: Phase::Unasked, partition: partition.cloned(), output }))
    }
}

impl ShardRead {
    /// The columns that the read should get before its next slice, and the view that they must fit.
    #[inline]
    pub fn wanted_columns(&self) -> Option<(Arc<ColumnPlan>, Arc<dyn View>)> {
        let columns = self.columns.as_ref().filter(|columns| columns.phase == Phase::Unasked)?;
        let view =
            self.cx.view.as_ref().filter(|_| !self.root.is_done() && columns.plan.pays(&self.cx.counters))?;
        Some((Arc::clone(&columns.plan), Arc::clone(view)))
    }

    /// The answer to [`ShardRead::wanted_columns`]. With columns, a slice ignores the step limit.
    pub fn offer_columns(&mut self, snapshot: Option<Arc<Snapshot>>) {
        if let Some(columns) = &mut self.columns {
            columns.phase = if snapshot.is_some() { Phase::Served } else { Phase::Missed };
            self.cx.columns = snapshot;
        }
    }

    /// The columns that the read has not got, once it has done enough work that they would have saved.
    #[inline]
    pub fn take_missed_columns(&mut self) -> Option<Arc<ColumnPlan>> {
        let columns = self.columns.as_mut().filter(|columns| columns.phase == Phase::Missed)?;
        columns.plan.would_have_paid(&self.cx.counters, columns.partition.is_some()).then(|| {
            columns.phase = Phase::Counted;
            Arc::clone(&columns.plan)
        })
    }

    /// Whether its columns have failed since the last call, so that it has gone back to the documents.
    #[inline]
    pub fn take_fallback(&mut self) -> bool {
        std::mem::take(&mut self.cx.has_fallen_back)
    }

    /// [`ShardRead::partitioned`] for a read that has not begun. If it has got columns, each part has at least `rows_min` of their rows.
    pub fn divided(
        &self,
        output: &Output,
        parts: usize,
        (documents_min, rows_min): (u64, u64),
    ) -> Result<VecDeque<Box<ShardRead>>, Failure> {
        let (plan, request, view) = (self.plan(), self.request(), self.cx.view());
        let Some((snapshot, columns)) = self.cx.columns.as_ref().zip(self.columns.as_ref()) else {
            let mut reads = ShardRead::partitioned((plan, request, output), view, parts, documents_min)?;
            for (number, read) in reads.iter_mut().enumerate() {
                match (number, &mut read.columns, &self.columns) {
                    (0, Some(first), Some(whole)) if whole.phase == Phase::Missed => {
                        first.phase = Phase::Missed
                    }
                    // A read that probes first would get columns for only one part.
                    _ => read.columns = None,
                }
            }
            return Ok(reads);
        };
        let parts = (parts as u64).min(columns.plan.documents / rows_min);
        let is_whole = (&request.after.0, &request.sort, request.skip, request.limit)
            == (&Bookmark::Start, &None, 0, None);
        let Some(Ok(cuts)) = (parts > 1 && is_whole).then(|| cuts(snapshot, parts)) else {
            return Ok(VecDeque::new());
        };
        let all = encoding::document_range();
        let ranges =
            std::iter::once(all.start).chain(cuts.clone()).zip(cuts.into_iter().map(Some).chain([all.end]));
        let read = |(start, end)| {
            let (request, range) = (Box::new(request.clone()), Some(KeyRange { start, end }));
            let mut read =
                ShardRead::of_partition(plan.clone(), request, output.clone(), Arc::clone(view), range);
            read.offer_columns(Some(Arc::clone(snapshot)));
            read
        };
        Ok(ranges.map(read).collect())
    }

    /// Ends the slice where the read decides whether it wants columns.
    #[inline]
    pub(super) fn stop_after_probe(&mut self) {
        if let Some(columns) =
            self.columns.as_ref().filter(|columns| columns.plan.probed > self.cx.counters.examined())
        {
            self.cx.stop_at = self.cx.stop_at.min(columns.plan.probed);
        }
    }

    /// Columns end with their view.
    pub(super) fn release_columns(&mut self) {
        self.cx.columns = None;
        if let Some(columns) = self.columns.as_mut().filter(|columns| columns.phase == Phase::Served) {
            columns.phase = Phase::Unasked;
        }
    }

    /// After a failure with rows in any order, which may be damage or not the error of the first failing document. Such a read has
    /// handed out at most values of a `distinct`, which may come twice. Returns false for other reads.
    #[cold]
    pub(super) fn restart_on_documents(&mut self, error: &base::Error) -> bool {
        let cx = &mut self.cx;
        let can_help = cx.is_unordered && cx.view.is_some() && cx.eval().steps.check().is_ok();
        let Some(ColumnUse { output: Some(output), partition, .. }) =
            self.columns.take_if(|_| can_help).map(|boxed| *boxed)
        else {
            return false;
        };
        cx.note_fallback(&error.message);
        self.root = Input::new(compile(&cx.plan, &cx.request, output, partition));
        (cx.counters.matched, cx.counters.returned) = (0, 0);
        true
    }
}
