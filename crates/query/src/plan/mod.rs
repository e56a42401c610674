//! Index selection: chooses an access path for a filter and a sort.
//!
//! The router calls it before it executes a read or looks for the candidates of a write. Always holds: a plan reaches
//! every matching document of the view. The filter is checked on each document, so a plan determines the speed of a
//! read, not its result.

mod access;
mod allowed;
mod bounds;
mod collation;
mod conditions;
mod continued;
mod coverage;
mod estimate;
mod range;
mod rings;
mod special;
mod suggestion;
mod unusable;
mod wildcard;

use base::{Code, Error, IndexId};
use bson::Bson;
use bytes::Bytes;
use catalog::{IndexSpec, IndexState};
use document::Value;
use document::filter::{Filter, Node, Predicate};
use document::number::Number;
use document::sort::SortSpec;
use storage::{Direction, View};

pub use access::IndexAccess;
pub(crate) use access::first_field_ranges;
pub use allowed::{filters, shape_of};
pub use bounds::{Bounds, Interval};
pub use coverage::Gap;
pub use suggestion::IndexableFields;
pub(crate) use unusable::unusable;

use crate::encoding;
use crate::failure::Failure;
use crate::position::Place;
use crate::read::{Hint, IndexRange, ReadRequest};
use crate::state::{ShardIndex, ShardState};
use conditions::Conditions;

/// The maximum number of branches of an `$or` for which a plan has index scans.
const UNION_BRANCHES_MAX: usize = 50;
/// The cost of fetching a document, relative to that of reading an index entry.
const FETCH_COST: f64 = 3.0;
/// The cost of sorting `n` documents, divided by `n * log2(n)`.
const SORT_COST: f64 = 0.3;

/// An execution plan.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The access path.
    pub access: Access,
    /// Whether the documents must be sorted, because the access path does not return them in the right order.
    pub sort_needed: bool,
    /// The access paths that were considered and rejected.
    pub rejected: Vec<Access>,
}

/// An access path: how a plan reaches the documents.
#[derive(Clone, Debug)]
pub enum Access {
    /// None, because no document can match.
    Nothing,
    /// One document, by its key.
    Document {
        /// Its key.
        key: Bytes,
        /// Its `_id`, for explain.
        id: Bson,
    },
    /// A collection scan.
    Collection {
        /// In ascending or descending order.
        direction: Direction,
        /// Whether this is the order of insertion, as in a capped collection, and not that of `_id`.
        by_insertion: bool,
    },
    /// A scan of an index or of ranges of it.
    Index(Box<IndexAccess>),
    /// Scans of several indexes, one after the other. Each document is returned once.
    Union {
        /// The number of the `$or` in the filter that the scans implement.
        or: u16,
        /// A scan for each branch of the `$or`.
        accesses: Vec<IndexAccess>,
    },
}

/// Whether a hint names this index.
fn is_hinted(hint: &Hint, spec: &IndexSpec) -> bool {
    match hint {
        Hint::Name(name) => *name == spec.name,
        Hint::Key(key) => {
            let field = |(path, order): (&String, &Bson)| (path.clone(), order_of(order));
            key.iter().map(field).eq(spec.key_document().iter().map(field))
        }
        Hint::Natural(_) => false,
    }
}

/// A value in a key pattern, as `1`, `-1` or the kind of index.
fn order_of(value: &Bson) -> Bson {
    match Number::of(&Value::from(value)) {
        Some(number) if number.compare(Number::Int(0)).is_lt() => Bson::Int32(-1),
        Some(_) => Bson::Int32(1),
        None => value.clone(),
    }
}

/// Chooses a plan. Fails with `BadValue` if the hint names no index or the position does not belong to this read, and
/// with `QueryPlanKilled` (175) if the index of the position cannot be read here.
pub fn plan(state: &ShardState, view: &dyn View, request: &ReadRequest) -> Result<Plan, Failure> {
    if request.filter.collation() != request.collation() {
        // The filter that matches everything has no collation of its own.
        let filter = Filter::clone(&request.filter).with_collation(request.collation().clone());
        return plan(state, view, &ReadRequest { filter: filter.into(), ..request.clone() });
    }
    let sort = request.sort.as_deref().filter(|sort| !sort.is_empty());
    let limit = request.limit.map(|limit| limit.saturating_add(request.skip));
    match &request.after.0 {
        Place::Start => Ok(rings::divide(choose(state, view, request, sort, limit)?, state, request)),
        // The hint and the range determine the scan.
        Place::Scan(_) if request.index_range != IndexRange::default() => {
            let plan = choose(state, view, request, sort, limit)?;
            if plan.sort_needed { Err(continued::foreign()) } else { Ok(plan) }
        }
        Place::Scan(place) => continued::plan(state, &request.filter, sort, place),
        // An index would return documents with equal sort keys in another order than the position's sort.
        Place::Sort(_) if sort.is_some() => {
            let unsorted = choose(state, view, request, None, None)?;
            Ok(rings::divide(Plan { sort_needed: true, ..unsorted }, state, request))
        }
        Place::Sort(_) => Err(continued::foreign()),
    }
}

