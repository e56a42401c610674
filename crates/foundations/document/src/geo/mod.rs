//! Geometry: locations in documents, and the shapes that queries compare them with.
//!
//! `parse` reads GeoJSON objects and legacy coordinates (`[x, y]`) into a [`Geometry`]. `shape` has the areas of
//! `$geoWithin`, and `near` the distances of `$near`, `$nearSphere` and `$geoNear`. `sphere` and `region` are the
//! underlying geometry of points, edges and polygons on the sphere. `cell` divides the sphere and the plane into squares,
//! and `grid` finds those of locations and conditions, for indexes. `surroundings` has the cells around the point of a search by distance.
//!
//! GeoJSON objects lie on the sphere, with geodesic edges. Legacy coordinates lie in the plane. A legacy point counts as a
//! point on the sphere if its coordinates are a longitude and a latitude, and a GeoJSON point also counts as a point in
//! the plane.
//!
//! Invariant: no document and no query causes a panic, and steps are counted before work that grows with the number of
//! edges.

mod bounds;
mod cell;
mod grid;
mod location;
mod near;
mod parse;
mod region;
mod shape;
mod sphere;
mod surroundings;

use base::{Result, StepCounter};
use smallvec::SmallVec;

pub use cell::{Cell, Cover};
pub use grid::Grid;
pub use location::Location;
pub(crate) use near::is_near;
pub use near::{Near, Nearest};
pub use shape::GeoCondition;
pub use surroundings::Surroundings;

use crate::value::Value;
use region::{Region, distance_to_edges, line_edges};
use sphere::Vector;

/// The radius of the earth in metres, by which distances in radians are converted.
pub const EARTH_RADIUS_M: f64 = 6_378_100.0;
/// Points that are nearer to each other, in radians, are the same place: about 6 mm.
const SAME_PLACE: f64 = 1e-9;

/// A point in the plane.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Position {
    pub(crate) x: f64,
    pub(crate) y: f64,
}

/// A location: what a GeoJSON object or a pair of coordinates describes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Geometry {
    /// Its parts on the sphere. Empty for a legacy point that is not on the sphere.
    parts: SmallVec<[Part; 1]>,
    /// Its coordinates, if it is a single point.
    position: Option<Position>,
}

/// A part of a geometry on the sphere.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Part {
    Point(Vector),
    /// At least two different points.
    Line(Vec<Vector>),
    Polygon(Box<Region>),
}

impl Position {
    fn is_finite(&self) -> bool {
        self.x.is_finite() && self.y.is_finite()
    }

    /// The point on the sphere, if the coordinates are a longitude and a latitude.
    fn on_sphere(self) -> Option<Vector> {
        let is_valid = self.x.abs() <= 180.0 && self.y.abs() <= 90.0;
        is_valid.then(|| Vector::from_degrees(self.x, self.y))
    }

    /// Two corners of a box around a circle, a little larger than needed because of rounding.
    fn box_around(self, radius: f64) -> (Position, Position) {
        let reach = |coordinate: f64| radius + 1e-12 * (coordinate.abs() + radius);
        let (x, y) = (reach(self.x), reach(self.y));
        (Position { x: self.x - x, y: self.y - y }, Position { x: self.x + x, y: self.y + y })
    }

    /// The distance in the plane.
    fn distance(self, other: Position) -> f64 {
        let (x, y) = (self.x - other.x, self.y - other.y);
        (x * x + y * y).sqrt()
    }
}

impl Geometry {
    /// A legacy point.
    fn of_position(position: Position) -> Geometry {
        let parts = position.on_sphere().map(Part::Point).into_iter().collect();
        Geometry { parts, position: Some(position) }
    }

    fn of_part(part: Part) -> Geometry {
        Geometry { parts: SmallVec::from_iter([part]), position: None }
    }

    /// Whether both have a common part. Points are compared as places, not exactly.
    fn intersects(&self, other: &Geometry, steps: &StepCounter) -> Result<bool> {
        for ours in &self.parts {
            for theirs in &other.parts {
                if ours.intersects(theirs, steps)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The angle between the point and the nearest part, in radians. `None` if it is not on the sphere.
    fn distance(&self, point: Vector, steps: &StepCounter) -> Result<Option<f64>> {
        let mut nearest: Option<f64> = None;
        for part in &self.parts {
            steps.take(part.edge_count())?;
            let distance = part.distance(point);
            nearest = Some(nearest.map_or(distance, |nearest| nearest.min(distance)));
        }
        Ok(nearest)
    }

    /// Approximate memory that it takes, in bytes.
    fn memory_bytes(&self) -> usize {
        let points = |part: &Part| usize::try_from(part.edge_count()).unwrap_or(usize::MAX);
        let bytes = |part: &Part| size_of::<Part>() + points(part).saturating_mul(size_of::<Vector>());
        self.parts.iter().map(bytes).fold(size_of::<Geometry>(), usize::saturating_add)
    }
}

impl Part {
    /// The number of edges, which the cost of all operations depends on.
    fn edge_count(&self) -> u64 {
        match self {
            Part::Point(_) => 1,
            Part::Line(points) => points.len() as u64,
            Part::Polygon(region) => region.edge_count() as u64,
        }
    }

    fn distance(&self, point: Vector) -> f64 {
        match self {
            Part::Point(other) => point.angle(*other),
            Part::Line(points) => distance_to_edges(point, line_edges(points)),
            Part::Polygon(region) => region.distance(point),
        }
    }

    fn intersects(&self, other: &Part, steps: &StepCounter) -> Result<bool> {
        match (self, other) {
            (Part::Point(point), part) | (part, Part::Point(point)) => {
                steps.take(2 * part.edge_count())?;
                Ok(part.distance(*point) <= SAME_PLACE)
            }
            (Part::Polygon(region), Part::Line(line)) | (Part::Line(line), Part::Polygon(region)) => {
                region.intersects_line(line, steps)
            }
            (Part::Polygon(a), Part::Polygon(b)) => a.intersects(b, steps),
            (Part::Line(a), Part::Line(b)) => lines_intersect(a, b, steps),
        }
    }
}

/// Whether two lines cross or have a common point.
fn lines_intersect(a: &[Vector], b: &[Vector], steps: &StepCounter) -> Result<bool> {
    for (start, end) in line_edges(a) {
        steps.take(b.len() as u64)?;
        let meets = |(other_start, other_end): (Vector, Vector)| {
            start == other_start
                || start == other_end
                || end == other_start
                || end == other_end
                || sphere::edges_cross(start, end, other_start, other_end)
        };
        if line_edges(b).any(meets) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The double that a coordinate is used as. `None` if the value is no number.
pub fn coordinate(value: &Value<'_>) -> Option<f64> {
    parse::number(value)
}
