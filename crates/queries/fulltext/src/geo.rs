//! Locations as terms, and the conditions of `geoWithin` and `geoShape`.
//!
//! A location has a term for each cell that it touches (`document::geo`). After the cell comes either a point's coordinates, or where
//! the segment has the shape's GeoJSON. Each point of a geometry with several parts has a term of its own too, with one more byte.
//!
//! Invariant: cells only choose candidates, and the exact geometry decides.

use std::collections::BTreeSet;

use base::{Code, StepCounter};
use document::geo::{EARTH_RADIUS_M, Location, coordinate};
use document::{DocRef, DocWriter, RawDoc, Value};
use segments::{Output, Result};

use crate::argument::Argument;
use crate::dictionary::FieldNumber;
use crate::field::Level;
use crate::reader::{Reader, RowSet};
use crate::scalar::{TermRange, ordered};

const CELL_BYTES: usize = 8;
/// The work for checking the geometries of one search.
pub(crate) const PARSE_STEPS_MAX: u64 = 50_000_000;
/// The work for checking and covering the shapes of one document.
pub(crate) const DOCUMENT_STEPS_MAX: u64 = 200_000_000;
/// More points exceed the allowance of their document anyway.
const MEMBERS_MAX: usize = 250_000;

/// Whether a field indexes geometries of this type as a whole.
pub(crate) fn has_type(object: DocRef<'_>, with_shapes: bool) -> bool {
    object.get("type").is_some_and(|kind| with_shapes || kind.as_str() == Some("Point"))
}

/// The terms of a document's value. It has none unless it is valid GeoJSON.
pub(crate) fn terms(
    object: DocRef<'_>,
    with_shapes: bool,
    steps: &StepCounter,
    out: &mut Output,
) -> Result<Vec<Vec<u8>>> {
    let members = member_points(object);
    let (is_whole, mut terms) = (has_type(object, with_shapes), Vec::new());
    if !is_whole && members.is_empty() {
        return Ok(terms);
    }
    let (cover, location) =
        match Location::parse(object, steps).and_then(|location| Ok((location.cover(steps)?, location))) {
            Err(error) if error.code == Code::BAD_VALUE => return Ok(terms),
            parsed => parsed?,
        };
    if is_whole {
        let suffix = match location.coordinates() {
            Some(point) => point.map(f64::to_le_bytes).concat(),
            None => {
                let fields =
                    object.iter().filter(|(name, _)| ["type", "coordinates", "geometries"].contains(name));
                let Some(shape) = DocWriter::of(fields) else { return Ok(terms) };
                let place = out.position() << 32 | shape.bytes().len() as u64;
                out.append(shape.bytes())?;
                place.to_le_bytes().to_vec()
            }
        };
        terms.extend(cover.cells().iter().map(|cell| [&ordered(cell.id())[..], &suffix].concat()));
    }
    for (point, [x, y]) in members.into_iter().filter_map(|member| Some((Location::point(member)?, member))) {
        for cell in point.cover(steps)?.cells() {
            terms.push([&ordered(cell.id())[..], &x.to_le_bytes(), &y.to_le_bytes(), &[0]].concat());
        }
    }
    Ok(terms)
}

/// The points of a `MultiPoint` or a `GeometryCollection`.
pub(crate) fn member_points(object: DocRef<'_>) -> Vec<[f64; 2]> {
    let mut points = Vec::new();
    if !has_type(object, false) {
        add_points(object, &mut points);
    }
    points
}

fn add_points(object: DocRef<'_>, points: &mut Vec<[f64; 2]>) {
    fn elements(value: Option<Value<'_>>) -> impl Iterator<Item = Value<'_>> {
        value.and_then(|value| value.as_array()).into_iter().flat_map(|array| array.iter())
    }
    let point = |value: Option<Value<'_>>| {
        let mut numbers = elements(value).map(|number| coordinate(&number));
        Some([numbers.next()??, numbers.next()??])
    };
    let room = MEMBERS_MAX - points.len();
    match object.get("type").and_then(|kind| kind.as_str()) {
        Some("Point") => points.extend(point(object.get("coordinates")).filter(|_| room > 0)),
        Some("MultiPoint") => {
            points.extend(elements(object.get("coordinates")).filter_map(|each| point(Some(each))).take(room))
        }
        Some("GeometryCollection") => elements(object.get("geometries"))
            .filter_map(|part| part.as_document())
            .for_each(|part| add_points(part, points)),
        _ => {}
    }
}

