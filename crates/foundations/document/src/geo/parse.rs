//! Reads geometries from documents and queries, with MongoDB's errors.
//!
//! A document may contain anything, so [`stored`] returns `None` for values that are no geometry. In a query, they are
//! errors. Formats: GeoJSON (RFC 7946, with `crs` of the 2008 version), and legacy coordinates: an array or a document
//! that begins with two numbers.
//!
//! Invariant: all coordinates are finite, and those on the sphere are longitudes and latitudes.

use base::{Code, Error, Result, StepCounter};
use smallvec::SmallVec;

use super::region::{Region, Ring};
use super::sphere::Vector;
use super::{Geometry, Part, Position};
use crate::display::show_value;
use crate::number::Numeric;
use crate::value::{DocRef, Value};

/// The coordinate reference systems that mean longitude and latitude.
const LONGITUDE_LATITUDE: [&str; 2] = ["urn:ogc:def:crs:OGC:1.3:CRS84", "EPSG:4326"];
/// As [`LONGITUDE_LATITUDE`], but the inside of a polygon is on the left of its border, however large it is.
const STRICT_WINDING: &str = "urn:x-mongodb:crs:strictwinding:EPSG:4326";

/// Whether values after the two coordinates of a legacy point are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Surplus {
    Ignored,
    Refused,
}

/// The geometry that a value of a document describes. `None` if it describes none, or an invalid one.
pub(super) fn stored(value: &Value<'_>, steps: &StepCounter) -> Result<Option<Geometry>> {
    if is_legacy(value) {
        let position = leading_numbers(value).map(|(position, _)| position).filter(Position::is_finite);
        return Ok(position.map(Geometry::of_position));
    }
    match stored_or_reason(value, steps) {
        Ok(geometry) => Ok(Some(geometry)),
        Err(error) if error.code == Code::BAD_VALUE => Ok(None),
        Err(error) => Err(error),
    }
}

/// As [`stored`]. Fails with `BadValue` and the reason if the value describes no geometry.
pub(super) fn stored_or_reason(value: &Value<'_>, steps: &StepCounter) -> Result<Geometry> {
    if is_legacy(value) {
        return legacy_point(value, Surplus::Ignored).map(Geometry::of_position);
    }
    let Value::Document(document) = value else {
        return Err(Error::bad_value("A location must be an object"));
    };
    let parsed = geojson(*document, steps)?;
    if parsed.is_strict {
        return Err(Error::bad_value("A polygon with strict winding order cannot be stored"));
    }
    Ok(parsed.geometry)
}

/// The operand of `$geometry`.
pub(super) fn queried(value: &Value<'_>, steps: &StepCounter) -> Result<Geometry> {
    match value {
        value if is_legacy(value) => legacy_point(value, Surplus::Refused).map(Geometry::of_position),
        Value::Document(document) => Ok(geojson(*document, steps)?.geometry),
        _ => Err(not_geometry(value)),
    }
}

/// The point of a `$near` or `$geoNear`. The flag is whether it is a GeoJSON object, whose `type` may be missing.
pub(super) fn queried_point(value: &Value<'_>) -> Result<(Position, bool)> {
    if is_legacy(value) {
        return Ok((legacy_point(value, Surplus::Refused)?, false));
    }
    let Value::Document(document) = value else { return Err(not_geometry(value)) };
    match document.get("type") {
        None | Some(Value::String("Point")) => {}
        Some(other) => {
            let message =
                format!("A query for near locations needs a Point, but got type {}", show_value(&other));
            return Err(Error::bad_value(message));
        }
    }
    if coordinate_system(*document)? == CoordinateSystem::StrictWinding {
        return Err(strict_winding());
    }
    Ok((geojson_position(&coordinates(*document)?)?, true))
}

fn not_geometry(value: &Value<'_>) -> Error {
    Error::bad_value(format!(
        "Expected a GeoJSON object or a pair of coordinates, but got {}",
        show_value(value)
    ))
}

/// Whether a value is a pair of coordinates rather than a GeoJSON object.
fn is_legacy(value: &Value<'_>) -> bool {
    match value {
        Value::Array(_) => true,
        Value::Document(document) => document.iter().next().is_some_and(|(_, first)| first.is_number()),
        _ => false,
    }
}

