//! The rows with one term. Blocks whose impacts stay below the floor are not decoded.

use std::ops::Range;

use segments::Result;

use super::{Match, Matcher, Window, retain_from};
use crate::bm25::Bm25;
use crate::postings::Postings;

pub(super) struct TermMatcher<'a> {
    postings: Postings<'a>,
    bm25: Bm25,
    /// No row before it is left.
    next: u32,
}

impl<'a> TermMatcher<'a> {
    pub(super) fn new(postings: Postings<'a>, bm25: Bm25) -> TermMatcher<'a> {
        TermMatcher { postings, bm25, next: 0 }
    }
}

impl Matcher for TermMatcher<'_> {
    fn cost(&self) -> usize {
        self.postings.rows()
    }

    fn bound(&mut self, rows: Range<u32>) -> Result<Option<f64>> {
        let TermMatcher { postings, bm25, next } = self;
        if *next >= rows.end {
            return Ok(None);
        }
        if postings.seek_block(rows.start) < rows.end {
            return Ok(Some(bm25.score(postings.impact_until(rows.end - 1, bm25))));
        }
        // The impacts of a block that spans several windows say little about each.
        *next = postings.seek(rows.start)?;
        let impacts =
            postings.rest_of_block(rows.end).map(|(_, frequency, norm)| bm25.impact(frequency as f32, norm));
        Ok(impacts.reduce(f32::max).map(|impact| bm25.score(impact)))
    }

    fn matches(&mut self, window: Window<'_>, out: &mut Vec<Match>) -> Result<()> {
        let TermMatcher { postings, bm25, .. } = self;
        let scored = |(row, frequency, norm): (u32, u32, u8)| Match {
            row,
            score: bm25.score(bm25.impact(frequency as f32, norm)),
        };
        let mut from = window.start;
        if let Some(candidates) = window.candidates {
            for &Match { row, .. } in candidates {
                if row >= from {
                    from = postings.seek(row)?;
                    if from == row {
                        let (frequency, norm) = postings.current();
                        out.push(scored((row, frequency, norm)));
                    }
                }
            }
            return Ok(());
        }
        while from < window.end {
            let last = postings.seek_block(from);
            if window.floor <= 0.0 || bm25.score(postings.impact_until(from, bm25)) >= window.floor {
                postings.seek(from)?;
                out.extend(postings.rest_of_block(window.end).map(scored));
            }
            from = last.saturating_add(1);
        }
        retain_from(out, window.floor);
        Ok(())
    }
}
