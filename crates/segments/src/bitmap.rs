//! Sets of the rows of a segment.
//!
//! Invariant: the count is that of the set bits.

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

    pub(crate) fn remove(&mut self, row: u32) {
        if self.contains(row) {
            self.words[row as usize / 64] &= !(1 << (row % 64));
            self.count -= 1;
        }
    }
}
