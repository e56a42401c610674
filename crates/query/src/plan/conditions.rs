//! The conditions of a filter for which indexes can be used: predicates on paths that every matching document
//! satisfies.
//!
//! Always holds: the filter implies each condition. The conditions of a group are about the same array element, so
//! their bounds may be combined even if documents have arrays.

use document::Collation;
use document::expression::FieldRange;
use document::filter::{Filter, Node, Predicate, TextQuery};
use document::sort::SortSpec;

use crate::state::ShardIndex;

/// A predicate that every matching document satisfies.
#[derive(Clone, Debug)]
pub(super) struct Condition<'f> {
    /// The dotted path.
    pub(super) path: String,
    pub(super) predicate: &'f Predicate,
    pub(super) group: Group,
}

/// A group of conditions about the same array element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Group {
    /// Zero for the top level of the filter, and another number for each `$elemMatch`.
    id: usize,
    /// The number of leading path components that the `$elemMatch` determines. Arrays at these components do not
    /// matter.
    pub(super) fixed_components: usize,
}

impl Group {
    pub(super) const TOP: Group = Group { id: 0, fixed_components: 0 };
}

/// The conditions of a filter for which indexes can be used.
#[derive(Default)]
pub(super) struct Conditions<'f> {
    pub(super) all: Vec<Condition<'f>>,
    /// The comparisons in `$expr`, with their dotted paths.
    pub(super) ranges: Vec<(String, FieldRange<'f>)>,
    /// The branches of each `$or` at the top level.
    pub(super) ors: Vec<&'f [Node]>,
    /// The search of `$text`.
    pub(super) text: Option<&'f TextQuery>,
    /// Whether the filter has other conditions than `all`.
    pub(super) opaque: bool,
    /// How strings compare in them.
    pub(super) collation: Collation,
    /// For a branch of an `$or`: the conditions around the `$or`, which also hold.
    pub(super) outer: Option<&'f Conditions<'f>>,
    groups: usize,
}

impl<'f> Conditions<'f> {
    pub(super) fn of(filter: &'f Filter) -> Conditions<'f> {
        Conditions::of_node(filter.root(), filter.collation())
    }

    pub(super) fn of_node(node: &'f Node, collation: &Collation) -> Conditions<'f> {
        let mut conditions = Conditions { collation: collation.clone(), ..Conditions::default() };
        conditions.collect(node, "", Group::TOP);
        conditions
    }

    /// The conditions of a branch of an `$or` among `outer`.
    pub(super) fn of_branch(branch: &'f Node, outer: &'f Conditions<'f>) -> Conditions<'f> {
        Conditions { outer: Some(outer), ..Conditions::of_node(branch, &outer.collation) }
    }

    /// Whether a condition or a comparison is on this path.
    pub(super) fn mention(&self, path: &str) -> bool {
        self.all.iter().any(|condition| condition.path == path)
            || self.ranges.iter().any(|(other, _)| other == path)
    }

    /// Whether an index can have bounds from the conditions, or provide the sort. Most have neither, and this is cheap to see.
    pub(super) fn may_use(&self, index: &ShardIndex, sort: Option<&SortSpec>) -> bool {
        let sorted = sort.and_then(|sort| sort.keys.first()).map(|(path, _)| path.first());
        index.spec.key.iter().any(|(path, kind)| {
            kind.is_wildcard() || kind.is_special() || self.mention(path) || path.split('.').next() == sorted
        })
    }

    fn collect(&mut self, node: &'f Node, prefix: &str, group: Group) {
        match node {
            Node::And(children) => {
                for child in children {
                    self.collect(child, prefix, group);
                }
            }
            Node::True => {}
            Node::Or(branches) if group == Group::TOP => {
                self.opaque = true;
                self.ors.push(branches);
            }
            Node::Field { path, predicate } => {
                // Inside `$elemMatch`, a number may be a position in a nested array, which an index does not have.
                let nested = group != Group::TOP;
                if nested && path.parts().first().is_some_and(|part| part.index.is_some()) {
                    return;
                }
                let path = if nested { format!("{prefix}.{path}") } else { path.to_string() };
                self.add(path, predicate, group);
            }
            Node::Text(search) => {
                self.opaque = true;
                self.text = Some(search);
            }
            Node::Expr(expression) => {
                self.opaque = true;
                self.ranges
                    .extend(expression.ranges().into_iter().map(|range| (range.path.to_string(), range)));
            }
            _ => self.opaque = true,
        }
    }

    fn add(&mut self, path: String, predicate: &'f Predicate, group: Group) {
        match predicate {
            Predicate::All(predicates) => {
                self.opaque |= predicates.is_empty();
                for predicate in predicates {
                    self.add(path.clone(), predicate, group);
                }
            }
            Predicate::ElemMatchValue(predicates) => {
                let group = self.new_group(&path);
                self.add_on_element(&path, predicates, group);
            }
            Predicate::ElemMatchDocument(node) => {
                let group = self.new_group(&path);
                self.collect(node, &path, group);
            }
            _ => self.all.push(Condition { path, predicate, group }),
        }
    }

    /// An index has an array in an array as one value. So an `$elemMatch` on an element stays one condition, which has no bounds.
    fn add_on_element(&mut self, path: &str, predicates: &'f [Predicate], group: Group) {
        for predicate in predicates {
            match predicate {
                Predicate::All(inner) => self.add_on_element(path, inner, group),
                _ => self.all.push(Condition { path: path.to_owned(), predicate, group }),
            }
        }
    }

    fn new_group(&mut self, path: &str) -> Group {
        self.opaque = true;
        self.groups += 1;
        Group { id: self.groups, fixed_components: path.split('.').count() }
    }
}
