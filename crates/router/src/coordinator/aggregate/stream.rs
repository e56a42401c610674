//! The tree that a pipeline runs as: each stream returns rows, which it takes from the one below.

use std::collections::VecDeque;
use std::sync::Arc;

use base::Result;
use base::limits::BATCH_BYTES_MAX;
use base::memory::FREE_BYTES;
use document::pipeline::{Flow, Row, Runner};
use document::{EvalContext, Variables};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::mpsc;

use super::facet::FacetStream;
use super::graph_lookup::GraphLookupStream;
use super::join::JoinStream;
use super::lookup::LookupStream;
use super::merge::MergeStream;
use super::out::OutStream;
use super::union_with::UnionStream;
use crate::OperationContext;
use crate::coordinator::gather::{BatchSize, Gather};
use crate::coordinator::reads::Reads;

/// Number of rows that move through the stages together.
pub(super) const SLICE_ROWS: usize = 256;
/// Memory of rows after which no more are added to a slice.
pub(super) const SLICE_BYTES: usize = BATCH_BYTES_MAX;

/// A running pipeline, or the part of it up to a stage.
pub(crate) enum RowStream {
    /// Rows that are known already.
    Rows(VecDeque<Row>),
    /// The documents of a collection, after the stages that its shards execute.
    Shards(Box<Gather>),
    /// The input of a `$facet`, for one of its pipelines.
    Shared(mpsc::Receiver<Arc<[Row]>>),
    /// Stages that need only their input.
    Stages(Box<StagesStream>),
    /// `$lookup` by fields alone
    Join(Box<JoinStream>),
    /// `$lookup` with a pipeline
    Lookup(Box<LookupStream>),
    /// `$graphLookup`
    GraphLookup(Box<GraphLookupStream>),
    /// `$unionWith`
    Union(Box<UnionStream>),
    /// The inputs of a `$rankFusion`, one after the other.
    Chain(VecDeque<RowStream>),
    /// `$facet`
    Facet(Box<FacetStream>),
    /// `$merge`
    Merge(Box<MergeStream>),
    /// `$out`
    Out(Box<OutStream>),
    /// A pipeline whose parsed stages are large
    Large(Box<LargePipeline>),
}

/// A running pipeline with the memory of its parsed stages.
pub(crate) struct LargePipeline {
    rows: RowStream,
    /// Counts the memory until the pipeline ends.
    _variables: Variables,
}

/// Consecutive stages that need only their input.
pub(crate) struct StagesStream {
    input: Input,
    runner: Runner,
    /// Whether the stages have received their last row, so that only those that they hold are left.
    is_draining: bool,
}

/// The input of a stage, which takes its rows one by one.
pub(crate) struct Input {
    /// `None` after its last row.
    rows: Option<RowStream>,
    /// The rest of the last slice.
    waiting: VecDeque<Row>,
}

impl Input {
    pub(super) fn new(rows: RowStream) -> Input {
        Input { rows: Some(rows), waiting: VecDeque::new() }
    }

    /// Ends the input, because its rows are no longer needed.
    pub(super) fn end(&mut self) {
        self.rows = None;
        self.waiting.clear();
    }

    fn stream_mut(&mut self) -> Option<&mut RowStream> {
        self.rows.as_mut()
    }
}

/// Counts the rows that a stream adds in one call.
pub(super) struct SliceSize {
    rows_max: usize,
    start: usize,
    counted: usize,
    bytes: usize,
}

impl SliceSize {
    /// The size of a slice of at most `rows_max` rows, which begins at the end of `out`.
    pub(super) fn new(rows_max: usize, out: &[Row]) -> SliceSize {
        SliceSize { rows_max, start: out.len(), counted: out.len(), bytes: 0 }
    }

    /// Whether no more rows should be added to `out`.
    pub(super) fn is_full(&mut self, out: &[Row]) -> bool {
        self.bytes += out.iter().skip(self.counted).map(Row::memory_bytes).sum::<usize>();
        self.counted = out.len();
        out.len() > self.start && (self.left(out) == 0 || self.bytes >= SLICE_BYTES)
    }

    fn left(&self, out: &[Row]) -> usize {
        self.rows_max.saturating_sub(out.len().saturating_sub(self.start))
    }
}

