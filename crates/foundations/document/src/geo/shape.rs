//! `$geoWithin` and `$geoIntersects`: the shapes that they accept, and what lies in them.
//!
//! `filter` parses and evaluates them. Shapes in the plane (`$box`, `$center`, `$polygon`) only contain points. Borders
//! belong to polygons on the sphere, to boxes and circles, and to the horizontal and vertical edges of a `$polygon`, as in
//! MongoDB.

use std::f64::consts::PI;

use base::{Error, Result, StepCounter};

use super::cell::Cover;
use super::grid::{cover_of_circle, cover_of_parts};
use super::parse::{self, Surplus, legacy_point};
use super::sphere::Vector;
use super::{Geometry, Part, Position, SAME_PLACE};
use crate::context::{EvalContext, Variables};
use crate::display::show_value;
use crate::value::Value;

/// A condition on locations.
#[derive(Clone, Debug)]
pub struct GeoCondition(Test);

#[derive(Clone, Debug)]
enum Test {
    /// `$geoWithin`: the whole location is in the area.
    Within(Area),
    /// `$geoIntersects`: the location and the geometry have a common part.
    Intersects(Geometry),
}

/// An area that can contain locations.
#[derive(Clone, Debug)]
enum Area {
    /// `$geometry`: the polygons of a GeoJSON object.
    Polygons(Geometry),
    /// `$centerSphere`: a circle on the sphere, with its radius in radians.
    Cap { center: Vector, radius: f64 },
    /// `$box`.
    Box { low: Position, high: Position },
    /// `$center`.
    Circle { center: Position, radius: f64 },
    /// `$polygon`: its corners.
    Polygon(Vec<Position>),
}

impl GeoCondition {
    /// Parses the operand of `$geoWithin`. Fails with `BadValue`.
    pub(crate) fn parse_within(operand: &Value<'_>, variables: &Variables) -> Result<GeoCondition> {
        let (name, shape) = specifier("$geoWithin", operand)?;
        let area = match name {
            "$geometry" => polygons(&shape, variables)?,
            "$box" => parse_box(&shape)?,
            "$polygon" => parse_polygon(&shape, variables)?,
            "$center" => {
                let (center, radius) = parse_circle(name, &shape)?;
                Area::Circle { center, radius }
            }
            "$centerSphere" => {
                let (center, radius) = parse_circle(name, &shape)?;
                let center = center.on_sphere().ok_or_else(|| {
                    Error::bad_value(format!(
                        "The center of $centerSphere is out of bounds: {}",
                        show_value(&shape)
                    ))
                })?;
                Area::Cap { center, radius }
            }
            _ => return Err(unknown(name)),
        };
        Ok(GeoCondition(Test::Within(area)))
    }

    /// Parses the operand of `$geoIntersects`. Fails with `BadValue`.
    pub(crate) fn parse_intersects(operand: &Value<'_>, variables: &Variables) -> Result<GeoCondition> {
        let (name, shape) = specifier("$geoIntersects", operand)?;
        if name != "$geometry" {
            return Err(unknown(name));
        }
        let geometry = parse::queried(&shape, &variables.steps)?;
        if geometry.parts.is_empty() {
            return Err(Error::bad_value("$geoIntersects needs a longitude and a latitude"));
        }
        variables.hold(geometry.memory_bytes())?;
        Ok(GeoCondition(Test::Intersects(geometry)))
    }

    /// Whether the value of a document is a location that satisfies the condition.
    pub(crate) fn matches(&self, value: &Value<'_>, cx: &EvalContext) -> Result<bool> {
        if !matches!(value, Value::Document(_) | Value::Array(_)) {
            return Ok(false);
        }
        let Some(location) = parse::stored(value, &cx.steps)? else { return Ok(false) };
        match &self.0 {
            Test::Within(area) => area.contains(&location, &cx.steps),
            Test::Intersects(geometry) => geometry.intersects(&location, &cx.steps),
        }
    }
}

impl GeoCondition {
    /// The cells of the sphere that a matching location touches. `None` for shapes in the plane.
    pub(super) fn cover_on_sphere(&self) -> Option<Cover> {
        let steps = StepCounter::default();
        let cover = match &self.0 {
            // Points in other cells may still count as the same place.
            Test::Intersects(geometry) => match &geometry.parts[..] {
                [Part::Point(point)] => cover_of_circle(*point, SAME_PLACE, &steps),
                parts if parts.iter().all(|part| !matches!(part, Part::Point(_))) => {
                    cover_of_parts(parts.iter(), &steps)
                }
                _ => return None,
            },
            Test::Within(Area::Polygons(geometry)) => {
                let polygons = geometry.parts.iter().filter(|part| matches!(part, Part::Polygon(_)));
                cover_of_parts(polygons, &steps)
            }
            Test::Within(Area::Cap { center, radius }) => cover_of_circle(*center, *radius, &steps),
            Test::Within(_) => return None,
        };
        cover.ok()
    }

