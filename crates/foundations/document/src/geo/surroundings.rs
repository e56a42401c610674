//! The cells around the point of a search by distance, for an index that finds the nearest documents first.
//!
//! Distances have the unit of [`Near`]. Invariants: a location up to a distance touches a cell of the cover for that distance, and no
//! location in a cell is nearer than the cell's least distance.

use std::f64::consts::{PI, SQRT_2};

use super::cell::{Cell, Cover, MARGIN, half_longitudes};
use super::near::Center;
use super::sphere::Vector;
use super::{EARTH_RADIUS_M, Grid, Near, Position};

/// A search on the grid of an index.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings {
    surface: Surface,
    /// The least and the greatest distance that the search allows.
    pub limits: (f64, f64),
}

/// The point of a search, and where the cells lie.
#[derive(Clone, Copy, Debug)]
enum Surface {
    /// With the distance that is one radian.
    Sphere(Vector, f64),
    Plane(Position, Square),
    /// Distances are radians on the sphere, and cells divide the plane of longitudes and latitudes.
    Degrees(Vector, Square),
}

/// The part of the plane that an index has.
#[derive(Clone, Copy, Debug)]
struct Square {
    min: f64,
    side: f64,
}

impl Surroundings {
    /// `None` if the search cannot use this grid.
    pub fn new(near: &Near, grid: Grid) -> Option<Surroundings> {
        let surface = match (near.center, grid) {
            (Center::Sphere { point, is_geojson }, Grid::Sphere) => {
                Surface::Sphere(point, if is_geojson { EARTH_RADIUS_M } else { 1.0 })
            }
            (Center::Sphere { point, is_geojson: false }, Grid::Plane { min, max }) => {
                Surface::Degrees(point, Square { min, side: max - min })
            }
            (Center::Plane(point), Grid::Plane { min, max }) => {
                Surface::Plane(point, Square { min, side: max - min })
            }
            _ => return None,
        };
        Some(Surroundings { surface, limits: (near.min, near.max) })
    }

    /// The greatest distance between two places of the grid.
    pub fn diameter(&self) -> f64 {
        match self.surface {
            Surface::Sphere(_, unit) => PI * unit,
            Surface::Plane(_, square) => square.side * SQRT_2,
            Surface::Degrees(..) => PI,
        }
    }

    /// The cells of boxes around all places up to a distance, which may be infinite. A side of a box has up to `span` cells.
    pub fn cover(&self, distance: f64, span: u32) -> Cover {
        match self.surface {
            Surface::Sphere(point, unit) => Cover::around_circle(point, distance / unit, span),
            Surface::Plane(point, square) => square.cover(point.box_around(distance), span),
            Surface::Degrees(point, square) => {
                let mut cover = Cover::default();
                boxes_of_degrees(point, distance + MARGIN)
                    .for_each(|corners| cover.add(square.cover(corners, span)));
                cover
            }
        }
    }

    /// A distance that no place of the cell is below. `None` if the search allows none of its places.
    pub fn least_distance(&self, cell: Cell) -> Option<f64> {
        let (distance, reach) = match self.surface {
            Surface::Sphere(point, unit) => {
                let (middle, reach) = cell.circle();
                (point.angle(middle) * unit, reach * unit)
            }
            Surface::Plane(point, square) => {
                let (middle, side) = square.place_of(cell);
                (point.distance(middle), side)
            }
            Surface::Degrees(point, square) => {
                let (Position { x, y }, side) = square.place_of(cell);
                let inside = Vector::from_degrees(x.clamp(-180.0, 180.0), y.clamp(-90.0, 90.0));
                (point.angle(inside), 2.0 * side.to_radians() + MARGIN)
            }
        };
        let (min, max) = self.limits;
        let is_outside = distance + reach < min || distance - reach > max;
        (!is_outside).then(|| (distance - reach).max(0.0))
    }
}

