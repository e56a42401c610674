//! Filters that depend on chance: `$sampleRate`, and `$rand` in `$expr`.
//!
//! Invariant: chance decides once about a document. Writes and positional projections evaluate a filter again for the documents that
//! it has found, and use [`Filter::for_recheck`] for that.

use std::sync::Arc;

use super::{Filter, Node};

impl Filter {
    /// The filter for documents that this one has matched. Its random conditions keep their outcome.
    pub fn for_recheck(self: Arc<Filter>) -> Arc<Filter> {
        if !is_random(&self.root) {
            return self;
        }
        let mut filter = Arc::unwrap_or_clone(self);
        assume_draws(&mut filter.root, true);
        Arc::new(filter)
    }
}

fn is_random(node: &Node) -> bool {
    match node {
        Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => nodes.iter().any(is_random),
        Node::Expr(expression) => expression.is_random(),
        other => matches!(other, Node::Sample(_)),
    }
}

/// Replaces the random conditions by the constants that favour this outcome.
fn assume_draws(node: &mut Node, outcome: bool) {
    match node {
        Node::And(nodes) | Node::Or(nodes) => nodes.iter_mut().for_each(|node| assume_draws(node, outcome)),
        Node::Nor(nodes) => nodes.iter_mut().for_each(|node| assume_draws(node, !outcome)),
        Node::Expr(expression) => expression.assume_draws(outcome),
        Node::Sample(_) => *node = if outcome { Node::True } else { Node::False },
        _ => {}
    }
}
