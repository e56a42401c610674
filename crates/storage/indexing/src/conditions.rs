//! The conditions of a filter for which indexes can be used: predicates on paths that every matching document
//! satisfies.
//!
//! Always holds: the filter implies each condition. The conditions of a group are about the same array element, so
//! their bounds may be combined even if documents have arrays.

use bson::Bson;
use document::Collation;
use document::expression::FieldRange;
use document::filter::{Filter, Node, Predicate, TextQuery};

use crate::bounds::{Bounds, is_plain};

/// The most conditions that a branch takes over from around its `$or`.
const INHERITED_MAX: usize = 64;
/// The most values of a list that all branches together take over.
const INHERITED_VALUES_MAX: usize = 200_000;

/// Which conditions of a filter in its normal form give the bounds of a scan. With it, another shard finds the same bounds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// The number of an `$or` and of one of its branches, for each level from the outermost one.
    pub branches: Vec<(u16, u16)>,
    /// The number of the condition that wins where bounds cannot be combined. `None` for the one that looks narrowest.
    pub preferred: Option<u16>,
}

impl Choice {
    /// In place of a preferred condition: fields with arrays get no bounds.
    pub const WHOLE_ARRAYS: u16 = u16::MAX - 1;
}

/// A predicate that every matching document satisfies.
#[derive(Clone, Debug)]
pub struct Condition<'f> {
    /// The dotted path.
    pub path: String,
    /// What holds for a value there.
    pub predicate: &'f Predicate,
    /// The conditions that are about the same element.
    pub group: Group,
}

impl Condition<'_> {
    /// Whether both are the same equality.
    pub fn repeats(&self, other: &Condition<'_>) -> bool {
        matches!(self.predicate, Predicate::Eq(value) if other.is_equality(&self.path, value))
    }

    fn is_equality(&self, path: &str, value: &Bson) -> bool {
        self.path == path && is_plain(value) && matches!(self.predicate, Predicate::Eq(own) if own == value)
    }
}

/// A group of conditions about the same array element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group {
    /// Zero for the top level of the filter, and another number for each `$elemMatch`.
    id: usize,
    /// The number of leading path components that the `$elemMatch` determines. Arrays at these components do not
    /// matter.
    pub fixed_components: usize,
}

impl Group {
    /// The conditions outside of any `$elemMatch`.
    pub const TOP: Group = Group { id: 0, fixed_components: 0 };
}

/// The conditions of a filter for which indexes can be used.
#[derive(Clone, Default)]
pub struct Conditions<'f> {
    /// The predicates on paths.
    pub all: Vec<Condition<'f>>,
    /// The comparisons in `$expr`, with their dotted paths.
    pub ranges: Vec<(String, FieldRange<'f>)>,
    /// The branches of each `$or` at the top level.
    pub ors: Vec<&'f [Node]>,
    /// The search of `$text`.
    pub text: Option<&'f TextQuery>,
    /// Whether the filter has other conditions than `all` and `ors`.
    pub opaque: bool,
    /// How strings compare in them.
    pub collation: Collation,
    /// For a branch of an `$or`: the conditions around the `$or`, which also hold.
    pub outer: Option<&'f Conditions<'f>>,
    /// `None` if the bounds follow from the filter as the client wrote it.
    pub choice: Option<Choice>,
    /// How many at the end of `all` and of `ranges` are from around the `$or`.
    inherited: (usize, usize),
    /// The product of the numbers of branches of the `$or`s around it. Zero at the top level.
    copies: usize,
    groups: usize,
}

