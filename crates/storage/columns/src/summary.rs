//! What the head alone tells about the values at a path. The path must be one that the block has kept.
//!
//! Invariant: an answer holds for every row. What the statistics do not tell for sure has no answer.

use document::batch::tag;
use document::filter::Summary;
use document::path::Part;
use document::{Value, order};

use crate::head::{Head, ROOT};
use crate::statistics::{Extremes, Statistics};

impl Head {
    /// The summary of the values at a path. Its bounds are values that rows have.
    pub fn summary(&self, path: &[Part]) -> Option<Summary<'_>> {
        let mut summary = Summary { bounds: None, has_nulls: false, has_arrays: false };
        self.summarize_field(ROOT, path, &mut summary).map(|()| summary)
    }

    /// The value that all rows have at a path, with equal bytes and without an array on the way. `Some(None)` if all lack it.
    pub fn constant(&self, path: &[Part]) -> Option<Option<Value<'_>>> {
        let mut column = ROOT;
        for (depth, part) in path.iter().enumerate() {
            let Some(field) = self.field(column, &part.name) else {
                return (!self.nodes()[column].children.has_other_names).then_some(None);
            };
            let Statistics { tag, count, extremes } = self.statistics(field).next()?.ok()?;
            match (tag, extremes) {
                _ if count != self.rows() => return None,
                (tag::FIELDS, _) => column = field,
                (tag::NULL, _) => return descend(Value::Null, &path[depth + 1..]),
                (_, Extremes::Constant(item)) => return descend(item.value(tag)?, &path[depth + 1..]),
                _ => return None,
            }
        }
        None
    }

    fn summarize_field<'a>(&'a self, parent: usize, path: &[Part], summary: &mut Summary<'a>) -> Option<()> {
        let (first, rest) = path.split_first()?;
        match self.field(parent, &first.name) {
            Some(column) => self.summarize(column, rest, summary),
            None if self.nodes()[parent].children.has_other_names => None,
            None => include(None, summary),
        }
    }

    fn summarize<'a>(&'a self, column: usize, path: &[Part], summary: &mut Summary<'a>) -> Option<()> {
        let (mut has_fields, mut has_elements) = (false, false);
        for statistics in self.statistics(column) {
            let Statistics { tag, extremes, .. } = statistics.ok()?;
            match (tag, extremes) {
                (tag::MISSING | tag::NULL, _) => summary.has_nulls = true,
                (tag::FIELDS, _) => has_fields = true,
                (tag::ELEMENTS, _) => has_elements = true,
                (_, Extremes::Constant(item)) => include(descend(item.value(tag)?, path)?, summary)?,
                (tag::DOCUMENT | tag::ARRAY, _) => return None,
                _ if !path.is_empty() => summary.has_nulls = true,
                (_, Extremes::Between(least, greatest)) => {
                    widen((least.value(tag)?, greatest.value(tag)?), summary)
                }
                (_, Extremes::Unknown) => return None,
            }
        }
        if has_fields {
            self.summarize_field(column, path, summary)?;
        }
        (summary.has_arrays, summary.has_nulls) =
            (summary.has_arrays || has_elements, summary.has_nulls || has_elements);
        match self.nodes()[column].elements() {
            Some(_) if path.first().is_some_and(|part| part.index.is_some()) => None,
            Some(elements) => self.summarize(elements, path, summary),
            None => Some(()),
        }
    }
}

/// What a value has at a path. `None` if an array is on the way.
fn descend<'a>(value: Value<'a>, path: &[Part]) -> Option<Option<Value<'a>>> {
    path.iter().try_fold(Some(value), |value, part| match value {
        Some(Value::Array(_)) => None,
        Some(Value::Document(document)) => Some(document.get(&part.name)),
        _ => Some(None),
    })
}

fn include<'a>(value: Option<Value<'a>>, summary: &mut Summary<'a>) -> Option<()> {
    match value {
        None | Some(Value::Null) => summary.has_nulls = true,
        Some(Value::Array(_) | Value::Undefined) => return None,
        Some(value) => widen((value, value), summary),
    }
    Some(())
}

#[inline]
fn widen<'a>((least, greatest): (Value<'a>, Value<'a>), summary: &mut Summary<'a>) {
    summary.bounds = Some(summary.bounds.map_or((least, greatest), |(low, high)| {
        (std::cmp::min_by(low, least, order::compare), std::cmp::max_by(greatest, high, order::compare))
    }));
}
