//! Whether an index has every document that a filter can match. Sparse and partial indexes leave out some documents.
//!
//! The planner uses such an index only if the filter implies that the index has the document. Always holds: if
//! [`follows`] is true, each document that meets the conditions also meets the requirement. It may be false although the
//! requirement follows, and then the planner uses another index.

use bson::Bson;
use catalog::{IndexOptions, KeyKind};
use document::Collation;
use document::filter::{Node, Predicate};
use indexing::bounds::Bounds;
use indexing::collation;
use indexing::conditions::{Condition, Conditions, Group, shows_presence};

use crate::index::is_position;
use crate::state::ShardIndex;

/// The maximum number of requirements that are compared with the filter for one index.
const COMPARISONS_MAX: u32 = 1_000;

/// Why the planner does not use an index for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// It is hidden.
    Hidden,
    /// It is sparse, and the filter may match documents without any of its fields.
    Sparse,
    /// It is partial, and the filter may match documents that it does not have.
    Partial,
    /// Its kind has entries only for certain conditions, and the filter has none of them. With the reason in a sentence.
    Unanswerable(&'static str),
}

impl Gap {
    /// The reason in a sentence.
    pub fn reason(self) -> &'static str {
        match self {
            Gap::Hidden => "the index is hidden",
            Gap::Sparse => "the index is sparse, and the filter may match documents without its fields",
            Gap::Partial => "the filter does not imply the partialFilterExpression of the index",
            Gap::Unanswerable(reason) => reason,
        }
    }
}

/// Why a scan of the index within `bounds` may miss documents that meet the conditions. `None` if it misses none.
pub(super) fn gap(index: &ShardIndex, bounds: &[Bounds], conditions: &Conditions<'_>) -> Option<Gap> {
    let options = &index.spec.options;
    if !implies_partial_filter(options, conditions) {
        return Some(Gap::Partial);
    }
    if let Some(properties) = index.spec.properties().find(|properties| properties.has_parts) {
        return (!has_parts(index, conditions)).then_some(Gap::Unanswerable(properties.unanswerable));
    }
    (options.sparse && !has_a_field(index, bounds, conditions)).then_some(Gap::Sparse)
}

/// Whether each document that meets the conditions matches the filter of a partial index. True for other indexes.
pub(crate) fn implies_partial_filter(options: &IndexOptions, conditions: &Conditions<'_>) -> bool {
    options.partial_filter.as_ref().is_none_or(|partial| {
        collation::is_same_filter(partial.filter(), &conditions.collation, options.collation())
            && follows(conditions, partial.filter().root())
    })
}

/// Whether a sparse or partial index has only documents that meet a condition, so that nothing need check it.
pub(super) fn guarantees(index: &ShardIndex, condition: &Condition<'_>, read: &Collation) -> bool {
    let (options, Condition { path, predicate, .. }) = (&index.spec.options, condition);
    if let Some(partial) = &options.partial_filter {
        let required = Conditions::of(partial.filter());
        return collation::is_same_filter(partial.filter(), read, options.collation())
            && required.all.iter().any(|known| {
                // The bounds of an array have its first element, which a path with a position does not see.
                let is_plain =
                    Bounds::are_exact(known.predicate) || matches!(known.predicate, Predicate::Exists(_));
                is_plain && known.path == *path && entails(path, known.predicate, predicate, read)
            });
    }
    options.sparse
        && matches!(predicate, Predicate::Exists(true))
        && matches!(&index.spec.key[..], [(only, kind)] if only == path && kind.is_plain() && !path.contains('.'))
}

/// Whether each document that meets the conditions has an entry within the bounds that a sparse index keeps, because at
/// least one field is not absent.
fn has_a_field(index: &ShardIndex, bounds: &[Bounds], conditions: &Conditions<'_>) -> bool {
    let kinds = index.spec.key.iter().map(|(_, kind)| *kind);
    if kinds.zip(bounds).any(|(kind, bounds)| excludes_absent(kind, bounds)) {
        return true;
    }
    // Below an array, only some entries of a document may have the field.
    let is_whole = bounds.iter().all(Bounds::is_full);
    let in_key = |path: &str| {
        (is_whole || !path.contains('.')) && index.spec.key.iter().any(|(field, _)| field == path)
    };
    with_outer(conditions).any(|known| {
        known
            .all
            .iter()
            .any(|condition| in_key(&condition.path) && shows_presence(&condition.path, condition.predicate))
    })
}

