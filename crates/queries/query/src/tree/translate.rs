//! Translates a filter on the results of a stage into one on its input, for `filters`.
//!
//! Always holds: the translation keeps every row that contributes to a matching result. Only conditions on paths, comparisons of a path
//! with a literal in `$expr`, and their logical combinations are translated, because these cannot fail.

use std::collections::BTreeSet;

use bson::{Binary, Bson, Document, doc};
use document::expression::Expression;
use document::filter::is_operator_document;
use document::path::{Path, parse_field_path};
use document::pipeline::{Group, RouterStage, Stage};
use document::{Collation, DocRef, Value, Variables};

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
    /// Whether it is a [`Comparison`], whose operand is `value`.
    is_expression: bool,
}

/// `{$expr: {$gt: ["$path", {$literal: operand}]}}`, or the same with another operator of order.
struct Comparison<'d> {
    operator: &'d str,
    path: &'d str,
    operand: &'d Bson,
}

impl<'d> Comparison<'d> {
    /// Reads the argument of a valid `$expr`.
    fn of(expression: &'d Bson) -> Option<Comparison<'d>> {
        let (operator, operands) = expression.as_document()?.iter().next()?;
        let [Bson::String(field), Bson::Document(literal)] = operands.as_array()?.as_slice() else {
            return None;
        };
        let path = field.strip_prefix('$').filter(|path| !path.starts_with('$'))?;
        let comparison = Comparison { operator, path, operand: literal.get("$literal")? };
        matches!(comparison.operator, "$gt" | "$gte" | "$lt" | "$lte").then_some(comparison)
    }

    fn filter(&self) -> Document {
        let Comparison { operator, path, operand } = *self;
        doc! { "$expr": { operator: [format!("${path}"), { "$literal": operand.clone() }] } }
    }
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
            "$expr" => found.extend([split(Comparison::of(value)?.path).0.to_owned()]),
            _ if name.starts_with('$') => return None,
            _ => found.extend(name.split('.').next().map(str::to_owned)),
        }
    }
    Some(found)
}

/// The conditions on paths that a filter with expressions implies. `None` if there are none.
pub(super) fn without_expressions(filter: &Document, variables: &Variables) -> Option<Document> {
    let of_condition = |(name, value): (&String, &Bson)| match name.as_str() {
        // A copy of the variables counts the memory of the expression only while that exists.
        "$expr" => of_expression(&Expression::parse(&Value::from(value), &variables.clone()).ok()?),
        "$and" | "$or" => {
            let branches = value.as_array()?.iter();
            combined(name, branches.map(|branch| without_expressions(branch.as_document()?, variables)))
        }
        _ => Some(doc! { name: value.clone() }).filter(|condition| fields(condition).is_some()),
    };
    combined("$and", filter.iter().map(of_condition))
}

fn of_expression(expression: &Expression) -> Option<Document> {
    for name in ["$and", "$or"] {
        if let Some(operands) = expression.operands_of(name) {
            return combined(name, operands.iter().flatten().map(of_expression));
        }
    }
    if let Some(range) = expression.ranges().pop() {
        let operator = match (range.is_above, range.is_inclusive) {
            (true, false) => "$gt",
            (true, true) => "$gte",
            (false, false) => "$lt",
            (false, true) => "$lte",
        };
        let path = range.path.to_string();
        return Some(Comparison { operator, path: &path, operand: range.value }.filter());
    }
    let equality = expression.equalities().pop()?;
    let (path, values) = (equality.path.to_string(), Vec::from_iter(equality.values.into_iter().cloned()));
    Some(doc! { path: { "$in": values } })
}

/// A logical operator whose branches may be unknown. Only an `$and` still says something without those.
fn combined(name: &str, branches: impl Iterator<Item = Option<Document>>) -> Option<Document> {
    let mut known =
        branches.filter(|branch| branch.is_some() || name != "$and").collect::<Option<Vec<_>>>()?;
    if known.len() > 1 || name == "$nor" { Some(doc! { name: known }) } else { known.pop() }
}

