//! Runs a plan on one segment, a window of rows at a time.
//!
//! For each window, a matcher first bounds its scores. It is then asked for the matches that reach a floor, which is the score that
//! a row needs to be among the best. A compound lowers the floor for each clause by what the others can add.
//!
//! Invariant: a row that reaches the floor is returned with its exact score. Any other may be left out, or get a lower score.

mod boolean;
mod open;
mod phrase;
mod rows;
mod scored;
mod term;

use std::ops::Range;

use segments::Result;

pub(crate) use open::open;

pub(crate) const WINDOW_ROWS: u32 = 4096;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Match {
    pub(crate) row: u32,
    pub(crate) score: f64,
}

#[derive(Clone, Copy)]
pub(crate) struct Window<'a> {
    pub(crate) start: u32,
    pub(crate) end: u32,
    /// If there are any, other rows are of no interest.
    pub(crate) candidates: Option<&'a [Match]>,
    pub(crate) floor: f64,
}

impl Window<'_> {
    pub(crate) fn new(rows: Range<u32>, floor: f64) -> Window<'static> {
        Window { start: rows.start, end: rows.end, candidates: None, floor }
    }

    fn rows(self) -> impl Iterator<Item = u32> {
        let all = self.start..if self.candidates.is_some() { self.start } else { self.end };
        all.chain(self.candidates.unwrap_or_default().iter().map(|candidate| candidate.row))
    }
}

/// Windows ascend, do not overlap, and begin at multiples of 64. Matches include dead rows.
pub(crate) trait Matcher {
    /// About the number of its matches.
    fn cost(&self) -> usize;

    /// No row of the window scores higher. `None` if it is sure that none matches.
    fn bound(&mut self, rows: Range<u32>) -> Result<Option<f64>>;

    /// Puts the matches of the window that was bounded last into an empty list, by ascending rows.
    fn matches(&mut self, window: Window<'_>, out: &mut Vec<Match>) -> Result<()>;
}

pub(crate) type BoxedMatcher<'a> = Box<dyn Matcher + 'a>;

/// Replaces `out` by the matches of the next window.
pub(crate) fn advance(
    matcher: &mut dyn Matcher,
    rows: Range<u32>,
    floor: f64,
    out: &mut Vec<Match>,
) -> Result<()> {
    out.clear();
    match matcher.bound(rows.clone())? {
        Some(bound) if bound >= floor => matcher.matches(Window::new(rows, floor), out),
        _ => Ok(()),
    }
}

/// Keeps the matches with at least this score. It has no branch, because the outcomes are not predictable.
fn retain_from(matches: &mut Vec<Match>, floor: f64) {
    if floor <= 0.0 {
        return;
    }
    let mut kept = 0;
    for at in 0..matches.len() {
        let found = matches[at];
        matches[kept] = found;
        kept += usize::from(found.score >= floor);
    }
    matches.truncate(kept);
}
