//! Polygons on the sphere.
//!
//! A region is bounded by rings: one on the outside and any number of holes. It lies on the left of each ring. So the
//! same type also describes regions larger than a hemisphere, and the complement of a region.
//!
//! Whether a point is inside follows from the number of edges between it and a fixed point, [`ORIGIN`]. Whether a region
//! contains another one follows from whether its complement intersects that one.
//!
//! Invariants: the edges of a region do not cross. Regions are half-open: of the regions around an edge or a corner,
//! exactly one contains a point on it. The work grows with the number of edges, and is counted before it is done.

use std::f64::consts::PI;

use base::{Error, Result, StepCounter};

use super::SAME_PLACE;
use super::bounds::Bounds;
use super::sphere::{Vector, edges_cross, is_counterclockwise, nearest_on_edge};

/// The point from which edges are counted. It is not at a round longitude or latitude.
const ORIGIN: Vector = Vector { x: -0.0083, y: 0.0121, z: 0.999_892_34 };
/// The greatest area that counts as none, in steradians. Rounding decides on which side of such a ring it lies.
const AREA_MIN: f64 = 1e-14;

/// A closed line of edges without repeated points. The last point is connected to the first one.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Ring {
    points: Vec<Vector>,
}

/// A part of the sphere.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Region {
    /// The outer ring, then the holes.
    rings: Vec<Ring>,
    /// Whether it contains [`ORIGIN`].
    has_origin: bool,
    /// A box around it.
    bounds: Bounds,
}

/// A point of a ring with its neighbours.
#[derive(Clone, Copy)]
struct Corner {
    at: Vector,
    previous: Vector,
    next: Vector,
}

/// A region or its complement.
#[derive(Clone, Copy)]
struct Side<'a> {
    region: &'a Region,
    is_complement: bool,
}

impl Ring {
    /// A ring through these points. Consecutive equal points count once. Fails with `BadValue` if there are fewer than
    /// three others, or if the ring passes through a point twice.
    pub(crate) fn new(mut points: Vec<Vector>) -> Result<Ring> {
        points.dedup();
        while points.len() > 1 && points.first() == points.last() {
            points.pop();
        }
        if points.len() < 3 {
            return Err(Error::bad_value("A loop of a polygon must have at least 3 different vertices"));
        }
        // Negative zero equals zero.
        let bits = |point: &Vector| [point.x, point.y, point.z].map(|number| (number + 0.0).to_bits());
        let mut sorted: Vec<[u64; 3]> = points.iter().map(bits).collect();
        sorted.sort_unstable();
        if sorted.windows(2).any(|pair| matches!(pair, [a, b] if a == b)) {
            return Err(Error::bad_value("A loop of a polygon passes through a vertex twice"));
        }
        Ok(Ring { points })
    }

    fn edges(&self) -> impl Iterator<Item = (Vector, Vector)> + Clone {
        let next = self.points.iter().cycle().skip(1);
        self.points.iter().copied().zip(next.copied())
    }

    fn corners(&self) -> impl Iterator<Item = Corner> {
        let previous = self.points.iter().cycle().skip(self.points.len() - 1);
        let next = self.points.iter().cycle().skip(1);
        let corner = |((at, previous), next): ((&Vector, &Vector), &Vector)| Corner {
            at: *at,
            previous: *previous,
            next: *next,
        };
        self.points.iter().zip(previous).zip(next).map(corner)
    }

    fn reversed(mut self) -> Ring {
        self.points.reverse();
        self
    }

    /// The area on the left, in steradians: the sum of the triangles between the first point and each edge.
    fn area(&self) -> f64 {
        let Some(first) = self.points.first() else { return 0.0 };
        let sum: f64 = self.edges().map(|(a, b)| triangle_area(*first, a, b)).sum();
        sum.rem_euclid(4.0 * PI)
    }

