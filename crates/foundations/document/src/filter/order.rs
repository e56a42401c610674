//! The order in which the conditions of a conjunction are evaluated: by their kind, then by their path.
//!
//! It is that of MongoDB, where clients can notice it: the positional `$` refers to the array index of the condition that
//! was evaluated last, and an `$expr` that would fail is not evaluated if another condition does not hold.

use super::{Node, Predicate};
use crate::path::Path;

/// Sorts the conditions. Those of one kind on one path keep their order.
pub(super) fn sort(nodes: &mut [Node]) {
    nodes.sort_by(|a, b| rank(a).cmp(&rank(b)).then_with(|| path(a).cmp(&path(b))));
}

/// Moves the branches with scripts to the end, so that the others can spare them a document.
pub(super) fn scripts_last(mut branches: Vec<Node>) -> Vec<Node> {
    branches.sort_by_key(super::fields::has_script);
    branches
}

fn path(node: &Node) -> Option<&Path> {
    match node {
        Node::Field { path, .. } => Some(path),
        _ => None,
    }
}

fn rank(node: &Node) -> u8 {
    match node {
        Node::And(_) => 0,
        Node::Or(_) => 1,
        Node::Field { predicate, .. } => rank_of_predicate(predicate),
        Node::Nor(_) => 18,
        Node::Expr(_) => 21,
        Node::False => 22,
        Node::True => 23,
        Node::Text(_) => 25,
        Node::Sample(_) => 26,
        Node::Schema(_) => 27,
    }
}

fn rank_of_predicate(predicate: &Predicate) -> u8 {
    match predicate {
        Predicate::ElemMatchDocument(_) => 2,
        Predicate::ElemMatchValue(_) => 3,
        Predicate::Size(_) => 4,
        Predicate::Eq(_) => 5,
        // It stands for conditions that are all of one kind.
        Predicate::All(inner) => inner.first().map_or(22, rank_of_predicate),
        Predicate::Lte(_) => 6,
        Predicate::Lt(_) => 7,
        Predicate::Gt(_) => 8,
        Predicate::Gte(_) => 9,
        Predicate::Regex(_) => 10,
        Predicate::Mod(_) => 11,
        Predicate::Exists(true) => 12,
        // A list with one value is an equality.
        Predicate::In(list) if list.values().len() == 1 && list.regexes().is_empty() => 5,
        Predicate::In(_) => 13,
        Predicate::Bits { .. } => 14,
        Predicate::Ne(_) | Predicate::Not(_) | Predicate::Exists(false) => 17,
        Predicate::Type(_) => 19,
        Predicate::Geo(_) => 20,
        Predicate::Near(_) => 24,
    }
}
