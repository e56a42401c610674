//! Plans searches: checks that a filter has the indexes that it requires, and finds the best documents without fetching all.
//!
//! The kind of an index offers a strategy (`indexing::search`), and this module turns it into ranges of keys. Always holds: the result
//! has the scores and distances of the documents themselves, so it is that of a scan.

use std::sync::Arc;

use base::Result;
use indexing::Required;
use indexing::conditions::Conditions;
use indexing::search::{Search, TopK};

use super::{Access, Candidates, IndexAccess, Plan, Widening, readable};
use crate::read::ReadRequest;
use crate::state::{ShardIndex, ShardState};

/// Fails if the filter has a search that the indexes do not support, and with 5626500 for `$near` in a time series.
pub(super) fn check_required(state: &ShardState, request: &ReadRequest) -> Result<()> {
    match state.options.time_series {
        // It sorts the matches of a scan.
        Some(_) if request.is_geo_near => return Ok(()),
        Some(_) => request.filter.check_needs_no_index()?,
        None => {}
    }
    let indexes = readable(state);
    let hidden = state.indexes.iter().map(|index| &index.spec).filter(|spec| spec.options.hidden);
    indexing::check_required(&Required {
        filter: &request.filter,
        has_hint: request.hint.is_some(),
        indexes: &indexes.iter().map(|index| &index.spec).collect::<Vec<_>>(),
        hidden: &hidden.collect::<Vec<_>>(),
        is_indexed: &|conditions| {
            indexes.iter().any(|index| IndexAccess::new(index, conditions, None).is_useful())
        },
    })
}

/// Replaces a plan that fetches and sorts all matches of a search, if only the first are needed.
pub(super) fn improve(plan: Plan, state: &ShardState, request: &ReadRequest) -> Plan {
    if !plan.sort_needed || request.limit.is_none() {
        return plan;
    }
    match ranked_scan(&plan.access, state, request) {
        Some(access) => Plan { access: Access::of_index(access), ..plan },
        None => plan,
    }
}

/// A filter with an index of its own is left to that one.
fn ranked_scan(chosen: &Access, state: &ShardState, request: &ReadRequest) -> Option<IndexAccess> {
    let offer =
        |index: &ShardIndex, is_chosen| index.spec.kind().search(&index.spec, top_k(request), is_chosen);
    let (search, mut scan) = match chosen {
        Access::Index(access) => (offer(&access.index, true)?, IndexAccess::clone(access)),
        Access::Collection { .. } => readable(state).into_iter().find_map(|index| {
            Some((offer(index, false)?, IndexAccess::new(index, &Conditions::of(&request.filter), None)))
        })?,
        _ => return None,
    };
    match &search {
        Search::Widening { field, .. } => {
            // Unless the earlier fields have single values, an area is no range of the index.
            if scan.gap.is_some() || scan.point_fields() < *field {
                return None;
            }
            // The bound of a document is that of its nearest entry.
            scan.repeats = false;
        }
        // The bound of a document needs all its entries.
        Search::BestFirst { .. } => scan.repeats = false,
    }
    Some(IndexAccess { search: Some(search), ..scan })
}

fn top_k(request: &ReadRequest) -> TopK<'_> {
    TopK {
        filter: &request.filter,
        sort: request.sort.as_deref(),
        collation: request.collation(),
        needed: request.limit.unwrap_or(0).saturating_add(request.skip),
    }
}

/// The state with which the executor runs a [`Search`].
pub(crate) enum Ranking {
    Widening(Widening),
    BestFirst(Candidates),
}

impl Ranking {
    /// `None` if the scan is no search.
    #[inline]
    pub(crate) fn of(access: &Arc<IndexAccess>, request: &ReadRequest) -> Option<Ranking> {
        Some(match access.search.as_ref()? {
            Search::Widening { field, areas } => {
                Ranking::Widening(Widening::new(access, *field, areas, request.context.memory.clone()))
            }
            Search::BestFirst { scores } => {
                Ranking::BestFirst(Candidates::new(Arc::clone(scores), request.context.memory.clone()))
            }
        })
    }
}
