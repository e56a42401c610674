//! `$unionWith`: the rows of the input, and after them those of another pipeline.

use std::sync::Arc;

use base::Result;
use document::EvalContext;
use document::pipeline::{Row, UnionWith};

use super::open::{PipelineInput, PipelineScope};
use super::stream::RowStream;
use crate::OperationContext;
use crate::coordinator::reads::Reads;

/// A running `$unionWith`.
pub(crate) struct UnionStream {
    scope: Arc<PipelineScope>,
    /// What rows are taken from now.
    current: RowStream,
    /// The other pipeline. `None` once it is the current one.
    next: Option<UnionWith>,
}

impl UnionStream {
    pub(super) fn new(input: RowStream, scope: Arc<PipelineScope>, union: UnionWith) -> UnionStream {
        UnionStream { scope, current: input, next: Some(union) }
    }

    pub(super) fn current_mut(&mut self) -> Option<&mut RowStream> {
        Some(&mut self.current)
    }
}

impl Reads {
    pub(super) async fn pull_union(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        stream: &mut UnionStream,
        rows_max: usize,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        let before = out.len();
        while !self.pull(cx, context, &mut stream.current, rows_max, out).await? {
            let Some(UnionWith { from, pipeline }) = stream.next.take() else { return Ok(false) };
            let collection = from.map(|name| stream.scope.collection(&name));
            let input = PipelineInput::of_stage(collection);
            stream.current = self.open(cx, context, &stream.scope, input, pipeline.stages).await?;
            if out.len() > before {
                break;
            }
        }
        Ok(true)
    }
}
