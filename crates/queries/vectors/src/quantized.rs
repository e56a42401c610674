//! Scalar quantization: a vector as integers, the value of one step, and the length of the error.
//!
//! Invariant: the error is never understated, whatever the magnitudes. It also covers the rounding of the arithmetic that uses it.

use crate::kernels::{LANES, dots, greatest, round, sum};

/// A record has the step, the square and the error, and then a signed byte for each element.
pub(crate) const HEADER_BYTES: usize = 12;
/// Relative to a length. A distance is the root of a difference of squares, so it keeps only half of the digits.
const ROUNDING: f64 = 1e-6;

/// A stored vector.
#[derive(Clone, Copy)]
pub(crate) struct Quantized<'a> {
    pub(crate) step: f64,
    /// The square of the length of what the bytes stand for.
    pub(crate) square: f64,
    pub(crate) error: f64,
    pub(crate) bytes: &'a [u8],
}

impl<'a> Quantized<'a> {
    /// Appends the record of a padded vector.
    pub(crate) fn encode(vector: &[f64], out: &mut Vec<u8>) {
        let stored_step = ((greatest(vector) / 127.0) as f32).next_up().max(f32::MIN_POSITIVE);
        let (steps, square, error) = quantize(vector, stored_step.into());
        out.extend(stored_step.to_le_bytes());
        out.extend((square as u32).to_le_bytes());
        out.extend((error as f32).next_up().to_le_bytes());
        out.extend(steps.iter().map(|steps| *steps as u8));
    }

    /// Panics if the record is shorter than a header. Its length follows from the definition, not from stored bytes.
    #[inline]
    pub(crate) fn of(record: &'a [u8]) -> Quantized<'a> {
        let (header, bytes) = record.split_at(HEADER_BYTES);
        let header = header.as_chunks().0;
        let step = f64::from(f32::from_le_bytes(header[0]));
        Quantized {
            step,
            square: step * step * f64::from(u32::from_le_bytes(header[1])),
            error: f32::from_le_bytes(header[2]).into(),
            bytes,
        }
    }

    pub(crate) fn elements(self) -> impl Iterator<Item = f64> + use<'a> {
        self.bytes.iter().map(move |byte| self.step * f64::from(byte.cast_signed()))
    }
}

/// The vector of a query, with up to 16 bits for each element.
pub(crate) struct Wide {
    step: f64,
    pub(crate) square: f64,
    pub(crate) error: f64,
    steps: Vec<i16>,
}

impl Wide {
    pub(crate) fn new(vector: &[f64]) -> Wide {
        // The second term keeps a product with bytes within 32 bits.
        let step = (greatest(vector) / 32_000.0).max(sum(vector, vector, |x, _| x.abs()) / 16e6).max(1e-150);
        let (steps, square, error) = quantize(vector, step);
        Wide { step, square: step * step * square, error, steps }
    }

    #[inline]
    pub(crate) fn dot(&self, other: Quantized<'_>) -> f64 {
        let [product] = dots(self.steps.as_chunks::<LANES>().0.as_chunks().0, other.bytes);
        self.step * other.step * f64::from(product)
    }

    #[inline]
    pub(crate) fn squared_distance(&self, other: Quantized<'_>) -> f64 {
        (self.square + other.square - 2.0 * self.dot(other)).max(0.0)
    }
}

/// The elements in steps, the sum of their squares, and the error.
fn quantize(vector: &[f64], step: f64) -> (Vec<i16>, f64, f64) {
    let inverse = step.recip();
    let steps = Vec::from_iter(vector.iter().map(|x| round(x * inverse) as i16));
    let square = sum(&steps, &steps, |a, b| f64::from(a) * f64::from(b));
    let error = sum(vector, &steps, |x, steps| {
        let difference = x - step * f64::from(steps);
        difference * difference
    });
    let error = error.sqrt() * (1.0 + ROUNDING) + ROUNDING * step * square.sqrt();
    (steps, square, error)
}
