//! What the router's operators share during one request of a client, and how they take the rows of an input.

use std::sync::Arc;

use base::{Error, Result};
use cluster::OperationContext;
use document::batch::Batch;
use document::pipeline::Row;
use document::pipeline::operator::{Context, Flow, Input, Tree};
use document::{EvalContext, Variables};

use super::Reads;
use crate::dispatch::whole::needed_reserve;

/// The batches after which other operations have their turn. A short pipeline within a stage ends before that.
const BATCHES_PER_TURN: u32 = 4;
/// The same on a serving thread, where the quota limits their size.
const SERVED_BATCHES_MAX: u32 = 16;

/// The context of the router's operators for one request. No cursor keeps it.
#[derive(Clone)]
pub(super) struct RouterContext {
    pub(super) reads: Arc<Reads>,
    pub(super) operation: OperationContext,
    pub(super) eval: EvalContext,
    batches: u32,
    /// The bytes of rows that the router's stages may still get on a serving thread (`query::tree::light_input_bytes`).
    pub(super) quota_bytes: usize,
}

impl Context for RouterContext {
    type Error = Error;

    fn eval(&self) -> &EvalContext {
        &self.eval
    }
}

impl RouterContext {
    pub(super) fn new(reads: &Arc<Reads>, operation: OperationContext, eval: EvalContext) -> RouterContext {
        RouterContext { reads: Arc::clone(reads), operation, eval, batches: 0, quota_bytes: usize::MAX }
    }

    /// The next batch of an input, for whoever pulls in a loop. Yields now and then. Fails after the deadline.
    pub(super) async fn pull(&mut self, input: &mut Input<RouterContext>, wanted: usize) -> Result<Batch> {
        self.pace().await?;
        input.next(self, wanted).await
    }

    /// Lets a long join read its reserve from now on, if it must (`whole_join`). Returns whether that is new.
    pub(super) fn switch_to_reserve(&mut self) -> bool {
        needed_reserve(&self.operation).map(|at| self.operation.at = at).is_some()
    }

    /// Counts a batch, or similar work.
    pub(super) async fn pace(&mut self) -> Result<()> {
        let turn = if self.operation.offload.is_serving() { SERVED_BATCHES_MAX } else { BATCHES_PER_TURN };
        self.batches = (self.batches + 1) % turn;
        match self.batches {
            0 => self.reads.cluster.threads.yield_and_check_deadline(&self.operation).await,
            _ => Ok(()),
        }
    }

    /// Counts rows before stages get them. Moves the operation to the query threads if they exceed its quota.
    pub(super) async fn admit(&mut self, bytes: usize) {
        match self.quota_bytes.checked_sub(bytes) {
            Some(left) => self.quota_bytes = left,
            None => self.reads.cluster.threads.offload(&self.operation).await,
        }
    }

    /// These variables, for parsing within the limits of the operation.
    pub(super) fn for_parsing(&self, variables: Variables) -> Variables {
        self.reads.cluster.contexts.for_parse(&self.operation, variables)
    }
}

/// An input whose rows are taken one by one, because each needs a read or a write of its own.
pub(super) struct Rows {
    input: Input<RouterContext>,
    waiting: std::vec::IntoIter<Row>,
}

impl Rows {
    pub(super) fn new(tree: Tree<RouterContext>) -> Rows {
        Rows { input: Input::new(tree), waiting: Vec::new().into_iter() }
    }

    /// `None` after the last row.
    pub(super) async fn next(&mut self, cx: &mut RouterContext) -> Result<Option<Row>> {
        while self.waiting.as_slice().is_empty() && !self.input.is_done() {
            self.waiting = cx.pull(&mut self.input, Batch::ROWS_MAX).await?.into_rows().into_iter();
        }
        Ok(self.waiting.next())
    }

    /// Passes all rows to `keep`.
    pub(super) async fn for_each(
        &mut self,
        cx: &mut RouterContext,
        keep: &mut (dyn FnMut(Row) -> Result<()> + Send),
    ) -> Result<()> {
        while let Some(row) = self.next(cx).await? {
            keep(row)?;
        }
        Ok(())
    }

    pub(super) fn suspend(&mut self) {
        self.input.suspend();
    }
}

/// The result of an operator that returns one document.
pub(super) fn only_row(document: bson::Document) -> (Batch, Flow) {
    (Batch::from(vec![Row::Tree(document)]), Flow::Done)
}
