//! Plans for the best documents of a search: the nearest locations, the best texts, or the most similar vectors.
//!
//! The entries of texts and vectors give a score that their document cannot exceed. The executor fetches the documents with the
//! highest of these bounds, until no other can be among the best. Always holds: the result has the scores of the documents
//! themselves, so it is that of a scan.

use catalog::KeyKind;
use document::metadata::MetadataField;
use document::sort::{SortDirection, SortSpec};
use storage::KeyRange;

use super::conditions::Conditions;
use super::{Access, IndexAccess, Plan, readable, rings};
use crate::encoding;
use crate::read::ReadRequest;
use crate::state::ShardState;

/// How a scan finds the first documents of its sort without fetching all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Search {
    /// It widens around a point.
    Rings,
    /// The scores in a document's entries add up to a bound.
    Terms,
    /// The packed vector in an entry gives a bound.
    Vectors,
}

/// Replaces a plan that fetches and sorts all matches of a search, if only the first are needed.
pub(super) fn improve(plan: Plan, state: &ShardState, request: &ReadRequest) -> Plan {
    if !plan.sort_needed || request.limit.is_none() {
        return plan;
    }
    let better = rings::scan(&plan, state, request).or_else(|| terms(&plan, request));
    match better.or_else(|| vectors(&plan, state, request)) {
        Some(access) => Plan { access: Access::of_index(access), ..plan },
        None => plan,
    }
}

fn terms(plan: &Plan, request: &ReadRequest) -> Option<IndexAccess> {
    let Access::Index(access) = &plan.access else { return None };
    access.index.spec.options.text.as_ref()?;
    let first = request
        .sort
        .as_ref()?
        .keys
        .first()
        .filter(|(_, direction)| *direction == SortDirection::Descending)?;
    let by_score = SortSpec { keys: vec![first.clone()] }.metadata().eq([MetadataField::TextScore]);
    let has_search = Conditions::of(&request.filter).text.is_some();
    (by_score && has_search).then(|| IndexAccess {
        search: Some(Search::Terms),
        repeats: false,
        ..IndexAccess::clone(access)
    })
}

/// A filter with an index of its own is left to that one.
fn vectors(plan: &Plan, state: &ShardState, request: &ReadRequest) -> Option<IndexAccess> {
    let wanted = request.similar.as_ref().filter(|_| matches!(plan.access, Access::Collection { .. }))?;
    let key = [(wanted.path().to_string(), KeyKind::Vector)];
    let index = readable(state).into_iter().find(|index| index.spec.key == key)?;
    let mut prefix = encoding::index_prefix(index.spec.id);
    document::key::encode(&document::Value::Int32(wanted.packed_dimensions()?), &mut prefix);
    let all = IndexAccess::new(index, &Conditions::default(), None);
    let ranges = vec![KeyRange::prefix(prefix)];
    Some(IndexAccess { search: Some(Search::Vectors), ranges, is_exact: false, gap: None, ..all })
}
