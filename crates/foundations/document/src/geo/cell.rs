//! Cells: squares that divide the sphere, or a square of the plane, for geospatial indexes.
//!
//! A cube around the sphere has six faces. Each is divided into four cells, and each of these again, down to a size of a
//! few centimetres. The plane has one face. The id of a cell has the number of its face, two bits for each division, and a
//! one after them. So the cells inside another one have neighbouring ids ([`Cell::descendants`]), and a large cell and a
//! small one never have the same id.
//!
//! An index has the cells that a location touches: the smallest one for a point, and some larger ones for anything else.
//! A location can touch an area only if one of its cells contains, equals or is inside one of the cells of the area
//! ([`Cover`]).
//!
//! Invariant: ids are stored in indexes and never change their meaning.

use std::f64::consts::FRAC_PI_4;
use std::ops::RangeInclusive;

use base::{Result, StepCounter};

use super::region::{Region, Ring};
use super::sphere::Vector;

/// The number of divisions of the smallest cells.
const LEVEL_MAX: u32 = 28;
/// The number of small squares along a side of a face.
const SIDE: u32 = 1 << LEVEL_MAX;
/// How far a cell reaches beyond its border, as a part of half a face: more than `super::SAME_PLACE`.
pub(super) const MARGIN: f64 = 4e-9;
/// No point of a face has a lower coordinate along its axis: a little less than 1/√3.
const ALONG_FACE_MIN: f64 = 0.577;
/// The number of cells from which on an area is not divided further.
const COVER_CELLS: usize = 20;

/// The id of a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cell(i64);

/// The cells that an area touches, as far as an index needs them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cover {
    cells: Vec<Cell>,
}

impl Cell {
    fn new(face: u32, level: u32, column: u32, row: u32) -> Cell {
        let position = u64::from(face) << (2 * LEVEL_MAX) | interleave(column) << 1 | interleave(row);
        // The position has zeros after the divisions of the level. The first of them becomes the one.
        let end = 1_u64 << (2 * (LEVEL_MAX - level));
        Cell((position << 1 | end).cast_signed())
    }

    /// The smallest cell with a point of the sphere.
    pub(super) fn at(point: Vector) -> Cell {
        let (face, u, v) = project(point);
        Cell::new(face, LEVEL_MAX, place(u), place(v))
    }

    /// The smallest cell of the plane with a point whose coordinates are parts of its sides, from 0 to 1.
    pub(super) fn in_plane(x: f64, y: f64) -> Cell {
        Cell::new(0, LEVEL_MAX, scaled(x), scaled(y))
    }

    /// The cell with an id. `None` if there is none.
    pub fn with_id(id: i64) -> Option<Cell> {
        let zeros = id.trailing_zeros();
        ((1..6 << (2 * LEVEL_MAX + 1)).contains(&id) && zeros <= 2 * LEVEL_MAX && zeros.is_multiple_of(2))
            .then_some(Cell(id))
    }

    /// The id.
    pub fn id(self) -> i64 {
        self.0
    }

    /// The number of divisions.
    fn level(self) -> u32 {
        LEVEL_MAX - self.0.trailing_zeros() / 2
    }

    /// The ids of all cells inside this one, and of itself.
    pub fn descendants(self) -> RangeInclusive<i64> {
        let end = self.0 & -self.0;
        self.0 - (end - 1)..=self.0 + (end - 1)
    }

    /// The four cells into which this one is divided. None for the smallest ones.
    fn children(self) -> impl Iterator<Item = Cell> {
        let end = self.0 & -self.0;
        let quarter = end >> 2;
        let count = if quarter == 0 { 0 } else { 4 };
        (0..count).map(move |index| Cell(self.0 - end + quarter + index * 2 * quarter))
    }

    /// The cell with this number of divisions that this one is inside.
    fn ancestor(self, level: u32) -> Cell {
        let end = 1_i64 << (2 * (LEVEL_MAX - level));
        Cell((self.0 & -end & !end) | end)
    }