fn choose(
    state: &ShardState,
    view: &dyn View,
    request: &ReadRequest,
    sort: Option<&SortSpec>,
    limit: Option<u64>,
) -> Result<Plan, Failure> {
    if request.index_range != IndexRange::default()
        && !matches!(request.hint, Some(Hint::Name(_) | Hint::Key(_)))
    {
        return Err(range::no_hint().into());
    }
    if matches!(request.filter.root(), Node::False) {
        return Ok(Plan { access: Access::Nothing, sort_needed: false, rejected: Vec::new() });
    }
    if request.hint.is_none()
        && let Some(access) = by_id(&request.filter)
    {
        return Ok(Plan { access, sort_needed: false, rejected: Vec::new() });
    }
    if special::is_needed(&request.filter) {
        special::check(state, &readable(state), &request.filter, request.hint.as_ref())?;
    }
    let is_restricted = !request.allowed_indexes.is_empty() || state.options.index_filters.is_some();
    if is_restricted
        && !special::is_needed(&request.filter)
        && request.index_range == IndexRange::default()
        && let Some(plan) = allowed::plan(state, view, request, sort, limit)?
    {
        return Ok(plan);
    }
    if let Some(hint) = &request.hint {
        return hinted(state, request, sort, hint);
    }
    choose_by_cost(state, view, &request.filter, sort, limit, &readable(state))
}

/// Whether an index filter of the collection applies to the read.
pub fn has_index_filter(state: &ShardState, request: &ReadRequest) -> bool {
    request.allowed_indexes.is_empty() && allowed::index_filter(state, request).is_some()
}

/// The key of the only document that a read of this filter looks at, unless it has a hint.
pub fn only_document(filter: &Filter) -> Option<bytes::Bytes> {
    match by_id(filter)? {
        Access::Document { key, .. } => Some(key),
        _ => None,
    }
}

/// The document of a filter that only compares `_id` with one value.
fn by_id(filter: &Filter) -> Option<Access> {
    let Node::Field { path, predicate: Predicate::Eq(id) } = filter.root() else { return None };
    let plain = !matches!(
        id,
        Bson::Array(_) | Bson::Null | Bson::Undefined | Bson::RegularExpression(_) | Bson::DbPointer(_)
    );
    if !plain || path.parts().len() != 1 || path.first() != "_id" || filter.collation().affects(id) {
        return None;
    }
    let key = encoding::document_key(&Value::from(id)).into();
    Some(Access::Document { key, id: id.clone() })
}

fn hinted(
    state: &ShardState,
    request: &ReadRequest,
    sort: Option<&SortSpec>,
    hint: &Hint,
) -> Result<Plan, Failure> {
    if let Hint::Natural(direction) = hint {
        let access = collection_scan(state, *direction);
        return Ok(Plan { access, sort_needed: sort.is_some(), rejected: Vec::new() });
    }
    let indexes = readable(state);
    let hinted = indexes.iter().filter(|index| is_hinted(hint, &index.spec));
    if hinted.clone().any(|index| hinted.clone().any(|other| index.spec.name != other.spec.name)) {
        let message = "error processing query: planner returned error :: caused by :: Hint matched multiple indexes, must \
                       hint by index name";
        return Err(Error::new(Code::INDEX_NOT_FOUND, message).into());
    }
    // The index on `_id` has two parts. The second one has the collection's collation.
    let differs = |index: &&ShardIndex| index.spec.options.collation() != request.collation();
    let Some(index) = hinted.min_by_key(differs) else {
        return Err(Error::bad_value(
            "error processing query: planner returned error :: caused by :: hint provided does not correspond to an \
             existing index",
        )
        .into());
    };
    if request.index_range != IndexRange::default() {
        let access = range::access(index, &request.index_range, sort, request.filter.root())?;
        return Ok(finish(access, sort, Vec::new()));
    }
    let conditions = Conditions::of(&request.filter);
    let access = IndexAccess::new(index, &conditions, sort);
    if access.gap != Some(Gap::Wildcard) {
        // A hint for a sparse or partial index restricts the read to its documents, as in MongoDB.
        return Ok(finish(access, sort, Vec::new()));
    }
    let mut ors = (0..).zip(&conditions.ors);
    let union = ors.find_map(|(or, branches)| {
        Some((or, union_of(std::slice::from_ref(index), branches, &conditions, None)?))
    });
    let Some((or, accesses)) = union else {
        let message = "error processing query: planner returned error :: caused by :: No query solutions: the hinted \
                       wildcard index has no path of the filter";
        return Err(Error::new(Code::NO_QUERY_EXECUTION_PLANS, message).into());
    };
    Ok(Plan { access: Access::Union { or, accesses }, sort_needed: sort.is_some(), rejected: Vec::new() })
}