enum Stored {
    Point(Location),
    /// A point of a geometry with several parts.
    Member(Location),
    /// Its offset and its length, with 32 bits each.
    Shape(u64),
}

fn decode(reader: &Reader<'_>, term: &[u8]) -> Result<Stored> {
    let stored = match term.as_chunks::<CELL_BYTES>() {
        (&[_, x, y], rest) => Location::point([x, y].map(f64::from_le_bytes)).map(if rest.is_empty() {
            Stored::Point
        } else {
            Stored::Member
        }),
        (&[_, place], _) => Some(Stored::Shape(u64::from_le_bytes(place))),
        _ => None,
    };
    stored.ok_or_else(|| reader.file().damage("a location cannot be decoded"))
}

/// `None` for a polygon that is valid only with its `crs`, which is not stored.
fn read_shape(reader: &Reader<'_>, place: u64) -> Result<Option<Location>> {
    // The parsed shape is about as large as its GeoJSON.
    let memory = reader.memory.clone();
    memory.grow(2 * (place as u32 as usize))?;
    let bytes = reader.file().read(place >> 32, place as u32 as usize)?;
    match Location::parse(DocRef::Raw(RawDoc::new(&bytes)), &reader.cx.steps) {
        Err(error) if error.code == Code::BAD_VALUE => Ok(None),
        parsed => Ok(Some(parsed?)),
    }
}

/// For each row, the metres to its nearest point. Infinite if it has none.
pub(crate) fn distances(
    reader: &Reader<'_>,
    level: Level,
    field: FieldNumber,
    origin: &Location,
) -> Result<Vec<f64>> {
    reader.memory.grow(reader.rows(level) as usize * size_of::<f64>())?;
    let mut distances = vec![f64::INFINITY; reader.rows(level) as usize];
    reader.scan(field, &cell_range(i64::MIN, i64::MAX), &mut |term, terms| {
        let (Stored::Point(point) | Stored::Member(point)) = decode(reader, term)? else { return Ok(()) };
        let distance = origin.distance(&point).unwrap_or(f64::INFINITY);
        reader.for_each_row(level, &terms.entry()?, |row, _| {
            distances[row as usize] = distance.min(distances[row as usize])
        })
    })?;
    Ok(distances)
}

fn cell_range(first: i64, last: i64) -> TermRange {
    ordered(first).to_vec()..[ordered(last), [u8::MAX; 8], [u8::MAX; 8]].concat()
}

pub(crate) fn parse_location(argument: &Argument<'_>, steps: &StepCounter) -> base::Result<Location> {
    Location::parse(argument.document()?, steps).map_err(|error| refusal(argument, &error))
}

fn refusal(argument: &Argument<'_>, error: &base::Error) -> base::Error {
    match error.code {
        Code::STEP_LIMIT_EXCEEDED => argument.invalid("has too many edges"),
        _ => argument.invalid(format_args!("is not valid GeoJSON: {}", error.message)),
    }
}

pub(crate) fn parse_point(
    argument: &Argument<'_>,
    steps: &StepCounter,
) -> base::Result<(Location, [f64; 2])> {
    let point = parse_location(argument, steps)?;
    let coordinates = point.coordinates().ok_or_else(|| argument.invalid("must be a Point"))?;
    Ok((point, coordinates))
}

/// How a stored location must lie to that of the condition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Relation {
    Intersects,
    Within,
    Contains,
    /// At most so many metres away.
    Circle(f64),
    /// Between two corners. The box crosses the antimeridian if the first has the greater longitude.
    Box([f64; 2], [f64; 2]),
}

#[derive(Debug)]
pub(crate) struct GeoTest {
    location: Location,
    relation: Relation,
    with_shapes: bool,
    candidates: Vec<TermRange>,
}

