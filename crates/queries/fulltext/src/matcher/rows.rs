//! Matchers that can answer for any row at once: sets of rows, and functions of a row.

use std::ops::Range;

use segments::{Bitmap, Result};

use super::{Match, Matcher, Window};

/// Each row scores 1.
impl Matcher for Bitmap {
    fn cost(&self) -> usize {
        self.count() as usize
    }

    fn bound(&mut self, rows: Range<u32>) -> Result<Option<f64>> {
        Ok(words(self, rows).any(|(_, word)| word != 0).then_some(1.0))
    }

    fn matches(&mut self, window: Window<'_>, out: &mut Vec<Match>) -> Result<()> {
        if window.candidates.is_some() {
            out.extend(window.rows().filter(|row| self.contains(*row)).map(|row| Match { row, score: 1.0 }));
            return Ok(());
        }
        for (first, mut word) in words(self, window.start..window.end) {
            while word != 0 {
                out.push(Match { row: first + word.trailing_zeros(), score: 1.0 });
                word &= word - 1;
            }
        }
        Ok(())
    }
}

/// The words of a window, each with its first row. Windows start at multiples of 64.
fn words(set: &Bitmap, rows: Range<u32>) -> impl Iterator<Item = (u32, u64)> {
    rows.clone().step_by(64).zip(set.words().iter().skip(rows.start as usize / 64).copied())
}

pub(super) struct RowMatcher<F> {
    pub(super) cost: usize,
    pub(super) bound: f64,
    /// `None` for a row that does not match.
    pub(super) score: F,
}

impl<F: Fn(u32) -> Option<f64>> Matcher for RowMatcher<F> {
    fn cost(&self) -> usize {
        self.cost
    }

    fn bound(&mut self, _: Range<u32>) -> Result<Option<f64>> {
        Ok(Some(self.bound))
    }

    fn matches(&mut self, window: Window<'_>, out: &mut Vec<Match>) -> Result<()> {
        window.rows().for_each(|row| out.extend((self.score)(row).map(|score| Match { row, score })));
        Ok(())
    }
}
