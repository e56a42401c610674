//! The driver of the router's tree: fills the batches of a client, and keeps the tree between its requests.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Code, CollectionId, Error, Reservation, Result, Timestamp};
use cluster::command::array_overhead;
use cluster::context::overlap::Overlap;
use cluster::context::read_time::ReadAt;
use cluster::{Cluster, OperationContext};
use document::batch::Batch;
use document::pipeline::Row;
use document::pipeline::operator::{Input, Tree};
use document::{DocBuf, EvalContext, Variables};

use super::Reads;
use super::context::RouterContext;
use super::whole_join::without_repetition;
use crate::batch_size::{BatchSize, first_batch};

/// How a client gets the rows of a query.
#[derive(Clone, Copy)]
pub(super) struct Delivery {
    pub(super) batch_size: Option<u64>,
    pub(super) single_batch: bool,
    /// Whether the router may run stages. Otherwise the root is the exchange, each batch of which is one of the client.
    pub(super) computes: bool,
    /// A time before the query has read anything.
    pub(super) began: Timestamp,
}

/// The rest of a find or an aggregation.
pub(crate) struct QueryCursor {
    results: Results,
    eval: EvalContext,
    /// At which time all its collections are read.
    at: ReadAt,
    /// Of a join.
    overlap: Option<Arc<Overlap>>,
    began: Timestamp,
    /// The collections that it has read, also through views and stages.
    collections: BTreeSet<CollectionId>,
    /// That of the rows that are ready.
    memory: Reservation,
}

struct Results {
    root: Input<RouterContext>,
    /// Rows that did not fit into the last batch.
    ready: VecDeque<Row>,
    computes: bool,
    /// The most bytes of a batch for which the node has memory.
    bytes_max: usize,
}

/// The first rows of a query, and a cursor for the others.
pub(super) type FirstRows = (Vec<DocBuf>, Option<Box<QueryCursor>>);

pub(super) async fn first_rows(
    mut cx: RouterContext,
    tree: Tree<RouterContext>,
    delivery: Delivery,
) -> Result<FirstRows> {
    let bytes_max = cx.reads.cluster.contexts.batch_bytes_max(!delivery.single_batch);
    let mut results =
        Results { root: Input::new(tree), ready: VecDeque::new(), computes: delivery.computes, bytes_max };
    let (at, mut batch) = (cx.operation.at.for_cursor(), Vec::new());
    let of_command = std::mem::replace(&mut cx.operation.at, at);
    let more = results.fill(&mut cx, &first_batch(delivery.batch_size), &mut batch).await?;
    let at = std::mem::replace(&mut cx.operation.at, of_command);
    let mut cursor = (more && !delivery.single_batch).then(|| {
        Box::new(QueryCursor {
            results,
            memory: cx.eval.memory.clone(),
            eval: cx.eval.clone(),
            at,
            overlap: cx.operation.overlap.clone(),
            began: delivery.began,
            collections: cx.operation.offload.collections(),
        })
    });
    cursor.as_deref_mut().map_or(Ok(()), QueryCursor::suspend)?;
    Ok((batch, cursor))
}

impl QueryCursor {
    /// The rest of a find whose exchange has returned the first batch.
    pub(super) fn of_exchange(
        cluster: &Cluster,
        cx: &OperationContext,
        exchange: Tree<RouterContext>,
        began: Timestamp,
    ) -> Box<QueryCursor> {
        let (mut root, bytes_max) = (Input::new(exchange), cluster.contexts.batch_bytes_max(true));
        root.suspend();
        let eval = cluster.contexts.for_eval(cx, Variables::default());
        Box::new(QueryCursor {
            results: Results { root, ready: VecDeque::new(), computes: false, bytes_max },
            memory: eval.memory.clone(),
            eval,
            at: cx.at.for_cursor(),
            overlap: None,
            began,
            collections: cx.offload.collections(),
        })
    }

    /// Adds the next rows to `batch`. Returns whether there may be more.
    pub(crate) async fn resume(
        &mut self,
        reads: &Arc<Reads>,
        cx: &OperationContext,
        size: &BatchSize,
        batch: &mut Vec<DocBuf>,
    ) -> Result<bool> {
        self.check_not_forgotten(&reads.cluster)?;
        let mut cx =
            RouterContext::new(reads, cx.clone(), self.eval.clone().with_interrupt(cx.interrupt.clone()));
        (cx.operation.account, cx.operation.overlap) = (self.memory.account(), self.overlap.clone());
        if !matches!(self.at, ReadAt::Now) {
            cx.operation.at = self.at.clone();
        }
        if self.results.computes {
            reads.cluster.threads.offload(&cx.operation).await;
        }
        let filled = self.results.fill(&mut cx, size, batch).await;
        let more = if self.overlap.is_some() { filled.map_err(without_repetition) } else { filled }?;
        self.collections.extend(cx.operation.offload.collections());
        self.suspend().map(|()| more)
    }

    /// Fails if its read views or its buffers may have values that `psdb history --forget` has removed.
    fn check_not_forgotten(&self, cluster: &Cluster) -> Result<()> {
        let (catalog, time) = (cluster.catalog.copy(), self.at.time().unwrap_or(self.began));
        if !self.collections.iter().any(|id| catalog.forgotten().refuses_snapshot(*id, time)) {
            return Ok(());
        }
        let reason = "the history of a collection was removed since";
        Err(match self.read_time() {
            Some(time) => cluster.snapshots.not_kept(time, reason),
            None => Error::new(
                Code::QUERY_PLAN_KILLED,
                format!("The cursor has ended: {reason} it was opened. Repeat the query"),
            ),
        })
    }

    /// The time of the snapshot that is read.
    pub(crate) fn read_time(&self) -> Option<Timestamp> {
        self.at.shown_time()
    }

    fn suspend(&mut self) -> Result<()> {
        self.results.root.suspend();
        self.results.ready.shrink_to_fit();
        self.memory.set(self.results.ready.iter().map(Row::memory_bytes).sum())
    }
}

impl Results {
    async fn fill(
        &mut self,
        cx: &mut RouterContext,
        size: &BatchSize,
        batch: &mut Vec<DocBuf>,
    ) -> Result<bool> {
        if !self.computes {
            self.ready.extend(cx.pull(&mut self.root, size.documents_max).await?.into_rows());
        }
        let mut bytes = 0;
        loop {
            batch.reserve(self.ready.len());
            while let Some(row) = self.ready.pop_front_if(|_| batch.len() < size.documents_max) {
                let document = row.into_docbuf()?;
                bytes += document.bytes().len();
                if !batch.is_empty()
                    && bytes + array_overhead(batch.len()) > size.bytes_max.min(self.bytes_max)
                {
                    self.ready.push_front(Row::Raw(document));
                    break;
                }
                batch.push(document);
            }
            if !self.ready.is_empty() || self.root.is_done() || !self.computes || size.documents_max == 0 {
                return Ok(!self.ready.is_empty() || !self.root.is_done());
            }
            // One row more than the batch has room for shows whether the cursor must stay open.
            let wanted = (size.documents_max - batch.len()).saturating_add(1).min(Batch::ROWS_MAX);
            self.ready = cx.pull(&mut self.root, wanted).await?.into_rows().into();
        }
    }
}
