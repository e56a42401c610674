//! Whether an index has every document that a filter can match. Sparse and partial indexes leave out some documents.
//!
//! The planner uses such an index only if the filter implies that the index has the document. Always holds: if
//! [`follows`] is true, each document that meets the conditions also meets the requirement. It may be false although the
//! requirement follows, and then the planner uses another index.

use bson::Bson;
use document::filter::{Node, Predicate};
use document::{Collation, Value};

use super::bounds::Bounds;
use super::collation;
use super::conditions::{Condition, Conditions, Group};
use super::special;
use crate::index::{hash_of, is_position};
use crate::state::ShardIndex;
use catalog::KeyKind;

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
    /// It has locations or texts, and the filter has no condition on them.
    Special,
    /// It has a wildcard, and the filter has no condition on a path that the wildcard indexes.
    Wildcard,
}

impl Gap {
    /// The reason in a sentence.
    pub fn reason(self) -> &'static str {
        match self {
            Gap::Hidden => "the index is hidden",
            Gap::Sparse => "the index is sparse, and the filter may match documents without its fields",
            Gap::Partial => "the filter does not imply the partialFilterExpression of the index",
            Gap::Special => "the filter has no condition on the locations or texts of the index",
            Gap::Wildcard => "the filter has no condition that the wildcard index supports",
        }
    }
}

/// Why a scan of the index within `bounds` may miss documents that meet the conditions. `None` if it misses none.
pub(super) fn gap(index: &ShardIndex, bounds: &[Bounds], conditions: &Conditions<'_>) -> Option<Gap> {
    let options = &index.spec.options;
    if let Some(partial) = &options.partial_filter
        && !(collation::is_same_filter(partial.filter(), &conditions.collation, options.collation())
            && follows(conditions, partial.filter().root()))
    {
        return Some(Gap::Partial);
    }
    if special::is_special(index) {
        return (!special::has_entries(index, conditions)).then_some(Gap::Special);
    }
    (options.sparse && !has_a_field(index, bounds, conditions)).then_some(Gap::Sparse)
}

/// Whether each document that meets the conditions has an entry within the bounds that a sparse index keeps, because at
/// least one field is not absent.
fn has_a_field(index: &ShardIndex, bounds: &[Bounds], conditions: &Conditions<'_>) -> bool {
    let kinds = index.spec.key.iter().map(|(_, kind)| *kind);
    if kinds.zip(bounds).any(|(kind, bounds)| !bounds.include(&absent(kind))) {
        return true;
    }
    let in_key = |path: &str| index.spec.key.iter().any(|(field, _)| field == path);
    bounds.iter().all(Bounds::is_full)
        && with_outer(conditions).any(|known| {
            known.all.iter().any(|condition| {
                in_key(&condition.path) && shows_presence(&condition.path, condition.predicate)
            })
        })
}

/// The value by which an index has an absent field.
fn absent(kind: KeyKind) -> Bson {
    match kind {
        KeyKind::Hashed => Bson::Int64(hash_of(&Value::Null, Collation::simple())),
        _ => Bson::Null,
    }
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

/// Whether only documents with a value at `path` satisfy the predicate.
pub(super) fn shows_presence(path: &str, predicate: &Predicate) -> bool {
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
