//! Decides a filter for a whole block of rows, by the least and the greatest value at each path.
//!
//! Invariant: a decision is that of `matching` for each row, and hides no error of an expression.

use std::cmp::Ordering;

use bson::Bson;

use super::fields::has_expression;
use super::{Comparison, Filter, Node, Predicate};
use crate::collation::Collation;
use crate::number::Number;
use crate::order::type_rank;
use crate::path::Path;
use crate::value::Value;

/// A longer `$in` with several types decides nothing, because each block would compare all of its values.
const MIXED_VALUES_MAX: usize = 256;

/// What the rows of a block have at a path. An array on the path or at its end stands for its elements.
#[derive(Clone, Copy, Debug)]
pub struct Summary<'a> {
    /// No value other than null lies outside of these two, in the order of BSON without a collation, in which NaN is the least
    /// number. `None` if there are no such values.
    pub bounds: Option<(Value<'a>, Value<'a>)>,
    /// Whether a value may be null or missing.
    pub has_nulls: bool,
    /// Whether there may be an array on the path or at its end.
    pub has_arrays: bool,
}

/// The summary of a path, if it is known.
type Summaries<'f, 'a> = &'f dyn Fn(&Path) -> Option<Summary<'a>>;

impl Filter {
    /// Whether all rows of a block match, or none does. `None` if the summaries do not tell.
    pub fn decide<'a>(&self, summaries: &dyn Fn(&Path) -> Option<Summary<'a>>) -> Option<bool> {
        decide(&self.root, summaries, &self.collation)
    }
}

fn decide(node: &Node, summaries: Summaries<'_, '_>, collation: &Collation) -> Option<bool> {
    let connect = |decisive, nodes: &[Node]| {
        let safe = nodes.iter().take_while(|node| !has_expression(node)).count();
        let verdicts = nodes[..safe].iter().map(|node| decide(node, summaries, collation));
        connect(decisive, verdicts.chain((safe < nodes.len()).then_some(None)))
    };
    match node {
        Node::True => Some(true),
        Node::False => Some(false),
        Node::And(nodes) => connect(false, nodes),
        Node::Or(nodes) => connect(true, nodes),
        Node::Nor(nodes) => connect(true, nodes).map(|any| !any),
        Node::Field { path, .. } if path.parts().iter().skip(1).any(|part| part.index.is_some()) => None,
        Node::Field { path, predicate } => summaries(path)?.decide(predicate, collation),
        Node::Expr(_) | Node::Schema(_) | Node::Text(_) | Node::Sample(_) => None,
    }
}

/// "And" if `decisive` is false, and otherwise "or", where `None` is unknown.
fn connect(decisive: bool, verdicts: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(!decisive);
    for verdict in verdicts {
        if verdict == Some(decisive) {
            return verdict;
        }
        result = result.and(verdict);
    }
    result
}

impl Summary<'_> {
    fn decide(&self, predicate: &Predicate, collation: &Collation) -> Option<bool> {
        let equals = |operand| self.compare(Comparison::Eq, operand, collation);
        let all = |inner: &[Predicate]| connect(false, inner.iter().map(|one| self.decide(one, collation)));
        match predicate {
            Predicate::Ne(operand) => equals(operand).map(|is_equal| !is_equal),
            Predicate::In(list) if list.regexes().is_empty() => match list.values() {
                // Of sorted values of one type, the first that reaches the bounds decides. The very first may be NaN.
                values @ [first, .., last] if type_rank(&first.into()) == type_rank(&last.into()) => {
                    let is_below = |value: &Bson| {
                        self.bounds.is_some_and(|(least, _)| collation.compare(&value.into(), &least).is_lt())
                    };
                    let nearest = values.get(values.partition_point(is_below)).unwrap_or(last);
                    connect(true, [first, nearest].into_iter().map(equals))
                }
                values if values.len() <= MIXED_VALUES_MAX => connect(true, values.iter().map(equals)),
                _ => None,
            },
            Predicate::All(inner) if !inner.is_empty() => all(inner),
            Predicate::Not(inner) => all(inner).map(|holds| !holds),
            Predicate::Exists(wanted) => self.is_plain().then_some(*wanted),
            _ => {
                let (comparison, operand) = predicate.as_comparison()?;
                self.compare(comparison, operand, collation)
            }
        }
    }

    /// Whether each row has exactly one value within the bounds.
    fn is_plain(&self) -> bool {
        !self.has_nulls && !self.has_arrays
    }

    fn compare(&self, comparison: Comparison, operand: &Bson, collation: &Collation) -> Option<bool> {
        let (operand, simple) = (Value::from(operand), Collation::simple());
        let is_nan = |value: &Value<'_>| Number::of(value).is_some_and(Number::is_nan);
        match operand {
            Value::Null => return self.is_plain().then_some(false),
            Value::String(_) if collation.is_simple() => {}
            Value::DateTime(_) | Value::Boolean(_) | Value::ObjectId(_) | Value::Timestamp(_) => {}
            _ if operand.is_number() && !is_nan(&operand) => {}
            _ => return None,
        }
        let Some((least, greatest)) = self.bounds else { return Some(false) };
        let (ranks, rank) = (type_rank(&least)..=type_rank(&greatest), type_rank(&operand));
        let possible = simple.compare(&least, &operand)..=simple.compare(&greatest, &operand);
        let mut accepted = [Ordering::Less, Ordering::Equal, Ordering::Greater]
            .into_iter()
            .filter(|order| possible.contains(order))
            .map(|order| comparison.accepts(order));
        if !ranks.contains(&rank) || !accepted.clone().any(|accepts| accepts) {
            return Some(false);
        }
        let is_comparable = self.is_plain() && ranks == (rank..=rank) && !is_nan(&least);
        (is_comparable && accepted.all(|accepts| accepts)).then_some(true)
    }
}
