//! Rewrites a filter so that the planner sees its conditions: negations move down to the paths, and the alternatives within `$expr`
//! and `$elemMatch` become an `$or`.
//!
//! Always holds: the normal form matches the same documents as the filter. It is only planned, never evaluated, so it changes neither
//! errors nor the positional `$`. Positions of reads number its conditions, so a change of it needs a new cluster version.

use std::borrow::Cow;

use document::Collation;
use document::expression::Expression;
use document::filter::{InList, Node, Predicate};
use document::path::Path;

/// The longest list that is negated. Each negation divides the bounds of all earlier ones.
const NEGATED_MAX: usize = 64;

/// The normal form of a filter. Most filters have it already, and are not copied.
pub fn normalized<'f>(root: &'f Node, collation: &Collation) -> Cow<'f, Node> {
    if is_normal(root) { Cow::Borrowed(root) } else { Cow::Owned(rewritten(root, collation)) }
}

fn is_normal(node: &Node) -> bool {
    match node {
        Node::And(nodes) => nodes.iter().all(is_normal),
        Node::Or(nodes) => nodes.iter().all(|node| !matches!(node, Node::Or(_)) && is_normal(node)),
        Node::Nor(_) | Node::False => false,
        Node::Field { predicate: Predicate::Not(inner), .. } => {
            matches!(&inner[..], [only] if !has_opposite(only))
        }
        Node::Field { predicate: Predicate::ElemMatchDocument(inner), .. } => ors(inner).next().is_none(),
        Node::Field { predicate, .. } => !matches_nothing(predicate),
        Node::Expr(expression) => !has_alternatives(expression),
        _ => true,
    }
}

fn rewritten(node: &Node, collation: &Collation) -> Node {
    match node {
        Node::And(nodes) => all(nodes.iter().map(|node| rewritten(node, collation))),
        Node::Or(nodes) => any(nodes.iter().map(|node| rewritten(node, collation))),
        Node::Nor(nodes) if nodes.len() <= NEGATED_MAX => {
            all(nodes.iter().map(|node| negated(node, collation)))
        }
        Node::Field { path, predicate } => of_predicate(path, predicate),
        Node::Expr(expression) if has_alternatives(expression) => of_expression(expression, collation),
        other => other.clone(),
    }
}

fn negated(node: &Node, collation: &Collation) -> Node {
    match node {
        Node::True => Node::False,
        Node::False => Node::True,
        Node::And(nodes) if nodes.len() <= NEGATED_MAX => {
            any(nodes.iter().map(|node| negated(node, collation)))
        }
        Node::Or(nodes) if nodes.len() <= NEGATED_MAX => {
            all(nodes.iter().map(|node| negated(node, collation)))
        }
        Node::Nor(nodes) => any(nodes.iter().map(|node| rewritten(node, collation))),
        Node::Field { path, predicate } => of_negation(path, predicate),
        other => Node::Nor(vec![other.clone()]),
    }
}

fn of_predicate(path: &Path, predicate: &Predicate) -> Node {
    match predicate {
        Predicate::Not(inner) => any(inner.iter().map(|inner| of_negation(path, inner))),
        Predicate::ElemMatchDocument(inner) => {
            let of_branch =
                |branch: &Node| field(path, Predicate::ElemMatchDocument(Box::new(branch.clone())));
            let implied = ors(inner).map(|branches| any(branches.iter().map(of_branch)));
            all(implied.chain([field(path, predicate.clone())]))
        }
        _ if matches_nothing(predicate) => Node::False,
        _ => field(path, predicate.clone()),
    }
}

fn of_negation(path: &Path, predicate: &Predicate) -> Node {
    match predicate {
        Predicate::Ne(value) => field(path, Predicate::Eq(value.clone())),
        Predicate::Not(inner) => all(inner.iter().map(|inner| of_predicate(path, inner))),
        Predicate::Exists(present) => field(path, Predicate::Exists(!present)),
        other => field(path, Predicate::Not(vec![other.clone()])),
    }
}

/// Whether the negation of a predicate can be written without `$not`.
fn has_opposite(predicate: &Predicate) -> bool {
    matches!(predicate, Predicate::Ne(_) | Predicate::Not(_) | Predicate::Exists(_))
}

fn matches_nothing(predicate: &Predicate) -> bool {
    match predicate {
        Predicate::In(list) => list.values().is_empty() && list.regexes().is_empty(),
        Predicate::All(inner) => inner.is_empty(),
        _ => false,
    }
}

/// The branches of each `$or` that a node requires.
fn ors(node: &Node) -> impl Iterator<Item = &[Node]> {
    let required = match node {
        Node::And(nodes) => nodes.as_slice(),
        other => std::slice::from_ref(other),
    };
    required.iter().filter_map(|node| match node {
        Node::Or(branches) => Some(branches.as_slice()),
        _ => None,
    })
}

/// Whether an expression requires an `$or` that is more than a list of values, which the parser of filters has found already.
fn has_alternatives(expression: &Expression) -> bool {
    match (expression.operands_of("$and"), expression.operands_of("$or")) {
        (Some(operands), _) => operands.iter().flatten().any(has_alternatives),
        (_, Some(operands)) => {
            operands.iter().flatten().any(|operand| operand.operands_of("$and").is_some())
                || expression.equalities().is_empty()
        }
        _ => false,
    }
}

fn of_expression(expression: &Expression, collation: &Collation) -> Node {
    let of_operand = |operand: &Expression| of_expression(operand, collation);
    match (expression.operands_of("$and"), expression.operands_of("$or")) {
        (Some(operands), _) => all(operands.iter().flatten().map(of_operand)),
        (_, Some(operands)) => any(operands.iter().flatten().map(of_operand)),
        _ => {
            let implied = expression.equalities().into_iter().map(|equality| {
                let values = equality.values.into_iter().cloned().collect();
                field(equality.path, Predicate::In(InList::new(values, Vec::new(), collation)))
            });
            all(implied.chain([Node::Expr(Box::new(expression.clone()))]))
        }
    }
}

fn field(path: &Path, predicate: Predicate) -> Node {
    Node::Field { path: path.clone(), predicate }
}

fn all(nodes: impl Iterator<Item = Node>) -> Node {
    let mut flat = Vec::new();
    for node in nodes {
        match node {
            Node::True => {}
            Node::False => return Node::False,
            Node::And(inner) => flat.extend(inner),
            other => flat.push(other),
        }
    }
    if flat.len() > 1 { Node::And(flat) } else { flat.pop().unwrap_or(Node::True) }
}

fn any(nodes: impl Iterator<Item = Node>) -> Node {
    let mut flat = Vec::new();
    for node in nodes {
        match node {
            Node::False => {}
            Node::Or(inner) => flat.extend(inner),
            other => flat.push(other),
        }
    }
    if flat.len() > 1 { Node::Or(flat) } else { flat.pop().unwrap_or(Node::False) }
}
