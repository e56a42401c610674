//! The inner loops, with the vector instructions that the processor has.
//!
//! Invariant: every processor gets the same results. Sums are integers or have a fixed order, and no multiplication is fused.

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, f32x8, i8x32, i16x16, i32x8, u8x32, u16x16, u32x8};

/// The bytes of a register. Vectors are padded with zeros to a multiple of so many elements.
pub(crate) const LANES: usize = 32;

/// The dot products of signed bytes with several vectors. They must fit into 32 bits.
pub(crate) fn dots<const N: usize>(vectors: &[[[i16; LANES]; N]], bytes: &[u8]) -> [i32; N] {
    dispatch!(Level::new(), simd => dots_with(simd, vectors, bytes))
}

#[inline(always)]
fn dots_with<S: Simd, const N: usize>(simd: S, vectors: &[[[i16; LANES]; N]], bytes: &[u8]) -> [i32; N] {
    let mut sums = [i32x8::splat(simd, 0); N];
    for (parts, bytes) in vectors.iter().zip(bytes.as_chunks::<LANES>().0) {
        let (low, high) = u8x32::load_array_ref(simd, bytes).bitcast::<i8x32<S>>().widen();
        for (sum, part) in sums.iter_mut().zip(parts) {
            *sum += low.pairwise_dot_product(i16x16::from_slice(simd, &part[..16]))
                + high.pairwise_dot_product(i16x16::from_slice(simd, &part[16..]));
        }
    }
    let mut products = [0; N];
    for (product, sum) in products.iter_mut().zip(sums) {
        *product = sum.reduce_sum();
    }
    products
}

/// The number of bits that differ.
pub(crate) fn hamming(a: &[u8], b: &[u8]) -> u32 {
    dispatch!(Level::new(), _simd => {
        let ((a, a_rest), (b, b_rest)) = (a.as_chunks(), b.as_chunks());
        let mut count = 0_u32;
        for (a, b) in a.iter().zip(b) {
            count = count.wrapping_add((u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b)).count_ones());
        }
        for (a, b) in a_rest.iter().zip(b_rest) {
            count += (a ^ b).count_ones();
        }
        count
    })
}

/// Multiplies `input` by `factors`, and interleaves the sums and the differences of its two halves.
pub(crate) fn butterflies(input: &[f32], factors: &[f32], output: &mut [f32]) {
    let (low, high) = input.as_chunks::<8>().0.split_at(input.len() / 16);
    let parts = low.iter().zip(high).zip(factors.as_chunks::<16>().0).zip(output.as_chunks_mut::<16>().0);
    dispatch!(Level::new(), simd => {
        for (((low, high), factors), output) in parts {
            let a = f32x8::load_array_ref(simd, low) * f32x8::from_slice(simd, &factors[..8]);
            let b = f32x8::load_array_ref(simd, high) * f32x8::from_slice(simd, &factors[8..]);
            let (first, second) = (a + b).interleave(a - b);
            first.store_slice(&mut output[..8]);
            second.store_slice(&mut output[8..]);
        }
    });
}

/// What the low and the high half of a code's byte add to its sum. Each has its 16 entries twice. Entries are below 128.
pub(crate) type Table = [[u8; LANES]; 2];

/// Where a register of codes has the byte of a vector. [`scan`] gets its sums in order without a shuffle.
pub(crate) fn code_position(lane: usize) -> usize {
    lane % 8 * 4 + lane / 8
}

/// Fast scan (André, Kermarrec and Le Scouarnec, 2015) of 32 codes: the table lookups are shuffles of registers.
///
/// `terms` are 32 offsets and 32 factors. Sets `values` to `offset + factor * (slope * sum + intercept)`, and returns the mask of those
/// that are at most `limit`. Sums must fit into 16 bits.
pub(crate) fn scan(
    tables: &[Table],
    codes: &[[u8; LANES]],
    terms: &[[u8; LANES]; 8],
    line: [f32; 2],
    limit: f32,
    values: &mut [f32; LANES],
) -> u32 {
    dispatch!(Level::new(), simd => scan_with(simd, tables, codes, terms, line, limit, values))
}

#[inline(always)]
fn scan_with<S: Simd>(
    simd: S,
    tables: &[Table],
    codes: &[[u8; LANES]],
    terms: &[[u8; LANES]; 8],
    [slope, intercept]: [f32; 2],
    limit: f32,
    values: &mut [f32; LANES],
) -> u32 {
    let (mut mixed, mut odd) = (u16x16::splat(simd, 0), u16x16::splat(simd, 0));
    for ([low, high], codes) in tables.iter().zip(codes) {
        let codes = u8x32::load_array_ref(simd, codes);
        let entries = u8x32::load_array_ref(simd, low).swizzle_dyn_within_blocks(codes & 15)
            + u8x32::load_array_ref(simd, high).swizzle_dyn_within_blocks(codes >> 4);
        let pairs: u16x16<S> = entries.bitcast();
        mixed += pairs;
        odd += pairs >> 8;
    }
    let (even, odd): (u32x8<S>, u32x8<S>) = ((mixed - (odd << 8_u32)).bitcast(), odd.bitcast());
    let sums: [u32x8<S>; 4] = [even & 0xFFFF, odd & 0xFFFF, even >> 16, odd >> 16];
    let mut mask = 0;
    for (part, sums) in sums.into_iter().enumerate() {
        let offsets: f32x8<S> = u8x32::load_array_ref(simd, &terms[part]).bitcast();
        let factors: f32x8<S> = u8x32::load_array_ref(simd, &terms[4 + part]).bitcast();
        let found = offsets + factors * (sums.cast_signed().to_float::<f32x8<S>>() * slope + intercept);
        found.store_slice(&mut values[8 * part..][..8]);
        mask |= (found.simd_le(limit).to_bitmask() as u32) << (8 * part);
    }
    mask
}

/// The sum of a term over the elements of two padded vectors, in an order that the compiler can vectorize.
#[inline(always)]
pub(crate) fn sum<A: Copy, B: Copy>(a: &[A], b: &[B], term: impl Fn(A, B) -> f64) -> f64 {
    let mut sums = [0.0; 8];
    for (a, b) in a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0) {
        for lane in 0..8 {
            sums[lane] += term(a[lane], b[lane]);
        }
    }
    sums.iter().sum()
}

/// The dot product of two padded vectors.
pub(crate) fn dot(a: &[f64], b: &[f64]) -> f64 {
    sum(a, b, |a, b| a * b)
}

/// The greatest magnitude in a padded vector.
pub(crate) fn greatest(vector: &[f64]) -> f64 {
    let mut found = [0.0; 8];
    for part in vector.as_chunks::<8>().0 {
        for (found, x) in found.iter_mut().zip(part) {
            *found = if x.abs() > *found { x.abs() } else { *found };
        }
    }
    found.into_iter().fold(0.0, f64::max)
}

/// The nearest integer of a small number. Unlike a cast, the addition vectorizes: it shifts the integer into the lowest bits.
#[inline(always)]
pub(crate) fn round(x: f64) -> i32 {
    (x + (3_u64 << 51) as f64).to_bits() as i32
}