/// The filter before a stage. `None` if there is none.
pub(super) fn before(stage: &Stage, filter: &Document, collation: &Collation) -> Option<Earlier> {
    let mut is_renamed = true;
    let mut rename = |leaf: Leaf<'_>| {
        let (first, rest) = split(leaf.path);
        if let Stage::Project(projection) | Stage::AddFields(projection) = stage
            && let Some(source) = projection.source_of(first)
        {
            return Some(format!("{source}{rest}"));
        }
        is_renamed = false;
        match stage {
            Stage::Group(group) if first == "_id" => before_group(group, rest, leaf, collation),
            _ => passes(stage, leaf).then(|| leaf.path.to_owned()),
        }
    };
    let Some(earlier) = renamed(filter, false, &mut rename) else { return unless_in_arrays(stage, filter) };
    Some(Earlier { is_exact: earlier.is_exact && is_renamed, ..earlier })
}

/// A projection changes the result of a condition on a path that it keeps only if there is an array on that path. So the filter holds
/// before it, or one of the paths gives an array. An index without arrays has bounds for both.
fn unless_in_arrays(stage: &Stage, filter: &Document) -> Option<Earlier> {
    let (Stage::Project(projection) | Stage::AddFields(projection)) = stage else { return None };
    let mut changed = BTreeSet::new();
    let kept = renamed(filter, false, &mut |leaf| {
        if !passes(stage, leaf) {
            parse_field_path(leaf.path)
                .ok()
                .filter(|path| !has_position(path) && projection.keeps_path(path))?;
            changed.insert(leaf.path.to_owned());
        }
        Some(leaf.path.to_owned())
    })?;
    // In the order of all types, arrays lie between these.
    let ends = [
        ("$gt", Bson::Document(Document::new())),
        ("$lt", Bson::Binary(Binary { subtype: 0.into(), bytes: Vec::new() })),
    ];
    let mut branches = vec![kept.filter];
    for path in &changed {
        let both: Vec<Document> =
            ends.iter().map(|(operator, operand)| Comparison { operator, path, operand }.filter()).collect();
        branches.push(doc! { "$and": both });
    }
    Some(Earlier { filter: doc! { "$or": branches }, is_exact: false })
}

/// What a filter requires of the document at a path.
pub(super) fn within(path: &Path, filter: &Document) -> Option<Document> {
    let prefix = format!("{path}.");
    Some(renamed(filter, false, &mut |leaf| leaf.path.strip_prefix(&prefix).map(str::to_owned))?.filter)
}

