//! Passes rows through stages.
//!
//! The router's shard service runs one on each shard, and its coordinator runs one after merging. The caller must `push`
//! every row until `push` returns [`Flow::Done`] or there are no more rows, then call `finish`, and then `drain` until it
//! returns false.
//!
//! Invariants: rows come out in the order that the stages define. After an error, the runner must not be used again.
//! Each call has its own context, because each batch of a cursor belongs to another operation.

use std::collections::VecDeque;

use base::{Code, Error, Result, limits};

use super::stage::{Stage, Step};
use crate::batch::{Batch, Row};
use crate::context::EvalContext;

/// Memory of drained rows after which no more are added to them.
const DRAINED_BYTES: usize = 4 * 1024 * 1024;

/// Whether the pipeline needs more rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// The pipeline needs more rows.
    More,
    /// No further row can change the result. The caller must still call `finish` and `drain`.
    Done,
}

/// A running pipeline.
pub struct Runner {
    steps: Vec<Box<dyn Step>>,
    done: bool,
    /// The step whose held rows are being drained. All earlier steps are exhausted.
    draining: usize,
    /// Whether the step at `draining` knows that its input has ended.
    input_ended: bool,
    /// Rows that did not fit the last `drain`.
    ready: VecDeque<Row>,
}

impl Runner {
    /// Creates a runner for `stages`.
    ///
    /// # Panics When a stage is a `$lookup`, which reads other collections. The caller must run it between two runners.
    pub fn new(stages: &[Stage]) -> Runner {
        let steps = stages.iter().map(Stage::step).collect();
        Runner { steps, done: false, draining: 0, input_ended: false, ready: VecDeque::new() }
    }

    /// Processes one row, and appends the rows that are complete to `out`. Ignores rows after [`Flow::Done`].
    ///
    /// The context counts the memory of these rows until the next call.
    ///
    /// Errors: those of expressions; 292 when a stage exceeds its memory limit.
    pub fn push(&mut self, row: Row, cx: &EvalContext, out: &mut Vec<Row>) -> Result<Flow> {
        if self.done {
            return Ok(Flow::Done);
        }
        cx.memory.set(0)?;
        let start = out.len();
        let mut held_bytes = 0_usize;
        let flow = feed(&mut self.steps, Batch::from(vec![row]), cx, &mut |row| {
            // One row may unwind into very many.
            if out.len() > start {
                let bytes = row.memory_bytes();
                held_bytes = held_bytes.saturating_add(bytes);
                check_memory(held_bytes)?;
                cx.hold(bytes)?;
            }
            out.push(row);
            Ok(Flow::More)
        })?;
        self.done = flow == Flow::Done;
        Ok(flow)
    }

    /// Marks the end of the input.
    pub fn finish(&mut self) -> Result<()> {
        self.done = true;
        Ok(())
    }

    /// Appends at most `max_rows` of the rows that blocking stages hold, and fewer if they are large. Returns false when
    /// there are no more. The context counts the memory of these rows until the next call.
    pub fn drain(&mut self, max_rows: usize, cx: &EvalContext, out: &mut Vec<Row>) -> Result<bool> {
        cx.memory.set(0)?;
        let start = out.len();
        let end = start.saturating_add(max_rows);
        loop {
            while out.len() < end {
                let Some(row) = self.ready.pop_front() else {
                    break;
                };
                out.push(row);
            }
            let is_large = out.len() > start && cx.memory.used() > DRAINED_BYTES;
            if is_large || out.len() >= end {
                return Ok(true);
            }
            if !self.advance(cx)? {
                return Ok(false);
            }
        }
    }

    /// Passes on one held row. Returns false when all steps are exhausted.
    fn advance(&mut self, cx: &EvalContext) -> Result<bool> {
        let Some((step, rest)) = self.steps.get_mut(self.draining..).and_then(<[_]>::split_first_mut) else {
            return Ok(false);
        };
        if !self.input_ended {
            step.end_input(cx)?;
            self.input_ended = true;
        }
        let held = cx.memory.used();
        let Some(row) = step.next(1, cx)? else {
            self.draining += 1;
            self.input_ended = false;
            return Ok(true);
        };
        let (ready, mut held_bytes) = (&mut self.ready, 0_usize);
        let flow = feed(rest, row, cx, &mut |row| {
            let bytes = row.memory_bytes();
            held_bytes = held_bytes.saturating_add(bytes);
            if !ready.is_empty() {
                check_memory(held_bytes)?;
                cx.hold(bytes)?;
            }
            ready.push_back(row);
            Ok(Flow::More)
        })?;
        // What was computed on the way is gone, and only the rows are left.
        cx.release_to(held, held_bytes)?;
        if flow == Flow::Done {
            // If a step needs no more rows, all steps before it are finished. Those after it must still learn that
            // their input ends.
            let ended = self.steps.iter().rposition(|step| step.is_done());
            self.draining = ended.map_or(self.steps.len(), |index| index + 1);
            self.input_ended = false;
        }
        Ok(true)
    }
}

/// Receives the rows that a step emits.
pub(crate) type Emit<'e> = &'e mut dyn FnMut(Row) -> Result<Flow>;

fn feed(steps: &mut [Box<dyn Step>], batch: Batch, cx: &EvalContext, emit: Emit<'_>) -> Result<Flow> {
    cx.step(1)?;
    let Some((step, rest)) = steps.split_first_mut() else {
        return batch.into_rows().into_iter().try_fold(Flow::More, |_, row| emit(row));
    };
    step.push(batch, cx)?;
    while let Some(batch) = step.next(Batch::ROWS_MAX, cx)? {
        if feed(rest, batch, cx, emit)? == Flow::Done {
            return Ok(Flow::Done);
        }
    }
    Ok(if step.is_done() { Flow::Done } else { Flow::More })
}

fn check_memory(bytes: usize) -> Result<()> {
    if bytes <= limits::SORT_MEMORY_BYTES_MAX {
        return Ok(());
    }
    let limit = limits::SORT_MEMORY_BYTES_MAX;
    let message = format!(
        "PlanExecutor error during aggregation :: caused by :: one document unwinds into more than {limit} bytes"
    );
    Err(Error::new(Code::QUERY_EXCEEDED_MEMORY_LIMIT, message))
}