    /// Fails with `BadValue` if two edges cross. Compares only those whose extents along one axis overlap.
    fn check_crossings(&self, steps: &StepCounter) -> Result<()> {
        steps.take(self.points.len() as u64)?;
        let axis = Bounds::of_edges(self.edges()).longest_axis();
        let mut edges: Vec<_> =
            self.edges().map(|(a, b)| (Bounds::of_edge(a, b).extent(axis), a, b)).collect();
        edges.sort_by(|((a, _), ..), ((b, _), ..)| a.total_cmp(b));
        for (index, ((_, end), a, b)) in edges.iter().enumerate() {
            let overlapping = edges.iter().skip(index + 1).take_while(|((start, _), ..)| start <= end);
            for (_, c, d) in overlapping {
                steps.take(1)?;
                if edges_cross(*a, *b, *c, *d) {
                    return Err(Error::bad_value("The edges of a polygon cross each other"));
                }
            }
        }
        Ok(())
    }
}

/// The area of a triangle: positive if its corners are counterclockwise (Van Oosterom and Strackee, 1983).
fn triangle_area(a: Vector, b: Vector, c: Vector) -> f64 {
    let determinant = a.dot(b.minus(a).cross(c.minus(a)));
    2.0 * determinant.atan2(1.0 + a.dot(b) + b.dot(c) + c.dot(a))
}

impl Corner {
    /// Whether the direction to `point` is on the left of the ring. That to the next point is, that to the previous one
    /// is not.
    fn has(&self, point: Vector) -> bool {
        point == self.next
            || (point != self.previous && is_counterclockwise(self.next, point, self.previous, self.at))
    }

    /// Whether the areas on the left of two rings overlap at a common corner.
    fn overlaps(&self, other: &Corner) -> bool {
        self.has(other.next) || other.has(self.next)
    }
}

impl Region {
    /// The region inside a ring, with holes. The direction of a ring has no meaning: its inside is its smaller side.
    ///
    /// Fails with `BadValue` if edges of a ring cross, or if a hole is not inside the ring or overlaps another hole.
    pub(crate) fn new(outer: Ring, holes: Vec<Ring>, steps: &StepCounter) -> Result<Region> {
        let mut region = Region::smaller_side(outer, steps)?;
        let mut earlier: Vec<Region> = Vec::new();
        for hole in holes {
            let hole = Region::smaller_side(hole, steps)?;
            let mut is_inside = region.contains_region(&hole, steps)?;
            for other in &earlier {
                is_inside &= !other.intersects(&hole, steps)?;
            }
            if !is_inside {
                return Err(Error::bad_value(
                    "The loops of a polygon after the first one must be holes inside it",
                ));
            }
            earlier.push(hole);
        }
        for hole in earlier {
            region.has_origin &= !hole.has_origin;
            region.rings.extend(hole.rings.into_iter().map(Ring::reversed));
        }
        Ok(region)
    }

    /// The region on the left of a ring, however large it is. Fails with `BadValue` if edges cross.
    pub(crate) fn on_the_left(ring: Ring, steps: &StepCounter) -> Result<Region> {
        ring.check_crossings(steps)?;
        Ok(Region::on_the_left_of_valid(ring))
    }

    fn smaller_side(ring: Ring, steps: &StepCounter) -> Result<Region> {
        ring.check_crossings(steps)?;
        let area = ring.area();
        let is_empty = area.min(4.0 * PI - area) < AREA_MIN;
        let is_larger = area > 2.0 * PI && !is_empty;
        let region = Region::on_the_left_of_valid(if is_larger { ring.reversed() } else { ring });
        let far_point = region.edges().next().map(|(point, _)| point.antipode());
        if is_empty && far_point.is_some_and(|point| region.has(point)) {
            let reversed = region.rings.into_iter().next().map(Ring::reversed);
            return reversed.map(Region::on_the_left_of_valid).ok_or_else(|| Error::bad_value("No loop"));
        }
        Ok(region)
    }