fn collection_scan(state: &ShardState, direction: Direction) -> Access {
    Access::Collection { direction, by_insertion: state.options.capped.is_some() }
}

/// The index on `_id` and all complete indexes that are not hidden.
fn readable(state: &ShardState) -> Vec<ShardIndex> {
    let id_index = ShardIndex::new(IndexSpec::id_index(), IndexState::Ready);
    let ready = ready(state).filter(|index| !index.spec.options.hidden);
    std::iter::once(id_index).chain(ready.cloned()).collect()
}

/// All complete indexes except the one on `_id`.
fn ready(state: &ShardState) -> impl Iterator<Item = &ShardIndex> {
    state.indexes.iter().filter(|index| is_readable(index) && index.spec.id != IndexId(0))
}

/// Whether reads can use the index.
fn is_readable(index: &ShardIndex) -> bool {
    index.state == IndexState::Ready && index.has_known_keys()
}

/// An access path with the planner's estimate.
struct Candidate {
    access: Access,
    provides_sort: bool,
    entries: f64,
    bounded: bool,
}

fn choose_by_cost(
    state: &ShardState,
    view: &dyn View,
    filter: &Filter,
    sort: Option<&SortSpec>,
    limit: Option<u64>,
    indexes: &[ShardIndex],
) -> Result<Plan, Failure> {
    let conditions = Conditions::of(filter);
    let mut accesses: Vec<IndexAccess> = indexes
        .iter()
        .map(|index| IndexAccess::new(index, &conditions, sort))
        .filter(IndexAccess::is_useful)
        .collect();
    accesses.sort_by(access::by_shape);
    let ors = (0..).zip(&conditions.ors);
    // With a limit, the executor stops an ordered scan as soon as its other documents are too far behind.
    let partial = sort.filter(|_| limit.is_some());
    let unions =
        ors.filter_map(|(or, branches)| Some((or, union_of(indexes, branches, &conditions, partial)?)));
    let unions: Vec<(u16, Vec<IndexAccess>)> = unions.collect();
    if let ([_], true) = (&accesses[..], unions.is_empty()) {
        let only = accesses.pop().expect("there is one");
        return Ok(finish(only, sort, Vec::new()));
    }
    if accesses.is_empty() && unions.is_empty() {
        if let Some(access) = of_few_documents(indexes, &conditions, sort, view)? {
            return Ok(finish(access, sort, Vec::new()));
        }
        let access = collection_scan(state, Direction::Forward);
        return Ok(Plan { access, sort_needed: sort.is_some(), rejected: Vec::new() });
    }
    if let Some(position) = accesses.iter().position(IndexAccess::is_of_one_key) {
        let only = accesses.remove(position);
        let rejected = accesses.into_iter().map(|access| Access::Index(Box::new(access)));
        return Ok(finish(only, sort, rejected.collect()));
    }
    let documents = estimate::documents(view)?;
    let mut probe = estimate::PROBE_ENTRIES;
    let mut candidates = Vec::with_capacity(accesses.len() + unions.len());
    for access in accesses {
        let entries = estimate::entries(view, &access, documents, probe)?;
        // A path that is known to be much worse than another one needs no better estimate, unless its order may
        // compensate for that.
        if sort.is_none() {
            probe = probe.min(4 * entries as u64 + 20);
        }
        let (provides_sort, bounded) = (access.provides_sort, access.is_bounded());
        candidates.push(Candidate {
            access: Access::Index(Box::new(access)),
            provides_sort,
            entries,
            bounded,
        });
    }
    for (or, accesses) in unions {
        let mut entries = 0.0;
        for access in &accesses {
            let visited = estimate::entries(view, access, documents, probe)?;
            entries += match limit {
                Some(limit) if access.provides_sort => visited.min(2.0 * limit as f64),
                _ => visited,
            };
        }
        candidates.push(Candidate {
            access: Access::Union { or, accesses },
            provides_sort: false,
            entries,
            bounded: true,
        });
    }
    Ok(cheapest(candidates, sort.is_some(), limit))
}

