//! Physical operators: the tree that every read runs as, on a shard and at the router.
//!
//! This is the iterator model with batches. An operator pulls batches from its inputs, and a driver pulls from the root. `query` has the
//! operators that read a shard, and `coordinator` those that exchange rows with shards, join and write. [`Apply`] runs stages at either place.
//!
//! Always holds:
//! - One call does a bounded amount of work, so its batch may be empty. Whoever calls again yields in between, and checks the deadline.
//! - A stage returns the rows before one that fails, and then the error, because a limit may never ask for that one.
//! - An operator is not called again after an error or [`Flow::Done`].

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Poll, Waker};

use base::{Error, Result};

use super::stage::{Stage, Step};
pub use crate::batch::Flow;
use crate::batch::{Batch, Row};
use crate::context::EvalContext;

/// A node of a running plan.
pub trait Operator<C: Context>: Send {
    /// The next batch. The operator need not find more than `wanted` rows, but may return more if it has them.
    fn next<'a>(&'a mut self, cx: &'a mut C, wanted: usize) -> NextBatch<'a, C>;

    /// Releases the read views and messages that this operator and its inputs refer to, because the next call may come much later.
    fn suspend(&mut self);
}

/// What the operators of one tree share.
pub trait Context: Send + 'static {
    /// Why an operator fails.
    type Error: From<Error> + Send;

    /// The context of expressions, with the interrupt and the memory budget of the current operation.
    fn eval(&self) -> &EvalContext;
}

/// An operator with its inputs.
pub type Tree<C> = Box<dyn Operator<C>>;

/// The result of [`Operator::next`].
pub type NextBatch<'a, C> =
    Pin<Box<dyn Future<Output = Result<(Batch, Flow), <C as Context>::Error>> + Send + 'a>>;

/// The input of an operator. It is dropped with its last batch, which frees its memory and closes its cursors.
pub struct Input<C: Context>(Option<Tree<C>>);

impl<C: Context> Input<C> {
    /// The rows of this tree.
    pub fn new(tree: Tree<C>) -> Input<C> {
        Input(Some(tree))
    }

    /// The next batch. Empty after the last one.
    pub async fn next(&mut self, cx: &mut C, wanted: usize) -> Result<Batch, C::Error> {
        let Some(tree) = &mut self.0 else { return Ok(Batch::default()) };
        let (batch, flow) = tree.next(cx, wanted).await?;
        if flow == Flow::Done {
            self.close();
        }
        Ok(batch)
    }

    /// The same for a tree that never waits. Panics if it does: only the operators of the router may.
    pub fn next_now(&mut self, cx: &mut C, wanted: usize) -> Result<Batch, C::Error> {
        match std::pin::pin!(self.next(cx, wanted)).poll(&mut std::task::Context::from_waker(Waker::noop())) {
            Poll::Ready(batch) => batch,
            Poll::Pending => panic!("an operator outside of the router has waited"),
        }
    }

    /// Whether it has returned its last batch.
    pub fn is_done(&self) -> bool {
        self.0.is_none()
    }

    /// Ends the input, because its other rows are not needed.
    pub fn close(&mut self) {
        self.0 = None;
    }

    /// See [`Operator::suspend`].
    pub fn suspend(&mut self) {
        if let Some(tree) = &mut self.0 {
            tree.suspend();
        }
    }
}

/// Rows that need no input.
pub struct Values(std::iter::Peekable<Box<dyn Iterator<Item = Row> + Send>>);

impl Values {
    /// A tree that returns these rows.
    pub fn tree<C: Context>(rows: impl IntoIterator<Item = Row, IntoIter: Send + 'static>) -> Tree<C> {
        let rows: Box<dyn Iterator<Item = Row> + Send> = Box::new(rows.into_iter());
        Box::new(Values(rows.peekable()))
    }
}

impl<C: Context> Operator<C> for Values {
    fn next<'a>(&'a mut self, _: &'a mut C, wanted: usize) -> NextBatch<'a, C> {
        let mut batch = Batch::default();
        while let Some(row) = self.0.next_if(|_| batch.len() < wanted && !batch.is_full()) {
            batch.push(row);
        }
        Box::pin(std::future::ready(Ok((batch, Flow::done_if(self.0.peek().is_none())))))
    }

    fn suspend(&mut self) {}
}