/// Whether the entry of an absent field lies outside of the bounds.
fn excludes_absent(kind: KeyKind, bounds: &Bounds) -> bool {
    let absent = kind.properties().kind.value_bounds(Bounds::point(Bson::Null));
    absent.is_some_and(|absent| bounds.intersect(&absent).0.is_empty())
}

/// Whether each document that meets the conditions has a part that the index has an entry for.
pub(super) fn has_parts(index: &ShardIndex, conditions: &Conditions<'_>) -> bool {
    index.spec.key.iter().any(|(path, kind)| kind.properties().kind.implies_parts(path, conditions))
}

/// Whether every document that meets the conditions also meets `required`.
pub(super) fn follows(conditions: &Conditions<'_>, required: &Node) -> bool {
    Comparison { left: COMPARISONS_MAX, collation: &conditions.collation }.follows(conditions, required)
}

/// Compares conditions with requirements, up to a maximum number.
struct Comparison<'c> {
    left: u32,
    /// How strings compare in both.
    collation: &'c Collation,
}

impl Comparison<'_> {
    fn follows(&mut self, conditions: &Conditions<'_>, required: &Node) -> bool {
        let Some(left) = self.left.checked_sub(1) else { return false };
        self.left = left;
        let by_itself = match required {
            Node::True => true,
            Node::And(parts) => return parts.iter().all(|part| self.follows(conditions, part)),
            Node::Or(parts) => parts.iter().any(|part| self.follows(conditions, part)),
            Node::Field { path, predicate } => {
                let path = path.to_string();
                let on_path = || {
                    let known = with_outer(conditions).flat_map(|known| &known.all);
                    known
                        .filter(|condition| condition.path == path && holds_on_path(condition))
                        .map(|condition| condition.predicate)
                };
                let parts: &[Predicate] = match predicate {
                    Predicate::All(parts) => parts,
                    single => std::slice::from_ref(single),
                };
                !parts.is_empty()
                    && parts
                        .iter()
                        .all(|part| on_path().any(|known| entails(&path, known, part, self.collation)))
            }
            _ => false,
        };
        // Otherwise, it follows from an `$or` if it follows from each of its branches.
        by_itself
            || with_outer(conditions).flat_map(|known| &known.ors).any(|branches| {
                branches
                    .iter()
                    .all(|branch| self.follows(&Conditions::of_node(branch, self.collation), required))
            })
    }
}

/// Whether a condition also holds as a plain one on its path. `$elemMatch` looks into arrays in arrays, which a path does not: it
/// finds their elements after a position, and takes their fields as absent.
fn holds_on_path(Condition { path, predicate, group }: &Condition<'_>) -> bool {
    *group == Group::TOP || (!path.split('.').skip(1).any(is_position) && shows_presence(path, predicate))
}

/// The conditions, and those around the `$or` that they are a branch of.
fn with_outer<'c, 'f>(conditions: &'c Conditions<'f>) -> impl Iterator<Item = &'c Conditions<'f>> {
    std::iter::successors(Some(conditions), |known| known.outer)
}

/// Whether a value at `path` that satisfies `known` also satisfies `required`.
fn entails(path: &str, known: &Predicate, required: &Predicate, collation: &Collation) -> bool {
    let by_values = match (known, required) {
        (_, Predicate::Exists(true)) => shows_presence(path, known),
        (Predicate::Type(known), Predicate::Type(required)) => {
            known.kinds().iter().all(|kind| required.kinds().contains(kind))
        }
        // A value satisfies `required` exactly if it is within the bounds.
        _ if Bounds::are_exact(required) => {
            let bounds = |predicate| collation::bounds(predicate, collation, collation);
            let (known, required) = (bounds(known), bounds(required));
            known.zip(required).is_some_and(|(known, required)| known.intersect(&required) == known)
        }
        _ => false,
    };
    by_values || format!("{known:?}") == format!("{required:?}")
}