    /// The face, and the column and row of the first of its smallest squares.
    fn place(self) -> (u32, u32, u32) {
        let position = (self.0 & (self.0 - 1)).cast_unsigned() >> 1;
        let face = (position >> (2 * LEVEL_MAX)) as u32;
        (face, gather(position >> 1), gather(position))
    }

    /// Its sides as parts of those of the face, from 0 to 1: left, right, bottom, top.
    pub(super) fn sides(self) -> [f64; 4] {
        let (_, column, row) = self.place();
        let size = SIDE >> self.level();
        [column, column + size, row, row + size].map(|side| f64::from(side) / f64::from(SIDE))
    }

    /// Its middle on the sphere, and an angle from there within which all of its points lie. Much faster than its region.
    pub(super) fn circle(self) -> (Vector, f64) {
        let ((face, ..), [left, right, bottom, top]) = (self.place(), self.sides());
        let middle =
            unproject(face, plane_of_side(left.midpoint(right)), plane_of_side(bottom.midpoint(top)));
        // No line across a cell is longer than the angle of its side, so no point is farther from the middle than two halves of it.
        (middle, (right - left) * 2.0 * FRAC_PI_4 + 4.0 * MARGIN)
    }

    /// The part of the sphere that it stands for, a little enlarged.
    pub(super) fn region(self, steps: &StepCounter) -> Result<Region> {
        let (face, ..) = self.place();
        let [left, right, bottom, top] = self.sides().map(plane_of_side);
        let (left, right, bottom, top) = (left - MARGIN, right + MARGIN, bottom - MARGIN, top + MARGIN);
        let corners = [(left, bottom), (right, bottom), (right, top), (left, top)];
        let mut corners = corners.map(|(u, v)| unproject(face, u, v));
        if face % 2 == 1 {
            // The opposite face is a mirror image.
            corners.reverse();
        }
        Region::on_the_left(Ring::new(corners.to_vec())?, steps)
    }
}

impl Cover {
    /// The cells of one location.
    pub(super) fn of_cell(cell: Cell) -> Cover {
        Cover { cells: vec![cell] }
    }

    /// The cells that an area of the sphere touches. `touches` says whether it touches one.
    pub(super) fn on_sphere(touches: impl FnMut(Cell) -> Result<bool>) -> Result<Cover> {
        Cover::divide((0..6).map(|face| Cell::new(face, 0, 0, 0)).collect(), touches)
    }

    /// The cells that an area of the plane touches.
    pub(super) fn on_plane(touches: impl FnMut(Cell) -> Result<bool>) -> Result<Cover> {
        Cover::divide(vec![Cell::new(0, 0, 0, 0)], touches)
    }

    /// The cells of boxes around a circle on the sphere, one on each face that it reaches. A side of a box has up to `span` cells.
    pub(super) fn around_circle(Vector { x, y, z }: Vector, radius: f64, span: u32) -> Cover {
        let (radius, mut cover) = (radius + 4.0 * MARGIN, Cover::default());
        let frames = [[x, y, z], [y, z, x], [z, x, y]].into_iter();
        for (face, [along, u, v]) in (0..).zip(frames.flat_map(|frame| [frame, frame.map(|part| -part)])) {
            // The columns of a face are longitudes around one axis, and its rows around another.
            let sides = |across: f64| {
                let (middle, half) = (across.atan2(along), half_longitudes(radius, across.hypot(along)));
                let sides = [middle - half, middle + half].map(|angle| (angle / FRAC_PI_4 + 1.0) / 2.0);
                (middle.abs() - half <= FRAC_PI_4).then_some(sides)
            };
            if along + radius >= ALONG_FACE_MIN
                && let (Some(columns), Some(rows)) = (sides(u), sides(v))
            {
                cover.add(Cover::of_box(face, columns, rows, span));
            }
        }
        cover
    }

