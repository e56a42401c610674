//! Index selection: chooses an access path for a filter and a sort.
//!
//! A shard compares paths by counting index entries, and changes a plan that turns out bad (`docs/decisions/042-query-plans.md`).
//!
//! `shard` calls it before it executes a read or looks for the candidates of a write. Always holds: a plan reaches
//! every matching document of the view that the read demands. The filter is checked on each document that is returned, so a plan
//! determines the speed of a read, not its result.

mod access;
mod allowed;
mod branches;
mod candidates;
mod continued;
mod cost;
mod coverage;
mod entries;
mod equivalent;
mod estimate;
mod key_ranges;
mod range;
mod scalar;
mod search;
mod series;
mod shortcut;
mod substitutes;
mod suggestion;
mod ties;
mod unions;
mod unusable;
mod widening;

use std::sync::{Arc, LazyLock};

use base::{Code, Error, IndexId};
use bson::Bson;
use bytes::Bytes;
use catalog::{IndexSpec, IndexState};
use document::Value;
use document::filter::{Filter, Node, Predicate};
use document::sort::SortSpec;
use indexing::conditions::Conditions;
use indexing::normal::normalized;
use storage::{Direction, View};

pub use access::IndexAccess;
pub(crate) use access::first_field_ranges;
pub use allowed::{filters, shape_of};
pub(crate) use candidates::Candidates;
pub use coverage::Gap;
pub(crate) use coverage::implies_partial_filter;
pub(crate) use entries::{EntryOrder, Jumps};
pub(crate) use estimate::{ENTRIES_MAX, ENTRIES_PER_FETCH, cheapest_within};
pub use indexing::bounds::{Bounds, Interval};
pub(crate) use search::Ranking;
pub use series::{Axis, SeriesPlan};
pub use suggestion::IndexableFields;
pub(crate) use unusable::unusable;
pub(crate) use widening::{Wanted, Widening};

use crate::encoding;
use crate::failure::Failure;
use crate::position::Bookmark;
use crate::read::{Hint, IndexRange, ReadRequest};
use crate::state::{ShardIndex, ShardState};
use cost::Goal;
use unions::Unions;

/// The documents themselves, as an index.
static ID_INDEX: LazyLock<ShardIndex> =
    LazyLock::new(|| ShardIndex::new(IndexSpec::id_index(), IndexState::Ready));

/// The same for a time series, whose measurements may share an `_id`.
static SERIES_ID_INDEX: LazyLock<ShardIndex> = LazyLock::new(|| {
    ShardIndex::new(IndexSpec { options: Default::default(), ..IndexSpec::id_index() }, IndexState::Ready)
});

fn id_index(state: &ShardState) -> &'static ShardIndex {
    if state.options.time_series.is_some() { &SERIES_ID_INDEX } else { &ID_INDEX }
}

/// An execution plan.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The access path.
    pub access: Access,
    /// Whether the documents must be sorted, because the access path does not return them in the right order.
    pub sort_needed: bool,
    /// The access paths that were considered and rejected.
    pub rejected: Vec<Access>,
    /// Whether the executor changes to one of those if this one does not find its documents soon.
    pub is_tentative: bool,
    /// How the read walks the buckets of a time series.
    pub series: Option<Arc<SeriesPlan>>,
    pub(crate) skipped: Option<Box<Skipped>>,
}

/// The indexes that were not planned, because they are equivalent to one that was.
#[derive(Clone, Debug)]
pub(crate) struct Skipped {
    indexes: Arc<Vec<ShardIndex>>,
    ids: Vec<IndexId>,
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
    Index(Arc<IndexAccess>),
    /// Scans of several indexes, one after the other. Each document is returned once.
    Union {
        /// The number of the `$or` in the filter that the scans implement.
        or: u16,
        /// At least one scan for each branch of the `$or` that can match.
        accesses: Vec<Arc<IndexAccess>>,
    },
    /// Documents that were drawn at random.
    Sample {
        /// Their keys, in ascending order.
        keys: Vec<Bytes>,
        /// The number of documents from which they were drawn.
        population: u64,
    },
}

impl Plan {
    /// A plan that had no rivals.
    pub fn of(access: Access, sort_needed: bool) -> Plan {
        Plan { access, sort_needed, rejected: Vec::new(), is_tentative: false, series: None, skipped: None }
    }