/// The two numbers with which an array or a document begins, and whether more values follow.
pub(super) fn leading_numbers(value: &Value<'_>) -> Option<(Position, bool)> {
    fn read<'a>(mut values: impl Iterator<Item = Value<'a>>) -> Option<(Position, bool)> {
        let position = Position { x: number(&values.next()?)?, y: number(&values.next()?)? };
        Some((position, values.next().is_some()))
    }
    match value {
        Value::Array(array) => read(array.iter()),
        Value::Document(document) => read(document.iter().map(|(_, value)| value)),
        _ => None,
    }
}

/// Two finite numbers in an array or a document.
pub(super) fn legacy_point(value: &Value<'_>, surplus: Surplus) -> Result<Position> {
    let refused =
        |what: &str| Error::bad_value(format!("A point must {what}, but got {}", show_value(value)));
    match leading_numbers(value) {
        None => Err(refused("be an array or an object that begins with two numbers")),
        Some((_, true)) if surplus == Surplus::Refused => Err(refused("have no more than two numbers")),
        Some((position, _)) if !position.is_finite() => Err(refused("have finite coordinates")),
        Some((position, _)) => Ok(position),
    }
}

/// The value of a number as a double.
pub(super) fn number(value: &Value<'_>) -> Option<f64> {
    Numeric::of(value).map(Numeric::to_f64)
}

/// A parsed GeoJSON object.
struct GeoJson {
    geometry: Geometry,
    /// Whether its reference system is [`STRICT_WINDING`].
    is_strict: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CoordinateSystem {
    Usual,
    StrictWinding,
}

fn geojson(document: DocRef<'_>, steps: &StepCounter) -> Result<GeoJson> {
    let Some(Value::String(kind)) = document.get("type") else {
        return Err(Error::bad_value("A GeoJSON object needs a type, which must be a string"));
    };
    // As in MongoDB, only the members of a collection have a reference system.
    let is_strict =
        kind != "GeometryCollection" && coordinate_system(document)? == CoordinateSystem::StrictWinding;
    if is_strict && kind != "Polygon" {
        return Err(strict_winding());
    }
    let geometry = match kind {
        "Point" => {
            let position = geojson_position(&coordinates(document)?)?;
            Geometry { parts: point_at(position).into_iter().collect(), position: Some(position) }
        }
        "LineString" => Geometry::of_part(line(&coordinates(document)?, steps)?),
        "Polygon" if is_strict => Geometry::of_part(strict_polygon(&coordinates(document)?, steps)?),
        "Polygon" => Geometry::of_part(polygon(&coordinates(document)?, steps)?),
        "GeometryCollection" => collection(document, steps)?,
        "MultiPoint" => several(&coordinates(document)?, |value| {
            geojson_position(value)?.on_sphere().map(Part::Point).ok_or_else(|| not_geometry(value))
        })?,
        "MultiLineString" => several(&coordinates(document)?, |value| line(value, steps))?,
        "MultiPolygon" => several(&coordinates(document)?, |value| polygon(value, steps))?,
        other => return Err(Error::bad_value(format!("Unknown GeoJSON type: {other}"))),
    };
    Ok(GeoJson { geometry, is_strict })
}

fn coordinates(document: DocRef<'_>) -> Result<Value<'_>> {
    document.get("coordinates").ok_or_else(|| Error::bad_value("A GeoJSON object needs coordinates"))
}

fn strict_winding() -> Error {
    Error::bad_value("Only polygons can have a coordinate reference system with strict winding order")
}

fn coordinate_system(document: DocRef<'_>) -> Result<CoordinateSystem> {
    let Some(crs) = document.get("crs") else { return Ok(CoordinateSystem::Usual) };
    let refused = |what: &str| Error::bad_value(format!("GeoJSON {what}: crs: {}", show_value(&crs)));
    let fields = crs.as_document().ok_or_else(|| refused("crs must be an object"))?;
    if fields.get("type").and_then(|kind| kind.as_str()) != Some("name") {
        return Err(refused("crs must have the type \"name\""));
    }
    let properties = fields.get("properties").and_then(|properties| properties.as_document());
    let name = properties.and_then(|properties| properties.get("name")).and_then(|name| name.as_str());
    match name.ok_or_else(|| refused("crs needs properties with a name"))? {
        STRICT_WINDING => Ok(CoordinateSystem::StrictWinding),
        name if LONGITUDE_LATITUDE.contains(&name) => Ok(CoordinateSystem::Usual),
        _ => Err(refused("crs is unknown")),
    }
}

/// A longitude and a latitude. Further numbers, such as an altitude, are ignored.
fn geojson_position(value: &Value<'_>) -> Result<Position> {
    let position = legacy_point(value, Surplus::Ignored)?;
    if position.on_sphere().is_none() {
        return Err(Error::bad_value(format!(
            "longitude/latitude is out of bounds, lng: {} lat: {}",
            position.x, position.y
        )));
    }
    Ok(position)
}

fn point_at(position: Position) -> Option<Part> {
    position.on_sphere().map(Part::Point)
}

/// The points of an array of coordinates.
fn points(value: &Value<'_>, steps: &StepCounter) -> Result<Vec<Vector>> {
    let Value::Array(array) = value else {
        return Err(Error::bad_value(format!(
            "GeoJSON coordinates must be an array of coordinates, but got {}",
            show_value(value)
        )));
    };
    let point = |value: Value<'_>| {
        steps.take(1)?;
        geojson_position(&value)?.on_sphere().ok_or_else(|| not_geometry(&value))
    };
    array.iter().map(point).collect()
}

fn line(value: &Value<'_>, steps: &StepCounter) -> Result<Part> {
    let mut points = points(value, steps)?;
    points.dedup();
    if points.len() < 2 {
        return Err(Error::bad_value(format!(
            "GeoJSON LineString must have at least 2 vertices: {}",
            show_value(value)
        )));
    }
    Ok(Part::Line(points))
}

fn rings(value: &Value<'_>, steps: &StepCounter) -> Result<Vec<Ring>> {
    let Value::Array(loops) = value else {
        return Err(Error::bad_value("Polygon coordinates must be an array of loops"));
    };
    let ring = |value: Value<'_>| {
        let points = points(&value, steps)?;
        if points.is_empty() || points.first() != points.last() {
            return Err(Error::bad_value(format!("Loop is not closed: {}", show_value(&value))));
        }
        Ring::new(points)
    };
    loops.iter().map(ring).collect()
}

