//! An incremental sort, for a scan that provides the sort of a read, but not the order of its ties (`crate::ties`).
//!
//! Always holds: a document is returned only when all of its ties were read. Beyond one batch, the operator holds only one group of ties.

use std::sync::Arc;

use base::Result;
use document::batch::Batch;
use document::external_sort::ExternalSort;
use document::pipeline::operator::{Context, Flow, Input, NextBatch, Operator, Tree};
use document::sort::SortSpec;

use super::context::ShardContext;
use super::sort::{Sorted, drain};
use crate::read::ReadRequest;

/// The operator that sorts one run of whole groups after the other.
pub(super) struct SortTies {
    input: Input<ShardContext>,
    spec: Arc<SortSpec>,
    /// The number of rows that are needed.
    keep: Option<u64>,
    run: ExternalSort<Sorted>,
    run_rows: usize,
    phase: Phase,
    /// The sort key of the last row, and the rows with it that are not in the run.
    group: (Vec<u8>, Vec<Sorted>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Reading,
    Sorting,
    Returning,
}

impl SortTies {
    pub(super) fn tree(
        input: Tree<ShardContext>,
        spec: &Arc<SortSpec>,
        request: &ReadRequest,
    ) -> Tree<ShardContext> {
        let keep = request.limit.map(|limit| limit.saturating_add(request.skip));
        let (input, spec, run) = (Input::new(input), Arc::clone(spec), Sorted::sort(keep));
        Box::new(SortTies {
            input,
            spec,
            keep,
            run,
            run_rows: 0,
            phase: Phase::Reading,
            group: Default::default(),
        })
    }

    /// Ends the run before the last group of a batch, if another one precedes that.
    fn push(&mut self, batch: &Batch, cx: &ShardContext) -> Result<()> {
        for number in 0..batch.len() {
            let (row, document_key) = (batch.row(number), cx.keys.get(batch.origin(number)).document);
            let mut sort_key = cx.request.sort_key(&self.spec, row.as_doc())?;
            if sort_key != self.group.0 {
                self.add_group(cx)?;
                self.group.0.clone_from(&sort_key);
                self.phase = if self.run_rows > 0 { Phase::Sorting } else { Phase::Reading };
            }
            cx.request.extend_for_ties(&mut sort_key, row.as_doc(), document_key);
            self.group.1.push(Sorted::new(sort_key, document_key, row.into_owned().into_docbuf()?));
        }
        if self.phase == Phase::Reading || self.input.is_done() {
            self.add_group(cx)?;
        }
        if self.input.is_done() {
            self.phase = Phase::Sorting;
        }
        Ok(())
    }

    fn add_group(&mut self, cx: &ShardContext) -> Result<()> {
        self.run_rows += self.group.1.len();
        self.group.1.drain(..).try_for_each(|sorted| self.run.add(sorted, cx.eval()))
    }
}

impl Operator<ShardContext> for SortTies {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(async move {
            while self.phase == Phase::Reading && !cx.is_spent() {
                // One more row may show the end of the last group.
                let rows = wanted.max(self.run_rows).saturating_add(1).min(Batch::ROWS_MAX);
                let batch = self.input.next(cx, rows).await?;
                self.push(&batch, cx)?;
            }
            if self.phase == Phase::Sorting && self.run.finish(cx.eval())? == Flow::Done {
                self.phase = Phase::Returning;
            }
            if self.phase != Phase::Returning {
                return Ok((Batch::default(), Flow::More));
            }
            let (batch, flow) = drain(&mut self.run, cx, wanted)?;
            if flow == Flow::Done && !self.input.is_done() {
                (self.run, self.run_rows, self.phase) = (Sorted::sort(self.keep), 0, Phase::Reading);
                return Ok((batch, Flow::More));
            }
            Ok((batch, flow))
        })
    }

    fn suspend(&mut self) {
        self.input.suspend();
    }
}
