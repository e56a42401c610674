//! Sorts the fields of a measurement's source by their names, at every depth, as MongoDB does. Arrays keep their order.

use catalog::CollectionOptions;
use document::value::RawElement;
use document::{DocBuf, DocWriter, RawDoc};

use super::place::source_field;

/// The measurement as a collection with these options stores it. `None` if it stays as it is.
pub fn with_sorted_source(options: &CollectionOptions, document: &DocBuf) -> Option<DocBuf> {
    let series = options.time_series.as_ref().filter(|_| options.sorts_sources == Some(true))?;
    let source = source_field(series, document.as_raw()).filter(|source| !is_sorted(source))?;
    let mut out = DocWriter::with_capacity(document.bytes().len());
    for field in fields(document.bytes()) {
        match field.name == source.name {
            true => write_sorted(&field, &mut out),
            false => out.element(&field),
        }
    }
    out.finish()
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

fn write_sorted(field: &RawElement<'_>, out: &mut DocWriter) {
    if !(field.is_document() || field.is_array()) {
        return out.element(field);
    }
    let mut inner = Vec::from_iter(fields(field.value));
    if field.is_document() {
        inner.sort_by_key(|inner| inner.name);
    }
    out.nested(field.name, field.is_array(), |out| inner.iter().for_each(|inner| write_sorted(inner, out)));
}
