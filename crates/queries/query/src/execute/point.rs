//! The short path of a find by `_id`, for which a tree would cost more than the read.

use document::projection::Projection;
use document::{DocBuf, DocRef, RawDoc};
use storage::View;

use super::compile::Output;
use super::narrow::{LARGE_BYTES_MIN, narrowed};
use super::source::stored_document;
use crate::plan::{Access, Plan};
use crate::position::Bookmark;
use crate::read::ReadRequest;
use crate::{Failure, encoding};

/// The key of a read that only looks up one document, and perhaps leaves out some of its fields. `None` for other reads.
#[inline]
pub fn point_key<'p>(plan: &'p Plan, request: &ReadRequest, output: &Output) -> Option<&'p [u8]> {
    let (Access::Document { key, .. }, Output { shown, .. }) = (&plan.access, output) else {
        return None;
    };
    let is_whole = request.skip == 0
        && request.limit != Some(0)
        && request.scopes.is_empty()
        && matches!(request.after.0, Bookmark::Start);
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
    let Some(projection) = &output.shown.projection else {
        return Ok(stored_document(view, key)?.map_or_else(Vec::new, |document| vec![document]));
    };
    let Some(value) = view.get(key)? else { return Ok(Vec::new()) };
    // A second checksum of a large value would cost far more than its projection. Scans omit it too.
    let is_checked = value.len() >= LARGE_BYTES_MIN && view.checks_values();
    let document = RawDoc::new(encoding::document_bytes(key, &value, is_checked)?);
    let needed = narrowed(document, request);
    let document = needed.as_ref().map_or(DocRef::Raw(document), DocBuf::as_doc);
    Ok(vec![projection.apply(document, None, &request.context)?])
}