    /// The smallest cells of one size that cover a box on a face, with up to `span` along a side. The sides are given as parts of
    /// those of the face.
    pub(super) fn of_box(face: u32, columns: [f64; 2], rows: [f64; 2], span: u32) -> Cover {
        let (columns, rows) = (columns.map(scaled), rows.map(scaled));
        let fits =
            |shift: &u32| [columns, rows].iter().all(|[low, high]| (high >> shift) < (low >> shift) + span);
        let shift = (0..LEVEL_MAX).find(fits).unwrap_or(LEVEL_MAX);
        let starts = |[low, high]: [u32; 2]| (low >> shift..=high >> shift).map(move |place| place << shift);
        let cells = starts(columns)
            .flat_map(|column| starts(rows).map(move |row| Cell::new(face, LEVEL_MAX - shift, column, row)));
        let mut cells: Vec<Cell> = cells.collect();
        cells.sort_unstable();
        Cover { cells }
    }

    /// Divides the largest cell while there are few.
    fn divide(start: Vec<Cell>, mut touches: impl FnMut(Cell) -> Result<bool>) -> Result<Cover> {
        let mut cells = Vec::new();
        for cell in start {
            if touches(cell)? {
                cells.push(cell);
            }
        }
        while cells.len() + 3 <= COVER_CELLS {
            let largest =
                (0..cells.len()).min_by_key(|index| cells.get(*index).map(|cell: &Cell| cell.level()));
            let Some(largest) = largest.map(|index| cells.swap_remove(index)) else { break };
            let mut is_divided = false;
            for child in largest.children() {
                is_divided = true;
                if touches(child)? {
                    cells.push(child);
                }
            }
            if !is_divided {
                cells.push(largest);
                break;
            }
        }
        cells.sort_unstable();
        Ok(Cover { cells })
    }

    /// Adds the cells of another area.
    pub(super) fn add(&mut self, other: Cover) {
        self.cells.extend(other.cells);
        self.cells.sort_unstable();
        self.cells.dedup();
    }

    /// The cells, in the order of their ids and without repetition.
    pub fn cells(&self) -> &[Cell] {
        &self.cells
    }

    /// The ids that the cells of a location may have if it touches the area: those inside these cells, and those that
    /// contain one. The ranges may overlap.
    pub fn id_ranges(&self) -> Vec<RangeInclusive<i64>> {
        let around = self.cells.iter().flat_map(|cell| (0..cell.level()).map(|level| cell.ancestor(level)));
        let mut around: Vec<Cell> = around.collect();
        around.sort_unstable();
        around.dedup();
        let inside = self.cells.iter().map(|cell| cell.descendants());
        inside.chain(around.into_iter().map(|cell| cell.0..=cell.0)).collect()
    }
}

/// How far the longitudes of a circle differ from that of its center, which is at this distance from the axis. Infinite if it may have all.
pub(super) fn half_longitudes(radius: f64, from_axis: f64) -> f64 {
    // Near a quarter turn, the sine would hide the margin of the radius.
    if radius < 1.5 && radius.sin() < from_axis { (radius.sin() / from_axis).asin() } else { f64::INFINITY }
}

/// Puts a zero before each bit.
fn interleave(number: u32) -> u64 {
    let mut bits = u64::from(number);
    for (shift, mask) in [
        (16, 0x0000_FFFF_0000_FFFF),
        (8, 0x00FF_00FF_00FF_00FF),
        (4, 0x0F0F_0F0F_0F0F_0F0F),
        (2, 0x3333_3333_3333_3333),
        (1, 0x5555_5555_5555_5555),
    ] {
        bits = (bits | bits << shift) & mask;
    }
    bits
}

/// The inverse of [`interleave`], without the bits of the face.
fn gather(bits: u64) -> u32 {
    let mut bits = bits & 0x5555_5555_5555_5555 & ((1 << (2 * LEVEL_MAX)) - 1);
    for (shift, mask) in [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0F0F_0F0F_0F0F_0F0F),
        (4, 0x00FF_00FF_00FF_00FF),
        (8, 0x0000_FFFF_0000_FFFF),
        (16, 0x0000_0000_FFFF_FFFF),
    ] {
        bits = (bits | bits >> shift) & mask;
    }
    bits as u32
}