    /// Two corners of a box in the plane around the shape. `None` for shapes on the sphere.
    pub(super) fn bounds_in_plane(&self) -> Option<(Position, Position)> {
        match &self.0 {
            Test::Within(Area::Box { low, high }) => Some((*low, *high)),
            Test::Within(Area::Circle { center, radius }) => Some(center.box_around(*radius)),
            Test::Within(Area::Polygon(corners)) => {
                let pick = |pick: fn(f64, f64) -> f64| {
                    let both = |a: Position, b: &Position| Position { x: pick(a.x, b.x), y: pick(a.y, b.y) };
                    corners.split_first().map(|(first, rest)| rest.iter().fold(*first, both))
                };
                Some((pick(f64::min)?, pick(f64::max)?))
            }
            _ => None,
        }
    }
}

/// The only shape in an operand. `$uniqueDocs` has had no effect since MongoDB 2.6.
fn specifier<'a>(operator: &str, operand: &Value<'a>) -> Result<(&'a str, Value<'a>)> {
    let Value::Document(document) = operand else {
        return Err(Error::bad_value(format!("{operator} needs an object, but got {}", show_value(operand))));
    };
    let mut shapes = document.iter().filter(|(name, _)| *name != "$uniqueDocs");
    match (shapes.next(), shapes.next()) {
        (Some(shape), None) => Ok(shape),
        (None, _) => Err(Error::bad_value(format!("{operator} needs a geometry"))),
        _ => Err(Error::bad_value(format!("{operator} takes only one geometry: {}", show_value(operand)))),
    }
}

fn unknown(name: &str) -> Error {
    Error::bad_value(format!("unknown geo specifier: {name}"))
}

fn polygons(shape: &Value<'_>, variables: &Variables) -> Result<Area> {
    let geometry = parse::queried(shape, &variables.steps)?;
    if !geometry.parts.iter().any(|part| matches!(part, Part::Polygon(_))) {
        let message = format!("$geoWithin needs a polygon, but got {}", show_value(shape));
        return Err(Error::bad_value(message));
    }
    variables.hold(geometry.memory_bytes())?;
    Ok(Area::Polygons(geometry))
}

/// Two corners that are opposite to each other. Further elements are ignored.
fn parse_box(shape: &Value<'_>) -> Result<Area> {
    let corners = shape.as_array().map(|corners| (corners.get(0), corners.get(1)));
    let Some((Some(a), Some(b))) = corners else {
        return Err(Error::bad_value(format!("$box needs two corners, but got {}", show_value(shape))));
    };
    let (a, b) = (legacy_point(&a, Surplus::Refused)?, legacy_point(&b, Surplus::Refused)?);
    Ok(Area::Box {
        low: Position { x: a.x.min(b.x), y: a.y.min(b.y) },
        high: Position { x: a.x.max(b.x), y: a.y.max(b.y) },
    })
}

fn parse_polygon(shape: &Value<'_>, variables: &Variables) -> Result<Area> {
    let corners = match shape {
        Value::Array(corners) => corners
            .iter()
            .map(|corner| {
                variables.step(1)?;
                legacy_point(&corner, Surplus::Refused)
            })
            .collect::<Result<Vec<Position>>>()?,
        _ => Vec::new(),
    };
    if corners.len() < 3 {
        return Err(Error::bad_value("$polygon needs an array of at least 3 points"));
    }
    variables.hold(corners.len() * size_of::<Position>())?;
    Ok(Area::Polygon(corners))
}

/// `[center, radius]`.
fn parse_circle(name: &str, shape: &Value<'_>) -> Result<(Position, f64)> {
    let refused = || {
        Error::bad_value(format!(
            "{name} needs a center and a radius that is not negative: {}",
            show_value(shape)
        ))
    };
    let mut elements = shape.as_array().ok_or_else(refused)?.iter();
    let (Some(center), Some(radius), None) = (elements.next(), elements.next(), elements.next()) else {
        return Err(refused());
    };
    let radius = parse::number(&radius).filter(|radius| *radius >= 0.0).ok_or_else(refused)?;
    Ok((legacy_point(&center, Surplus::Refused)?, radius))
}

