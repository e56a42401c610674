//! Sorts the fields of a new measurement's source by their names, at every depth, as MongoDB does. Arrays keep their order. An
//! update stores a source as it was written.

use catalog::CollectionOptions;
use document::value::RawElement;
use document::{DocBuf, RawDoc};
use smallvec::SmallVec;

use super::place::source_field;

/// The measurement as a collection with these options stores it. `None` if it stays as it is.
pub fn with_sorted_source(options: &CollectionOptions, document: &DocBuf) -> Option<DocBuf> {
    let series = options.time_series.as_ref().filter(|_| options.sorts_sources == Some(true))?;
    let source = source_field(series, document.as_raw()).filter(|source| !is_sorted(source))?;
    let mut sorted = document.bytes().to_vec();
    let start = source.value.as_ptr().addr() - document.bytes().as_ptr().addr();
    sort(&source, &mut sorted[start..]);
    Some(DocBuf::from_validated(sorted.into()))
}

fn fields(document: &[u8]) -> impl Iterator<Item = RawElement<'_>> {
    let mut fields = RawDoc::new(document).iter();
    std::iter::from_fn(move || fields.next_element())
}

fn is_sorted(field: &RawElement<'_>) -> bool {
    let mut previous: &[u8] = &[];
    !(field.is_document() || field.is_array())
        || fields(field.value).all(|inner| {
            (field.is_array() || std::mem::replace(&mut previous, inner.name) <= inner.name)
                && is_sorted(&inner)
        })
}

/// Reorders a copy of the field's value, with which `copy` begins. No length changes.
fn sort(field: &RawElement<'_>, copy: &mut [u8]) {
    if !(field.is_document() || field.is_array()) {
        return;
    }
    let mut inner = SmallVec::<[_; 8]>::from_iter(fields(field.value));
    if field.is_document() {
        inner.sort_by_key(|inner| inner.name);
    }
    let mut end = size_of::<i32>();
    for inner in &inner {
        for part in [&[inner.tag], inner.name, &[0], inner.value] {
            copy[end..][..part.len()].copy_from_slice(part);
            end += part.len();
        }
        sort(inner, &mut copy[end - inner.value.len()..]);
    }
}