/// The filter with other paths, and without the conditions that have no translation. `None` if nothing is left.
fn renamed(
    filter: &Document,
    is_negated: bool,
    rename: &mut dyn FnMut(Leaf<'_>) -> Option<String>,
) -> Option<Earlier> {
    let (mut all, mut is_exact) = (Vec::new(), true);
    let is_valid = |path: &String| !path.starts_with('$') && Path::parse_bounded(path).is_ok();
    for (name, value) in filter {
        all.push(match name.as_str() {
            "$and" | "$or" | "$nor" => {
                let mut branches = Vec::new();
                for branch in value.as_array()? {
                    let branch = renamed(branch.as_document()?, is_negated || name == "$nor", rename);
                    is_exact &= branch.as_ref().is_some_and(|branch| branch.is_exact);
                    branches.push(branch.map(|branch| branch.filter));
                }
                combined(name, branches.into_iter())
            }
            "$expr" => Comparison::of(value).and_then(|Comparison { operator, path, operand }| {
                let path = rename(Leaf { path, value: operand, is_negated, is_expression: true })
                    .filter(is_valid)?;
                Some(Comparison { operator, path: &path, operand }.filter())
            }),
            _ if name.starts_with('$') => None,
            _ => rename(Leaf { path: name, value, is_negated, is_expression: false })
                .filter(is_valid)
                .map(|path| doc! { path: value.clone() }),
        });
    }
    is_exact &= all.iter().all(Option::is_some);
    // The negation of fewer conditions would remove more rows.
    if is_negated && !is_exact {
        return None;
    }
    // Two fields may be copies of the same one.
    let merged: Document = all.iter().flatten().flat_map(Document::clone).collect();
    let has_all =
        !merged.is_empty() && merged.len() == all.iter().flatten().map(Document::len).sum::<usize>();
    Some(Earlier { filter: if has_all { merged } else { combined("$and", all.into_iter())? }, is_exact })
}

/// The first part of a path, and the rest with its dot.
fn split(path: &str) -> (&str, &str) {
    path.split_at(path.find('.').unwrap_or(path.len()))
}

fn has_position(path: &Path) -> bool {
    path.parts().iter().any(|part| part.index.is_some())
}

/// Whether a condition that holds after a stage held before it, although the stage may change other fields of the same documents.
fn passes(stage: &Stage, leaf: Leaf<'_>) -> bool {
    let path = Path::parse(leaf.path);
    let is_apart =
        |changed: &Path| !has_position(&path) && !changed.conflicts_with(&path) && !has_position(changed);
    // To set a field replaces the arrays above it, with their values.
    let survives = |set: &Path| set.first() != path.first() || (is_apart(set) && leaf.needs_scalar());
    match stage {
        Stage::Project(projection) | Stage::AddFields(projection) => {
            // A computed field turns the scalars of an array into documents, which lack the path.
            let adds_documents = projection.computed_below().any(|field| field == path.first());
            !has_position(&path)
                && projection.keeps_path(&path)
                && (!adds_documents || leaf.is_expression || ignores_absence(leaf.value))
        }
        Stage::Unwind(unwind) => survives(&unwind.path) && unwind.index_field.iter().all(survives),
        Stage::Router(RouterStage::Lookup(lookup)) => survives(&lookup.as_field),
        _ => false,
    }
}

/// Whether a condition depends only on the values at its path, and not on how many documents in an array lack the field.
fn ignores_absence(condition: &Bson) -> bool {
    let Some(operators) = operators(condition) else { return !matches_absent(condition) };
    operators.iter().all(|(name, operand)| match (name.as_str(), operand) {
        ("$eq" | "$ne" | "$gt" | "$gte" | "$lt" | "$lte", _) => !matches_absent(operand),
        ("$in" | "$nin" | "$all", Bson::Array(values)) => values.iter().all(ignores_absence),
        ("$not", _) => ignores_absence(operand),
        ("$exists" | "$type" | "$size" | "$elemMatch" | "$regex" | "$options", _) => true,
        _ => false,
    })
}

/// Whether a comparison with this value may hold for a missing field.
fn matches_absent(operand: &Bson) -> bool {
    matches!(operand, Bson::Null | Bson::Undefined | Bson::MinKey | Bson::MaxKey)
}

/// The path of the input that has the part `rest` of a group's key.
fn before_group(group: &Group, rest: &str, leaf: Leaf<'_>, collation: &Collation) -> Option<String> {
    if group.buckets.is_some() || leaf.is_expression || !treats_equals_alike(leaf.value, collation) {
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
        let is_scalar =
            |value: &Bson| !matches_absent(value) && !matches!(value, Bson::Array(_) | Bson::Document(_));
        let is_positive = |(name, operand): (&String, &Bson)| match (name.as_str(), operand) {
            ("$eq" | "$gt" | "$gte" | "$lt" | "$lte" | "$regex" | "$options", _) => is_scalar(operand),
            ("$in" | "$all", Bson::Array(values)) => values.iter().all(is_scalar),
            _ => false,
        };
        !self.is_negated
            && !self.is_expression
            && operators(self.value).map_or(is_scalar(self.value), |all| all.iter().all(is_positive))
    }
}
