//! Tells whether decoding a value and encoding it again would give the same bytes.
//!
//! A tree drops fields with repeated names, and numbers the elements of arrays anew. Code that skips the tree for a large value asks here
//! first, so that no result depends on the size of a value.
//!
//! Invariant: the answer may be a needless no, but never a wrong yes.

use std::collections::HashSet;

use super::{ArrayRef, DocRef, ElementNames, RawDoc, RawElement, Value};

/// So many names are compared with each other. More are hashed.
const COMPARED_NAMES_MAX: usize = 12;

/// Whether the value is unchanged by decoding, and has at most `levels` levels of documents and arrays. A tree always counts as such.
pub fn is_canonical(value: &Value<'_>, levels: usize) -> bool {
    match value {
        Value::Document(DocRef::Raw(raw)) => has_canonical_fields(*raw, false, levels, &mut Vec::new()),
        Value::Array(ArrayRef::Raw(raw)) => has_canonical_fields(*raw, true, levels, &mut Vec::new()),
        _ => true,
    }
}

/// `names` is a stack that all levels share.
fn has_canonical_fields<'a>(
    raw: RawDoc<'a>,
    is_array: bool,
    levels: usize,
    names: &mut Vec<&'a [u8]>,
) -> bool {
    let Some(levels) = levels.checked_sub(1) else { return false };
    let (mut fields, mut positions, start) = (raw.iter(), ElementNames::default(), names.len());
    while let Some(field @ RawElement { tag, name, value }) = fields.next_element() {
        let is_kept = match tag {
            0x03 | 0x04 => has_canonical_fields(RawDoc::new(value), field.is_array(), levels, names),
            0x08 => matches!(value, [0 | 1]),
            // A regular expression gets sorted options, a DBPointer can lose its content, and code can have a scope.
            0x0B | 0x0C | 0x0F => false,
            _ => true,
        };
        if !is_kept || (is_array && name != positions.next_name()) {
            return false;
        }
        if !is_array {
            names.push(name);
        }
    }
    let are_distinct = are_distinct(&names[start..]);
    names.truncate(start);
    are_distinct
}

#[inline]
fn are_distinct(names: &[&[u8]]) -> bool {
    if names.len() <= COMPARED_NAMES_MAX {
        return (1..names.len()).all(|position| !names[..position].contains(&names[position]));
    }
    let mut seen = HashSet::with_capacity_and_hasher(names.len(), ahash::RandomState::default());
    names.iter().all(|name| seen.insert(name))
}
