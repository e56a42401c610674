//! `$facet`: passes each row of its input to several pipelines, and returns one document with all results.
//!
//! The pipelines run concurrently, in one task. Each has a channel with room for one slice of rows, so the input is never
//! held as a whole, and a slow pipeline slows down the others.

use std::sync::Arc;

use base::{Code, Error, Result};
use bson::{Bson, Document};
use document::EvalContext;
use document::pipeline::{Facet, Pipeline, Row, SubPipeline};
use futures::future::{try_join, try_join_all};
use tokio::sync::mpsc;

use super::open::PipelineScope;
use super::other_collection::FoundDocuments;
use super::stream::{RowStream, SLICE_ROWS};
use crate::OperationContext;
use crate::coordinator::reads::Reads;

/// A `$facet`.
pub(crate) struct FacetStream {
    /// `None` after the only row was returned.
    pub(super) input: Option<RowStream>,
    scope: Arc<PipelineScope>,
    facet: Facet,
}

impl FacetStream {
    pub(super) fn new(input: RowStream, scope: Arc<PipelineScope>, facet: Facet) -> FacetStream {
        FacetStream { input: Some(input), scope, facet }
    }
}

impl Reads {
    pub(super) async fn pull_facet(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        stream: &mut FacetStream,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        let Some(input) = stream.input.take() else { return Ok(false) };
        let (mut senders, mut pipelines) = (Vec::new(), Vec::new());
        for (_, pipeline) in &stream.facet.pipelines {
            let (sender, receiver) = mpsc::channel(1);
            senders.push(sender);
            pipelines.push(self.run_facet(cx, context, &stream.scope, pipeline, receiver));
        }
        let ((), results) = try_join(self.feed(cx, context, input, senders), try_join_all(pipelines)).await?;
        let names = stream.facet.pipelines.iter().map(|(name, _)| name.clone());
        let results = results
            .into_iter()
            .map(|found| Bson::Array(found.documents.into_iter().map(Bson::Document).collect()));
        out.push(Row::Tree(names.zip(results).collect::<Document>()));
        Ok(false)
    }

    /// Sends all rows of the input to the pipelines that still need them.
    async fn feed(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        mut input: RowStream,
        mut senders: Vec<mpsc::Sender<Arc<[Row]>>>,
    ) -> Result<()> {
        let mut more = true;
        // An empty slice is the end.
        while more && !senders.is_empty() {
            let mut rows = Vec::new();
            more = self.pull(cx, context, &mut input, SLICE_ROWS, &mut rows).await?;
            if rows.is_empty() {
                break;
            }
            let rows: Arc<[Row]> = rows.into();
            let mut open = Vec::with_capacity(senders.len());
            for sender in senders {
                if sender.send(Arc::clone(&rows)).await.is_ok() {
                    open.push(sender);
                }
            }
            senders = open;
            self.cluster.yield_and_check_deadline(cx).await?;
        }
        Ok(())
    }

    async fn run_facet(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        scope: &Arc<PipelineScope>,
        pipeline: &SubPipeline,
        input: mpsc::Receiver<Arc<[Row]>>,
    ) -> Result<FoundDocuments> {
        let variables = self.cluster.parse_context(cx, scope.variables());
        let stages = Pipeline::parse(&pipeline.stages, &variables)?.stages;
        let rows = self.through_stages(scope, RowStream::Shared(input), stages)?;
        let mut found = self.no_documents();
        self.pull_all(cx, context, rows, |row| found.add(row, &too_much_memory)).await?;
        Ok(found)
    }
}

fn too_much_memory(limit: usize) -> Error {
    let message = format!("document constructed by $facet is larger than {limit} bytes");
    Error::new(Code(4_031_700), message)
}
