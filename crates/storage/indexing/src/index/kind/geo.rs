//! Geospatial indexes, `2dsphere` and `2d`: entries have the cells of a grid that a location touches.
//!
//! A condition on locations is covered with cells, whose ids are its bounds. `$near` requires such an index, and a read of the nearest
//! documents scans it in `rings`. Always holds: the bounds contain a cell of each matching location.

mod rings;

use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use base::{Code, Error, Result};
use bson::{Bson, Document};
use document::filter::Predicate;
use document::geo::{self, Grid, Near, Surroundings};
use document::key_values::Others;
use document::path::{self, Leaf, Path};
use document::sort::SortSpec;
use document::{DocRef, Value};
use serde::{Deserialize, Serialize};

use self::rings::Rings;
use super::{
    IndexKind, Properties, Required, VisitEntry, check_version, count, integer, named, no_plan_for,
    not_measurable, parts,
};
use crate::bounds::{Bounds, Interval};
use crate::conditions::Conditions;
use crate::index::{IndexOptions, IndexSpec, KeyField, KeyKind};
use crate::search::{Search, TopK};

const VERSION_OPTION: &str = "2dsphereIndexVersion";
/// A key pattern with several `2d` fields.
const SEVERAL_PLANES: Code = Code(16_800);
/// A key pattern with another field before the `2d` field.
const PLANE_NOT_FIRST: Code = Code(16_801);
/// Something else than a point among the points of a `2d` index.
const NO_POINT_IN_ARRAY: Code = Code(16_804);
/// The place of `$near` lies outside of the square of the `2d` index.
const NEAR_OUTSIDE: Code = Code(16_433);

pub(super) const SPHERE: Properties =
    Properties { kind: &Geo, name: "2dsphere", version_option: Some(VERSION_OPTION), ..parts::PROPERTIES };
pub(super) const PLANE: Properties =
    Properties { kind: &Geo, name: "2d", can_collate: false, ..parts::PROPERTIES };

/// The square of the plane whose points a `2d` index has.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlaneSquare {
    /// The least coordinate.
    pub min: f64,
    /// The greatest coordinate. Above `min`.
    pub max: f64,
}

impl Default for PlaneSquare {
    fn default() -> PlaneSquare {
        PlaneSquare { min: -180.0, max: 180.0 }
    }
}

/// The coordinates are never NaN.
impl Eq for PlaneSquare {}

impl IndexSpec {
    /// The paths of the fields with locations, each with its surface.
    pub fn locations(&self) -> impl Iterator<Item = (&str, Grid)> {
        let fields = self.key.iter().filter(|(_, kind)| matches!(kind, KeyKind::Sphere | KeyKind::Plane));
        fields.map(|(path, kind)| (path.as_str(), grid(self, *kind)))
    }
}

pub(super) struct Geo;

impl IndexKind for Geo {
    fn parse_field(&self, _: &str, value: &Value<'_>) -> Result<Option<KeyKind>> {
        Ok(named(&[KeyKind::Sphere, KeyKind::Plane], value))
    }

    fn normalize(&self, key: &mut Vec<KeyField>) -> Result<()> {
        match (count(key, KeyKind::Plane), key.first()) {
            (0, _) | (1, Some((_, KeyKind::Plane))) => Ok(()),
            (1, _) => Err(Error::new(PLANE_NOT_FIRST, "2d has to be first in index")),
            _ => Err(Error::new(SEVERAL_PLANES, "can't have 2 geo fields")),
        }
    }

    fn read_options(
        &self,
        written: &[KeyField],
        source: DocRef<'_>,
        options: &mut IndexOptions,
    ) -> Result<()> {
        check_version(source, VERSION_OPTION)?;
        if count(written, KeyKind::Plane) > 0 {
            options.plane = square(source)?;
            options.bits = source.get("bits").as_ref().map(bits).transpose()?;
        }
        Ok(())
    }

