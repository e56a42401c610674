//! Steps: the state of a stage in one run. A step takes batches and returns batches.
//!
//! Invariants: a step returns the rows before a row that fails, and fails only when it is asked for more. So a row that a later
//! `$limit` does not need raises no error. What a step computes for a row is released after that row.

use base::{Error, Reservation, Result};

use crate::batch::{Batch, Column, Flow, Row};
use crate::context::EvalContext;

/// A running stage. It must not be used after an error.
pub trait Step: Send {
    /// Takes rows. [`Step::next`] must have returned `None` since the last call.
    fn push(&mut self, batch: Batch, cx: &EvalContext) -> Result<()>;

    /// The next rows, at least one. It may return more than are `wanted`. `None` if it needs input, or if there are no more rows
    /// after the end of its input.
    fn next(&mut self, wanted: usize, cx: &EvalContext) -> Result<Option<Batch>>;

    /// Ends the input, after [`Step::next`] has returned `None`. Each call does a bounded amount of work, so it is called until
    /// it returns [`Flow::Done`]. Until then, the step has no rows.
    fn end_input(&mut self, _cx: &EvalContext) -> Result<Flow> {
        Ok(Flow::Done)
    }

    /// Whether no further input can change the result.
    fn is_done(&self) -> bool {
        false
    }
}

/// A running stage that takes one row at a time. [`RowByRow`] makes a step of it.
pub(super) trait RowStep: Send {
    /// Whether `map_columns` is worth a copy of the rows.
    fn needs_column(&self, _batch: &Batch) -> bool {
        false
    }

    /// The results of all rows of a columnar batch, if each has one, and columns can compute them.
    fn map_columns(&self, _rows: &Column<'static>, _cx: &EvalContext) -> Result<Option<Column<'static>>> {
        Ok(None)
    }

    /// Takes a row, and returns the first that results at once.
    fn push(&mut self, row: Row, cx: &EvalContext) -> Result<Option<Row>>;

    /// The next of the further rows that result from the last one.
    fn next_pending(&mut self, _cx: &EvalContext) -> Result<Option<Row>> {
        Ok(None)
    }

    /// See [`Step::end_input`]. `next_held` follows.
    fn end_input(&mut self, _cx: &EvalContext) -> Result<Flow> {
        Ok(Flow::Done)
    }

    /// The next of the rows that it has held until the end of its input.
    fn next_held(&mut self, _cx: &EvalContext) -> Result<Option<Row>> {
        Ok(None)
    }
}

/// Collects the rows of a step into batches, and holds an error back until the rows before it are taken.
#[derive(Default)]
pub(super) struct Output {
    failure: Option<Error>,
}

impl Output {
    /// A batch of the rows that `produce` returns.
    pub(super) fn collect(
        &mut self,
        wanted: usize,
        cx: &EvalContext,
        produce: &mut dyn FnMut() -> Result<Option<Row>>,
    ) -> Result<Option<Batch>> {
        let (mut batch, held) = (Batch::default(), cx.memory.used());
        while self.failure.is_none() && batch.len() < wanted.max(1) && !batch.is_full() {
            let produced = cx.step(1).and_then(|()| produce());
            cx.memory.set(held)?;
            match produced {
                Ok(Some(row)) => batch.push(row),
                Ok(None) => break,
                Err(error) => self.fail(error),
            }
        }
        self.deliver(batch)
    }

    pub(super) fn fail(&mut self, error: Error) {
        self.failure = Some(error);
    }

    /// The batch if it has rows, and otherwise the error if there is one.
    pub(super) fn deliver(&mut self, batch: Batch) -> Result<Option<Batch>> {
        match batch.is_empty() {
            true => self.failure.take().map_or(Ok(None), Err),
            false => Ok(Some(batch)),
        }
    }
}

/// The rows that a step has taken and not processed yet, with their memory in the node's budget.
#[derive(Default)]
pub(super) struct Input {
    rows: std::vec::IntoIter<Row>,
    /// The rest of a columnar batch, which follows `rows`.
    unwritten: Batch,
    reserved: Option<Reservation>,
}

impl Input {
    pub(super) fn fill(&mut self, mut batch: Batch, cx: &EvalContext) -> Result<()> {
        cx.reserve(&mut self.reserved, batch.memory_bytes())?;
        self.rows = batch.take_written().into_rows().into_iter();
        self.unwritten = batch;
        Ok(())
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len() + self.unwritten.len()
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<Row> {
        if self.rows.as_slice().is_empty() {
            match self.unwritten.is_empty() {
                true => self.reserved = None,
                false => self.rows = self.unwritten.take_written().into_rows().into_iter(),
            }
        }
        self.rows.next()
    }
}

/// Passes the rows of batches through a [`RowStep`].
pub(super) struct RowByRow {
    step: Box<dyn RowStep>,
    input: Input,
    /// Those of the rows in `input`.
    origins: std::vec::IntoIter<usize>,
    /// The results of a columnar batch.
    mapped: Option<Batch>,
    has_ended: bool,
    output: Output,
}

impl RowByRow {
    pub(super) fn boxed(step: impl RowStep + 'static) -> Box<dyn Step> {
        Box::new(RowByRow {
            step: Box::new(step),
            input: Input::default(),
            origins: Vec::new().into_iter(),
            mapped: None,
            has_ended: false,
            output: Output::default(),
        })
    }
}

impl Step for RowByRow {
    fn push(&mut self, mut batch: Batch, cx: &EvalContext) -> Result<()> {
        if self.step.needs_column(&batch) {
            batch.make_columnar();
        }
        let results = batch.as_column().map_or(Ok(None), |rows| self.step.map_columns(rows, cx))?;
        self.mapped = results.and_then(|results| batch.take_as(results));
        self.origins = batch.origins().collect::<Vec<_>>().into_iter();
        self.input.fill(batch, cx)
    }

    fn next(&mut self, wanted: usize, cx: &EvalContext) -> Result<Option<Batch>> {
        if self.mapped.is_some() {
            return Ok(self.mapped.take());
        }
        let (held, mut origins) = (cx.memory.used(), Vec::new());
        let batch = self.output.collect(wanted, cx, &mut || {
            if self.has_ended {
                return self.step.next_held(cx);
            }
            let mut result = self.step.next_pending(cx)?;
            while result.is_none()
                && let Some(row) = self.input.pop()
            {
                cx.step(1)?;
                cx.memory.set(held)?;
                cx.set_metadata(row.metadata());
                result = self.step.push(row, cx)?;
                origins.extend(self.origins.next().filter(|_| result.is_some()));
            }
            Ok(result)
        })?;
        Ok(batch.map(|batch| batch.with_origins(origins)))
    }

    fn end_input(&mut self, cx: &EvalContext) -> Result<Flow> {
        let flow = self.step.end_input(cx)?;
        self.has_ended = flow == Flow::Done;
        Ok(flow)
    }
}
