//! The short path of a find by `_id`, for which a tree would cost more than the read.

use document::DocBuf;
use storage::View;

use super::compile::Output;
use super::source::stored_document;
use crate::Failure;
use crate::plan::{Access, Plan};
use crate::position::Place;
use crate::read::ReadRequest;

/// The whole result of a read that only looks up one document, and perhaps leaves out some of its fields. `None` for other reads.
#[inline]
pub fn point_read(
    plan: &Plan,
    request: &ReadRequest,
    output: &Output,
    view: &dyn View,
) -> Result<Option<Vec<DocBuf>>, Failure> {
    let (Access::Document { key, .. }, Output { shown, .. }) = (&plan.access, output) else {
        return Ok(None);
    };
    let is_whole = request.skip == 0
        && request.limit != Some(0)
        && request.scopes.is_empty()
        && matches!(request.after.0, Place::Start);
    let is_plain = !(output.is_ranked
        || output.is_annotated
        || shown.index_key
        || shown.record_id
        || output.computes(request));
    if !is_whole
        || !is_plain
        || shown.projection.as_ref().is_some_and(|projection| projection.is_positional())
    {
        return Ok(None);
    }
    request.context.steps.check()?;
    Ok(Some(match (stored_document(view, key)?, &shown.projection) {
        (None, _) => Vec::new(),
        (Some(document), None) => vec![document],
        (Some(document), Some(projection)) => {
            vec![projection.apply(document.as_doc(), None, &request.context)?]
        }
    }))
}