/// The scan of a whole sparse or partial index that has every matching document, but only few others.
fn of_few_documents(
    indexes: &[ShardIndex],
    conditions: &Conditions<'_>,
    sort: Option<&SortSpec>,
    view: &dyn View,
) -> Result<Option<IndexAccess>, Failure> {
    let leaves_out =
        |index: &&ShardIndex| index.spec.options.sparse || index.spec.options.partial_filter.is_some();
    for index in indexes.iter().filter(leaves_out) {
        let access = IndexAccess::new(index, conditions, sort);
        if access.gap.is_none() {
            let worthwhile = estimate::documents(view)? as f64 / FETCH_COST;
            if !estimate::has_more_entries(view, &access, worthwhile as u64)? {
                return Ok(Some(access));
            }
        }
    }
    Ok(None)
}

/// An index scan for each branch of an `$or`. `None` if a branch has none.
///
/// With `sort`, a scan is preferred that provides this order if another one has as many single values.
fn union_of(
    indexes: &[ShardIndex],
    branches: &[Node],
    outer: &Conditions<'_>,
    sort: Option<&SortSpec>,
) -> Option<Vec<IndexAccess>> {
    if branches.len() > UNION_BRANCHES_MAX {
        return None;
    }
    branches
        .iter()
        .map(|branch| {
            let conditions = Conditions::of_branch(branch, outer);
            let accesses = indexes.iter().map(|index| IndexAccess::new(index, &conditions, sort));
            let complete = accesses.filter(|access| access.gap.is_none() && access.is_bounded());
            let is_ordered = |a: &IndexAccess, b: &IndexAccess| b.provides_sort.cmp(&a.provides_sort);
            complete.min_by(|a, b| {
                let by_points = b.point_fields().cmp(&a.point_fields());
                by_points.then_with(|| is_ordered(a, b)).then_with(|| access::by_shape(a, b))
            })
        })
        .collect()
}

fn cheapest(mut candidates: Vec<Candidate>, sorted: bool, limit: Option<u64>) -> Plan {
    let fewest = candidates.iter().map(|candidate| candidate.entries).fold(f64::INFINITY, f64::min);
    let cost = |candidate: &Candidate| {
        let entries = candidate.entries;
        let ordered = candidate.provides_sort || !sorted;
        // With a limit, an ordered scan ends early. The more of its documents match, the earlier it ends.
        let visited = match limit {
            Some(limit) if ordered => entries.min(limit as f64 * entries / fewest.max(1.0)),
            _ => entries,
        };
        let sort_cost = if ordered { 0.0 } else { entries * (entries + 2.0).log2() * SORT_COST };
        visited * FETCH_COST + sort_cost + if candidate.bounded { 0.0 } else { f64::EPSILON }
    };
    let best = (0..candidates.len())
        .min_by(|&a, &b| cost_at(&candidates, a, &cost).total_cmp(&cost_at(&candidates, b, &cost)))
        .expect("there is a candidate");
    let chosen = candidates.remove(best);
    Plan {
        sort_needed: sorted && !chosen.provides_sort,
        access: without_empty(chosen.access),
        rejected: candidates.into_iter().map(|candidate| candidate.access).collect(),
    }
}

fn cost_at(candidates: &[Candidate], position: usize, cost: &dyn Fn(&Candidate) -> f64) -> f64 {
    candidates.get(position).map_or(f64::INFINITY, cost)
}

fn finish(access: IndexAccess, sort: Option<&SortSpec>, rejected: Vec<Access>) -> Plan {
    let sort_needed = sort.is_some() && !access.provides_sort;
    Plan { access: without_empty(Access::Index(Box::new(access))), sort_needed, rejected }
}

/// Contradictory bounds leave nothing to scan.
fn without_empty(access: Access) -> Access {
    match access {
        Access::Index(access) if access.ranges.is_empty() => Access::Nothing,
        other => other,
    }
}
