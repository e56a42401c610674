//! Why a read cannot use an index that has one of its fields. For `explain`.
//!
//! Always holds: an index is listed only if it has a field of the filter or of the sort, and the planner cannot use it,
//! neither for the whole filter nor for a branch of an `$or`. An index that is usable but costs more is not listed.

use document::sort::SortSpec;
use indexing::conditions::Conditions;
use indexing::normal::normalized;

use super::unions::{UNION_BRANCHES_MAX, Unions};
use super::{Gap, IndexAccess, Plan, coverage, readable, ready};
use crate::read::ReadRequest;
use crate::state::{ShardIndex, ShardState};

const COLLATION: &str = "the index has another collation than the read";
const UNBOUNDED: &str = "no condition of the filter limits the first field of the index";
const UNORDERED: &str =
    "the index does not provide the order of the sort, and no condition of the filter limits its first field";
const OTHER_BRANCH: &str = "another branch of the $or has no usable index";
const MANY_BRANCHES: &str = "the $or has too many branches to scan an index for each";

/// The names of the indexes that a read with this plan cannot use, each with the reason in a sentence.
pub(crate) fn unusable<'s>(
    state: &'s ShardState,
    request: &ReadRequest,
    plan: &Plan,
) -> Vec<(&'s str, &'static str)> {
    let usable = readable(state);
    // A hint overrides every reason. Clients know only one index on `_id`.
    let others = ready(state).filter(|index| !uses(plan, index) && index.spec.is_shown());
    others.filter_map(|index| Some((index.spec.name.as_str(), reason(index, request, &usable)?))).collect()
}

fn uses(plan: &Plan, index: &ShardIndex) -> bool {
    plan.access.scans().iter().any(|access| access.index.spec.id == index.spec.id)
}

/// `None` if the index is usable, or has nothing to do with the read. `indexes` are all that the planner knows.
fn reason(index: &ShardIndex, request: &ReadRequest, indexes: &[&ShardIndex]) -> Option<&'static str> {
    let root = normalized(request.filter.root(), request.collation());
    let sort = request.sort.as_deref().filter(|sort| has_sort_field(index, sort));
    let whole = Conditions::of_normalized(&root, request.collation());
    let collated = Conditions::of_normalized(&root, index.spec.options.collation());
    // One item for each part of the read that has a field of the index: `None` if the index is usable for it.
    let mut obstacles: Vec<Option<&'static str>> = Vec::new();
    let unions = Unions { indexes, sort: None, goal: None };
    for (or, branches) in (0..u16::MAX).zip(&whole.ors) {
        let why = if branches.len() > UNION_BRANCHES_MAX { MANY_BRANCHES } else { OTHER_BRANCH };
        let of_union = (!matches!(unions.of(or, &whole), Ok(Some(_)))).then_some(why);
        for (number, branch) in (0..u16::MAX).zip(*branches) {
            if has_filter_field(index, &Conditions::of_branch(branch, &whole)) {
                let (own, collated) = (whole.branch(or, number)?, collated.branch(or, number)?);
                obstacles.push(obstacle(index, &own, &collated, None).or(of_union));
            }
        }
    }
    if sort.is_some() || has_filter_field(index, &whole) {
        obstacles.push(obstacle(index, &whole, &collated, sort));
    }
    let first = *obstacles.first()?;
    if index.spec.options.hidden {
        return Some(Gap::Hidden.reason());
    }
    first.filter(|_| obstacles.iter().all(Option::is_some))
}

/// Why the index is of no use for these conditions and this sort. `collated` are the same conditions with the collation of
/// the index.
fn obstacle(
    index: &ShardIndex,
    conditions: &Conditions<'_>,
    collated: &Conditions<'_>,
    sort: Option<&SortSpec>,
) -> Option<&'static str> {
    let access = IndexAccess::new(index, conditions, sort);
    if access.is_useful() {
        return None;
    }
    if IndexAccess::new(index, collated, sort).is_useful() {
        return Some(COLLATION);
    }
    let of_kind = || {
        let (path, kind) = index.spec.key.first()?;
        kind.properties().kind.obstacle(path, collated, sort)
    };
    access.gap.map(Gap::reason).or_else(of_kind).or(Some(if sort.is_some() { UNORDERED } else { UNBOUNDED }))
}

fn has_filter_field(index: &ShardIndex, conditions: &Conditions<'_>) -> bool {
    coverage::has_parts(index, conditions)
        || conditions.all.iter().any(|condition| has_field(index, &condition.path))
}

fn has_sort_field(index: &ShardIndex, sort: &SortSpec) -> bool {
    sort.keys.iter().any(|(path, _)| has_field(index, &path.to_string()))
}

fn has_field(index: &ShardIndex, path: &str) -> bool {
    index.spec.kind().has_path(&index.spec, path)
}