    /// Whether no update changes the place of a document among the results. A read can then continue in a newer view, and neither
    /// miss nor repeat one.
    pub fn has_stable_order(&self, request: &ReadRequest) -> bool {
        if let Some((first, _)) = request.sort.as_ref().and_then(|sort| sort.keys.first()) {
            return first.is("_id");
        }
        match &self.access {
            _ if self.series.is_some() || request.filter.is_search() => false,
            Access::Nothing | Access::Document { .. } | Access::Collection { .. } => true,
            Access::Index(scan) => {
                let mut fields = scan.scanned().spec.key.iter().zip(&scan.bounds);
                fields.all(|((path, _), bounds)| {
                    path == "_id" || matches!(&bounds.0[..], [one] if one.is_point())
                })
            }
            Access::Union { .. } | Access::Sample { .. } => false,
        }
    }

    /// For `explain`: the rejected access paths, and those that are equivalent to one that was considered.
    pub(crate) fn alternatives(&self, request: &ReadRequest) -> Vec<Access> {
        let root = normalized(request.filter.root(), request.collation());
        let conditions = Conditions::of_normalized(&root, request.collation());
        let sort = request.sort.as_deref().filter(|sort| !sort.is_empty());
        let skipped = self
            .skipped
            .iter()
            .flat_map(|skipped| skipped.indexes.iter().filter(|index| skipped.ids.contains(&index.spec.id)));
        let skipped = skipped.map(|index| Access::of_index(IndexAccess::new(index, &conditions, sort)));
        self.rejected.iter().cloned().chain(skipped).collect()
    }
}

impl Access {
    fn of_index(access: IndexAccess) -> Access {
        Access::Index(Arc::new(access))
    }

    /// Its scans of indexes.
    pub fn scans(&self) -> &[Arc<IndexAccess>] {
        match self {
            Access::Index(access) => std::slice::from_ref(access),
            Access::Union { accesses, .. } => accesses,
            Access::Nothing | Access::Document { .. } | Access::Collection { .. } | Access::Sample { .. } => {
                &[]
            }
        }
    }

    /// Whether it scans indexes, and the entries that it visits are exactly those of the matching documents.
    pub(crate) fn is_exact(&self) -> bool {
        !self.scans().is_empty()
            && self.scans().iter().all(|scan| scan.is_exact && scan.distinct_field.is_none())
    }

    /// Whether it returns documents in the order of the sort for which it was planned.
    pub fn provides_sort(&self) -> bool {
        matches!(self, Access::Index(access) if access.provides_sort)
    }
}

/// Chooses a plan. Fails with `BadValue` if the hint names no index or the position does not belong to this read, and
/// with `QueryPlanKilled` (175) if the index of the position cannot be read here.
pub fn plan(state: &ShardState, view: &Arc<dyn View>, request: &ReadRequest) -> Result<Plan, Failure> {
    if request.filter.collation() != request.collation() {
        // The filter that matches everything has no collation of its own.
        let filter = Filter::clone(&request.filter).with_collation(request.collation().clone());
        return plan(state, view, &ReadRequest { filter: filter.into(), ..request.clone() });
    }
    let sort = request.sort.as_deref().filter(|sort| !sort.is_empty());
    let limit = request.limit.map(|limit| limit.saturating_add(request.skip));
    // A search and the buckets of a time series have plans of their own, which read the filter as it is.
    let chooses = state.options.time_series.is_none() && !request.filter.is_search();
    let root = chooses.then(|| normalized(request.filter.root(), request.collation()));
    let goal = Goal { state, view, request, sort, limit, normalized: root.as_deref() };
    if let Some(fields) = state.options.time_series.as_ref().filter(|_| state.has_buckets()) {
        return series::plan(goal, fields);
    }
    match &request.after.0 {
        Bookmark::Scan(place) if place.mark.key.first() == Some(&encoding::TAG_LOOSE) => {
            Err(Error::new(Code::STALE_CONFIG, "This replica has not converted its time series yet").into())
        }
        Bookmark::Start => Ok(search::improve(choose(goal)?, state, request)),
        // The hint and the range determine the scan.
        Bookmark::Scan(_) if request.index_range != IndexRange::default() => {
            let plan = choose(goal)?;
            if plan.sort_needed { Err(continued::foreign()) } else { Ok(plan) }
        }
        Bookmark::Scan(place) => continued::plan(goal, place),
        // An index would return documents with equal sort keys in another order than the position's sort.
        Bookmark::Sort(_) if sort.is_some() => {
            let unsorted = choose(Goal { sort: None, limit: None, ..goal })?;
            Ok(search::improve(Plan { sort_needed: true, ..unsorted }, state, request))
        }
        Bookmark::Sort(_) => Err(continued::foreign()),
    }
}

