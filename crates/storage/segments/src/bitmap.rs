//! Sets of the rows of a segment.
//!
//! Invariant: the count is that of the set bits.

use std::ops::Range;

/// A set of row numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bitmap {
    words: Vec<u64>,
    count: u32,
}

impl Bitmap {
    /// All rows below a number.
    pub fn full(rows: u32) -> Bitmap {
        let mut words = vec![u64::MAX; rows as usize / 64];
        words.extend((!rows.is_multiple_of(64)).then(|| (1 << (rows % 64)) - 1));
        Bitmap { words, count: rows }
    }

    /// The inverse of [`Bitmap::words`].
    pub fn from_words(words: Vec<u64>) -> Bitmap {
        Bitmap { count: words.iter().map(|word| word.count_ones()).sum(), words }
    }

    /// Row `n` is bit `n % 64` of word `n / 64`.
    pub fn words(&self) -> &[u64] {
        &self.words
    }

    /// The number of rows in the set.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Whether a row is in the set.
    #[inline]
    pub fn contains(&self, row: u32) -> bool {
        self.words.get(row as usize / 64).is_some_and(|word| word >> (row % 64) & 1 == 1)
    }

    /// The rows in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        self.words.iter().zip(0_u32..).flat_map(|(&word, number)| {
            let rests = std::iter::successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)));
            rests.take_while(|rest| *rest != 0).map(move |rest| number * 64 + rest.trailing_zeros())
        })
    }

    /// The number of rows in a range.
    pub fn count_in(&self, range: Range<u32>) -> u32 {
        self.words_in(range).map(|(_, word)| word.count_ones()).sum()
    }

    /// The rows in a range, counted from `origin`, which is not above it.
    pub fn offsets_in(&self, range: Range<u32>, origin: u32) -> Vec<u32> {
        let mut offsets = Vec::with_capacity(range.len());
        for (first, mut word) in self.words_in(range) {
            while word != 0 {
                let gap = word.trailing_zeros();
                let (start, run) = (first + gap - origin, (word >> gap).trailing_ones());
                offsets.extend(start..start + run);
                word &= u64::MAX.unbounded_shl(gap + run);
            }
        }
        offsets
    }

    /// The words without the rows outside of a range, each after the number of its first bit.
    fn words_in(&self, Range { start, end }: Range<u32>) -> impl Iterator<Item = (u32, u64)> {
        let words = self.words.iter().skip(start as usize / 64);
        (start / 64 * 64..end).step_by(64).zip(words).map(move |(first, word)| {
            (first, word & (u64::MAX << start.saturating_sub(first)) & !u64::MAX.unbounded_shl(end - first))
        })
    }

    pub(crate) fn remove(&mut self, row: u32) {
        if self.contains(row) {
            self.words[row as usize / 64] &= !(1 << (row % 64));
            self.count -= 1;
        }
    }
}