    fn on_the_left_of_valid(ring: Ring) -> Region {
        let mut region = Region { rings: vec![ring], has_origin: false, bounds: Bounds::WHOLE };
        region.has_origin = region.finds_origin_inside();
        // A coordinate has its extremes on the border, or at an end of its axis.
        let ends = Bounds::AXIS_ENDS.into_iter().filter(|end| region.has(*end));
        let border = Bounds::of_edges(region.edges());
        region.bounds = ends.fold(border, |bounds, end| bounds.with(&Bounds::of_point(end)));
        region
    }

    /// The number of its edges, which the cost of all operations depends on.
    pub(crate) fn edge_count(&self) -> usize {
        self.rings.iter().map(|ring| ring.points.len()).sum()
    }

    fn edges(&self) -> impl Iterator<Item = (Vector, Vector)> {
        self.rings.iter().flat_map(Ring::edges)
    }

    fn corner_at(&self, point: Vector) -> Option<Corner> {
        self.rings.iter().flat_map(Ring::corners).find(|corner| corner.at == point)
    }

    /// Whether the point is inside. Takes a step for each edge, which the caller counts.
    pub(crate) fn has(&self, point: Vector) -> bool {
        if !self.bounds.has(point) {
            return false;
        }
        if let Some(corner) = self.corner_at(point) {
            return corner.has(displaced(point));
        }
        let crossed = self.edges().filter(|(a, b)| edges_cross(ORIGIN, point, *a, *b)).count();
        self.has_origin ^ (crossed % 2 == 1)
    }

    /// Whether the point is inside or on the border. Takes a step for each edge twice.
    pub(crate) fn touches(&self, point: Vector) -> bool {
        let is_near = || self.bounds.widened(SAME_PLACE).has(point);
        self.has(point) || (is_near() && self.distance_to_border(point) <= SAME_PLACE)
    }

    /// The angle between the point and the nearest point of the region, in radians.
    pub(crate) fn distance(&self, point: Vector) -> f64 {
        if self.has(point) { 0.0 } else { self.distance_to_border(point) }
    }

    /// The angle between the point and the nearest edge, in radians.
    pub(crate) fn distance_to_border(&self, point: Vector) -> f64 {
        distance_to_edges(point, self.edges())
    }

    /// Whether both have a common part that is more than a part of their borders.
    pub(crate) fn intersects(&self, other: &Region, steps: &StepCounter) -> Result<bool> {
        if !self.bounds.intersects(&other.bounds) {
            return Ok(false);
        }
        Side::inside(self).intersects(Side::inside(other), steps)
    }

    /// Whether the other region is a part of this one.
    pub(crate) fn contains_region(&self, other: &Region, steps: &StepCounter) -> Result<bool> {
        let outside = Side { region: self, is_complement: true };
        Ok(!outside.intersects(Side::inside(other), steps)?)
    }

    /// Whether a line has a part inside.
    pub(crate) fn intersects_line(&self, line: &[Vector], steps: &StepCounter) -> Result<bool> {
        for point in line {
            steps.take(self.edge_count() as u64)?;
            if self.has(*point) {
                return Ok(true);
            }
        }
        self.is_crossed_by(line_edges(line), steps)
    }

    /// Whether the whole line is inside or on the border.
    pub(crate) fn contains_line(&self, line: &[Vector], steps: &StepCounter) -> Result<bool> {
        let middles = line_edges(line).map(|(a, b)| a.plus(b).normalized());
        for point in line.iter().copied().chain(middles) {
            steps.take(2 * self.edge_count() as u64)?;
            if !self.touches(point) {
                return Ok(false);
            }
        }
        Ok(!self.is_crossed_by(line_edges(line), steps)?)
    }