    fn describe(&self, options: &IndexOptions, definition: &mut Document) {
        if let Some(bits) = options.bits {
            definition.insert("bits", bits);
        }
        if let Some(PlaneSquare { min, max }) = options.plane {
            definition.extend(bson::doc! { "min": min, "max": max });
        }
    }

    fn check_measured(&self, (path, kind): &KeyField) -> Result<()> {
        if *kind == KeyKind::Sphere { Ok(()) } else { Err(not_measurable(path)) }
    }

    fn entries(
        &self,
        index: &IndexSpec,
        source: (DocRef<'_>, Others),
        visit: &mut VisitEntry<'_>,
    ) -> Result<()> {
        let ids = |(path, kind): &KeyField| {
            Ok(cells(grid(index, *kind), source.0, path)?.into_iter().map(Value::Int64).map(Some).collect())
        };
        parts::entries(index, source, &ids, |_| Ok(()), visit)
    }

    fn part_bounds(&self, index: &IndexSpec, (path, kind): &KeyField, conditions: &Conditions<'_>) -> Bounds {
        narrowest(grid(index, *kind), conditions.on_path(path)).unwrap_or_else(Bounds::full)
    }

    fn implies_parts(&self, path: &str, conditions: &Conditions<'_>) -> bool {
        conditions.on_path(path).any(|predicate| matches!(predicate, Predicate::Geo(_) | Predicate::Near(_)))
    }

    fn check_required(&self, read: &Required<'_>) -> Result<()> {
        let Some((path, near)) = read.filter.near() else { return Ok(()) };
        let path = path.to_string();
        let mut fitting = read.indexes.iter().filter_map(|index| fitting_grid(index, &path, near));
        let Some(grid) = fitting.next() else {
            // Parse Server reads `field=NAME ` to create the index.
            return Err(no_plan_for(
                &format!("GEONEAR field={path} "),
                "unable to find index for $geoNear query",
            ));
        };
        if !near.is_within(&grid) && !fitting.any(|grid| near.is_within(&grid)) {
            return Err(Error::new(
                NEAR_OUTSIDE,
                "The place of a search by distance must lie within the bounds of the 2d index",
            ));
        }
        Ok(())
    }

    fn search(&self, index: &IndexSpec, read: TopK<'_>, _: bool) -> Option<Search> {
        let (path, near) = read.filter.near().filter(|_| read.sort == Some(&SortSpec::by_distance()))?;
        let path = path.to_string();
        let grid = fitting_grid(index, &path, near)?;
        let field = index.key.iter().position(|(field, _)| *field == path)?;
        let conditions = Conditions::of(read.filter);
        let others = conditions.on_path(&path).filter(|predicate| matches!(predicate, Predicate::Geo(_)));
        let rings = Rings { around: Surroundings::new(near, grid)?, grid, allowed: narrowest(grid, others) };
        Some(Search::Widening { field, areas: Arc::new(rings) })
    }
}

/// The cells that one of the conditions allows. Each may be about another location of the document, so they cannot be combined.
fn narrowest<'p>(grid: Grid, conditions: impl Iterator<Item = &'p Predicate>) -> Option<Bounds> {
    let covers = conditions.filter_map(|predicate| predicate.cover(grid));
    covers.map(|cover| bounds_of(&cover.id_ranges())).min_by_key(Bounds::looseness)
}

fn bounds_of(ids: &[RangeInclusive<i64>]) -> Bounds {
    let interval =
        |ids: &RangeInclusive<i64>| Interval::closed(Bson::Int64(*ids.start()), Bson::Int64(*ids.end()));
    Bounds::from_intervals(ids.iter().map(interval).collect())
}

fn grid(index: &IndexSpec, kind: KeyKind) -> Grid {
    let PlaneSquare { min, max } = index.options.plane.unwrap_or_default();
    if kind == KeyKind::Sphere { Grid::Sphere } else { Grid::Plane { min, max } }
}