impl Square {
    fn cover(self, (low, high): (Position, Position), span: u32) -> Cover {
        let part = |coordinate: f64| (coordinate - self.min) / self.side;
        Cover::of_box(0, [low.x, high.x].map(part), [low.y, high.y].map(part), span)
    }

    /// The middle of a cell, and its side with a margin for rounding.
    fn place_of(self, cell: Cell) -> (Position, f64) {
        let ([left, right, bottom, top], at) = (cell.sides(), |part: f64| self.min + part * self.side);
        let middle = Position { x: at(left.midpoint(right)), y: at(bottom.midpoint(top)) };
        (middle, (right - left) * self.side + 1e-12 * self.min.abs())
    }
}

/// The corners of boxes of longitudes and latitudes around a circle: two if it crosses the antimeridian.
fn boxes_of_degrees(center: Vector, radius: f64) -> impl Iterator<Item = (Position, Position)> {
    let from_axis = center.x.hypot(center.y);
    let (x, y) = (center.y.atan2(center.x).to_degrees(), center.z.atan2(from_axis).to_degrees());
    let (width, height) = (half_longitudes(radius, from_axis).to_degrees(), radius.to_degrees());
    let corners = move |x: f64| {
        let low = Position { x: (x - width).max(-180.0), y: (y - height).max(-90.0) };
        (low, Position { x: (x + width).min(180.0), y: (y + height).min(90.0) })
    };
    [x - 360.0, x, x + 360.0].into_iter().map(corners).filter(|(low, high)| low.x <= high.x)
}

#[cfg(test)]
mod tests {
    use bson::bson;
    use proptest::prelude::*;

    use super::*;
    use crate::{EvalContext, Value};

    const PLANE: Grid = Grid::Plane { min: -200.0, max: 300.0 };

    /// Round numbers are at the poles, at the antimeridian and on the borders of faces.
    fn degrees(max: i32) -> impl Strategy<Value = f64> {
        prop_oneof![
            -f64::from(max)..f64::from(max),
            (-max / 45..=max / 45).prop_map(|part| f64::from(45 * part))
        ]
    }

    proptest! {
        #[test]
        fn a_point_is_in_the_cover_of_its_distance_and_not_nearer_than_its_cell(
            x in degrees(180), y in degrees(90), east in -1.0..1.0_f64, north in -1.0..1.0_f64, scale in -8..3_i32, span in 2..5_u32,
        ) {
            let size = 3.0 * 10_f64.powi(scale);
            let point = bson!([(x + east * size + 540.0).rem_euclid(360.0) - 180.0, (y + north * size).clamp(-90.0, 90.0)]);
            let (pair, geojson) = (bson!([x, y]), bson!({ "type": "Point", "coordinates": [x, y] }));
            let cx = EvalContext::new(bson::DateTime::from_millis(0), base::Timestamp::default());
            for (center, is_spherical, grid) in
                [(&geojson, true, Grid::Sphere), (&pair, true, Grid::Sphere), (&pair, true, PLANE), (&pair, false, PLANE)]
            {
                let near = Near::new(&Value::from(center), is_spherical, 0.0, f64::INFINITY).expect("a point");
                let distance = near.nearest_in(Value::from(&point), &cx).expect("no limit").expect("a point").distance;
                let cell = grid.cells_of(&Value::from(&point)).expect("a point").cells()[0];
                let around = Surroundings::new(&near, grid).expect("fits");
                prop_assert!(around.least_distance(cell).is_some_and(|least| least <= distance));
                for radius in [distance, f64::INFINITY] {
                    let cover = around.cover(radius, span);
                    prop_assert!(cover.cells().iter().any(|around| around.descendants().contains(&cell.id())));
                }
                let mut key = Vec::new();
                crate::key::encode(&Value::Int64(cell.id()), &mut key);
                prop_assert_eq!(crate::key::decode_natural(&key).and_then(Cell::with_id), Some(cell));
            }
        }
    }
}