fn polygon(value: &Value<'_>, steps: &StepCounter) -> Result<Part> {
    let mut rings = rings(value, steps)?.into_iter();
    let outer = rings.next().ok_or_else(|| Error::bad_value("Polygon has no loops"))?;
    Ok(Part::Polygon(Box::new(Region::new(outer, rings.collect(), steps)?)))
}

fn strict_polygon(value: &Value<'_>, steps: &StepCounter) -> Result<Part> {
    let mut rings = rings(value, steps)?.into_iter();
    match (rings.next(), rings.next()) {
        (Some(ring), None) => Ok(Part::Polygon(Box::new(Region::on_the_left(ring, steps)?))),
        _ => Err(Error::bad_value("A polygon with strict winding order must have exactly one loop")),
    }
}

/// The parts of a `Multi..` object.
fn several(value: &Value<'_>, part: impl Fn(&Value<'_>) -> Result<Part>) -> Result<Geometry> {
    let Value::Array(elements) = value else {
        return Err(Error::bad_value("GeoJSON coordinates of several geometries must be an array"));
    };
    if elements.is_empty() {
        return Err(Error::bad_value("GeoJSON coordinates of several geometries must not be empty"));
    }
    let parts = elements.iter().map(|element| part(&element)).collect::<Result<_>>()?;
    Ok(Geometry { parts, position: None })
}

fn collection(document: DocRef<'_>, steps: &StepCounter) -> Result<Geometry> {
    let Some(Value::Array(members)) = document.get("geometries") else {
        return Err(Error::bad_value("GeometryCollection geometries must be an array"));
    };
    if members.is_empty() {
        return Err(Error::bad_value("GeometryCollection geometries must have at least 1 element"));
    }
    let mut all = Geometry { parts: SmallVec::new(), position: None };
    for member in members.iter() {
        let Value::Document(member) = member else {
            return Err(Error::bad_value("Each element of a GeometryCollection must be an object"));
        };
        if member.get("type").and_then(|kind| kind.as_str()) == Some("GeometryCollection") {
            return Err(Error::bad_value("GeometryCollections cannot be nested"));
        }
        all.parts.extend(geojson(member, steps)?.geometry.parts);
    }
    Ok(all)
}
