//! `aggregate`: the shards filter, sort, limit and group as far as they can, and the router applies the other stages
//! to the results.
//!
//! A pipeline runs as a tree of [`RowStream`]s (`stream`). A leaf is a source of rows: the shards of a collection
//! (`gather`), or a stage that creates them (`sources`). Above it, each stream takes rows from the one below and passes
//! them through consecutive stages, or through one stage that needs other collections. Such a stage opens streams for its
//! own pipelines in the same way (`open`).
//!
//! Always holds:
//! - Between stages that do not block, a stream holds at most one slice of rows.
//! - What a stage holds until its input ends is counted, and fails with code 292 or one of its own at its limit.
//! - `$lookup` and `$graphLookup` read one view of the other collection for each batch, if this node leads its only shard.

mod cluster_catalog;
mod explain;
mod facet;
mod graph_lookup;
mod join;
mod lookup;
mod merge;
mod open;
mod other_collection;
mod out;
mod random;
mod search;
mod sources;
mod stream;
mod union_with;
mod views;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Namespace, Result, StepCounter, Timestamp};
use bson::Document;
use document::pipeline::{Row, Stage};
use document::{DocBuf, EvalContext};

use self::open::{PipelineInput, PipelineScope};
use self::stream::{RowStream, SLICE_ROWS};
use super::cursors::Cursor;
use super::gather::{BatchSize, first_batch};
use super::reads::Reads;
use crate::OperationContext;
use crate::cluster::collation::{check_views, use_collation_of_view, use_default};
use crate::command::{AggregateCommand, CursorReply, ReadSpec, array_overhead};
use crate::context::read_time::ReadAt;

/// The rest of an aggregation.
pub(crate) struct AggregateCursor {
    /// `None` after its last row.
    rows: Option<RowStream>,
    /// Rows that did not fit into the last batch.
    ready: VecDeque<Row>,
    context: EvalContext,
    /// At which time all its collections are read.
    at: ReadAt,
}

impl Reads {
    /// `aggregate`. A collection that does not exist has no documents.
    pub(crate) async fn aggregate(
        &self,
        cx: &OperationContext,
        mut command: AggregateCommand,
    ) -> Result<CursorReply> {
        self.cluster.offload(cx).await;
        // The collation of the input applies to all collections of the pipeline.
        let AggregateCommand { namespace, pipeline, read, .. } = &mut command;
        match self.cluster.collection_for(cx, namespace).await? {
            Some(record) => use_default(read, &record),
            None => self.use_collation_of_view(cx, namespace, read)?,
        }
        check_views(&self.cluster.catalog_for(cx), &namespace.database, pipeline, read)?;
        let context = self.cluster.read_context(cx, None, &command.read);
        let scope = Arc::new(PipelineScope::of_command(&command, self.cluster.version()));
        let input = PipelineInput::of_command(&command);
        let rows = self.open(cx, &context, &scope, input, command.pipeline).await?;
        self.first_reply(cx, &command.namespace.to_string(), command.batch_size, rows, context).await
    }

    /// Fills in the collation of a view, if the name is that of one. Fails with `OptionNotSupportedOnView` (167) if the read
    /// has another.
    ///
    /// The caller has made sure that this node's copy of the catalog is current.
    fn use_collation_of_view(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        read: &mut ReadSpec,
    ) -> Result<()> {
        match self.cluster.catalog_for(cx).view(namespace) {
            Some(view) => use_collation_of_view(read, view),
            None => Ok(()),
        }
    }

    /// Applies stages to rows that are not documents of a collection.
    pub(crate) async fn aggregate_rows(
        &self,
        cx: &OperationContext,
        command: &AggregateCommand,
        rows: Vec<Document>,
        stages: Vec<Stage>,
        context: EvalContext,
    ) -> Result<CursorReply> {
        let scope = Arc::new(PipelineScope::of_command(command, self.cluster.version()));
        let rows = RowStream::Rows(rows.into_iter().map(Row::Tree).collect());
        let rows = self.through_stages(&scope, rows, stages)?;
        self.first_reply(cx, &command.namespace.to_string(), command.batch_size, rows, context).await
    }

    async fn first_reply(
        &self,
        cx: &OperationContext,
        namespace: &str,
        batch_size: Option<u64>,
        rows: RowStream,
        context: EvalContext,
    ) -> Result<CursorReply> {
        let writes = rows.writes();
        let at = cx.at.for_cursor();
        let mut cursor = AggregateCursor { rows: Some(rows), ready: VecDeque::new(), context, at };
        let mut batch = Vec::new();
        // A pipeline that writes has no results, and is executed whatever batch the client wants.
        let size = first_batch(batch_size.filter(|_| !writes));
        let more = self.fill_aggregate(cx, &mut cursor, &size, &mut batch).await?;
        let cursor = more.then(|| Cursor::Aggregate(Box::new(cursor)));
        self.cursors.reply(cx, namespace.to_owned(), cursor, batch)
    }

    /// Adds the next rows to `batch`. Returns whether there may be more.
    pub(crate) async fn fill_aggregate(
        &self,
        cx: &OperationContext,
        cursor: &mut AggregateCursor,
        size: &BatchSize,
        batch: &mut Vec<DocBuf>,
    ) -> Result<bool> {
        let more = self.fill_batch(cx, cursor, size, batch).await?;
        if let Some(rows) = &mut cursor.rows {
            rows.release_views();
        }
        Ok(more)
    }

    async fn fill_batch(
        &self,
        cx: &OperationContext,
        cursor: &mut AggregateCursor,
        size: &BatchSize,
        batch: &mut Vec<DocBuf>,
    ) -> Result<bool> {
        self.cluster.offload(cx).await;
        let at_read_time;
        let cx = match &cursor.at {
            ReadAt::Now => cx,
            at => {
                at_read_time = OperationContext { at: at.clone(), ..cx.clone() };
                &at_read_time
            }
        };
        cursor.context.steps = StepCounter::new(cx.interrupt.clone());
        if let Some(rows) = &mut cursor.rows {
            rows.begin_request();
        }
        let mut bytes = 0;
        loop {
            while let Some(row) = cursor.ready.pop_front() {
                if batch.len() >= size.documents_max {
                    cursor.ready.push_front(row);
                    return Ok(true);
                }
                let document = row.into_docbuf()?;
                let length = document.bytes().len();
                if !batch.is_empty() && bytes + length + array_overhead(batch.len()) > size.bytes_max {
                    cursor.ready.push_front(Row::Raw(document));
                    return Ok(true);
                }
                bytes += length;
                batch.push(document);
            }
            let Some(rows) = &mut cursor.rows else { return Ok(false) };
            if batch.len() >= size.documents_max {
                return Ok(true);
            }
            // One row more than the batch has room for shows whether the cursor must stay open.
            let wanted = (size.documents_max - batch.len()).saturating_add(1).min(SLICE_ROWS);
            let mut found = Vec::new();
            let more = self.pull(cx, &cursor.context, rows, wanted, &mut found).await?;
            cursor.ready.extend(found);
            if !more {
                cursor.rows = None;
            }
        }
    }
}

impl AggregateCursor {
    /// The time of the snapshot that is read.
    pub(crate) fn read_time(&self) -> Option<Timestamp> {
        self.at.shown_time()
    }

    /// Prepares the cursor for being open between requests.
    pub(crate) fn detach(&mut self) {
        if let Some(rows) = &mut self.rows {
            rows.detach();
        }
    }
}