impl<'f> Conditions<'f> {
    /// The conditions of a filter.
    pub fn of(filter: &'f Filter) -> Conditions<'f> {
        Conditions::of_node(filter.root(), filter.collation())
    }

    /// The conditions of a part of a filter.
    pub fn of_node(node: &'f Node, collation: &Collation) -> Conditions<'f> {
        let mut conditions = Conditions { collation: collation.clone(), ..Conditions::default() };
        conditions.collect(node, "", Group::TOP);
        conditions
    }

    /// The conditions of a branch of an `$or` among `outer`.
    pub fn of_branch(branch: &'f Node, outer: &'f Conditions<'f>) -> Conditions<'f> {
        Conditions { outer: Some(outer), opaque: true, ..Conditions::of_node(branch, &outer.collation) }
    }

    /// The conditions of a filter in its normal form (`normal`).
    pub fn of_normalized(root: &'f Node, collation: &Collation) -> Conditions<'f> {
        Conditions { choice: Some(Choice::default()), ..Conditions::of_node(root, collation) }
    }

    /// The conditions of a branch of an `$or`. With a [`Choice`], they include these conditions. `None` if there is no such branch.
    pub fn branch(&self, or: u16, branch: u16) -> Option<Conditions<'_>> {
        let branches = *self.ors.get(usize::from(or))?;
        let (node, copies) =
            (branches.get(usize::from(branch))?, self.copies().saturating_mul(branches.len()));
        let Some(mut choice) = self.choice.clone() else {
            return Some(Conditions { copies, ..Conditions::of_branch(node, self) });
        };
        choice.branches.push((or, branch));
        let mut inner = Conditions {
            collation: self.collation.clone(),
            outer: Some(self),
            choice: Some(choice),
            copies,
            groups: self.groups,
            ..Conditions::default()
        };
        inner.collect(node, "", Group::TOP);
        let own = (inner.all.len(), inner.ranges.len());
        let is_small = |condition: &&Condition<'_>| {
            values(condition.predicate).saturating_mul(copies) <= INHERITED_VALUES_MAX
        };
        inner.all.extend(self.all.iter().take(INHERITED_MAX).filter(is_small).cloned());
        inner.ranges.extend(self.ranges.iter().take(INHERITED_MAX).cloned());
        inner.inherited = (inner.all.len() - own.0, inner.ranges.len() - own.1);
        inner.opaque |= self.opaque || self.ors.len() > 1 || inner.inherited.0 < self.all.len();
        Some(inner)
    }

    /// About how many branches like this one the filter has.
    pub fn copies(&self) -> usize {
        self.copies.max(1)
    }

    /// The paths of the conditions and comparisons that are not from around an `$or`.
    pub fn own_paths(&self) -> impl Iterator<Item = &str> {
        let of_conditions =
            self.all.iter().rev().skip(self.inherited.0).map(|condition| condition.path.as_str());
        of_conditions.chain(self.ranges.iter().rev().skip(self.inherited.1).map(|(path, _)| path.as_str()))
    }

    /// The same conditions with another [`Choice::preferred`].
    #[must_use]
    pub fn preferring(&self, preferred: Option<u16>) -> Conditions<'f> {
        Conditions {
            choice: self.choice.clone().map(|choice| Choice { preferred, ..choice }),
            ..self.clone()
        }
    }

    /// The condition that wins where bounds cannot be combined.
    pub fn preferred(&self) -> Option<&Condition<'f>> {
        self.all.get(usize::from(self.choice.as_ref()?.preferred?))
    }

    /// Whether one of the first conditions is the negation of another. Never without a [`Choice`]: each branch then needs a scan.
    pub fn are_contradictory(&self) -> bool {
        let first = || self.all.iter().take(INHERITED_MAX).filter(|condition| condition.group == Group::TOP);
        let is_required = |path: &str, value: &Bson| first().any(|other| other.is_equality(path, value));
        self.choice.is_some()
            && first().any(|Condition { path, predicate, .. }| match predicate {
                Predicate::Ne(value) => is_required(path, value),
                Predicate::Not(inner) => {
                    matches!(&inner[..], [Predicate::Eq(value)] if is_required(path, value))
                }
                Predicate::Exists(false) => first()
                    .any(|other| other.path == *path && matches!(other.predicate, Predicate::Exists(true))),
                _ => false,
            })
    }

    /// See [`Choice::WHOLE_ARRAYS`].
    pub fn leaves_arrays_whole(&self) -> bool {
        self.choice.as_ref().is_some_and(|choice| choice.preferred == Some(Choice::WHOLE_ARRAYS))
    }

    /// Whether a condition or a comparison is on this path.
    pub fn mention(&self, path: &str) -> bool {
        self.all.iter().any(|condition| condition.path == path)
            || self.ranges.iter().any(|(other, _)| other == path)
    }

    /// The predicates on a path.
    pub(crate) fn on_path(&self, path: &str) -> impl Iterator<Item = &'f Predicate> {
        self.all.iter().filter(move |condition| condition.path == path).map(|condition| condition.predicate)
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

/// The number of values from which the bounds of a predicate are made.
fn values(predicate: &Predicate) -> usize {
    match predicate {
        Predicate::In(list) => list.values().len() + list.regexes().len(),
        Predicate::Not(inner) => inner.iter().map(values).sum(),
        _ => 1,
    }
}

/// Whether only documents with a value at `path` satisfy the predicate.
pub fn shows_presence(path: &str, predicate: &Predicate) -> bool {
    // `{"a.b": null}` does not match `{a: [1]}`, so its negation does, although `a.b` is absent.
    let excludes_absent = |excluded: &Predicate| !path.contains('.') && accepts_absent(excluded);
    match predicate {
        Predicate::Ne(value) => excludes_absent(&Predicate::Eq(value.clone())),
        Predicate::Not(excluded) => matches!(&excluded[..], [only] if excludes_absent(only)),
        Predicate::Exists(present) => *present,
        Predicate::Type(_)
        | Predicate::Size(_)
        | Predicate::Mod(_)
        | Predicate::Bits { .. }
        | Predicate::ElemMatchDocument(_)
        | Predicate::ElemMatchValue(_)
        | Predicate::Geo(_)
        | Predicate::Near(_) => true,
        _ => Bounds::of(predicate).is_some_and(|bounds| !bounds.include(&Bson::Null)),
    }
}

/// Whether documents without the field satisfy the predicate.
fn accepts_absent(predicate: &Predicate) -> bool {
    match predicate {
        Predicate::Eq(value) => *value == Bson::Null,
        Predicate::In(list) => list.values().contains(&Bson::Null),
        Predicate::Exists(present) => !present,
        _ => false,
    }
}
