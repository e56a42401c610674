//! What a filter reads, and how two filters are combined. Pipelines use it to filter as early as possible.

use std::collections::BTreeSet;

use bson::Bson;

use super::{Filter, Node, Predicate};
use crate::expression::Expression;
use crate::path::{Need, NeededPaths, Part};

impl Filter {
    /// The top-level fields that decide whether a document matches. `None` if the filter also depends on something else: the
    /// whole document, an index, or chance.
    pub fn top_level_fields(&self) -> Option<BTreeSet<String>> {
        let mut fields = BTreeSet::new();
        collect(&self.root, &mut fields).then_some(fields)
    }

    /// The filter for documents that match both. Only `self` may search.
    #[must_use]
    pub fn and(self, other: Filter) -> Filter {
        let root = super::parse::conjunction(vec![self.root, other.root]);
        Filter { root, collation: self.collation }
    }
}

impl NeededPaths {
    /// Adds the paths that a filter reads. `None` if it also depends on the whole document, an index, or chance.
    pub fn add_filter(&mut self, filter: &Filter) -> Option<()> {
        self.add_node(&filter.root)
    }

    fn add_node(&mut self, node: &Node) -> Option<()> {
        match node {
            Node::True | Node::False => Some(()),
            Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => {
                nodes.iter().try_for_each(|node| self.add_node(node))
            }
            Node::Field { path, predicate } => self.add_predicate(path.parts(), predicate),
            Node::Expr(expression) if !expression.is_random() => expression.add_needs(None, self),
            Node::Expr(_) | Node::Schema(_) | Node::Text(_) | Node::Sample(_) => None,
        }
    }

    fn add_predicate(&mut self, path: &[Part], predicate: &Predicate) -> Option<()> {
        match predicate {
            Predicate::Near(_) => return None,
            Predicate::All(inner) | Predicate::Not(inner) => {
                inner.iter().try_for_each(|one| self.add_predicate(path, one))?
            }
            Predicate::Exists(_) | Predicate::Size(_) | Predicate::Type(_) => self.add(path, Need::Shape),
            Predicate::Eq(Bson::Null) | Predicate::Ne(Bson::Null) => self.add(path, Need::Shape),
            Predicate::ElemMatchDocument(node) => {
                let mut below = NeededPaths::default();
                below.add_node(node)?;
                self.add_below(path, Some(&below));
            }
            _ => self.add(path, Need::Whole),
        }
        Some(())
    }
}

pub(super) fn has_expression(node: &Node) -> bool {
    any_expression(node, |_| true)
}

pub(super) fn has_script(node: &Node) -> bool {
    any_expression(node, Expression::has_script)
}

pub(super) fn any_expression(node: &Node, test: fn(&Expression) -> bool) -> bool {
    match node {
        Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => {
            nodes.iter().any(|node| any_expression(node, test))
        }
        other => matches!(other, Node::Expr(expression) if test(expression)),
    }
}

/// Returns false when the node depends on more than fields.
fn collect(node: &Node, fields: &mut BTreeSet<String>) -> bool {
    match node {
        Node::True | Node::False => true,
        Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => {
            nodes.iter().all(|node| collect(node, fields))
        }
        Node::Field { predicate: Predicate::Near(_), .. } => false,
        Node::Field { path, .. } => {
            fields.insert(path.first().to_owned());
            true
        }
        Node::Expr(expression) if expression.is_random() => false,
        Node::Expr(expression) => expression.field_paths().is_some_and(|paths| {
            fields.extend(paths.iter().map(|path| path.first().to_owned()));
            true
        }),
        Node::Schema(_) | Node::Text(_) | Node::Sample(_) => false,
    }
}