fn choose(goal: Goal<'_>) -> Result<Plan, Failure> {
    let Goal { state, request, .. } = goal;
    if request.index_range != IndexRange::default()
        && !matches!(request.hint, Some(Hint::Name(_) | Hint::Key(_)))
    {
        return Err(range::no_hint().into());
    }
    if matches!(request.filter.root(), Node::False) {
        return Ok(Plan::of(Access::Nothing, false));
    }
    if request.hint.is_none()
        && state.options.time_series.is_none()
        && let Some(access) = by_id(&request.filter)
    {
        return Ok(Plan::of(access, false));
    }
    if request.filter.is_search() {
        search::check_required(state, request)?;
    }
    let is_restricted = !request.allowed_indexes.is_empty() || state.options.index_filters.is_some();
    if is_restricted
        && !request.filter.is_search()
        && request.index_range == IndexRange::default()
        && let Some(plan) = allowed::plan(goal)?
    {
        return Ok(plan);
    }
    if let Some(hint) = &request.hint {
        return hinted(goal, hint);
    }
    if matches!(goal.normalized, Some(Node::False)) {
        return Ok(Plan::of(Access::Nothing, false));
    }
    let indexes = readable(state);
    let plain = goal.cheapest(&indexes)?;
    let is_whole = request.after.0 == Bookmark::Start && request.skip == 0 && request.limit.is_none();
    let shortcut =
        if is_whole && !request.filter.is_search() { goal.shortcut(&plain, &indexes)? } else { None };
    Ok(shortcut.unwrap_or(plain))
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

fn hinted(goal: Goal<'_>, hint: &Hint) -> Result<Plan, Failure> {
    let Goal { state, request, sort, .. } = goal;
    if let Hint::Natural(direction) = hint {
        let access = collection_scan(state, *direction);
        return Ok(Plan::of(access, sort.is_some()));
    }
    let indexes = readable(state);
    let hinted = indexes.iter().copied().filter(|index| hint.names(&index.spec));
    if hinted.clone().any(|index| hinted.clone().any(|other| index.spec.name != other.spec.name)) {
        let message = "error processing query: planner returned error :: caused by :: Hint matched multiple indexes, must \
                       hint by index name";
        return Err(Error::new(Code::INDEX_NOT_FOUND, message).into());
    }
    // The index on `_id` has two parts. The second one has the collection's collation.
    let differs = |index: &&ShardIndex| index.spec.options.collation() != request.collation();
    let of_shard_key =
        || indexes.iter().copied().find(|index| hint.names_shard_key(&index.spec, &state.shard_key));
    let Some(index) = hinted.min_by_key(differs).or_else(of_shard_key) else {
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
    if matches!(goal.normalized, Some(Node::False)) {
        return Ok(Plan::of(Access::Nothing, false));
    }
    let conditions = goal.conditions();
    let access = goal.best_scan(index, &conditions)?;
    let unresolved =
        index.spec.properties().find(|properties| properties.has_many_paths && access.on_path.is_none());
    let Some(unresolved) = unresolved else {
        // A hint for a sparse or partial index restricts the read to its documents, as in MongoDB.
        return Ok(finish(access, sort, Vec::new()));
    };
    let unions = Unions { indexes: &[index], sort: None, goal: Some(goal) };
    for or in (0..u16::MAX).take(conditions.ors.len()) {
        if let Some(union) = unions.of(or, &conditions)? {
            return Ok(Plan::of(union, sort.is_some()));
        }
    }
    let message = format!(
        "error processing query: planner returned error :: caused by :: No query solutions: the hinted \
         {} index has no path of the filter",
        unresolved.name
    );
    Err(Error::new(Code::NO_QUERY_EXECUTION_PLANS, message).into())
}

fn collection_scan(state: &ShardState, direction: Direction) -> Access {
    Access::Collection { direction, by_insertion: state.options.capped.is_some() }
}

/// The index on `_id` and all complete indexes that are not hidden.
fn readable(state: &ShardState) -> Vec<&ShardIndex> {
    // In a time series, the collated index on `_id` is not as unique as its definition says.
    let is_offered = |index: &&ShardIndex| {
        let is_of_shared_ids = state.options.time_series.is_some() && index.spec.is_collated_id_index();
        !index.spec.options.hidden && !is_of_shared_ids
    };
    std::iter::once(id_index(state)).chain(ready(state).filter(is_offered)).collect()
}

/// All complete indexes except the one on `_id`.
fn ready(state: &ShardState) -> impl Iterator<Item = &ShardIndex> {
    state.indexes.iter().filter(|index| index.is_readable() && index.spec.id != IndexId(0))
}

fn finish(access: IndexAccess, sort: Option<&SortSpec>, rejected: Vec<Access>) -> Plan {
    let sort_needed = sort.is_some() && !access.provides_sort;
    Plan { rejected, ..Plan::of(without_empty(Access::of_index(access)), sort_needed) }
}

/// Contradictory bounds leave nothing to scan.
fn without_empty(access: Access) -> Access {
    match access {
        Access::Index(access) if access.ranges.is_empty() => Access::Nothing,
        other => other,
    }
}
