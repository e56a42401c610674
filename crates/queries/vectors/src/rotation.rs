//! A fixed pseudo-random rotation. It spreads a vector evenly over all elements, so that their signs describe it well.
//!
//! Each round flips signs and does one step of a Walsh-Hadamard transform. In its constant-geometry form, that step is orthogonal for
//! every even length. Invariant: lengths and dot products are preserved. Stored codes depend on the signs.

use std::f32::consts::FRAC_1_SQRT_2;
use std::sync::LazyLock;

use document::Random;

use crate::kernels::butterflies;

/// Each round takes its signs so much further on.
const ROUND_STRIDE: usize = 200;
/// Enough for all rounds of 8,192 elements.
const FACTOR_COUNT: usize = 16_384;

static FACTORS: LazyLock<Vec<f32>> = LazyLock::new(|| {
    let random = Random::new(1);
    (0..FACTOR_COUNT).map(|_| if random.next_f64() < 0.5 { FRAC_1_SQRT_2 } else { -FRAC_1_SQRT_2 }).collect()
});

/// Rotates a padded vector.
pub(crate) fn rotate(vector: impl Iterator<Item = f64>) -> Vec<f32> {
    let mut current = Vec::from_iter(vector.map(|x| x as f32));
    let mut next = vec![0.0; current.len()];
    for round in 0..2 * current.len().ilog2() as usize {
        butterflies(&current, &FACTORS[round * ROUND_STRIDE..], &mut next);
        std::mem::swap(&mut current, &mut next);
    }
    current
}
