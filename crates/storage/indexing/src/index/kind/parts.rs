//! The entries of the kinds that index parts of a value, such as the cells of a location or the terms of a text.
//!
//! A document has an entry for every combination of its parts and the values of the other fields, so conditions on different fields
//! can be combined although there are arrays. Always holds: a document without parts has no entry.

use base::Result;
use document::key_values::{Arrays, Others, add_arrays, walk};
use document::{DocRef, Value};
use smallvec::SmallVec;

use super::{Entry, Properties, VisitEntry, ordered};
use crate::index::{IndexSpec, KeyField, KeyKind};

/// What these kinds have in common.
pub(super) const PROPERTIES: Properties = Properties {
    has_values: false,
    has_parts: true,
    unanswerable: "the filter has no condition on the locations or texts of the index",
    ..ordered::PROPERTIES
};

/// The values of a field of the key. None if the field is absent.
type Values<'a> = Vec<Option<Value<'a>>>;

/// Calls `visit` for every combination. `check_array` may refuse another field, by its path, that has several values.
pub(super) fn entries<'a>(
    index: &IndexSpec,
    source: (DocRef<'a>, Others),
    parts_of: &dyn Fn(&KeyField) -> Result<Values<'a>>,
    check_array: fn(&str) -> Result<()>,
    visit: &mut VisitEntry<'_>,
) -> Result<()> {
    let mut arrays = Arrays::new();
    let mut fields: SmallVec<[Values<'_>; 4]> = SmallVec::new();
    let mut is_empty = true;
    for (position, field @ (path, kind)) in (0_u16..).zip(&index.key) {
        let has_parts = kind.properties().has_parts;
        let values = if has_parts { parts_of(field)? } else { plain(position, path, source, &mut arrays)? };
        if has_parts {
            is_empty &= values.is_empty();
            if values.len() > 1 {
                let last = u16::try_from(path.split('.').count() - 1).unwrap_or(u16::MAX);
                add_arrays(&mut arrays, &SmallVec::from_slice(&[(position, last)]));
            }
        } else if values.len() > 1 {
            check_array(path)?;
        }
        fields.push(values);
    }
    if is_empty {
        return Ok(());
    }
    let kinds: SmallVec<[KeyKind; 4]> = index.key.iter().map(|(_, kind)| *kind).collect();
    combine(&fields, &mut SmallVec::new(), &mut |values| {
        visit(&Entry { kinds: &kinds, values, arrays: &arrays, payload: &[] })
    })
}

/// Calls `visit` for every combination of the values of the fields.
fn combine<'a>(
    fields: &[Values<'a>],
    chosen: &mut SmallVec<[Option<Value<'a>>; 4]>,
    visit: &mut dyn FnMut(&[Option<Value<'a>>]) -> Result<()>,
) -> Result<()> {
    let Some((values, rest)) = fields.split_first() else { return visit(chosen) };
    let absent = [None];
    for value in if values.is_empty() { &absent[..] } else { &values[..] } {
        chosen.push(*value);
        combine(rest, chosen, visit)?;
        chosen.pop();
    }
    Ok(())
}

/// The values of an ordinary field.
fn plain<'a>(
    position: u16,
    path: &str,
    (document, others): (DocRef<'a>, Others),
    arrays: &mut Arrays,
) -> Result<Values<'a>> {
    let mut values = Values::new();
    walk(std::iter::once(path), document, others, &mut |found, met| {
        values.extend(found);
        let met: Arrays = met.iter().map(|(_, component)| (position, *component)).collect();
        add_arrays(arrays, &met);
        Ok(())
    })?;
    Ok(values)
}
