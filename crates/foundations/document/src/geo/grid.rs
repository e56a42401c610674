//! What a geospatial index knows: the cells of the locations in a document, and those that a condition allows.
//!
//! `2dsphere` indexes have all locations that lie on the sphere. `2d` indexes have points in a square of the plane.
//!
//! Invariant: if a location satisfies a condition, one of its cells is in the ranges of the condition's cover. The
//! converse does not hold, so the filter is still evaluated for each document.

use base::{Code, Error, Result, StepCounter};

use super::cell::{Cell, Cover};
use super::parse;
use super::sphere::Vector;
use super::{GeoCondition, Geometry, Near, Part, Position};
use crate::display::show_value;
use crate::value::Value;

/// A value in the field of a `2dsphere` index that is no location.
const NO_LOCATION: Code = Code(16_755);
/// A value in the field of a `2d` index that is no point.
const NO_POINT: Code = Code(13_026);
/// A point of a `2d` index with only one coordinate.
const ONE_COORDINATE: Code = Code(13_068);
/// A point outside of the square of a `2d` index.
const OUTSIDE: Code = Code(13_027);

/// The surface whose locations an index has.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Grid {
    /// The sphere.
    Sphere,
    /// A square of the plane: both coordinates are between these numbers.
    Plane {
        /// The least coordinate.
        min: f64,
        /// The greatest coordinate.
        max: f64,
    },
}

impl Grid {
    /// The cells of a location in a document. Fails with MongoDB's codes if the value is none: 16755, 13026, 13027 or 13068.
    pub fn cells_of(&self, location: &Value<'_>) -> Result<Cover> {
        match *self {
            Grid::Sphere => {
                let steps = StepCounter::default();
                let geometry = parse::stored_or_reason(location, &steps)
                    .and_then(Geometry::require_sphere)
                    .map_err(|error| no_location(location, &error))?;
                cover_of_parts(geometry.parts.iter(), &steps)
            }
            Grid::Plane { min, max } => {
                let (position, _) = parse::leading_numbers(location).ok_or_else(|| no_point(location))?;
                let allowed = min..=max;
                if !allowed.contains(&position.x) || !allowed.contains(&position.y) {
                    let message =
                        format!("point not in interval of [ {min}, {max} ]: {}", show_value(location));
                    return Err(Error::new(OUTSIDE, message));
                }
                Ok(Cover::of_cell(plane_cell(position, min, max)))
            }
        }
    }

    /// The cells that locations can have if they satisfy the condition. `None` if it does not limit them.
    pub(crate) fn cover_of_condition(&self, condition: &GeoCondition) -> Option<Cover> {
        match *self {
            Grid::Sphere => condition.cover_on_sphere(),
            Grid::Plane { min, max } => {
                condition.bounds_in_plane().map(|bounds| cover_of_box(bounds, min, max))
            }
        }
    }

    /// The cells that locations can have if they are at an allowed distance. `None` if that does not limit them.
    pub(crate) fn cover_of_near(&self, near: &Near) -> Option<Cover> {
        match *self {
            Grid::Sphere => near.cover_on_sphere(),
            Grid::Plane { min, max } => near.bounds_in_plane().map(|bounds| cover_of_box(bounds, min, max)),
        }
    }
}

fn no_point(location: &Value<'_>) -> Error {
    let has_one = match location {
        Value::Array(array) => array.len() == 1,
        other => other.as_document().is_some_and(|document| document.iter().count() == 1),
    };
    let message =
        format!("A point of a 2d index must begin with two numbers, but got {}", show_value(location));
    Error::new(if has_one { ONE_COORDINATE } else { NO_POINT }, message)
}

fn no_location(location: &Value<'_>, reason: &Error) -> Error {
    let message = format!("Can't extract geo keys: {}: {}", show_value(location), reason.message);
    Error::new(NO_LOCATION, message)
}

/// The cells that a geometry touches.
pub(super) fn cover_of_parts<'p>(
    parts: impl Iterator<Item = &'p Part>,
    steps: &StepCounter,
) -> Result<Cover> {
    let mut cover = Cover::default();
    for part in parts {
        cover.add(match part {
            Part::Point(point) => Cover::of_cell(Cell::at(*point)),
            part => {
                Cover::on_sphere(|cell| Part::Polygon(Box::new(cell.region(steps)?)).intersects(part, steps))?
            }
        });
    }
    Ok(cover)
}

/// The cells that a circle on the sphere touches. Cells are enlarged, so a radius of zero also has the places that count
/// as the same.
pub(super) fn cover_of_circle(center: Vector, radius: f64, steps: &StepCounter) -> Result<Cover> {
    Cover::on_sphere(|cell| Ok(cell.region(steps)?.distance(center) <= radius))
}

