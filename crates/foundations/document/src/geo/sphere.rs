//! Points and edges on the unit sphere: their order, crossings and distances.
//!
//! An edge is the shorter arc of the great circle through its ends. All decisions follow from one predicate,
//! [`orientation`]: on which side of an edge a point lies. It never answers "on the edge". Points that lie exactly on
//! one great circle are treated as if all of them were moved by the same infinitesimal vector, so that polygons with a
//! common edge have no common point and leave no gap. MongoDB's geometry, the S2 library, decides in the same way.
//!
//! Invariant: [`orientation`] is antisymmetric, also after rounding: swapping two points changes the sign.

use std::cmp::Ordering;

/// Determinants above this are larger than their rounding error.
const ROUNDING_ERROR: f64 = 1.6e-15;

/// A point on the unit sphere. `x` points to 0° N 0° E, `y` to 0° N 90° E, `z` to the north pole.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Vector {
    pub(crate) x: f64,
    pub(crate) y: f64,
    pub(crate) z: f64,
}

impl Vector {
    /// The point at this longitude and latitude, in degrees.
    pub(crate) fn from_degrees(longitude: f64, latitude: f64) -> Vector {
        let (theta, phi) = (longitude.to_radians(), latitude.to_radians());
        Vector { x: theta.cos() * phi.cos(), y: theta.sin() * phi.cos(), z: phi.sin() }
    }

    pub(crate) fn dot(self, other: Vector) -> f64 {
        self.x * other.x + self.y * other.y + self.z * other.z
    }

    pub(crate) fn cross(self, other: Vector) -> Vector {
        Vector {
            x: self.y * other.z - self.z * other.y,
            y: self.z * other.x - self.x * other.z,
            z: self.x * other.y - self.y * other.x,
        }
    }

    pub(crate) fn plus(self, other: Vector) -> Vector {
        Vector { x: self.x + other.x, y: self.y + other.y, z: self.z + other.z }
    }

    pub(crate) fn minus(self, other: Vector) -> Vector {
        Vector { x: self.x - other.x, y: self.y - other.y, z: self.z - other.z }
    }

    pub(crate) fn scaled(self, factor: f64) -> Vector {
        Vector { x: self.x * factor, y: self.y * factor, z: self.z * factor }
    }

    pub(crate) fn length(self) -> f64 {
        self.dot(self).sqrt()
    }

    /// The vector of length 1 in this direction. `self` must not be zero.
    pub(crate) fn normalized(self) -> Vector {
        self.scaled(1.0 / self.length())
    }

    /// The opposite point.
    pub(crate) fn antipode(self) -> Vector {
        self.scaled(-1.0)
    }

    /// The angle between two points, in radians. Accurate for any distance.
    pub(crate) fn angle(self, other: Vector) -> f64 {
        self.cross(other).length().atan2(self.dot(other))
    }

    /// An order of points, for ties.
    fn compare(self, other: Vector) -> Ordering {
        self.x
            .total_cmp(&other.x)
            .then_with(|| self.y.total_cmp(&other.y))
            .then_with(|| self.z.total_cmp(&other.z))
    }
}

/// The side of the edge from `a` to `b` on which `c` lies: 1 for left, -1 for right. 0 only if two points are equal.
pub(crate) fn orientation(a: Vector, b: Vector, c: Vector) -> i8 {
    let determinant = a.cross(b).dot(c);
    if determinant > ROUNDING_ERROR {
        return 1;
    }
    if determinant < -ROUNDING_ERROR {
        return -1;
    }
    if a == b || b == c || c == a {
        return 0;
    }
    match sign(accurate_determinant(a, b, c)) {
        0 => orientation_of_moved(a, b, c),
        sign => sign,
    }
}

/// The determinant of three points near one great circle. Differences of near points are exact, so it is computed with
/// the two shortest sides of the triangle.
fn accurate_determinant(a: Vector, b: Vector, c: Vector) -> f64 {
    let square = |from: Vector, to: Vector| to.minus(from).dot(to.minus(from));
    // Each corner with the length of the opposite side. The triangle is rotated, which keeps its orientation.
    let corners = [(square(b, c), [a, b, c]), (square(c, a), [b, c, a]), (square(a, b), [c, a, b])];
    let longest = corners.into_iter().max_by(|(a_side, [a_corner, ..]), (b_side, [b_corner, ..])| {
        a_side.total_cmp(b_side).then_with(|| a_corner.compare(*b_corner))
    });
    longest.map_or(0.0, |(_, [corner, next, last])| next.minus(corner).cross(last.minus(corner)).dot(corner))
}

