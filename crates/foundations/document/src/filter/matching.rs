//! Matching: evaluates the tree of a filter for one document.
//!
//! `Filter::matches` and the array operators call it. It stops at the first value that determines the result.

use std::ops::ControlFlow;

use base::Result;
use bson::Bson;

use super::comparison::Comparison;
use super::{MatchDetails, Node, Predicate, array};
use crate::context::EvalContext;
use crate::path::{self, Leaf, Path};
use crate::value::{DocRef, Value};

/// `$all` scans the values for so many of its operands, at which most documents fail. If as many are left, they share one scan.
pub(super) const SCANNED_OPERANDS_MAX: usize = 16;

impl Node {
    /// Whether the document satisfies this condition. `details` is meaningful only when it does.
    pub(super) fn matches_with(
        &self,
        doc: DocRef<'_>,
        cx: &EvalContext,
        details: &mut MatchDetails,
    ) -> Result<bool> {
        match self {
            Node::True => Ok(true),
            Node::False => Ok(false),
            Node::Schema(schema) => schema.matches(doc, cx),
            Node::Expr(expression) => expression.is_true(doc, cx),
            Node::Field { path, predicate } => field_matches(Values::of(doc, path), predicate, cx, details),
            Node::And(nodes) => and_matches(nodes, doc, cx, details),
            // Conditions on one path are a single one for the positional `$`, as in MongoDB.
            Node::Or(nodes) if are_on_one_path(nodes) => {
                any(nodes, |node| node.matches_with(doc, cx, details))
            }
            Node::Or(nodes) => any(nodes, |node| node.matches(doc, cx)),
            Node::Nor(nodes) => Ok(!any(nodes, |node| node.matches(doc, cx))?),
            Node::Text(query) => Ok(query.score(doc, cx)?.is_some()),
            Node::Sample(rate) => Ok(cx.random.next_f64() < *rate),
        }
    }
}

fn are_on_one_path(nodes: &[Node]) -> bool {
    let Some(Node::Field { path: first, .. }) = nodes.first() else { return false };
    nodes.iter().all(|node| matches!(node, Node::Field { path, .. } if path == first))
}