    /// Whether an edge of the border crosses one of these edges.
    fn is_crossed_by(
        &self,
        others: impl Iterator<Item = (Vector, Vector)>,
        steps: &StepCounter,
    ) -> Result<bool> {
        for (a, b) in others {
            steps.take(1)?;
            if !Bounds::of_edge(a, b).intersects(&self.bounds) {
                continue;
            }
            steps.take(self.edge_count() as u64)?;
            if self.edges().any(|(c, d)| edges_cross(a, b, c, d)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether [`ORIGIN`] is on the left of the only ring. Looks from a corner towards it, and counts the edges on the
    /// way.
    fn finds_origin_inside(&self) -> bool {
        let Some(corner) = self.rings.first().and_then(|ring| ring.corners().next()) else { return false };
        let crossed = self.edges().filter(|(a, b)| edges_cross(ORIGIN, corner.at, *a, *b)).count();
        corner.has(ORIGIN) ^ (crossed % 2 == 1)
    }
}

impl<'a> Side<'a> {
    fn inside(region: &'a Region) -> Side<'a> {
        Side { region, is_complement: false }
    }

    fn has(self, point: Vector) -> bool {
        self.region.has(point) != self.is_complement
    }

    /// A corner of the border, with this side on its left.
    fn directed(self, corner: Corner) -> Corner {
        if self.is_complement {
            Corner { at: corner.at, previous: corner.next, next: corner.previous }
        } else {
            corner
        }
    }

    fn intersects(self, other: Side<'_>, steps: &StepCounter) -> Result<bool> {
        Ok(self.region.is_crossed_by(other.region.edges(), steps)?
            || self.has_ring_of(other, steps)?
            || other.has_ring_of(self, steps)?)
    }

    /// Whether a part of the other's border is inside, if no edges cross. Then a ring can change sides only at a common
    /// corner, where the areas would overlap.
    fn has_ring_of(self, other: Side<'_>, steps: &StepCounter) -> Result<bool> {
        for ring in &other.region.rings {
            let mut is_known_outside = false;
            for corner in ring.corners() {
                steps.take(1 + self.region.edge_count() as u64 / 4)?;
                if let Some(common) = self.region.corner_at(corner.at) {
                    if self.directed(common).overlaps(&other.directed(corner)) {
                        return Ok(true);
                    }
                } else if !is_known_outside {
                    steps.take(self.region.edge_count() as u64)?;
                    if self.has(corner.at) {
                        return Ok(true);
                    }
                    is_known_outside = true;
                }
            }
        }
        Ok(false)
    }
}

/// The point towards which a corner is moved to decide which of the regions around it contains it. The vectors are those
/// of S2, so that the decision is the same as in MongoDB.
fn displaced(point: Vector) -> Vector {
    const ASIDE: Vector = Vector { x: 0.012, y: 0.0053, z: 0.00457 };
    let [x, y, z] = [point.x.abs(), point.y.abs(), point.z.abs()];
    let aside = if x > y && x > z {
        Vector { z: 1.0, ..ASIDE }
    } else if y > z {
        Vector { x: 1.0, ..ASIDE }
    } else {
        Vector { y: 1.0, ..ASIDE }
    };
    point.cross(aside).normalized()
}

/// The angle between the point and the nearest of the edges, in radians.
pub(crate) fn distance_to_edges(point: Vector, edges: impl Iterator<Item = (Vector, Vector)>) -> f64 {
    edges.map(|(a, b)| point.angle(nearest_on_edge(point, a, b))).fold(f64::INFINITY, f64::min)
}

/// The edges of a line.
pub(crate) fn line_edges(line: &[Vector]) -> impl Iterator<Item = (Vector, Vector)> + Clone {
    line.iter().copied().zip(line.iter().skip(1).copied())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ring(points: &[(f64, f64)]) -> Ring {
        let points = points.iter().map(|(longitude, latitude)| Vector::from_degrees(*longitude, *latitude));
        Ring::new(points.collect()).expect("a ring")
    }

    fn square(west: f64, south: f64, size: f64) -> Ring {
        let (east, north) = (west + size, south + size);
        ring(&[(west, south), (east, south), (east, north), (west, north)])
    }

    fn region(outer: Ring, holes: Vec<Ring>) -> Result<Region> {
        Region::new(outer, holes, &StepCounter::default())
    }

    fn intersects(a: &Region, b: &Region) -> bool {
        let steps = StepCounter::default();
        let both = a.intersects(b, &steps).expect("no interrupt");
        assert_eq!(both, b.intersects(a, &steps).expect("no interrupt"), "symmetric");
        both
    }

    #[test]
    fn regions_with_a_common_border_do_not_intersect_and_leave_no_gap() {
        let left = region(square(0.0, 0.0, 10.0), vec![]).expect("valid");
        let right = region(square(10.0, 0.0, 10.0), vec![]).expect("valid");
        let corner = region(square(10.0, 10.0, 10.0), vec![]).expect("valid");
        assert!(!intersects(&left, &right) && !intersects(&left, &corner));
        assert!(intersects(&left, &left));
        for latitude in 1..10 {
            let on_border = Vector::from_degrees(10.0, f64::from(latitude));
            assert!(left.has(on_border) != right.has(on_border), "at latitude {latitude}");
        }
    }

    #[test]
    fn a_hole_is_not_a_part_of_its_region() {
        let hole = square(2.0, 2.0, 3.0);
        let with_hole = region(square(0.0, 0.0, 10.0), vec![hole.clone()]).expect("valid");
        assert!(with_hole.has(Vector::from_degrees(1.0, 1.0)));
        assert!(!with_hole.has(Vector::from_degrees(3.0, 3.0)));
        let hole = region(hole, vec![]).expect("valid");
        assert!(!intersects(&with_hole, &hole));
        let inside = region(square(6.0, 6.0, 1.0), vec![]).expect("valid");
        assert!(with_hole.contains_region(&inside, &StepCounter::default()).expect("no interrupt"));
    }

    #[test]
    fn holes_must_be_inside_and_apart() {
        let outer = || square(0.0, 0.0, 10.0);
        assert!(region(outer(), vec![square(20.0, 0.0, 1.0)]).is_err());
        assert!(region(outer(), vec![square(0.0, 0.0, 2.0)]).is_err(), "along the border");
        assert!(region(outer(), vec![square(-1.0, -1.0, 20.0)]).is_err());
        assert!(region(outer(), vec![square(1.0, 1.0, 4.0), square(2.0, 2.0, 4.0)]).is_err());
        assert!(region(outer(), vec![square(1.0, 1.0, 4.0), square(6.0, 6.0, 2.0)]).is_ok());
    }

    #[test]
    fn a_ring_that_crosses_itself_is_refused() {
        let bow = ring(&[(0.0, 0.0), (2.0, 2.0), (2.0, 0.0), (0.0, 2.0)]);
        assert!(region(bow, vec![]).is_err());
    }

    #[test]
    fn the_left_of_a_clockwise_ring_is_everything_else() {
        let steps = StepCounter::default();
        let outside = Region::on_the_left(square(0.0, 0.0, 10.0).reversed(), &steps).expect("valid");
        assert!(!outside.has(Vector::from_degrees(5.0, 5.0)));
        assert!(outside.has(Vector::from_degrees(50.0, -50.0)));
    }

    proptest! {
        /// Both sides of a ring are complements, for points anywhere and on the border.
        #[test]
        fn a_point_is_on_exactly_one_side_of_a_ring(
            west in -180_i32..180, south in -80_i32..60, size in 1_i32..20, longitude in -180_i32..180, latitude in -90_i32..91,
        ) {
            let ring = square(f64::from(west), f64::from(south), f64::from(size));
            let steps = StepCounter::default();
            let left = Region::on_the_left(ring.clone(), &steps).expect("valid");
            let right = Region::on_the_left(ring.reversed(), &steps).expect("valid");
            let point = Vector::from_degrees(f64::from(longitude), f64::from(latitude));
            prop_assert_ne!(left.has(point), right.has(point));
            prop_assert!(!intersects(&left, &right));
        }
    }
}
