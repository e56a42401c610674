//! Boxes around parts of the sphere, in the three-dimensional space: a quick way to find out that two parts are apart.
//!
//! Invariant: a box is never too small, also after rounding.

use super::sphere::Vector;

/// Added on each side for rounding errors.
const MARGIN: f64 = 1e-14;

/// A box with sides parallel to the axes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Bounds {
    low: Vector,
    high: Vector,
}

/// A coordinate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Axis {
    X,
    Y,
    Z,
}

impl Bounds {
    /// A box around the whole sphere.
    pub(crate) const WHOLE: Bounds =
        Bounds { low: Vector { x: -2.0, y: -2.0, z: -2.0 }, high: Vector { x: 2.0, y: 2.0, z: 2.0 } };

    /// The points of the sphere where a coordinate is the least or the greatest.
    pub(crate) const AXIS_ENDS: [Vector; 6] = [
        Vector { x: 1.0, y: 0.0, z: 0.0 },
        Vector { x: -1.0, y: 0.0, z: 0.0 },
        Vector { x: 0.0, y: 1.0, z: 0.0 },
        Vector { x: 0.0, y: -1.0, z: 0.0 },
        Vector { x: 0.0, y: 0.0, z: 1.0 },
        Vector { x: 0.0, y: 0.0, z: -1.0 },
    ];

    /// A box around one point.
    pub(crate) fn of_point(point: Vector) -> Bounds {
        Bounds { low: point, high: point }.widened(MARGIN)
    }

    /// A box around an edge. An arc rises above the straight line between its ends, so it is wider than one around its
    /// ends.
    pub(crate) fn of_edge(a: Vector, b: Vector) -> Bounds {
        let half_chord = a.minus(b).length() / 2.0;
        let rise = 1.0 - (1.0 - half_chord * half_chord).max(0.0).sqrt();
        Bounds::of_point(a).with(&Bounds::of_point(b)).widened(rise)
    }

    /// A box around all edges. [`Bounds::WHOLE`] if there are none.
    pub(crate) fn of_edges(edges: impl Iterator<Item = (Vector, Vector)>) -> Bounds {
        let boxes = edges.map(|(a, b)| Bounds::of_edge(a, b));
        boxes.reduce(|all, one| all.with(&one)).unwrap_or(Bounds::WHOLE)
    }

    /// A box around both.
    #[must_use]
    pub(crate) fn with(&self, other: &Bounds) -> Bounds {
        let each = |pick: fn(f64, f64) -> f64, a: Vector, b: Vector| Vector {
            x: pick(a.x, b.x),
            y: pick(a.y, b.y),
            z: pick(a.z, b.z),
        };
        Bounds { low: each(f64::min, self.low, other.low), high: each(f64::max, self.high, other.high) }
    }

    /// The box with this distance added on each side.
    #[must_use]
    pub(crate) fn widened(&self, by: f64) -> Bounds {
        let by = Vector { x: by, y: by, z: by };
        Bounds { low: self.low.minus(by), high: self.high.plus(by) }
    }

    /// Whether the point is in the box.
    pub(crate) fn has(&self, point: Vector) -> bool {
        self.intersects(&Bounds { low: point, high: point })
    }

    /// Whether the boxes have a common part.
    pub(crate) fn intersects(&self, other: &Bounds) -> bool {
        [Axis::X, Axis::Y, Axis::Z].into_iter().all(|axis| {
            let ((low, high), (other_low, other_high)) = (self.extent(axis), other.extent(axis));
            low <= other_high && other_low <= high
        })
    }

    /// The least and the greatest coordinate along an axis.
    pub(crate) fn extent(&self, axis: Axis) -> (f64, f64) {
        match axis {
            Axis::X => (self.low.x, self.high.x),
            Axis::Y => (self.low.y, self.high.y),
            Axis::Z => (self.low.z, self.high.z),
        }
    }

    /// The axis along which the box is longest.
    pub(crate) fn longest_axis(&self) -> Axis {
        let length = |axis: &Axis| {
            let (low, high) = self.extent(*axis);
            high - low
        };
        let longest = [Axis::X, Axis::Y, Axis::Z].into_iter().max_by(|a, b| length(a).total_cmp(&length(b)));
        longest.unwrap_or(Axis::X)
    }
}
