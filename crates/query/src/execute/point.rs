//! The short path of a find by `_id`, for which a tree would cost more than the read.

use document::DocBuf;
use document::projection::Projection;
use storage::View;

use super::compile::Output;
use super::source::stored_document;
use crate::Failure;
use crate::plan::{Access, Plan};
use crate::position::Place;
use crate::read::ReadRequest;

/// The key of a read that only looks up one document, and perhaps leaves out some of its fields. `None` for other reads.
#[inline]
pub fn point_key<'p>(plan: &'p Plan, request: &ReadRequest, output: &Output) -> Option<&'p [u8]> {
    let (Access::Document { key, .. }, Output { shown, .. }) = (&plan.access, output) else {
        return None;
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
    let is_positional = shown.projection.as_ref().is_some_and(Projection::is_positional);
    (is_whole && is_plain && !is_positional).then_some(&key[..])
}

/// The whole result of a read with a [`point_key`]. It may be repeated.
#[inline]
pub fn point_read(
    key: &[u8],
    request: &ReadRequest,
    output: &Output,
    view: &dyn View,
) -> Result<Vec<DocBuf>, Failure> {
    request.context.steps.check()?;
    Ok(match (stored_document(view, key)?, &output.shown.projection) {
        (None, _) => Vec::new(),
        (Some(document), None) => vec![document],
        (Some(document), Some(projection)) => {
            vec![projection.apply(document.as_doc(), None, &request.context)?]
        }
    })
}