impl Area {
    /// Whether the whole location is in the area.
    fn contains(&self, location: &Geometry, steps: &StepCounter) -> Result<bool> {
        match self {
            Area::Polygons(geometry) => {
                for part in &location.parts {
                    if !has_part(geometry, part, steps)? {
                        return Ok(false);
                    }
                }
                Ok(!location.parts.is_empty())
            }
            Area::Cap { center, radius } => {
                steps.take(location.parts.iter().map(Part::edge_count).sum())?;
                Ok(!location.parts.is_empty()
                    && location.parts.iter().all(|part| cap_contains(*center, *radius, part)))
            }
            Area::Box { low, high } => Ok(location.position.is_some_and(|point| {
                (low.x..=high.x).contains(&point.x) && (low.y..=high.y).contains(&point.y)
            })),
            Area::Circle { center, radius } => {
                Ok(location.position.is_some_and(|point| circle_has(*center, *radius, point)))
            }
            Area::Polygon(corners) => {
                steps.take(1 + corners.len() as u64 / 8)?;
                Ok(location.position.is_some_and(|point| polygon_has(corners, point)))
            }
        }
    }
}

/// Whether one of the polygons contains the part.
pub(super) fn has_part(polygons: &Geometry, part: &Part, steps: &StepCounter) -> Result<bool> {
    for polygon in &polygons.parts {
        let Part::Polygon(region) = polygon else { continue };
        steps.take(2 * region.edge_count() as u64)?;
        let contains = match part {
            Part::Point(point) => region.touches(*point),
            Part::Line(line) => region.contains_line(line, steps)?,
            Part::Polygon(other) => region.contains_region(other, steps)?,
        };
        if contains {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The distances of points are compared as chords, whose rounding is that of MongoDB. Any other part is in the circle if
/// the opposite point of the sphere is far enough from it.
fn cap_contains(center: Vector, radius: f64, part: &Part) -> bool {
    if radius >= PI {
        return true;
    }
    match part {
        Part::Point(point) => {
            let chord = center.minus(*point);
            let chord_max = 2.0 * (radius / 2.0).sin();
            chord.dot(chord) <= chord_max * chord_max
        }
        part => part.distance(center.antipode()) >= PI - radius,
    }
}

/// Does not square the distance if one of its coordinates is zero, so that points on the border are in the circle.
fn circle_has(center: Position, radius: f64, point: Position) -> bool {
    let (x, y) = (point.x - center.x, point.y - center.y);
    if x == 0.0 || y == 0.0 { (x + y).abs() <= radius } else { x * x + y * y <= radius * radius }
}

/// Counts the edges to the right of the point, or through it (Bourke, 1987). Corners and points on horizontal and
/// vertical edges are inside.
fn polygon_has(corners: &[Position], point: Position) -> bool {
    let next = corners.iter().cycle().skip(1);
    let mut is_inside = false;
    for (a, b) in corners.iter().zip(next) {
        let spans = |from: f64, to: f64, at: f64| from.min(to) <= at && at <= from.max(to);
        let is_straight = a.x == b.x || a.y == b.y;
        if point == *a || (is_straight && spans(a.x, b.x, point.x) && spans(a.y, b.y, point.y)) {
            return true;
        }
        if a.y.min(b.y) < point.y && point.y <= a.y.max(b.y) {
            let crossing = a.x + (point.y - a.y) * (b.x - a.x) / (b.y - a.y);
            is_inside ^= point.x <= crossing;
        }
    }
    is_inside
}

#[cfg(test)]
mod tests {
    use super::*;

    fn polygon_contains(corners: &[(f64, f64)], (x, y): (f64, f64)) -> bool {
        let corners: Vec<Position> = corners.iter().map(|(x, y)| Position { x: *x, y: *y }).collect();
        polygon_has(&corners, Position { x, y })
    }

    #[test]
    fn a_polygon_has_its_corners_and_straight_borders() {
        let square = [(0.0, 0.0), (0.0, 10.0), (10.0, 10.0), (10.0, 0.0)];
        for inside in [(5.0, 5.0), (0.0, 0.0), (10.0, 10.0), (5.0, 0.0), (5.0, 10.0), (0.0, 5.0), (10.0, 5.0)]
        {
            assert!(polygon_contains(&square, inside), "{inside:?}");
        }
        for outside in [(10.1, 5.0), (-0.1, 5.0), (5.0, 10.1), (15.0, 0.0), (15.0, 10.0)] {
            assert!(!polygon_contains(&square, outside), "{outside:?}");
        }
    }

    #[test]
    fn a_polygon_that_crosses_itself_has_the_points_within_an_odd_number_of_borders() {
        let bow = [(0.0, 0.0), (10.0, 10.0), (10.0, 0.0), (0.0, 10.0)];
        assert!(polygon_contains(&bow, (2.0, 4.0)));
        assert!(!polygon_contains(&bow, (5.0, 2.0)));
    }
}