impl Reads {
    /// Adds the next rows of a stream to `out`: about `rows_max`, and fewer if they are large. Returns whether there may be
    /// more. Adds at least one row if it returns true.
    pub(super) fn pull<'a>(
        &'a self,
        cx: &'a OperationContext,
        context: &'a EvalContext,
        stream: &'a mut RowStream,
        rows_max: usize,
        out: &'a mut Vec<Row>,
    ) -> BoxFuture<'a, Result<bool>> {
        async move {
            match stream {
                RowStream::Rows(rows) => {
                    let taken = rows.len().min(rows_max);
                    out.extend(rows.drain(..taken));
                    Ok(!rows.is_empty())
                }
                RowStream::Shards(gather) => {
                    let size = BatchSize { documents_max: rows_max, bytes_max: SLICE_BYTES };
                    let mut documents = Vec::new();
                    let more = gather.fill(cx, &size, &mut documents).await?;
                    out.extend(documents.into_iter().map(|document| gather.row(document)));
                    Ok(more)
                }
                RowStream::Shared(slices) => match slices.recv().await {
                    Some(rows) => {
                        out.extend(rows.iter().cloned());
                        Ok(true)
                    }
                    None => Ok(false),
                },
                RowStream::Stages(stages) => self.pull_stages(cx, context, stages, rows_max, out).await,
                RowStream::Join(join) => self.pull_join(cx, context, join, rows_max, out).await,
                RowStream::Lookup(lookup) => self.pull_lookup(cx, context, lookup, rows_max, out).await,
                RowStream::GraphLookup(lookup) => {
                    self.pull_graph_lookup(cx, context, lookup, rows_max, out).await
                }
                RowStream::Union(union) => self.pull_union(cx, context, union, rows_max, out).await,
                RowStream::Chain(streams) => self.pull_chain(cx, context, streams, rows_max, out).await,
                RowStream::Facet(facet) => self.pull_facet(cx, context, facet, out).await,
                RowStream::Merge(merge) => self.run_merge(cx, context, merge).await.map(|()| false),
                RowStream::Out(output) => self.run_out(cx, context, output).await.map(|()| false),
                RowStream::Large(large) => self.pull(cx, context, &mut large.rows, rows_max, out).await,
            }
        }
        .boxed()
    }

    /// The next row of a stage's input. `None` after the last one.
    pub(super) async fn next_row(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        input: &mut Input,
    ) -> Result<Option<Row>> {
        loop {
            if let Some(row) = input.waiting.pop_front() {
                return Ok(Some(row));
            }
            let Some(rows) = &mut input.rows else { return Ok(None) };
            let mut slice = Vec::new();
            if self.pull(cx, context, rows, SLICE_ROWS, &mut slice).await? {
                self.cluster.yield_and_check_deadline(cx).await?;
            } else {
                input.rows = None;
            }
            input.waiting.extend(slice);
        }
    }

    async fn pull_stages(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        stages: &mut StagesStream,
        rows_max: usize,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        let mut size = SliceSize::new(rows_max, out);
        while !stages.is_draining {
            let flow = match self.next_row(cx, context, &mut stages.input).await? {
                Some(row) => stages.runner.push(row, context, out)?,
                None => Flow::Done,
            };
            if flow == Flow::Done {
                stages.input.end();
                stages.runner.finish()?;
                stages.is_draining = true;
            }
            if size.is_full(out) {
                return Ok(true);
            }
        }
        let left = size.left(out).max(1);
        stages.runner.drain(left, context, out)
    }

    /// All rows of a stream, each through `keep`. Yields between slices.
    pub(super) async fn pull_all(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        mut stream: RowStream,
        mut keep: impl FnMut(Row) -> Result<()> + Send,
    ) -> Result<()> {
        loop {
            let mut slice = Vec::new();
            let more = self.pull(cx, context, &mut stream, SLICE_ROWS, &mut slice).await?;
            slice.into_iter().try_for_each(&mut keep)?;
            if !more {
                return Ok(());
            }
            self.cluster.yield_and_check_deadline(cx).await?;
        }
    }
}

impl RowStream {
    /// Passes the rows of `input` through stages that need only their input.
    pub(super) fn stages(input: RowStream, runner: Runner) -> RowStream {
        RowStream::Stages(Box::new(StagesStream { input: Input::new(input), runner, is_draining: false }))
    }

    /// Keeps what the pipeline was parsed with, if its stages take memory from the node's budget.
    pub(super) fn with_parsed(self, variables: Variables) -> RowStream {
        match variables.memory.used() > FREE_BYTES {
            true => RowStream::Large(Box::new(LargePipeline { rows: self, _variables: variables })),
            false => self,
        }
    }

    /// Whether the pipeline writes its rows to a collection.
    pub(super) fn writes(&self) -> bool {
        match self {
            RowStream::Merge(_) | RowStream::Out(_) => true,
            RowStream::Large(large) => large.rows.writes(),
            _ => false,
        }
    }

    /// Prepares the stream for another request of the client.
    pub(super) fn begin_request(&mut self) {
        self.visit(&mut |stream| {
            if let RowStream::Shards(gather) = stream {
                gather.begin_request();
            }
        });
    }

    /// Prepares the stream for a cursor, which may stay open for long.
    pub(super) fn detach(&mut self) {
        self.visit(&mut |stream| {
            if let RowStream::Shards(gather) = stream {
                gather.detach();
            }
        });
    }

    /// Releases the read views of other collections. The client may request the next batch much later.
    pub(super) fn release_views(&mut self) {
        self.visit(&mut |stream| match stream {
            RowStream::Join(join) => join.other.release(),
            RowStream::GraphLookup(lookup) => lookup.release(),
            _ => {}
        });
    }

    /// Calls `f` for this stream and all below it.
    fn visit(&mut self, f: &mut dyn FnMut(&mut RowStream)) {
        f(self);
        let below = match self {
            RowStream::Rows(_) | RowStream::Shards(_) | RowStream::Shared(_) => None,
            RowStream::Stages(stages) => stages.input.stream_mut(),
            RowStream::Join(join) => join.input.stream_mut(),
            RowStream::Lookup(lookup) => lookup.input.stream_mut(),
            RowStream::GraphLookup(lookup) => lookup.input.stream_mut(),
            RowStream::Union(union) => union.current_mut(),
            RowStream::Chain(streams) => streams.front_mut(),
            RowStream::Facet(facet) => facet.input.as_mut(),
            RowStream::Merge(merge) => merge.input.stream_mut(),
            RowStream::Out(output) => output.input.stream_mut(),
            RowStream::Large(large) => Some(&mut large.rows),
        };
        if let Some(below) = below {
            below.visit(f);
        }
    }
}