/// The face of the cube that a point lies behind, and the coordinates on it, from -1 to 1.
fn project(point: Vector) -> (u32, f64, f64) {
    let Vector { x, y, z } = point;
    let longest = x.abs().max(y.abs()).max(z.abs());
    if x.abs() >= longest {
        (u32::from(x < 0.0), y / x, z / x)
    } else if y.abs() >= longest {
        (2 + u32::from(y < 0.0), z / y, x / y)
    } else {
        (4 + u32::from(z < 0.0), x / z, y / z)
    }
}

/// The inverse of [`project`].
fn unproject(face: u32, u: f64, v: f64) -> Vector {
    let point = match face / 2 {
        0 => Vector { x: 1.0, y: u, z: v },
        1 => Vector { x: v, y: 1.0, z: u },
        _ => Vector { x: u, y: v, z: 1.0 },
    };
    let point = point.normalized();
    if face.is_multiple_of(2) { point } else { point.antipode() }
}

/// The square with a coordinate on a face. Squares are divided by angles, so that they have similar sizes.
fn place(coordinate: f64) -> u32 {
    scaled((coordinate.atan() / FRAC_PI_4 + 1.0) / 2.0)
}

/// The coordinate on a face of a side from 0 to 1.
fn plane_of_side(side: f64) -> f64 {
    ((2.0 * side - 1.0) * FRAC_PI_4).tan()
}

fn scaled(part: f64) -> u32 {
    // The cast saturates.
    ((part * f64::from(SIDE)) as u32).min(SIDE - 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_cell_is_around_its_descendants() {
        let point = Cell::at(Vector::from_degrees(13.4, 52.5));
        assert_eq!(point.level(), LEVEL_MAX);
        for level in 0..LEVEL_MAX {
            let around = point.ancestor(level);
            assert_eq!(around.level(), level);
            assert!(around.descendants().contains(&point.id()));
            assert_eq!(
                around.children().filter(|child| child.descendants().contains(&point.id())).count(),
                1
            );
        }
        assert_eq!(point.children().count(), 0);
    }

    proptest! {
        #[test]
        fn a_point_is_in_the_region_of_its_cell_and_of_those_around(
            longitude in -180.0..180.0_f64, latitude in -90.0..90.0_f64, level in 0..LEVEL_MAX,
        ) {
            let point = Vector::from_degrees(longitude, latitude);
            let cell = Cell::at(point).ancestor(level);
            let region = cell.region(&StepCounter::default()).expect("a cell is a region");
            prop_assert!(region.has(point));
        }

        #[test]
        fn the_cover_of_a_circle_has_the_cells_of_its_points(
            longitude in -180.0..180.0_f64, latitude in -90.0..90.0_f64, radius in 0.0..1.0_f64,
            east in -1.0..1.0_f64, north in -1.0..1.0_f64,
        ) {
            let center = Vector::from_degrees(longitude, latitude);
            let steps = StepCounter::default();
            let cover = Cover::on_sphere(|cell| Ok(cell.region(&steps)?.distance(center) <= radius)).expect("covers");
            let point = Vector::from_degrees(longitude + 60.0 * east, (latitude + 60.0 * north).clamp(-90.0, 90.0));
            if point.angle(center) <= radius {
                let id = Cell::at(point).id();
                prop_assert!(cover.id_ranges().iter().any(|range| range.contains(&id)));
            }
        }

        #[test]
        fn interleaving_is_reversible(column in 0..SIDE, row in 0..SIDE, level in 0..=LEVEL_MAX) {
            let size = SIDE >> level;
            let (column, row) = (column / size * size, row / size * size);
            prop_assert_eq!(Cell::new(5, level, column, row).place(), (5, column, row));
        }
    }
}
