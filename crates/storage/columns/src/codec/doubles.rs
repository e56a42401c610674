//! Sequences of doubles, given and returned as their bit patterns.
//!
//! Most stored doubles were decimal numbers with few digits. They become integers over a power of ten, with the others as exceptions.
//! Otherwise the bit patterns are integers: close doubles have close patterns, so a frame or deltas leave out the leading bits that
//! an XOR would, and a common factor the trailing zeros. Unlike XOR codes, both are read without a branch for each value.
//!
//! Invariant: a double is scaled only if the division, which IEEE 754 defines exactly, gives all of its bits back.

use super::{integers, varint};
use crate::damage::{Damage, Result};

/// In place of the number of decimal places.
const PATTERNS: u8 = 0xFF;
const POWERS: [f64; 13] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12];
/// Greater integers are no smaller than bit patterns.
const SCALED_MAX: f64 = (1u64 << 48) as f64;
/// The values by which the decimal places are chosen.
const SAMPLE: usize = 32;
/// An exception takes about as much space as this many decimal places of one value.
const EXCEPTION_PLACES: usize = 22;

pub(crate) fn encode(values: &[i64], out: &mut Vec<u8>) {
    let Some(places) = decimal_places(values) else {
        out.push(PATTERNS);
        return integers::encode(values, out);
    };
    // An exception repeats its neighbour, which widens neither a frame nor deltas.
    let mut previous = values.iter().find_map(|value| scale(*value, places)).unwrap_or(0);
    let mut exceptions = Vec::new();
    let scaled = (0..).zip(values).map(|(position, value)| {
        match scale(*value, places) {
            Some(scaled) => previous = scaled,
            None => exceptions.push((position, *value)),
        }
        previous
    });
    out.push(places as u8);
    integers::encode(&scaled.collect::<Vec<_>>(), out);
    integers::write_exceptions(exceptions.into_iter(), out);
}

pub(crate) fn decode(input: &mut &[u8], count: usize) -> Result<Vec<i64>> {
    let pattern = |value: f64| value.to_bits().cast_signed();
    let (places, mut values) = (varint::byte(input)?, integers::decode(input, count)?);
    match (places, POWERS.get(usize::from(places))) {
        (PATTERNS, _) => return Ok(values),
        (0, _) => values.iter_mut().for_each(|value| *value = pattern(to_double(*value))),
        (_, Some(&power)) => values.iter_mut().for_each(|value| *value = pattern(to_double(*value) / power)),
        _ => return Err(Damage::new("doubles have an unknown encoding")),
    }
    integers::patch(input, &mut values).map(|()| values)
}

/// The least and the greatest value in the order of BSON, in which NaN is the least. Of equal ones, the first.
pub(crate) fn extremes(values: &[i64]) -> (i64, i64) {
    let is_less = |a: i64, b: i64| {
        let (a, b) = (from_pattern(a), from_pattern(b));
        a < b || (a.is_nan() && !b.is_nan())
    };
    let first = values.first().copied().unwrap_or(0);
    values.iter().fold((first, first), |(min, max), &value| {
        (if is_less(value, min) { value } else { min }, if is_less(max, value) { value } else { max })
    })
}

#[inline]
pub(crate) fn from_pattern(pattern: i64) -> f64 {
    f64::from_bits(pattern.cast_unsigned())
}

/// Exact below 2^51. Unlike a cast, it has vector instructions on every CPU: the number is added to the mantissa of 1.5 * 2^52.
#[inline]
fn to_double(number: i64) -> f64 {
    const BIAS: f64 = (3u64 << 51) as f64;
    f64::from_bits(BIAS.to_bits().wrapping_add_signed(number)) - BIAS
}

#[inline]
fn scale(pattern: i64, places: usize) -> Option<i64> {
    let value = from_pattern(pattern);
    let product = value * POWERS[places];
    let scaled = (product + 0.5f64.copysign(product)) as i64;
    (product.abs() < SCALED_MAX && (to_double(scaled) / POWERS[places]).to_bits() == value.to_bits())
        .then_some(scaled)
}

/// The places with which a sample is smallest. `None` if more than a third of it are exceptions then.
fn decimal_places(values: &[i64]) -> Option<usize> {
    let sample = values.iter().step_by((values.len() / SAMPLE) | 1);
    let (size, mut by_places) = (sample.len(), [0; POWERS.len()]);
    for places in sample.filter_map(|value| (0..POWERS.len()).find(|places| scale(*value, *places).is_some()))
    {
        by_places[places] += 1;
    }
    let exceptions = |places: usize| size - by_places[..=places].iter().sum::<usize>();
    let best = (0..POWERS.len()).min_by_key(|places| size * places + exceptions(*places) * EXCEPTION_PLACES);
    best.filter(|places| 3 * exceptions(*places) <= size)
}
