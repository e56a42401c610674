//! Plans a read that continues after a position of another scan, and describes an access path for such a position.
//!
//! Always holds: the access path visits the same entries in the same order as that of the position, for documents that
//! have not changed since. Its bounds therefore depend on the arrays that the earlier plan knew of, not on those that
//! this shard has.

use std::sync::Arc;

use base::{Code, Error, IndexId};
use document::sort::SortSpec;
use indexing::conditions::Conditions;
use indexing::normal::normalized;
use storage::Direction;

use super::cost::Goal;
use super::{Access, IndexAccess, Plan, by_id, id_index, without_empty};
use crate::Failure;
use crate::position::{Bookmark, Mark, Position, ScanPlace, Scanned, UsedIndex};
use crate::state::{ShardIndex, ShardState};

/// The plan that continues after `place`. Fails with `QueryPlanKilled` (175) if one of its indexes does not exist or is
/// not ready here, and with `BadValue` if the position belongs to another filter or sort.
pub(super) fn plan(goal: Goal<'_>, place: &ScanPlace) -> Result<Plan, Failure> {
    let Goal { state, request, sort, .. } = goal;
    let is_chosen = match &place.scanned {
        Scanned::Index(used) => used.choice.is_some(),
        Scanned::Union { indexes, .. } => indexes.iter().any(|used| used.choice.is_some()),
        Scanned::Documents | Scanned::Insertions => goal.normalized.is_some(),
    };
    // The cluster's version may have risen since the position was made, or this node may not know yet that it has.
    let root = is_chosen.then(|| normalized(request.filter.root(), request.collation()));
    let goal = Goal { normalized: root.as_deref(), ..goal };
    let access = match &place.scanned {
        Scanned::Documents => documents(goal, place.direction)?,
        // Whether the documents have their places is a property of the collection, which all of its shards share.
        Scanned::Insertions if sort.is_none() => {
            Access::Collection { direction: place.direction, by_insertion: true }
        }
        Scanned::Insertions => return Err(foreign()),
        Scanned::Index(used) => {
            let access = index_access(state, used, &goal.conditions(), sort)?;
            let is_same = access.direction == place.direction && access.provides_sort == sort.is_some();
            if !is_same {
                return Err(if access.index.has_cut_keys { gone() } else { foreign() });
            }
            without_empty(Access::of_index(access))
        }
        Scanned::Union { or, indexes } if sort.is_none() => union(state, &goal.conditions(), *or, indexes)?,
        Scanned::Union { .. } => return Err(foreign()),
    };
    Ok(Plan::of(access, false))
}

/// The access path for a position in a scan of documents. All such scans have the same order, so the new one may have
/// other bounds.
fn documents(goal: Goal<'_>, direction: Direction) -> Result<Access, Failure> {
    let Goal { state, request, sort, .. } = goal;
    if let Some(access) = by_id(&request.filter).filter(|_| state.options.time_series.is_none()) {
        return Ok(access);
    }
    let mut access = IndexAccess::new(id_index(state), &goal.conditions(), sort);
    if sort.is_some() && !(access.provides_sort && access.direction == direction) {
        return Err(foreign());
    }
    access.direction = direction;
    match access.is_bounded() {
        true => Ok(without_empty(Access::of_index(access))),
        false => Ok(Access::Collection { direction, by_insertion: false }),
    }
}

fn union(
    state: &ShardState,
    conditions: &Conditions<'_>,
    or: u16,
    indexes: &[UsedIndex],
) -> Result<Access, Failure> {
    let branches = conditions.ors.get(usize::from(or)).ok_or_else(foreign)?;
    if conditions.choice.is_none() && branches.len() != indexes.len() {
        return Err(foreign());
    }
    let accesses = (0..=u16::MAX).zip(indexes).map(|(branch, used)| match &used.choice {
        Some(choice) => in_branch(state, used, conditions, &choice.branches),
        None => in_branch(state, used, conditions, &[(or, branch)]),
    });
    Ok(Access::Union { or, accesses: accesses.collect::<Result<_, Failure>>()? })
}

/// The scan for the branch to which these numbers of `$or`s and branches lead.
fn in_branch(
    state: &ShardState,
    used: &UsedIndex,
    conditions: &Conditions<'_>,
    branches: &[(u16, u16)],
) -> Result<Arc<IndexAccess>, Failure> {
    match branches {
        [] => index_access(state, used, conditions, None).map(Arc::new),
        [(or, branch), rest @ ..] => {
            in_branch(state, used, &conditions.branch(*or, *branch).ok_or_else(foreign)?, rest)
        }
    }
}

/// The scan of an index, with the arrays that the position knows.
fn index_access(
    state: &ShardState,
    used: &UsedIndex,
    conditions: &Conditions<'_>,
    sort: Option<&SortSpec>,
) -> Result<IndexAccess, Failure> {
    let current = if used.id == IndexId(0) {
        id_index(state).clone()
    } else {
        state.index(used.id).filter(|index| index.is_readable()).ok_or_else(gone)?.clone()
    };
    if used.multikey.len() != current.spec.key.len() {
        return Err(foreign());
    }
    let (repeats, has_new_arrays) = (current.is_multikey(), current.multikey != used.multikey);
    let known = ShardIndex { multikey: used.multikey.clone(), ..current };
    let preferred = used.choice.as_ref().and_then(|choice| choice.preferred);
    let mut access = IndexAccess::new(&known, &conditions.preferring(preferred), sort);
    // A document that has changed since may have more entries than the earlier plan expected.
    access.repeats |= repeats;
    access.is_exact &= !has_new_arrays;
    Ok(access)
}

fn gone() -> Failure {
    let message =
        "The index that the read used was dropped, or is not ready on the shard where the read continues";
    Error::new(Code::QUERY_PLAN_KILLED, message).into()
}

/// The error for a position that does not belong to this filter and sort.
pub(super) fn foreign() -> Failure {
    Error::bad_value("The position does not belong to a read with this filter and sort").into()
}

impl Position {
    /// The position after the document that `access` found at `mark`.
    pub(crate) fn in_scan(access: &Access, mark: &Mark) -> Position {
        let (scanned, direction) = match access {
            Access::Nothing | Access::Document { .. } | Access::Sample { .. } => {
                (Scanned::Documents, Direction::Forward)
            }
            Access::Collection { direction, by_insertion: true } => (Scanned::Insertions, *direction),
            Access::Collection { direction, .. } => (Scanned::Documents, *direction),
            Access::Index(access) if access.is_on_id() => (Scanned::Documents, access.direction),
            Access::Index(access) => (Scanned::Index(UsedIndex::of(access)), access.direction),
            Access::Union { or, accesses } => {
                let indexes = accesses.iter().map(|access| UsedIndex::of(access)).collect();
                (Scanned::Union { or: *or, indexes }, Direction::Forward)
            }
        };
        Position(Bookmark::Scan(ScanPlace { scanned, direction, mark: mark.clone() }))
    }
}

impl UsedIndex {
    fn of(access: &IndexAccess) -> UsedIndex {
        UsedIndex {
            id: access.index.spec.id,
            multikey: access.index.multikey.clone(),
            choice: access.choice.clone(),
        }
    }
}
