//! Searches for the nearest documents, if only some of them are needed: the scan begins around the point and widens.
//!
//! A search by distance without a greatest distance would otherwise visit all locations. The index is scanned in rings:
//! first the cells that are at most a few metres away, then those at eight times this distance, and so on. The executor
//! stops when it has enough documents that are nearer than the next ring. Always holds: a document that the rings up to
//! a radius have not found is farther away than that.

use std::iter::successors;

use catalog::IndexState;
use document::filter::{Filter, Predicate};
use document::geo::Near;
use document::metadata::{Metadata, MetadataField};
use document::sort::SortSpec;
use storage::KeyRange;

use super::conditions::Conditions;
use super::{Access, IndexAccess, Plan, is_readable};
use crate::read::ReadRequest;
use crate::state::{ShardIndex, ShardState};

/// The number of rings, with that of all other locations.
const RINGS: usize = 8;
/// The radius of a ring, relative to that of the one inside.
const GROWTH: f64 = 8.0;

/// A part of the scan.
#[derive(Clone, Debug)]
pub(crate) struct Ring {
    /// The keys that the scan visits. Those of inner rings may be among them.
    pub(crate) ranges: Vec<KeyRange>,
    /// The sort key of a document that is as far away as the documents that inner rings have found. All that only this ring
    /// finds are farther away.
    pub(crate) beyond: Vec<u8>,
}

/// Divides the scan for a search by distance into rings, if the read needs only the nearest documents.
pub(super) fn divide(plan: Plan, state: &ShardState, request: &ReadRequest) -> Plan {
    let (Some((path, near)), Some(sort), Some(_)) = (request.filter.near(), &request.sort, request.limit)
    else {
        return plan;
    };
    let path = path.to_string();
    let has_locations = |index: &&ShardIndex| {
        let mut fields = index.spec.key.iter().filter(|(field, _)| *field == path);
        fields.any(|(_, kind)| index.spec.grid(*kind).is_some_and(|grid| near.fits(&grid)))
    };
    let index = match &plan.access {
        Access::Collection { .. } => {
            state.indexes.iter().filter(|index| is_usable(index)).find(has_locations)
        }
        Access::Index(access) => Some(&access.index).filter(has_locations),
        _ => None,
    };
    if !plan.sort_needed || **sort != SortSpec::by_distance() {
        return plan;
    }
    match index.and_then(|index| scan(index, &request.filter, near, sort, request)) {
        Some(access) => Plan { access: Access::of_index(access), ..plan },
        None => plan,
    }
}

fn is_usable(index: &ShardIndex) -> bool {
    is_readable(index) && index.state == IndexState::Ready && !index.spec.options.hidden
}

fn scan(
    index: &ShardIndex,
    filter: &Filter,
    near: &Near,
    sort: &SortSpec,
    request: &ReadRequest,
) -> Option<IndexAccess> {
    let mut all = IndexAccess::new(index, &Conditions::of(filter), None);
    if all.gap.is_some() {
        return None;
    }
    let sort_key = |distance: f64| {
        let metadata = Metadata::default().with(MetadataField::GeoNearDistance, distance);
        let empty = bson::Document::new();
        sort.key_with(document::DocRef::Tree(&empty), Some(&metadata), request.collation())
    };
    let (mut rings, mut beyond) = (Vec::with_capacity(RINGS), Vec::new());
    let radii = successors(Some(near.reach()), |radius| Some(radius / GROWTH)).take(RINGS).skip(1);
    let radii: Vec<f64> = radii.filter(|radius| near.allows(*radius)).collect();
    for radius in radii.into_iter().rev() {
        let within = Predicate::Near(Box::new(near.within(radius)));
        let mut conditions = Conditions::of(filter);
        let is_near = |predicate: &Predicate| matches!(predicate, Predicate::Near(_));
        conditions.all.iter_mut().filter(|condition| is_near(condition.predicate)).for_each(|condition| {
            condition.predicate = &within;
        });
        let ranges = IndexAccess::new(index, &conditions, None).ranges;
        if ranges == all.ranges {
            break;
        }
        rings.push(Ring { ranges, beyond: std::mem::replace(&mut beyond, sort_key(radius).ok()?) });
    }
    if rings.is_empty() {
        return None;
    }
    rings.push(Ring { ranges: all.ranges.clone(), beyond });
    (all.rings, all.repeats) = (rings, true);
    Some(all)
}
