//! Searches for the nearest documents, if only some of them are needed: the scan begins around the point and widens.
//!
//! A search by distance without a greatest distance would otherwise visit all locations. The index is scanned in rings. Each is as
//! wide as the density of the earlier ones suggests. The executor stops when it has enough documents within a ring. Always holds: a
//! document that the rings up to a radius have not found is farther away than that.

use document::filter::Predicate;
use document::geo::Near;
use document::metadata::{Metadata, MetadataField};
use document::sort::SortSpec;

use crate::search::{Area, Areas, TopK};

/// The first radius, as a part of the greatest distance. On the earth, it is 76 metres.
const FIRST_RADIUS: f64 = 1.0 / 262_144.0;
/// The first radius of a search with a near limit is at least this part of the limit.
const FIRST_OF_LIMITED: f64 = 1.0 / 16.0;
/// The radius of a ring, relative to that of the one inside: at least, and at most.
const GROWTH: (f64, f64) = (1.5, 8.0);

/// The progress of a search.
#[derive(Debug, Default)]
pub(super) struct Rings {
    /// All documents up to this distance were found.
    radius: Option<f64>,
    has_all: bool,
}

impl Areas for Rings {
    fn next(&mut self, read: TopK<'_>, matched: u64, last: Option<&[u8]>) -> Option<Area> {
        let (_, near) = read.filter.near().filter(|_| !self.has_all)?;
        let mut radius = match self.radius {
            None => first_radius(near),
            Some(radius) => {
                if last.is_some_and(|last| sort_key(radius, read).is_ok_and(|key| *last <= *key)) {
                    return None;
                }
                // The cells of a ring have about twice the area of its circle.
                let needed = read.needed as f64;
                radius * (3.0 * needed / (matched as f64 + 0.5)).sqrt().clamp(GROWTH.0, GROWTH.1)
            }
        };
        while radius > 0.0 && radius < near.reach() && !near.allows(radius) {
            radius *= GROWTH.0;
        }
        (self.radius, self.has_all) = (Some(radius), radius >= near.reach() || radius <= 0.0);
        Some(if self.has_all {
            Area::Whole
        } else {
            Area::Within(Predicate::Near(Box::new(near.within(radius))))
        })
    }
}

fn first_radius(near: &Near) -> f64 {
    (near.farthest() * FIRST_RADIUS).min(near.reach() * FIRST_OF_LIMITED)
}

/// The sort key of a document at this distance.
fn sort_key(distance: f64, read: TopK<'_>) -> base::Result<Vec<u8>> {
    let (metadata, empty) =
        (Metadata::default().with(MetadataField::GeoNearDistance, distance), bson::Document::new());
    SortSpec::by_distance().key_with(document::DocRef::Tree(&empty), Some(&metadata), read.collation)
}