/// The cells that a box in the plane touches. `min` and `max` are the coordinates of the sides of the grid.
fn cover_of_box((low, high): (Position, Position), min: f64, max: f64) -> Cover {
    let clamp =
        |position: Position| Position { x: position.x.clamp(min, max), y: position.y.clamp(min, max) };
    // Points are compared by the squares that they lie in, so that both are rounded in the same way.
    let (low, high) = (plane_cell(clamp(low), min, max).sides(), plane_cell(clamp(high), min, max).sides());
    let ([left, _, bottom, _], [_, right, _, top]) = (low, high);
    let touches = |cell: Cell| {
        let [cell_left, cell_right, cell_bottom, cell_top] = cell.sides();
        Ok(cell_left < right && left < cell_right && cell_bottom < top && bottom < cell_top)
    };
    Cover::on_plane(touches).unwrap_or_default()
}

fn plane_cell(position: Position, min: f64, max: f64) -> Cell {
    let part = |coordinate: f64| (coordinate - min) / (max - min);
    Cell::in_plane(part(position.x), part(position.y))
}

impl Geometry {
    /// Fails with `BadValue` if it has no place on the sphere.
    fn require_sphere(self) -> Result<Geometry> {
        if self.parts.is_empty() {
            return Err(Error::bad_value("longitude/latitude is out of bounds"));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};
    use proptest::prelude::*;

    use super::*;
    use crate::filter::{Filter, Node};
    use crate::{DocRef, EvalContext, Variables};

    const PLANE: Grid = Grid::Plane { min: -180.0, max: 180.0 };

    /// Whether the index entries that a filter allows include one of the location.
    fn finds(grid: Grid, condition: &Document, location: &Document) -> bool {
        let filter = doc! { "at": condition.clone() };
        let filter = Filter::parse(DocRef::Tree(&filter), &Variables::default()).expect("valid");
        let Node::Field { predicate, .. } = filter.root() else { panic!("one condition") };
        let cells = grid.cells_of(&Value::from(location.get("at").expect("a location"))).expect("a location");
        let Some(cover) = predicate.cover(grid) else { return true };
        let ranges = cover.id_ranges();
        cells.cells().iter().any(|cell| ranges.iter().any(|range| range.contains(&cell.id())))
    }

    fn matches(condition: &Document, location: &Document) -> bool {
        let filter = doc! { "at": condition.clone() };
        let filter = Filter::parse(DocRef::Tree(&filter), &Variables::default()).expect("valid");
        let context = EvalContext::new(bson::DateTime::from_millis(0), base::Timestamp::default());
        filter.matches(DocRef::Tree(location), &context).expect("matches")
    }

    fn square(x: f64, y: f64, size: f64) -> Document {
        let corners =
            vec![vec![x, y], vec![x + size, y], vec![x + size, y + size], vec![x, y + size], vec![x, y]];
        doc! { "type": "Polygon", "coordinates": [corners] }
    }

    fn conditions(x: f64, y: f64, size: f64) -> Vec<Document> {
        let corners = vec![vec![x, y], vec![x + size, y], vec![x, y + size]];
        vec![
            doc! { "$geoWithin": { "$geometry": square(x, y, size) } },
            doc! { "$geoIntersects": { "$geometry": square(x, y, size) } },
            doc! { "$geoIntersects": { "$geometry": { "type": "Point", "coordinates": [x, y] } } },
            doc! { "$geoWithin": { "$centerSphere": [[x, y], size / 50.0] } },
            doc! { "$geoWithin": { "$center": [[x, y], size] } },
            doc! { "$geoWithin": { "$box": [[x, y], [x + size, y + size]] } },
            doc! { "$geoWithin": { "$polygon": corners } },
            doc! { "$nearSphere": [x, y], "$maxDistance": size / 50.0 },
            doc! { "$near": [x, y], "$maxDistance": size },
        ]
    }

    proptest! {
        /// An index misses no location that a condition matches.
        #[test]
        fn every_location_that_matches_has_a_cell_in_the_cover(
            x in -40_i32..40, y in -40_i32..40, size in 1_i32..20, east in -20_i32..20, north in -20_i32..20, is_large in any::<bool>(),
        ) {
            let (x, y, size) = (f64::from(x), f64::from(y), f64::from(size));
            let (at_x, at_y) = (x + f64::from(east), y + f64::from(north));
            let point = doc! { "at": [at_x, at_y] };
            let location = if is_large { doc! { "at": square(at_x, at_y, 3.0) } } else { point.clone() };
            for condition in conditions(x, y, size) {
                if matches(&condition, &location) {
                    prop_assert!(finds(Grid::Sphere, &condition, &location), "{condition}");
                }
                if matches(&condition, &point) {
                    prop_assert!(finds(PLANE, &condition, &point), "{condition}");
                }
            }
        }
    }
}
