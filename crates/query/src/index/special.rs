//! The keys of a document in an index of locations, texts or vectors.
//!
//! Instead of the value of its field, an entry has a cell that a location touches, or a term of a text. A document has
//! an entry for every combination of the cells, terms and values of its fields, so conditions on different fields can be
//! combined although there are arrays. Always holds: a document without locations and texts has no entry.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use base::{Code, Error, Result};
use catalog::{IndexSpec, KeyKind};
use document::geo::Grid;
use document::path::{self, Leaf, Path};
use document::{DocRef, Value};
use smallvec::SmallVec;

use super::{Arrays, Others, VisitKey, add_arrays, walk};

/// Something else than a point among the points of a `2d` index.
const NO_POINT_IN_ARRAY: Code = Code(16_804);
/// An array in a field beside the texts of a text index.
const ARRAY_BESIDE_TEXT: Code = Code(16_675);

/// The values of a field of the key. None if the field is absent.
type Values<'a> = Vec<Option<Value<'a>>>;

/// What is computed of a document once for all its keys in an index.
#[derive(Default)]
pub(super) struct Parts {
    /// Whether the index is partial, and does not have the document.
    pub(super) is_left_out: bool,
    /// The terms of its texts, with their scores.
    terms: BTreeMap<String, f64>,
    /// The number of elements of its vector, and the packed form.
    vector: Option<(i32, Vec<u8>)>,
}

impl Parts {
    #[inline]
    pub(super) fn of(spec: &IndexSpec, document: DocRef<'_>) -> Result<Parts> {
        let mut parts = Parts::default();
        if let Some(filter) = &spec.options.partial_filter {
            parts.is_left_out = !filter.matches(document, spec.options.collation())?;
        }
        if let Some(fields) = spec.options.text.as_ref().filter(|_| !parts.is_left_out) {
            parts.terms = fields.index_terms(document)?;
        }
        if let [(path, KeyKind::Vector)] = &spec.key[..] {
            parts.vector = document::vector::pack(document, &Path::parse(path));
        }
        Ok(parts)
    }

    /// The score of the term in a key.
    #[inline]
    pub(super) fn score(&self, kinds: &[KeyKind], values: &[Option<Value<'_>>]) -> Option<f32> {
        let (_, term) = kinds.iter().zip(values).find(|(kind, _)| **kind == KeyKind::Text)?;
        self.terms.get(term.as_ref()?.as_str()?).map(|score| *score as f32)
    }

    /// Empty without a vector.
    pub(super) fn into_packed(self) -> Vec<u8> {
        self.vector.map(|(_, packed)| packed).unwrap_or_default()
    }
}

/// Calls `visit` for every key that the document has in the index.
pub(super) fn visit_keys(
    spec: &IndexSpec,
    kinds: &[KeyKind],
    (document, others): (DocRef<'_>, Others),
    parts: &Parts,
    visit: &mut VisitKey<'_>,
) -> Result<()> {
    let mut arrays = Arrays::new();
    let mut fields: SmallVec<[Values<'_>; 4]> = SmallVec::new();
    let mut is_empty = true;
    for (position, (path, kind)) in (0_u16..).zip(&spec.key) {
        let values: Values<'_> = match (kind, spec.grid(*kind)) {
            (KeyKind::Text, _) => parts.terms.keys().map(|term| Some(Value::String(term))).collect(),
            (KeyKind::Vector, _) => {
                parts.vector.iter().map(|(count, _)| Some(Value::Int32(*count))).collect()
            }
            (_, Some(grid)) => cells(grid, document, path)?.into_iter().map(Value::Int64).map(Some).collect(),
            _ => plain(position, path, (document, others), &mut arrays)?,
        };
        if kind.is_special() {
            is_empty &= values.is_empty();
            if values.len() > 1 {
                let last = u16::try_from(path.split('.').count() - 1).unwrap_or(u16::MAX);
                add_arrays(&mut arrays, &SmallVec::from_slice(&[(position, last)]));
            }
        } else if values.len() > 1 && spec.options.text.is_some() {
            let message =
                format!("cannot have a multi-key as a prefix to a text index: there is an array at '{path}'");
            return Err(Error::new(ARRAY_BESIDE_TEXT, message));
        }
        fields.push(values);
    }
    if is_empty {
        Ok(())
    } else {
        combine(&fields, &mut SmallVec::new(), &mut |values| visit(kinds, values, &arrays))
    }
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

/// The ids of the cells that the locations at `path` touch. Null, an empty document and an empty array are no locations.
fn cells(grid: Grid, document: DocRef<'_>, path: &str) -> Result<BTreeSet<i64>> {
    let (mut ids, mut outcome) = (BTreeSet::new(), Ok(()));
    // The callback ends the walk at the first error, so the walk's own result says nothing more.
    let _ = path::walk(document, Path::parse(path).parts(), Leaf::Whole, None, &mut |value, _| {
        outcome = value.map_or(Ok(()), |value| add_cells(grid, &value, &mut ids));
        if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    outcome.map(|()| ids)
}

fn add_cells(grid: Grid, value: &Value<'_>, ids: &mut BTreeSet<i64>) -> Result<()> {
    let mut add = |location: &Value<'_>| {
        ids.extend(grid.cells_of(location)?.cells().iter().map(|cell| cell.id()));
        Ok(())
    };
    let is_point = |first: Option<Value<'_>>| first.is_none_or(|first| first.is_number());
    match (grid, value) {
        (_, Value::Null | Value::Undefined) => Ok(()),
        (_, Value::Array(array)) if array.is_empty() => Ok(()),
        (_, Value::Document(document)) if document.is_empty() => Ok(()),
        (Grid::Sphere, location) => add(location),
        (Grid::Plane { .. }, Value::Array(array)) if !is_point(array.get(0)) => {
            array.iter().try_for_each(|element| match element {
                Value::Array(point) if point.is_empty() => Ok(()),
                Value::Array(_) | Value::Document(_) => add(&element),
                _ => Err(Error::new(
                    NO_POINT_IN_ARRAY,
                    "location object expected, location array not in correct format",
                )),
            })
        }
        (Grid::Plane { .. }, Value::Array(_) | Value::Document(_)) => add(value),
        (Grid::Plane { .. }, _) => Ok(()),
    }
}