/// The orientation of three points on one great circle after all were moved by (ε, ε², ε³): the order in which they
/// surround the origin in the projection along the first axis, or the next one if that is a line.
fn orientation_of_moved(a: Vector, b: Vector, c: Vector) -> i8 {
    let turns = [a.cross(b), b.cross(c), c.cross(a)];
    let turn_along = |axis: fn(&Vector) -> f64| {
        let sum: i8 = turns.iter().map(|turn| sign(axis(turn))).sum();
        sum.signum()
    };
    let axes: [fn(&Vector) -> f64; 3] = [|turn| turn.x, |turn| turn.y, |turn| turn.z];
    axes.into_iter().map(turn_along).find(|turn| *turn != 0).unwrap_or(0)
}

fn sign(number: f64) -> i8 {
    if number > 0.0 {
        1
    } else if number < 0.0 {
        -1
    } else {
        0
    }
}

/// Whether the directions to `a`, `b` and `c`, seen from `center`, follow each other counterclockwise. They do if `b`
/// equals `a` or `c`.
pub(crate) fn is_counterclockwise(a: Vector, b: Vector, c: Vector, center: Vector) -> bool {
    let turns =
        [orientation(b, center, a) >= 0, orientation(c, center, b) >= 0, orientation(a, center, c) > 0];
    turns.into_iter().filter(|turn| *turn).count() >= 2
}

/// Whether two edges cross at a point inside both. Edges with a common end do not cross.
pub(crate) fn edges_cross(a: Vector, b: Vector, c: Vector, d: Vector) -> bool {
    let side = orientation(a, b, d);
    side != 0
        && orientation(a, b, c) == -side
        && orientation(c, d, a) == side
        && orientation(c, d, b) == -side
}

/// The point of the edge from `a` to `b` that is nearest to `point`.
pub(crate) fn nearest_on_edge(point: Vector, a: Vector, b: Vector) -> Vector {
    let nearer_end = || if point.minus(a).length() <= point.minus(b).length() { a } else { b };
    let normal = a.minus(b).cross(a.plus(b));
    if normal == (Vector { x: 0.0, y: 0.0, z: 0.0 }) {
        return a;
    }
    let normal = normal.normalized();
    let projected = point.minus(normal.scaled(point.dot(normal)));
    // The normal points to the left of the edge. The projection is between the ends if it is left of `a` and right of
    // `b`.
    let is_between = normal.cross(a).dot(projected) > 0.0 && normal.cross(b).dot(projected) < 0.0;
    if is_between { projected.normalized() } else { nearer_end() }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(longitude: f64, latitude: f64) -> Vector {
        Vector::from_degrees(longitude, latitude)
    }

    #[test]
    fn a_degree_of_longitude_at_the_equator_is_a_degree() {
        assert_eq!(at(0.0, 0.0).angle(at(1.0, 0.0)), 1_f64.to_radians());
    }

    #[test]
    fn points_on_one_great_circle_have_an_orientation_that_changes_with_their_order() {
        let [a, b, c] = [at(0.0, 0.0), at(1.0, 0.0), at(2.0, 0.0)];
        let forward = orientation(a, b, c);
        assert_ne!(forward, 0);
        assert_eq!([orientation(b, c, a), orientation(c, a, b)], [forward; 2]);
        assert_eq!([orientation(c, b, a), orientation(b, a, c), orientation(a, c, b)], [-forward; 3]);
    }

    #[test]
    fn edges_cross_only_inside_both() {
        let crosses = |b: Vector, d: Vector| edges_cross(at(-1.0, -1.0), b, at(-1.0, 1.0), d);
        assert!(crosses(at(1.0, 1.0), at(1.0, -1.0)));
        assert!(!crosses(at(-0.5, -0.5), at(1.0, -1.0)));
        assert!(!crosses(at(1.0, -1.0), at(1.0, -1.0)), "they have a common end");
    }

    #[test]
    fn the_nearest_point_of_an_edge_is_inside_it_or_an_end() {
        let nearest = |longitude, latitude| {
            nearest_on_edge(at(longitude, latitude), at(0.0, 0.0), at(2.0, 0.0))
                .angle(at(longitude, latitude))
        };
        let degrees = |degrees: f64| degrees.to_radians();
        assert!((nearest(1.0, 1.0) - degrees(1.0)).abs() < 1e-15);
        assert!((nearest(3.0, 0.0) - degrees(1.0)).abs() < 1e-15);
        assert!((nearest(-1.0, 0.0) - degrees(1.0)).abs() < 1e-15);
    }

    proptest! {
        #[test]
        fn orientation_is_antisymmetric(degrees in prop::array::uniform6(-4_i32..5)) {
            let [a, b, c] = [0, 2, 4].map(|i| at(f64::from(degrees[i]) * 45.0, f64::from(degrees[i + 1]) * 22.5));
            let forward = orientation(a, b, c);
            prop_assert_eq!([orientation(b, c, a), orientation(c, a, b)], [forward; 2]);
            prop_assert_eq!([orientation(b, a, c), orientation(a, c, b), orientation(c, b, a)], [-forward; 3]);
            prop_assert_eq!(forward == 0, a == b || b == c || c == a);
        }
    }
}