/// The surface on which the index has the locations at a path, if a search by distance can use it.
fn fitting_grid(index: &IndexSpec, path: &str, near: &Near) -> Option<Grid> {
    index.locations().find_map(|(field, grid)| (field == path && near.fits(&grid)).then_some(grid))
}

fn bits(value: &Value<'_>) -> Result<i32> {
    let invalid = || Error::new(Code::INVALID_OPTIONS, "bits in geo index must be between 1 and 32");
    integer(value).filter(|bits| (1..=32).contains(bits)).ok_or_else(invalid)
}

/// The square of a `2d` index, if the client has set its sides.
fn square(source: DocRef<'_>) -> Result<Option<PlaneSquare>> {
    let invalid = |message: &str| Error::new(Code::INVALID_OPTIONS, message);
    let side = |name: &str| source.get(name).and_then(|value| geo::coordinate(&value));
    let (min, max) = (side("min"), side("max"));
    if min.is_none() && max.is_none() {
        return Ok(None);
    }
    let default = PlaneSquare::default();
    let square = PlaneSquare { min: min.unwrap_or(default.min), max: max.unwrap_or(default.max) };
    let is_valid = square.min < square.max && square.min.is_finite() && square.max.is_finite();
    if is_valid {
        Ok(Some(square))
    } else {
        Err(invalid("region for hash must be valid and have positive area"))
    }
}

/// The ids of the cells that the locations at `path` touch.
fn cells(grid: Grid, document: DocRef<'_>, path: &str) -> Result<BTreeSet<i64>> {
    let mut ids = BTreeSet::new();
    visit_values(document, path, &mut |value| add_cells(grid, value, &mut ids))?;
    Ok(ids)
}

/// Calls `visit` for each value at `path`, until it fails.
fn visit_values(
    document: DocRef<'_>,
    path: &str,
    visit: &mut dyn FnMut(&Value<'_>) -> Result<()>,
) -> Result<()> {
    let mut outcome = Ok(());
    // The callback ends the walk at the first error, so the walk's own result says nothing more.
    let _ = path::walk(document, Path::parse(path).parts(), Leaf::Whole, None, &mut |value, _| {
        outcome = value.map_or(Ok(()), |value| visit(&value));
        if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    outcome
}

/// Null, an empty document and an empty array are no locations. In the plane, an array or a document that does not begin with a number
/// has several points.
fn add_cells(grid: Grid, value: &Value<'_>, ids: &mut BTreeSet<i64>) -> Result<()> {
    let mut add = |location: &Value<'_>| match location {
        Value::Array(array) if array.is_empty() => Ok(()),
        Value::Document(document) if document.is_empty() => Ok(()),
        Value::Array(_) | Value::Document(_) => add_location(grid, location, ids),
        _ if grid == Grid::Sphere => add_location(grid, location, ids),
        _ => Err(Error::new(
            NO_POINT_IN_ARRAY,
            "location object expected, location array not in correct format",
        )),
    };
    match (grid, value) {
        (_, Value::Null | Value::Undefined) => Ok(()),
        (Grid::Sphere, _) => add(value),
        (_, Value::Array(points)) if has_points(value) => points.iter().try_for_each(|point| add(&point)),
        (_, Value::Document(points)) if has_points(value) => {
            points.iter().try_for_each(|(_, point)| add(&point))
        }
        (_, Value::Array(_) | Value::Document(_)) => add(value),
        _ => Ok(()),
    }
}

fn add_location(grid: Grid, location: &Value<'_>, ids: &mut BTreeSet<i64>) -> Result<()> {
    ids.extend(grid.cells_of(location)?.cells().iter().map(|cell| cell.id()));
    Ok(())
}

/// Whether a `2d` index takes a value as several points.
fn has_points(value: &Value<'_>) -> bool {
    let first = match value {
        Value::Array(array) => array.get(0),
        Value::Document(document) => document.iter().next().map(|(_, first)| first),
        _ => None,
    };
    first.is_some_and(|first| !first.is_number())
}