/// The values that a predicate is tested on.
#[derive(Clone, Copy)]
enum Values<'a, 'p> {
    /// All values at the path.
    Path(DocRef<'a>, &'p Path),
    /// The value of a top-level field.
    Field(Option<Value<'a>>),
}

impl<'a, 'p> Values<'a, 'p> {
    fn of(doc: DocRef<'a>, path: &'p Path) -> Values<'a, 'p> {
        match path.parts() {
            [part] => Values::Field(doc.get(&part.name)),
            _ => Values::Path(doc, path),
        }
    }
}

/// Looks up a field once for all its consecutive conditions: `{a: {$gt: 1, $lt: 5}}` has two nodes.
fn and_matches(
    nodes: &[Node],
    doc: DocRef<'_>,
    cx: &EvalContext,
    details: &mut MatchDetails,
) -> Result<bool> {
    let mut last: Option<(&Path, Values<'_, '_>)> = None;
    all(nodes, |node| {
        let Node::Field { path, predicate } = node else {
            return node.matches_with(doc, cx, details);
        };
        let values = match last {
            Some((last_path, values)) if last_path == path => values,
            _ => Values::of(doc, path),
        };
        last = Some((path, values));
        field_matches(values, predicate, cx, details)
    })
}

/// Whether the predicate holds for the value at a path that leads through no array.
pub(super) fn leaf_matches(
    predicate: &Predicate,
    value: Option<&Value<'_>>,
    cx: &EvalContext,
) -> Result<bool> {
    field_matches(Values::Field(value.copied()), predicate, cx, &mut MatchDetails::default())
}

fn field_matches(
    values: Values<'_, '_>,
    predicate: &Predicate,
    cx: &EvalContext,
    details: &mut MatchDetails,
) -> Result<bool> {
    let mut ignored = MatchDetails::default();
    match predicate {
        Predicate::Ne(operand) => {
            let operand = Value::from(operand);
            let found = some_value(values, Leaf::Traverse, cx, &mut ignored, |value, _| {
                Ok(Comparison::Eq.holds(value, &operand, cx.collation()))
            })?;
            Ok(!found)
        }
        Predicate::Not(inner) => {
            Ok(!all(inner, |predicate| field_matches(values, predicate, cx, &mut ignored))?)
        }
        Predicate::Exists(wanted) => {
            let details = if *wanted { details } else { &mut ignored };
            let found = some_value(values, Leaf::Whole, cx, details, |value, _| Ok(value.is_some()))?;
            Ok(found == *wanted)
        }
        Predicate::All(inner) if inner.len() >= 2 * SCANNED_OPERANDS_MAX => {
            let (first, rest) = inner.split_at(SCANNED_OPERANDS_MAX);
            Ok(all(first, |predicate| field_matches(values, predicate, cx, details))?
                && all_in_one_scan(values, rest, cx, details)?)
        }
        Predicate::All(inner) => {
            let all = all(inner, |predicate| field_matches(values, predicate, cx, details))?;
            Ok(all && !inner.is_empty())
        }
        Predicate::Size(_) | Predicate::ElemMatchDocument(_) | Predicate::ElemMatchValue(_) => {
            some_value(values, Leaf::Whole, cx, details, |value, index| {
                let Some(Value::Array(elements)) = value else { return Ok(false) };
                let Some(inner_index) = array::matches(predicate, *elements, cx)? else { return Ok(false) };
                *index = index.or(inner_index);
                Ok(true)
            })
        }
        Predicate::Near(near) => {
            let mut least = f64::INFINITY;
            let mut is_located = false;
            some_value(values, Leaf::Whole, cx, &mut ignored, |value, _| {
                let nearest = value.map_or(Ok(None), |value| near.nearest_in(*value, cx))?;
                is_located |= nearest.is_some();
                least = nearest.map_or(least, |nearest| nearest.distance.min(least));
                Ok(false)
            })?;
            Ok(is_located && near.allows(least))
        }
        _ => some_value(values, Leaf::Traverse, cx, details, |value, _| value_matches(predicate, value, cx)),
    }
}

/// Whether all predicates hold. One scan finds the values that equal their operands, and only the other predicates scan again.
fn all_in_one_scan(
    values: Values<'_, '_>,
    predicates: &[Predicate],
    cx: &EvalContext,
    details: &mut MatchDetails,
) -> Result<bool> {
    let mut operands = Vec::new();
    for (position, predicate) in predicates.iter().enumerate() {
        // Null also matches a missing value.
        if let Predicate::Eq(operand) = predicate
            && !matches!(operand, Bson::Null)
        {
            cx.read(&Value::from(operand))?;
            operands.push((operand, position));
        }
    }
    let compare = |operand: &Bson, value: &Value<'_>| cx.collation().compare(&Value::from(operand), value);
    operands.sort_unstable_by(|a, b| compare(a.0, &Value::from(b.0)));
    // For each predicate, the array index of its first match.
    let mut found: Vec<Option<Option<u32>>> = vec![None; predicates.len()];
    some_value(values, Leaf::Traverse, cx, details, |value, index| {
        let Some(value) = value else { return Ok(false) };
        let first = operands.partition_point(|(operand, _)| compare(operand, value).is_lt());
        for (operand, position) in &operands[first..] {
            if found[*position].is_some() || compare(operand, value).is_ne() {
                break;
            }
            found[*position] = Some(*index);
        }
        Ok(false)
    })?;
    for (predicate, found) in predicates.iter().zip(found) {
        match found {
            Some(index) => details.array_index = index.or(details.array_index),
            None if field_matches(values, predicate, cx, details)? => {}
            None => return Ok(false),
        }
    }
    Ok(true)
}

/// Whether one of the values passes the test, which may refine the array index of its value.
fn some_value(
    values: Values<'_, '_>,
    leaf: Leaf,
    cx: &EvalContext,
    details: &mut MatchDetails,
    mut test: impl FnMut(Option<&Value<'_>>, &mut Option<u32>) -> Result<bool>,
) -> Result<bool> {
    let mut outcome = Ok(false);
    let mut visit = |value: Option<Value<'_>>, mut index: Option<u32>| {
        let accounted = value.as_ref().map_or_else(|| cx.step(1), |value| cx.touch(value));
        match accounted.and_then(|()| test(value.as_ref(), &mut index)) {
            Ok(false) => return ControlFlow::Continue(()),
            Ok(true) => {
                // A later condition that matches outside of arrays keeps the index of an earlier one.
                details.array_index = index.or(details.array_index);
                outcome = Ok(true);
            }
            Err(error) => outcome = Err(error),
        }
        ControlFlow::Break(())
    };
    let _ = match values {
        Values::Path(doc, path) => path::walk(doc, path.parts(), leaf, None, &mut visit),
        Values::Field(None) => visit(None, None),
        Values::Field(Some(value)) => path::at_leaf(value, leaf, None, &mut visit),
    };
    outcome
}

/// Whether a single value satisfies the predicate. An array counts as one value.
pub(super) fn value_matches(
    predicate: &Predicate,
    value: Option<&Value<'_>>,
    cx: &EvalContext,
) -> Result<bool> {
    let present = |test: &dyn Fn(&Value<'_>) -> bool| Ok(value.is_some_and(test));
    let holds = |comparison: Comparison, operand: &Bson| {
        comparison.holds(value, &Value::from(operand), cx.collation())
    };
    match predicate {
        Predicate::Eq(operand) => Ok(holds(Comparison::Eq, operand)),
        Predicate::Gt(operand) => Ok(holds(Comparison::Gt, operand)),
        Predicate::Gte(operand) => Ok(holds(Comparison::Gte, operand)),
        Predicate::Lt(operand) => Ok(holds(Comparison::Lt, operand)),
        Predicate::Lte(operand) => Ok(holds(Comparison::Lte, operand)),
        Predicate::Ne(operand) => Ok(!holds(Comparison::Eq, operand)),
        Predicate::In(list) => list.contains(value, cx),
        Predicate::Exists(wanted) => Ok(value.is_some() == *wanted),
        Predicate::Type(kinds) => present(&|value| kinds.contains(value)),
        Predicate::Regex(regex) => regex.matches(value, cx),
        Predicate::Mod(modulo) => present(&|value| modulo.matches(value)),
        Predicate::Bits { test, mask } => present(&|value| test.matches(mask, value)),
        Predicate::Geo(condition) => value.map_or(Ok(false), |value| condition.matches(value, cx)),
        // Only at the top level of a filter, where `field_matches` evaluates it.
        Predicate::Near(_) => Ok(false),
        Predicate::Not(inner) => Ok(!value_matches_all(inner, value, cx)?),
        Predicate::All(inner) => Ok(!inner.is_empty() && value_matches_all(inner, value, cx)?),
        Predicate::Size(_) | Predicate::ElemMatchDocument(_) | Predicate::ElemMatchValue(_) => match value {
            Some(Value::Array(elements)) => Ok(array::matches(predicate, *elements, cx)?.is_some()),
            _ => Ok(false),
        },
    }
}

pub(super) fn value_matches_all(
    predicates: &[Predicate],
    value: Option<&Value<'_>>,
    cx: &EvalContext,
) -> Result<bool> {
    all(predicates, |predicate| value_matches(predicate, value, cx))
}

fn all<'a, T>(items: &'a [T], mut test: impl FnMut(&'a T) -> Result<bool>) -> Result<bool> {
    for item in items {
        if !test(item)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn any<T>(items: &[T], mut test: impl FnMut(&T) -> Result<bool>) -> Result<bool> {
    for item in items {
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}
