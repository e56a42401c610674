//! Compares names and other strings of bytes that are mostly short. A call of `memcmp` costs more than such a comparison.

use std::hash::{Hash, Hasher};

/// Bytes that are compared by [`same`].
#[derive(Clone, Copy, Eq)]
pub(crate) struct ShortBytes<'a>(pub(crate) &'a [u8]);

impl PartialEq for ShortBytes<'_> {
    #[inline(always)]
    fn eq(&self, other: &Self) -> bool {
        same(self.0, other.0)
    }
}

impl Hash for ShortBytes<'_> {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.0);
    }
}

/// Whether they are equal.
#[inline(always)]
pub(crate) fn same(a: &[u8], b: &[u8]) -> bool {
    #[inline(always)]
    fn ends<const N: usize>(a: &[u8], b: &[u8]) -> bool {
        a.first_chunk::<N>() == b.first_chunk() && a.last_chunk::<N>() == b.last_chunk()
    }
    a.len() == b.len()
        && match a.len() {
            0..=1 => ends::<1>(a, b),
            2..=3 => ends::<2>(a, b),
            4..=7 => ends::<4>(a, b),
            8..=16 => ends::<8>(a, b),
            _ => a == b,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_byte_counts_at_each_length() {
        for length in 0..20 {
            let bytes = vec![7; length];
            assert!(same(&bytes, &vec![7; length]) && !same(&bytes, &vec![7; length + 1]));
            for at in 0..length {
                let mut other = bytes.clone();
                other[at] = 8;
                assert!(!same(&bytes, &other), "byte {at} of {length}");
            }
        }
    }
}
