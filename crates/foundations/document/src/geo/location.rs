//! GeoJSON objects for search indexes, which compare them outside of a filter.
//!
//! Invariant: a location lies on the sphere. If two locations intersect, a cell of one is in the ranges of the other's neighbourhood.

use base::{Error, Result, StepCounter};

use super::grid::{cover_of_circle, cover_of_parts};
use super::shape::has_part;
use super::{Cover, EARTH_RADIUS_M, Geometry, Part, Position, SAME_PLACE, parse};
use crate::value::{DocRef, DocWriter, Value};

/// A valid GeoJSON object.
#[derive(Clone, Debug)]
pub struct Location(Geometry);

impl Location {
    /// Fails with `BadValue` and the reason if it is none.
    pub fn parse(object: DocRef<'_>, steps: &StepCounter) -> Result<Location> {
        // With a number as its first field, it would pass for a legacy point.
        let fields = object.iter().filter(|(_, value)| !value.is_number());
        let object = DocWriter::of(fields).ok_or_else(|| Error::bad_value("A location must be an object"))?;
        parse::stored_or_reason(&Value::Document(object.as_doc()), steps).map(Location)
    }

    /// The point with a longitude and a latitude, if they are in their bounds.
    pub fn point([x, y]: [f64; 2]) -> Option<Location> {
        Some(Location(Geometry::of_position(Position { x, y }))).filter(|point| !point.0.parts.is_empty())
    }

    /// The longitude and the latitude, if it is a single point.
    pub fn coordinates(&self) -> Option<[f64; 2]> {
        self.0.position.map(|position| [position.x, position.y])
    }

    /// Whether it consists of polygons.
    pub fn is_area(&self) -> bool {
        self.0.parts.iter().all(|part| matches!(part, Part::Polygon(_)))
    }

    /// The cells that it touches.
    pub fn cover(&self, steps: &StepCounter) -> Result<Cover> {
        cover_of_parts(self.0.parts.iter(), steps)
    }

    /// The same, with a circle of so many metres around each single point.
    pub fn neighbourhood(&self, radius: f64, steps: &StepCounter) -> Result<Cover> {
        let mut cover = Cover::default();
        for part in &self.0.parts {
            cover.add(match part {
                Part::Point(point) => cover_of_circle(*point, radius / EARTH_RADIUS_M + SAME_PLACE, steps)?,
                _ => cover_of_parts(std::iter::once(part), steps)?,
            });
        }
        Ok(cover)
    }

    /// Whether both have a common place.
    pub fn intersects(&self, other: &Location, steps: &StepCounter) -> Result<bool> {
        self.0.intersects(&other.0, steps)
    }

    /// Whether it has all points of the other, and all of its lines and polygons within polygons.
    pub fn contains(&self, other: &Location, steps: &StepCounter) -> Result<bool> {
        for part in &other.0.parts {
            let is_inside = match part {
                Part::Point(_) => self.0.intersects(&Geometry::of_part(part.clone()), steps)?,
                _ => has_part(&self.0, part, steps)?,
            };
            if !is_inside {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The distance in metres, if both are single points.
    pub fn distance(&self, other: &Location) -> Option<f64> {
        match (&self.0.parts[..], &other.0.parts[..]) {
            ([Part::Point(a)], [Part::Point(b)]) => Some(a.angle(*b) * EARTH_RADIUS_M),
            _ => None,
        }
    }
}
