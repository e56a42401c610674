//! Projection pushdown: a scan reduces large documents to the fields that their read needs.
//!
//! Otherwise a batch would have only a few rows, and a sort would copy every document. Always holds: the fields that stay keep
//! their order and their bytes. Of two fields with one name the first stays, which is the one that filters and sorts read.

use document::{DocBuf, DocWriter, RawDoc};
use smallvec::SmallVec;

use crate::read::ReadRequest;

/// To pass a smaller document on costs less than to copy its fields.
pub(super) const LARGE_BYTES_MIN: usize = 4096;
/// The needed fields are copied only if the document is this many times as large.
const REDUCTION_MIN: usize = 4;
/// Each field of the document is compared with each needed name.
const NAMES_MAX: usize = 16;

/// The fields of a document that a read needs. `None` if the document should be passed on as it is.
#[inline]
pub(super) fn narrowed(document: RawDoc<'_>, request: &ReadRequest) -> Option<DocBuf> {
    if document.bytes().len() < LARGE_BYTES_MIN {
        return None;
    }
    let needed = request.fields.as_ref().filter(|needed| needed.len() <= NAMES_MAX)?;
    let mut missing: SmallVec<[&[u8]; NAMES_MAX]> = needed.iter().map(String::as_bytes).collect();
    let (mut writer, mut fields) = (DocWriter::with_capacity(128), document.iter());
    while !missing.is_empty()
        && let Some(field) = fields.next_element()
    {
        if let Some(position) = missing.iter().position(|name| *name == field.name) {
            missing.swap_remove(position);
            if (writer.size_bytes() + field.value.len()) * REDUCTION_MIN > document.bytes().len() {
                return None;
            }
            writer.element(&field);
        }
    }
    writer.finish()
}
