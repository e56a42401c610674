//! BM25 with the parameters, the scale and the rounded lengths of Lucene.
//!
//! Invariant: also after rounding, a score never falls with a higher frequency or a shorter field. Pruning relies on that.

use std::rc::Rc;

const K1: f32 = 1.2;
const B: f32 = 0.75;
/// Lengths below it are their own norms. What exceeds it keeps four significant bits.
const EXACT_LENGTHS: u32 = 24;

/// The length of a field in one byte, rounded down.
pub(crate) fn norm(length: u32) -> u8 {
    let Some(excess) = length.min(i32::MAX as u32).checked_sub(EXACT_LENGTHS) else { return length as u8 };
    let shift = (u32::BITS - excess.leading_zeros()).saturating_sub(4);
    (EXACT_LENGTHS + 8 * shift + (excess >> shift)) as u8
}

const LENGTHS: [f32; 256] = {
    let (mut lengths, mut norm) = ([0.0; 256], 0_u32);
    while norm < 256 {
        let code = norm.saturating_sub(EXACT_LENGTHS);
        lengths[norm as usize] =
            if code < 16 { norm } else { EXACT_LENGTHS + ((8 + code % 8) << (code / 8 - 1)) } as f32;
        norm += 1;
    }
    // Only fields without norms have this one.
    lengths[0] = 1.0;
    lengths
};

/// The inverse document frequency of a term that `matching` of the documents with a field have.
pub(crate) fn idf(matching: u64, documents: u64) -> f32 {
    (1.0 + (documents.saturating_sub(matching) as f64 + 0.5) / (matching as f64 + 0.5)).ln() as f32
}

/// What one occurrence counts in a field, for each norm.
#[derive(Clone)]
pub(crate) struct LengthFactors(Rc<[f32; 256]>);

impl LengthFactors {
    pub(crate) fn new(tokens: u64, documents: u64) -> LengthFactors {
        let average = (tokens.max(1) as f64 / documents.max(1) as f64) as f32;
        LengthFactors(Rc::new(LENGTHS.map(|length| 1.0 / (K1 * (1.0 - B + B * length / average)))))
    }

    /// With these, each match has the highest score.
    pub(crate) fn saturated() -> LengthFactors {
        LengthFactors(Rc::new([f32::INFINITY; 256]))
    }
}

/// Scores the matches of one term or phrase.
#[derive(Clone)]
pub(crate) struct Bm25 {
    /// The limit of its scores.
    pub(crate) weight: f32,
    pub(crate) factors: LengthFactors,
}

impl Bm25 {
    /// The frequency, normalized by the length. Scores ascend with it.
    #[inline]
    pub(crate) fn impact(&self, frequency: f32, norm: u8) -> f32 {
        frequency * self.factors.0[usize::from(norm)]
    }

    #[inline]
    pub(crate) fn score(&self, impact: f32) -> f64 {
        (self.weight - self.weight / (1.0 + impact)).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_norm_stands_for_the_greatest_length_that_does_not_exceed_the_real_one() {
        for length in 1..100_000 {
            let norm = usize::from(norm(length));
            assert!((LENGTHS[norm]..LENGTHS[norm + 1]).contains(&(length as f32)), "{length}");
        }
        assert_eq!([40, 41, 42, 100, u32::MAX].map(norm), [40, 40, 41, 57, 255]);
    }
}
