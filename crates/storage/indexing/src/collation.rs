//! Collations and indexes: which bounds and which order an index provides for a read that may compare strings otherwise.
//!
//! The keys of an index with a collation have sort keys in place of strings (`Collation::sort_value`). Always holds: bounds
//! with strings are used only if the index has the collation of the read. Other values compare the same everywhere.

use bson::Bson;
use document::collation::contains_text;
use document::filter::{Filter, InList, Node, Predicate};
use document::order::type_rank;
use document::{Collation, Value};

use crate::bounds::{Bounds, Interval};

/// The bounds of a read's predicate in an index. `None` if the index cannot exclude any value.
pub fn bounds(predicate: &Predicate, read: &Collation, index: &Collation) -> Option<Bounds> {
    if read.is_simple() && index.is_simple() {
        return Bounds::of(predicate);
    }
    let key = |value: &Bson| (!differs(value, read, index)).then(|| index.sort_value(value));
    let translated = match predicate {
        Predicate::Eq(value) => Predicate::Eq(key(value)?),
        Predicate::Gt(value) => Predicate::Gt(key(value)?),
        Predicate::Gte(value) => Predicate::Gte(key(value)?),
        Predicate::Lt(value) => Predicate::Lt(key(value)?),
        Predicate::Lte(value) => Predicate::Lte(key(value)?),
        Predicate::In(list) if index.is_simple() || list.regexes().is_empty() => {
            let values = list.values().iter().map(key).collect::<Option<_>>()?;
            Predicate::In(InList::new(values, list.regexes().to_vec(), Collation::simple()))
        }
        // The strings that a regular expression matches are not next to each other in the index.
        Predicate::In(_) | Predicate::Regex(_) if !index.is_simple() => return None,
        other => return Bounds::of(other),
    };
    Bounds::of(&translated)
}

/// Whether the bounds of a predicate are equivalent to it.
pub fn are_exact(predicate: &Predicate, read: &Collation, index: &Collation) -> bool {
    let is_same = |value: &Bson| !differs(value, read, index);
    Bounds::are_exact(predicate)
        && match predicate {
            Predicate::Eq(value)
            | Predicate::Gt(value)
            | Predicate::Gte(value)
            | Predicate::Lt(value)
            | Predicate::Lte(value) => is_same(value),
            Predicate::In(list) => list.values().iter().all(is_same),
            _ => true,
        }
}

/// The same for an equality with this value.
pub fn is_exact_value(value: &Bson, read: &Collation, index: &Collation) -> bool {
    crate::bounds::is_plain(value) && !differs(value, read, index)
}

/// Whether the filter of a partial index means the same in the read as in the index.
pub fn is_same_filter(filter: &Filter, read: &Collation, index: &Collation) -> bool {
    read == index || !has_text(filter.root())
}

/// Whether a condition may compare strings.
fn has_text(node: &Node) -> bool {
    match node {
        Node::True | Node::False | Node::Text(_) | Node::Sample(_) => false,
        Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => nodes.iter().any(has_text),
        Node::Field { predicate, .. } => match predicate {
            Predicate::Eq(value)
            | Predicate::Gt(value)
            | Predicate::Gte(value)
            | Predicate::Lt(value)
            | Predicate::Lte(value) => contains_text(value),
            Predicate::In(list) => list.values().iter().any(contains_text),
            other => !matches!(other, Predicate::Exists(_) | Predicate::Type(_)),
        },
        Node::Schema(_) | Node::Expr(_) => true,
    }
}

/// Whether an index with these bounds has its entries in the order of the read.
pub fn has_same_order(bounds: &[Bounds], read: &Collation, index: &Collation) -> bool {
    read == index || bounds.iter().all(|bounds| !bounds.0.iter().any(may_have_text))
}

/// Whether the value compares in another way in the index than in the read.
fn differs(value: &Bson, read: &Collation, index: &Collation) -> bool {
    (read.affects(value) || index.affects(value)) && read != index
}

/// Whether a value in the interval may be or contain a string.
fn may_have_text(interval: &Interval) -> bool {
    let rank = |value: &Bson| type_rank(&Value::from(value));
    let (text, array) = (rank(&Bson::String(String::new())), rank(&Bson::Array(Vec::new())));
    rank(&interval.low) <= array && rank(&interval.high) >= text
}
