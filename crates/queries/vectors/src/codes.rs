//! The codes of an inverted list: one bit for each element, as in RaBitQ (Gao and Long, SIGMOD 2024).
//!
//! A vector is its list's centroid `c` plus a residual `r`. After a random rotation, its code is the signs `s` of `r`. For any `v`,
//! `f * s·v` with `f = |r|² / s·r` estimates `r·v` without bias. So the squared distance from a query `q` is about
//! `|q - c|² + (|r|² + 2f * s·c) - 2f * s·q`. The bracket is stored as the offset, and `2f` as the factor. Only `s·q` is left, so one
//! set of tables serves all lists of a column. The standard deviation is about `0.6 * 2f * |q - c|`.
//!
//! A list has groups of 32 vectors: first the row numbers of all groups, then the offsets, factors and codes of each.

use crate::kernels::{LANES, Table, code_position, round, scan, sum};
use crate::quantized::Quantized;
use crate::rotation::rotate;

/// Fills the last group. No selection has this row.
const NO_ROW: u32 = u32::MAX;
/// The registers with the offsets and factors of a group.
const TERMS: usize = 8;
/// The share of the signs' squared length that is orthogonal to a normally distributed residual.
const VARIANCE: f64 = 1.0 - std::f64::consts::FRAC_2_PI;

/// The bytes of a list. The estimates of each vector will include its bias.
pub(crate) fn encode(
    centroid: Quantized<'_>,
    rows: &[u32],
    vectors: &[Quantized<'_>],
    biases: &[f64],
) -> Vec<u8> {
    let mut list = Vec::from_iter(
        rows.iter()
            .chain(std::iter::repeat(&NO_ROW))
            .take(rows.len().next_multiple_of(LANES))
            .flat_map(|row| row.to_le_bytes()),
    );
    let (rotated_centroid, centroid) = (rotate(centroid.elements()), Vec::from_iter(centroid.elements()));
    for (vectors, biases) in vectors.chunks(LANES).zip(biases.chunks(LANES)) {
        let (mut offsets, mut factors, mut codes) =
            ([0.0; LANES], [0.0; LANES], vec![[0; LANES]; centroid.len() / 8]);
        for (lane, (vector, bias)) in vectors.iter().zip(biases).enumerate() {
            let residual = rotate(vector.elements().zip(&centroid).map(|(x, c)| x - c));
            let square = sum(&residual, &residual, |a, b| f64::from(a) * f64::from(b));
            let factor =
                2.0 * square / sum(&residual, &residual, |r, _| r.abs().into()).max(f64::MIN_POSITIVE);
            let signed_centroid = sum(&residual, &rotated_centroid, |r, c| (1.0_f32.copysign(r) * c).into());
            (offsets[lane], factors[lane]) =
                ((square + factor * signed_centroid + bias) as f32, factor as f32);
            for (codes, part) in codes.iter_mut().zip(residual.as_chunks::<8>().0) {
                codes[code_position(lane)] =
                    part.iter().rev().fold(0, |byte, r| byte << 1 | u8::from(r.is_sign_positive()));
            }
        }
        list.extend([offsets, factors].as_flattened().iter().flat_map(|term| term.to_le_bytes()));
        list.extend(codes.as_flattened());
    }
    list
}

/// What a code tells about a distance.
#[derive(Clone, Copy)]
pub(crate) struct Estimate {
    pub(crate) distance: f64,
    pub(crate) deviation: f64,
}

/// Which vectors of a list are of interest.
pub(crate) struct Reach<'a> {
    pub(crate) rows: &'a segments::Bitmap,
    /// Whether many groups have none of these rows.
    pub(crate) is_sparse: bool,
    /// The greatest distance.
    pub(crate) distance: f64,
    /// By how many standard deviations an estimate may exceed it.
    pub(crate) deviations: f64,
}

/// Estimates the distances of one query.
pub(crate) struct Estimator {
    tables: Vec<Table>,
    /// `s·q` is the sum of the entries in these steps, less `magnitudes`.
    step: f64,
    magnitudes: f64,
}

impl Estimator {
    pub(crate) fn new(point: &[f64]) -> Estimator {
        let rotated = rotate(point.iter().copied());
        let quads = rotated.as_chunks::<4>().0;
        let magnitude = |quad: &[f32; 4]| f64::from(quad.iter().map(|x| x.abs()).sum::<f32>());
        let (greatest, magnitudes) =
            quads.iter().map(magnitude).fold((0.0, 0.0), |(greatest, sum), x| (x.max(greatest), sum + x));
        // Entries have 7 bits, and their sum 16 after each has been rounded up.
        let step = (2.0 * greatest / 127.0).max(2.0 * magnitudes / 64_000.0).max(1e-100);
        let mut tables = vec![[[0; LANES]; 2]; quads.len() / 2];
        for (table, quad) in tables.as_flattened_mut().iter_mut().zip(quads) {
            let [a, b, c, d] = quad.map(|x| f64::from(x) * (2.0 / step));
            let base = -(a.min(0.0) + b.min(0.0) + c.min(0.0) + d.min(0.0));
            for (entries, high) in
                table.as_chunks_mut().0.iter_mut().zip([base, base + c, base + d, base + c + d])
            {
                *entries = [high, high + a, high + b, high + a + b].map(|entry| round(entry) as u8);
            }
            table.copy_within(..16, 16);
        }
        Estimator { tables, step, magnitudes }
    }

    /// Visits the vectors of a list that are within reach.
    pub(crate) fn scan(
        &self,
        list: &[u8],
        centroid_distance: f64,
        reach: &Reach<'_>,
        mut visit: impl FnMut(u32, Estimate),
    ) {
        let registers = TERMS + self.tables.len();
        let (rows, groups) = list.split_at(list.len() / (LANES * (4 + registers)) * LANES * 4);
        // The second term is the rounding of the entries.
        let deviation =
            (VARIANCE * centroid_distance + self.step * self.step * self.tables.len() as f64 / 6.0).sqrt();
        let line = [-self.step as f32, (self.magnitudes - reach.deviations * deviation) as f32];
        let (limit, mut values) = ((reach.distance - centroid_distance) as f32, [0.0; LANES]);
        for (rows, group) in rows
            .as_chunks::<4>()
            .0
            .as_chunks::<LANES>()
            .0
            .iter()
            .zip(groups.as_chunks::<LANES>().0.chunks_exact(registers))
        {
            if reach.is_sparse && !rows.iter().any(|row| reach.rows.contains(u32::from_le_bytes(*row))) {
                continue;
            }
            let Some((terms, codes)) = group.split_first_chunk::<TERMS>() else { return };
            let mut mask = scan(&self.tables, codes, terms, line, limit, &mut values);
            while mask != 0 {
                let lane = mask.trailing_zeros() as usize;
                mask &= mask - 1;
                let row = u32::from_le_bytes(rows[lane]);
                if reach.rows.contains(row) {
                    let deviation = deviation
                        * f64::from(f32::from_le_bytes(terms.as_flattened().as_chunks().0[LANES + lane]));
                    visit(
                        row,
                        Estimate {
                            distance: centroid_distance
                                + f64::from(values[lane])
                                + reach.deviations * deviation,
                            deviation,
                        },
                    );
                }
            }
        }
    }
}
