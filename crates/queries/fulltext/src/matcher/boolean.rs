//! Compounds, pruned by MaxScore.
//!
//! Candidates come from the first required clause. Without one, they come from the essential clauses: all but the last ones, whose
//! bounds together stay below the floor. Each further clause is only asked about the candidates that can still reach the floor.
//!
//! Invariant: scores are added in the order of the clauses, whichever are essential.

use std::ops::Range;

use base::Reservation;
use document::EvalContext;
use segments::Result;

use super::{BoxedMatcher, Match, Matcher, WINDOW_ROWS, Window, retain_from};
use crate::query::Compound;

struct Clause<'a> {
    matcher: BoxedMatcher<'a>,
    /// For the current window: its bound, and the sum of those of the clauses after it.
    bound: Option<f64>,
    later: f64,
}

pub(super) struct BooleanMatcher<'a> {
    /// The required ones are first.
    clauses: Vec<Clause<'a>>,
    required: usize,
    optional_min: usize,
    excluded: Vec<BoxedMatcher<'a>>,
    /// The matches of one clause.
    found: Vec<Match>,
    /// By the row within the window. They are zero between windows.
    sums: Vec<f64>,
    /// The number of clauses that have matched, if more than one must.
    counts: Vec<u16>,
    cx: &'a EvalContext,
    memory: Reservation,
}

impl<'a> BooleanMatcher<'a> {
    pub(super) fn new(clauses: Compound<BoxedMatcher<'a>>, cx: &'a EvalContext) -> BooleanMatcher<'a> {
        let Compound { required, optional, excluded, optional_min } = clauses;
        BooleanMatcher {
            required: required.len(),
            clauses: required
                .into_iter()
                .chain(optional)
                .map(|matcher| Clause { matcher, bound: None, later: 0.0 })
                .collect(),
            optional_min,
            excluded,
            found: Vec::new(),
            sums: Vec::new(),
            counts: Vec::new(),
            cx,
            memory: cx.memory.clone(),
        }
    }

    /// Puts the matches of a clause into `found`. `earlier` bounds what the clauses before it have added.
    fn ask(&mut self, number: usize, window: Window<'_>, earlier: f64) -> Result<()> {
        let Clause { matcher, later, .. } = &mut self.clauses[number];
        self.found.clear();
        matcher.matches(Window { floor: window.floor - (earlier + *later), ..window }, &mut self.found)?;
        if self.optional_min > 1 {
            self.found.iter().for_each(|found| self.counts[(found.row - window.start) as usize] += 1);
        }
        Ok(self.cx.step(window.candidates.unwrap_or(&self.found).len())?)
    }

    /// Unites the matches of the first clauses, and returns the sum of their bounds.
    fn unite(&mut self, essential: usize, window: Window<'_>, out: &mut Vec<Match>) -> Result<f64> {
        let is_single = self.clauses[..essential].iter().filter(|clause| clause.bound.is_some()).count() == 1;
        let (mut earlier, mut present) = (0.0, [0_u64; WINDOW_ROWS as usize / 64]);
        for number in 0..essential {
            let Some(bound) = self.clauses[number].bound else { continue };
            self.ask(number, window, earlier)?;
            earlier += bound;
            if is_single {
                std::mem::swap(out, &mut self.found);
                return Ok(earlier);
            }
            self.sums.resize(self.sums.len().max((window.end - window.start) as usize), 0.0);
            for found in &self.found {
                let at = (found.row - window.start) as usize;
                self.sums[at] += found.score;
                present[at / 64] |= 1 << (at % 64);
            }
        }
        for (mut word, first) in present.into_iter().zip((0..).step_by(64)) {
            while word != 0 {
                let at = first + word.trailing_zeros();
                out.push(Match {
                    row: window.start + at,
                    score: std::mem::take(&mut self.sums[at as usize]),
                });
                word &= word - 1;
            }
        }
        Ok(earlier)
    }

    /// Adds the scores in `found`, whose rows are some of the candidates.
    fn add_found(&mut self, candidates: &mut Vec<Match>, is_required: bool) {
        let mut rest = candidates.iter_mut();
        for found in &mut self.found {
            if let Some(candidate) = rest.find(|candidate| candidate.row == found.row) {
                candidate.score += found.score;
                found.score = candidate.score;
            }
        }
        if is_required {
            std::mem::swap(candidates, &mut self.found);
        }
    }

    fn exclude(&mut self, window: Window<'_>, out: &mut Vec<Match>) -> Result<()> {
        for matcher in &mut self.excluded {
            if !out.is_empty() && matcher.bound(window.start..window.end)?.is_some() {
                self.cx.step(out.len())?;
                self.found.clear();
                matcher.matches(Window { candidates: Some(out), floor: 0.0, ..window }, &mut self.found)?;
                let mut found = self.found.iter().peekable();
                out.retain(|candidate| found.next_if(|found| found.row == candidate.row).is_none());
            }
        }
        Ok(())
    }
}

impl Matcher for BooleanMatcher<'_> {
    fn cost(&self) -> usize {
        let costs = || self.clauses.iter().map(|clause| clause.matcher.cost());
        costs().take(self.required).min().unwrap_or_else(|| costs().sum())
    }

    fn bound(&mut self, rows: Range<u32>) -> Result<Option<f64>> {
        self.cx.step(self.clauses.len())?;
        let (mut possible, mut sum) = (0, 0.0);
        for (number, clause) in self.clauses.iter_mut().enumerate() {
            clause.bound = clause.matcher.bound(rows.clone())?;
            match clause.bound {
                Some(_) => possible += 1,
                None if number < self.required => return Ok(None),
                None => {}
            }
        }
        for clause in self.clauses.iter_mut().rev() {
            clause.later = sum;
            sum += clause.bound.unwrap_or(0.0);
        }
        Ok((possible >= self.optional_min.max(1)).then_some(sum))
    }

    fn matches(&mut self, window: Window<'_>, out: &mut Vec<Match>) -> Result<()> {
        if self.optional_min > 1 {
            self.counts.clear();
            self.counts.resize((window.end - window.start) as usize, 0);
        }
        let essential = match self.required {
            0 => {
                1 + self
                    .clauses
                    .partition_point(|clause| clause.later >= window.floor)
                    .min(self.clauses.len() - self.optional_min.max(1))
            }
            _ => 1,
        };
        let mut earlier = self.unite(essential, window, out)?;
        for number in essential..self.clauses.len() {
            let Some(bound) = self.clauses[number].bound else { continue };
            retain_from(out, window.floor - (bound + self.clauses[number].later));
            if out.is_empty() {
                break;
            }
            self.ask(number, Window { candidates: Some(out), ..window }, earlier)?;
            self.add_found(out, number < self.required);
            earlier += bound;
        }
        retain_from(out, window.floor);
        if self.optional_min > 1 {
            out.retain(|found| {
                usize::from(self.counts[(found.row - window.start) as usize]) >= self.optional_min
            });
        }
        let bytes = self.found.capacity() * size_of::<Match>() + size_of_val(&self.sums[..]);
        self.memory.grow(bytes.saturating_sub(self.memory.used()))?;
        self.exclude(window, out)
    }
}
