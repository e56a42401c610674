//! Applies the option `score` to the matches of an operator. Functions have no bound, so they see every match.

use std::ops::Range;
use std::sync::Arc;

use segments::Result;

use super::{BoxedMatcher, Match, Matcher, Window};
use crate::column::Column;
use crate::reader::Reader;
use crate::scalar;
use crate::score::{Score, limited};

pub(super) struct ScoredMatcher<'a> {
    inner: BoxedMatcher<'a>,
    score: &'a Score,
    columns: Vec<Arc<Column>>,
}

impl<'a> ScoredMatcher<'a> {
    pub(super) fn open(
        reader: &Reader<'_>,
        inner: BoxedMatcher<'a>,
        score: &'a Score,
    ) -> Result<ScoredMatcher<'a>> {
        let fields = if let Score::Function(_, fields) = score { &fields[..] } else { &[] };
        Ok(ScoredMatcher {
            inner,
            score,
            columns: fields.iter().map(|field| Column::open(reader, field)).collect::<Result<_>>()?,
        })
    }
}

impl Matcher for ScoredMatcher<'_> {
    fn cost(&self) -> usize {
        self.inner.cost()
    }

    fn bound(&mut self, rows: Range<u32>) -> Result<Option<f64>> {
        Ok(self.inner.bound(rows)?.map(|bound| match self.score {
            Score::Constant(constant) => *constant,
            Score::Boost(factor) => bound * factor,
            Score::Function(..) => f64::INFINITY,
        }))
    }

    fn matches(&mut self, window: Window<'_>, out: &mut Vec<Match>) -> Result<()> {
        let floor = if let Score::Boost(factor) = self.score { limited(window.floor / factor) } else { 0.0 };
        self.inner.matches(Window { floor, ..window }, out)?;
        for Match { row, score } in out {
            *score = limited(match self.score {
                Score::Constant(constant) => *constant,
                Score::Boost(factor) => *score * factor,
                Score::Function(function, _) => function
                    .evaluate(*score, &|field| self.columns[field].magnitudes(*row, scalar::NUMBER).last()),
            });
        }
        Ok(())
    }
}