/// Passes the rows of its input through consecutive stages. They share one operator, so that a long pipeline needs no deep stack.
pub struct Apply<C: Context> {
    input: Input<C>,
    /// The steps that may still return rows.
    steps: VecDeque<Box<dyn Step>>,
    /// How many of the last steps need only as many rows as are wanted of them.
    mapping: usize,
    /// Whether the first step knows that its input has ended.
    has_ended: bool,
    /// The rest of a columnar batch of the last step. Other operators get documents.
    unwritten: Batch,
}

impl<C: Context> Apply<C> {
    /// The tree with these stages on top. Panics for a [`Stage::Router`], which has an operator of its own.
    pub fn tree(input: Tree<C>, stages: &[Stage]) -> Tree<C> {
        if stages.is_empty() {
            return input;
        }
        let mapping = stages
            .iter()
            .rev()
            .take_while(|stage| stage.maps_rows() || matches!(stage, Stage::GeoNear(_)))
            .count();
        Box::new(Apply {
            input: Input::new(input),
            steps: stages.iter().map(Stage::step).collect(),
            mapping,
            has_ended: false,
            unwritten: Batch::default(),
        })
    }

    /// The number of rows that the steps from this one on should get.
    fn wanted_by(&self, step: usize, wanted: usize) -> usize {
        if self.steps.len() - step <= self.mapping { wanted } else { Batch::ROWS_MAX }
    }

    /// Takes a batch from the last step that has one, and passes it on as far as it gets. `None` if the first step needs input.
    fn advance(&mut self, cx: &EvalContext, wanted: usize) -> Result<Option<Batch>> {
        let (mut at, mut has_passed_on) = (self.steps.len().saturating_sub(1), false);
        while at < self.steps.len() {
            let wanted = self.wanted_by(at + 1, wanted);
            if let Some(batch) = self.steps[at].next(wanted, cx)? {
                (at, has_passed_on) = (at + 1, true);
                let Some(next) = self.steps.get_mut(at) else { return Ok(Some(batch)) };
                next.push(batch, cx)?;
            } else if at == 0 && self.has_ended {
                self.steps.pop_front();
                self.has_ended = false;
            } else if self.steps[at].is_done() || (at == 0 && self.input.is_done()) {
                self.input.close();
                self.steps.drain(..at);
                (at, self.has_ended) = (0, self.steps[0].end_input(cx)? == Flow::Done);
                if !self.has_ended {
                    break;
                }
            } else if has_passed_on {
                break;
            } else if at == 0 {
                return Ok(None);
            } else {
                at -= 1;
            }
        }
        Ok(Some(Batch::default()))
    }
}

impl<C: Context> Operator<C> for Apply<C> {
    fn next<'a>(&'a mut self, cx: &'a mut C, wanted: usize) -> NextBatch<'a, C> {
        Box::pin(async move {
            let mut output = match self.unwritten.is_empty() {
                true => self.advance(cx.eval(), wanted)?,
                false => Some(std::mem::take(&mut self.unwritten)),
            };
            if output.is_none() {
                let batch = self.input.next(cx, self.wanted_by(0, wanted)).await?;
                if let Some(first) = self.steps.front_mut().filter(|_| !batch.is_empty()) {
                    first.push(batch, cx.eval())?;
                }
                output = self.advance(cx.eval(), wanted)?;
            }
            self.unwritten = output.unwrap_or_default();
            Ok((
                self.unwritten.take_written(),
                Flow::done_if(self.steps.is_empty() && self.unwritten.is_empty()),
            ))
        })
    }

    fn suspend(&mut self) {
        self.input.suspend();
    }
}

/// The context of a tree that has only [`Values`] and stages.
impl Context for EvalContext {
    type Error = Error;

    fn eval(&self) -> &EvalContext {
        self
    }
}

/// Stages that make at most one row of each row, as a function of single rows: for updates and change events.
pub struct RowFunction(Vec<Box<dyn Step>>);

impl RowFunction {
    /// The function that applies these stages in order.
    pub fn new(stages: &[Stage]) -> RowFunction {
        RowFunction(stages.iter().map(Stage::step).collect())
    }

    /// `None` if a stage drops the row.
    pub fn apply(&mut self, row: Row, cx: &EvalContext) -> Result<Option<Row>> {
        cx.memory.set(0)?;
        let mut batch = Batch::from(vec![row]);
        for step in &mut self.0 {
            step.push(std::mem::take(&mut batch), cx)?;
            while let Some(output) = step.next(1, cx)? {
                batch = output;
            }
            if batch.is_empty() {
                break;
            }
        }
        Ok(batch.into_rows().pop())
    }
}