impl GeoTest {
    /// The options of `geoWithin`.
    pub(crate) fn parse_within(options: &Argument<'_>, steps: &StepCounter) -> base::Result<GeoTest> {
        let (kind, area) = options.one_of(&["box", "circle", "geometry"])?;
        let (location, relation, radius) = match kind {
            "circle" => {
                area.allow(&["center", "radius"])?;
                let radius = area.require("radius")?.not_negative()?;
                (parse_point(&area.require("center")?, steps)?.0, Relation::Circle(radius), radius)
            }
            "box" => {
                area.allow(&["bottomLeft", "topRight"])?;
                let ((corner, low), (_, high)) = (
                    parse_point(&area.require("bottomLeft")?, steps)?,
                    parse_point(&area.require("topRight")?, steps)?,
                );
                if low[1] > high[1] {
                    return Err(area.invalid("has its bottomLeft north of its topRight"));
                }
                let degrees =
                    high[1] - low[1] + high[0] - low[0] + if low[0] > high[0] { 360.0 } else { 0.0 };
                (corner, Relation::Box(low, high), degrees.to_radians() * EARTH_RADIUS_M)
            }
            _ => {
                return Ok(GeoTest {
                    with_shapes: false,
                    ..GeoTest::parse_shape(&area, Relation::Within, steps)?
                });
            }
        };
        let candidates = candidates(&location, radius, steps).map_err(|error| refusal(&area, &error))?;
        Ok(GeoTest { location, relation, with_shapes: false, candidates })
    }

    pub(crate) fn parse_shape(
        geometry: &Argument<'_>,
        relation: Relation,
        steps: &StepCounter,
    ) -> base::Result<GeoTest> {
        let location = parse_location(geometry, steps)?;
        if relation == Relation::Within && !location.is_area() {
            return Err(geometry.invalid("must be a Polygon or a MultiPolygon"));
        }
        let candidates = candidates(&location, 0.0, steps).map_err(|error| refusal(geometry, &error))?;
        Ok(GeoTest { location, relation, with_shapes: true, candidates })
    }

    pub(crate) fn collect(
        &self,
        reader: &Reader<'_>,
        field: FieldNumber,
        rows: &mut RowSet<'_>,
    ) -> Result<()> {
        let (mut tested, memory) = (BTreeSet::new(), reader.memory.clone());
        for range in &self.candidates {
            reader.scan(field, range, &mut |term, terms| {
                let stored = match decode(reader, term)? {
                    Stored::Point(point) => point,
                    Stored::Shape(place) if self.with_shapes && tested.insert(place) => {
                        memory.grow(2 * size_of_val(&place))?;
                        let Some(shape) = read_shape(reader, place)? else { return Ok(()) };
                        shape
                    }
                    Stored::Member(point) if !self.with_shapes => point,
                    Stored::Shape(_) | Stored::Member(_) => return Ok(()),
                };
                if self.accepts(&stored, &reader.cx.steps)? { rows.add(&terms.entry()?) } else { Ok(()) }
            })?;
        }
        Ok(())
    }

    fn accepts(&self, stored: &Location, steps: &StepCounter) -> base::Result<bool> {
        match self.relation {
            Relation::Intersects => self.location.intersects(stored, steps),
            Relation::Within => self.location.contains(stored, steps),
            Relation::Contains => stored.contains(&self.location, steps),
            Relation::Circle(radius) => {
                Ok(self.location.distance(stored).is_some_and(|distance| distance <= radius))
            }
            Relation::Box([west, south], [east, north]) => Ok(stored.coordinates().is_some_and(|[x, y]| {
                (south..=north).contains(&y)
                    && if west <= east { west <= x && x <= east } else { west <= x || x <= east }
            })),
        }
    }
}

fn candidates(location: &Location, radius: f64, steps: &StepCounter) -> base::Result<Vec<TermRange>> {
    Ok(location
        .neighbourhood(radius, steps)?
        .id_ranges()
        .iter()
        .map(|ids| cell_range(*ids.start(), *ids.end()))
        .collect())
}
