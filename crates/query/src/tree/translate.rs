//! Translates a filter on the results of a stage into one on its input, for `filters`.
//!
//! Always holds: the translation keeps every row that contributes to a matching result. Only conditions on paths and their logical
//! combinations are translated, because these cannot fail.

use std::collections::BTreeSet;

use bson::{Bson, Document};
use document::filter::is_operator_document;
use document::path::Path;
use document::pipeline::{Group, RouterStage, Stage};
use document::{Collation, DocRef};

/// A filter on the input of a stage.
pub(super) struct Earlier {
    pub(super) filter: Document,
    /// Whether it removes all rows that the original removes.
    pub(super) is_exact: bool,
}

/// A condition on a path.
#[derive(Clone, Copy)]
struct Leaf<'d> {
    path: &'d str,
    value: &'d Bson,
    /// Whether it is inside a `$nor`.
    is_negated: bool,
}

/// The top-level fields of a filter. `None` if it has more than conditions on paths.
pub(super) fn fields(filter: &Document) -> Option<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for (name, value) in filter {
        match name.as_str() {
            "$and" | "$or" | "$nor" => {
                for branch in value.as_array()? {
                    found.extend(fields(branch.as_document()?)?);
                }
            }
            "$comment" | "$alwaysTrue" | "$alwaysFalse" => {}
            _ if name.starts_with('$') => return None,
            _ => found.extend(name.split('.').next().map(str::to_owned)),
        }
    }
    Some(found)
}

/// The filter before a stage. `None` if there is none.
pub(super) fn before(stage: &Stage, filter: &Document, collation: &Collation) -> Option<Earlier> {
    let (mut is_exact, mut has_leaves) = (true, false);
    let filter = renamed(filter, false, &mut |leaf| {
        has_leaves = true;
        let (first, rest) = split(leaf.path);
        if let Stage::Project(projection) | Stage::AddFields(projection) = stage
            && let Some(source) = projection.source_of(first)
        {
            return Some(format!("{source}{rest}"));
        }
        is_exact = false;
        match stage {
            Stage::Group(group) if first == "_id" => before_group(group, rest, leaf, collation),
            _ => (leaf.needs_scalar() && adds_no_value(stage, &Path::parse(leaf.path)))
                .then(|| leaf.path.to_owned()),
        }
    })?;
    has_leaves.then_some(Earlier { filter, is_exact })
}

/// The filter for the document at a path, if it is only about the fields of this document.
pub(super) fn within(path: &Path, filter: &Document) -> Option<Document> {
    let prefix = format!("{path}.");
    renamed(filter, false, &mut |leaf| leaf.path.strip_prefix(&prefix).map(str::to_owned))
}

/// The filter with other paths. `None` if one of them has no translation.
fn renamed(
    filter: &Document,
    is_negated: bool,
    rename: &mut dyn FnMut(Leaf<'_>) -> Option<String>,
) -> Option<Document> {
    let mut translated = Document::new();
    for (name, value) in filter {
        let replaced = match name.as_str() {
            "$and" | "$or" | "$nor" => {
                let mut branches = Vec::new();
                for branch in value.as_array()? {
                    branches.push(renamed(branch.as_document()?, is_negated || name == "$nor", rename)?);
                }
                translated.insert(name, branches)
            }
            _ if name.starts_with('$') => return None,
            _ => {
                let path = rename(Leaf { path: name, value, is_negated })?;
                if path.starts_with('$') || Path::parse_bounded(&path).is_err() {
                    return None;
                }
                translated.insert(path, value.clone())
            }
        };
        // Two fields may be copies of the same one.
        if replaced.is_some() {
            return None;
        }
    }
    Some(translated)
}

/// The first part of a path, and the rest with its dot.
fn split(path: &str) -> (&str, &str) {
    path.split_at(path.find('.').unwrap_or(path.len()))
}

fn has_position(path: &Path) -> bool {
    path.parts().iter().any(|part| part.index.is_some())
}

/// Whether each value at a path after the stage was there before. The stage may change other fields of the same documents.
fn adds_no_value(stage: &Stage, path: &Path) -> bool {
    let is_apart = |changed: &Path| !changed.conflicts_with(path) && !has_position(changed);
    !has_position(path)
        && match stage {
            Stage::Project(projection) | Stage::AddFields(projection) => projection.keeps_path(path),
            Stage::Unwind(unwind) => is_apart(&unwind.path) && unwind.index_field.iter().all(is_apart),
            Stage::Router(RouterStage::Lookup(lookup)) => is_apart(&lookup.as_field),
            _ => false,
        }
}

/// The path of the input that has the part `rest` of a group's key.
fn before_group(group: &Group, rest: &str, leaf: Leaf<'_>, collation: &Collation) -> Option<String> {
    if group.buckets.is_some() || !treats_equals_alike(leaf.value, collation) {
        return None;
    }
    let (source, rest) = match group.id.as_object() {
        Some(parts) => {
            let (name, rest) = split(rest.strip_prefix('.')?);
            (parts.iter().find(|(part, _)| part == name)?.1.as_field_path()?, rest)
        }
        None => (group.id.as_field_path()?, rest),
    };
    // An expression collects the values in the arrays on its path into a new array, which a filter does not see.
    let is_implied =
        source.parts().len() == 1 || (rest.is_empty() && leaf.needs_scalar() && !has_position(source));
    is_implied.then(|| format!("{source}{rest}"))
}

/// Whether a condition has one result for all values of a group. `$type` tells 1 from 1.0, `$exists` null from a missing field, and a
/// regular expression ignores the collation.
fn treats_equals_alike(condition: &Bson, collation: &Collation) -> bool {
    let Some(operators) = operators(condition) else {
        return collation.is_simple() || !matches!(condition, Bson::RegularExpression(_));
    };
    operators.iter().all(|(name, operand)| match (name.as_str(), operand) {
        ("$eq" | "$ne" | "$gt" | "$gte" | "$lt" | "$lte" | "$size", _) => true,
        ("$in" | "$nin" | "$all", Bson::Array(values)) => {
            values.iter().all(|value| treats_equals_alike(value, collation))
        }
        ("$not", _) => treats_equals_alike(operand, collation),
        ("$regex" | "$options", _) => collation.is_simple(),
        _ => false,
    })
}

fn operators(condition: &Bson) -> Option<&Document> {
    condition.as_document().filter(|document| is_operator_document(DocRef::Tree(document)))
}

impl Leaf<'_> {
    /// Whether only a scalar at the path can satisfy it, so that further values or another shape of the arrays never make it fail.
    fn needs_scalar(&self) -> bool {
        let is_scalar = |value: &Bson| {
            !matches!(
                value,
                Bson::Null
                    | Bson::Undefined
                    | Bson::MinKey
                    | Bson::MaxKey
                    | Bson::Array(_)
                    | Bson::Document(_)
            )
        };
        let is_positive = |(name, operand): (&String, &Bson)| match (name.as_str(), operand) {
            ("$eq" | "$gt" | "$gte" | "$lt" | "$lte" | "$regex" | "$options", _) => is_scalar(operand),
            ("$in" | "$all", Bson::Array(values)) => values.iter().all(is_scalar),
            _ => false,
        };
        !self.is_negated
            && operators(self.value).map_or(is_scalar(self.value), |all| all.iter().all(is_positive))
    }
}
