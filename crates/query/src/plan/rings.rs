//! Searches for the nearest documents, if only some of them are needed: the scan begins around the point and widens.
//!
//! A search by distance without a greatest distance would otherwise visit all locations. The index is scanned in rings. Each is as
//! wide as the density of the earlier ones suggests. The executor stops when it has enough documents within a ring. Always holds: a
//! document that the rings up to a radius have not found is farther away than that.

use document::filter::{Filter, Predicate};
use document::geo::Near;
use document::metadata::{Metadata, MetadataField};
use document::sort::SortSpec;
use storage::KeyRange;

use super::conditions::Conditions;
use super::search::Search;
use super::{Access, IndexAccess, Plan, readable};
use crate::read::ReadRequest;
use crate::state::{ShardIndex, ShardState};

/// The first radius, as a part of the greatest distance. On the earth, it is 76 metres.
const FIRST_RADIUS: f64 = 1.0 / 262_144.0;
/// The first radius of a search with a near limit is at least this part of the limit.
const FIRST_OF_LIMITED: f64 = 1.0 / 16.0;
/// The radius of a ring, relative to that of the one inside: at least, and at most.
const GROWTH: (f64, f64) = (1.5, 8.0);

/// The progress of a search.
#[derive(Debug, Default)]
pub(crate) struct Rings {
    /// All documents up to this distance were found.
    radius: Option<f64>,
    has_all: bool,
}

impl Rings {
    /// The keys of the next ring, among which are those of the inner ones. `None` if the read needs no further document.
    ///
    /// `matched` documents were found so far. `last` is the sort key of the last one to return, if they are enough.
    pub(crate) fn next(
        &mut self,
        access: &IndexAccess,
        request: &ReadRequest,
        matched: u64,
        last: Option<&[u8]>,
    ) -> base::Result<Option<Vec<KeyRange>>> {
        let Some((_, near)) = request.filter.near().filter(|_| !self.has_all) else { return Ok(None) };
        let mut radius = match self.radius {
            None => first_radius(near),
            Some(radius) => {
                if last.is_some_and(|last| sort_key(radius, request).is_ok_and(|key| *last <= *key)) {
                    return Ok(None);
                }
                // The cells of a ring have about twice the area of its circle.
                let needed = request.limit.unwrap_or(0).saturating_add(request.skip) as f64;
                radius * (3.0 * needed / (matched as f64 + 0.5)).sqrt().clamp(GROWTH.0, GROWTH.1)
            }
        };
        request.context.steps.check()?;
        while radius > 0.0 && radius < near.reach() && !near.allows(radius) {
            radius *= GROWTH.0;
        }
        (self.radius, self.has_all) = (Some(radius), radius >= near.reach() || radius <= 0.0);
        Ok(Some(if self.has_all {
            access.ranges.clone()
        } else {
            within(access, &request.filter, near, radius)
        }))
    }
}

fn first_radius(near: &Near) -> f64 {
    (near.farthest() * FIRST_RADIUS).min(near.reach() * FIRST_OF_LIMITED)
}

/// The sort key of a document at this distance.
fn sort_key(distance: f64, request: &ReadRequest) -> base::Result<Vec<u8>> {
    let (metadata, empty) =
        (Metadata::default().with(MetadataField::GeoNearDistance, distance), bson::Document::new());
    SortSpec::by_distance().key_with(document::DocRef::Tree(&empty), Some(&metadata), request.collation())
}

fn within(access: &IndexAccess, filter: &Filter, near: &Near, radius: f64) -> Vec<KeyRange> {
    let within = Predicate::Near(Box::new(near.within(radius)));
    let mut conditions = Conditions::of(filter);
    for condition in
        conditions.all.iter_mut().filter(|condition| matches!(condition.predicate, Predicate::Near(_)))
    {
        condition.predicate = &within;
    }
    IndexAccess::new(&access.index, &conditions, None).ranges
}

/// The scan in rings that replaces a plan, if the read is for the nearest documents.
pub(super) fn scan(plan: &Plan, state: &ShardState, request: &ReadRequest) -> Option<IndexAccess> {
    let (path, near) =
        request.filter.near().filter(|_| request.sort.as_deref() == Some(&SortSpec::by_distance()))?;
    let path = path.to_string();
    let has_locations = |index: &&ShardIndex| {
        let mut fields = index.spec.key.iter().filter(|(field, _)| *field == path);
        fields.any(|(_, kind)| index.spec.grid(*kind).is_some_and(|grid| near.fits(&grid)))
    };
    let all = match &plan.access {
        Access::Collection { .. } => IndexAccess::new(
            readable(state).into_iter().find(has_locations)?,
            &Conditions::of(&request.filter),
            None,
        ),
        Access::Index(access) if has_locations(&&access.index) => IndexAccess::clone(access),
        _ => return None,
    };
    // Without a field before the locations that has bounds, or with too many of them, a ring would be no part of the index.
    let mut before = all.index.spec.key.iter().zip(&all.bounds).take_while(|((field, _), _)| *field != path);
    let is_divisible = all.gap.is_none() && before.all(|(_, bounds)| bounds.are_points());
    is_divisible.then_some(IndexAccess { search: Some(Search::Rings), repeats: true, ..all })
}
