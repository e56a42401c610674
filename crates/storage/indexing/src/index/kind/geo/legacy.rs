//! The locations that only cluster version 15 and later accept (`Feature::OddLocations`).
//!
//! An older node finds no entries for a document that has one, so it could neither copy the document nor remove its entries.

use base::{Code, Error, Result};
use bson::bson;
use document::display::show_value;
use document::geo::Grid;
use document::{DocRef, Value};

use super::{has_points, visit_values};
use crate::index::IndexSpec;
use crate::partial::PartialFilter;

impl IndexSpec {
    /// Fails with `CannotBuildIndexKeys` (201) if the index would get such a location of the document.
    pub fn refuse_odd_locations(&self, document: DocRef<'_>) -> Result<()> {
        self.locations().try_for_each(|(path, grid)| {
            visit_values(document, path, &mut |value| {
                let is_indexed = |filter: &PartialFilter| filter.matches(document, self.options.collation());
                if !is_odd(grid, value) || !self.options.partial_filter.as_ref().map_or(Ok(true), is_indexed)? {
                    return Ok(());
                }
                let message = format!(
                    "The index {} accepts the location {} only after all nodes of the cluster have been upgraded",
                    self.name,
                    show_value(value)
                );
                Err(Error::new(Code::CANNOT_BUILD_INDEX_KEYS, message))
            })
        })
    }
}

fn is_odd(grid: Grid, value: &Value<'_>) -> bool {
    match (grid, value) {
        (Grid::Sphere, Value::Document(object)) => {
            let is_unknown = |crs: Value<'_>| {
                let point = bson!({ "type": "Point", "coordinates": [0, 0], "crs": crs.to_bson() });
                grid.cells_of(&Value::from(&point)).is_err()
            };
            matches!(object.get("type"), Some(Value::String("GeometryCollection")))
                && has_points(value)
                && object.get("crs").is_some_and(is_unknown)
        }
        (Grid::Plane { .. }, Value::Document(_)) => has_points(value),
        (Grid::Plane { .. }, Value::Array(points)) => {
            has_points(value) && points.iter().any(|point| point.as_document().is_some_and(DocRef::is_empty))
        }
        _ => false,
    }
}
