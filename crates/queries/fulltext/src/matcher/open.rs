//! Makes the matchers of a plan for one segment. `None` stands for a matcher without matches.
//!
//! Invariant: what a segment lacks or makes cheap never changes a score. Only clauses that add zero are reordered.

use segments::Result;

use super::boolean::BooleanMatcher;
use super::phrase::PhraseMatcher;
use super::rows::RowMatcher;
use super::scored::ScoredMatcher;
use super::term::TermMatcher;
use super::{BoxedMatcher, Matcher, WINDOW_ROWS, advance};
use crate::automaton::intersect;
use crate::bm25::{Bm25, LengthFactors};
use crate::column::Column;
use crate::dictionary::{Entry, FieldNumber};
use crate::field::{FieldName, Level};
use crate::geo;
use crate::plan::{Plan, Tokens};
use crate::query::{Aggregate, Compound, Condition};
use crate::reader::{Reader, RowSet};
use crate::scalar::TermRange;
use crate::score::Score;

/// Reading the postings of a term costs about as much as testing so many rows of a column.
const ROWS_PER_TERM: u32 = 64;
/// With more values for each row, a column takes too much memory to be made for a range.
const COLUMN_VALUES_PER_ROW_MAX: u64 = 8;

type Opened<'a> = Result<Option<BoxedMatcher<'a>>>;

fn boxed<'a>(matcher: impl Matcher + 'a) -> Opened<'a> {
    Ok(Some(Box::new(matcher)))
}

pub(crate) fn open<'a>(reader: &'a Reader<'a>, plan: &'a Plan<'a>) -> Opened<'a> {
    Opener { reader, level: Level::ROOT, last_field: None }.plan(plan)
}

struct Opener<'a> {
    reader: &'a Reader<'a>,
    level: Level,
    last_field: Option<(&'a FieldName, Option<FieldNumber>)>,
}

impl<'a> Opener<'a> {
    fn plan(&mut self, plan: &'a Plan<'a>) -> Opened<'a> {
        match plan {
            Plan::Tokens(name, tokens) => self.in_field(name, &|opener, field| opener.tokens(field, tokens)),
            Plan::Condition(condition) => self.condition(condition),
            Plan::Compound(clauses) => self.compound(clauses),
            Plan::Scored(inner, score) => self
                .plan(inner)?
                .map_or(Ok(None), |inner| boxed(ScoredMatcher::open(self.reader, inner, score)?)),
            Plan::Bonus(inner) => self.plan(inner),
            Plan::Embedded(inner, level, aggregate) => self.embedded(inner, *level, *aggregate),
        }
    }

    fn rows(&self) -> usize {
        self.reader.rows(self.level) as usize
    }

    fn in_field(
        &mut self,
        name: &'a FieldName,
        open: &dyn Fn(&Self, FieldNumber) -> Opened<'a>,
    ) -> Opened<'a> {
        let field = match self.last_field {
            Some((last, field)) if last == name => field,
            _ => self.last_field.insert((name, self.reader.field(name)?)).1,
        };
        field.map_or(Ok(None), |field| open(self, field))
    }

    fn set(&self, fill: &dyn Fn(&mut RowSet<'_>) -> Result<()>) -> Opened<'a> {
        let mut rows = RowSet::new(self.reader, self.level);
        fill(&mut rows)?;
        Some(rows.finish()).filter(|rows| rows.count() > 0).map_or(Ok(None), boxed)
    }

    /// Without `bm25`, each row scores 1.
    fn term(&self, entry: Option<Entry>, bm25: Option<&Bm25>) -> Opened<'a> {
        let Some(entry) = entry else { return Ok(None) };
        let bm25 = bm25.cloned().unwrap_or_else(|| Bm25 { weight: 1.0, factors: LengthFactors::saturated() });
        boxed(TermMatcher::new(self.reader.postings(&entry, false)?, bm25))
    }

    fn between(&self, field: FieldNumber, range: &TermRange) -> Opened<'a> {
        self.set(&|rows| self.reader.scan(field, range, &mut |_, terms| rows.add(&terms.entry()?)))
    }

    fn tokens(&self, field: FieldNumber, tokens: &'a Tokens) -> Opened<'a> {
        match tokens {
            Tokens::Term(term, bm25) => self.term(self.reader.entry(field, term.as_bytes())?, Some(bm25)),
            Tokens::Phrase { words, slop, bm25 } => {
                PhraseMatcher::open(self.reader, field, words, *slop, bm25)?.map_or(Ok(None), boxed)
            }
            Tokens::Between(range) => self.between(field, range),
            Tokens::Pattern { prefix, pattern } => self.set(&|rows| {
                let memory = self.reader.memory.clone();
                let mut automaton = pattern.automaton(&memory)?;
                intersect(self.reader, field, prefix, &mut automaton, None, &mut |_, terms| {
                    rows.add(&terms.entry()?)
                })
            }),
        }
    }

    fn condition(&mut self, condition: &'a Condition) -> Opened<'a> {
        let (reader, cost) = (self.reader, self.rows());
        match condition {
            Condition::All => boxed(RowMatcher { cost, bound: 1.0, score: |_| Some(1.0) }),
            Condition::Exists(path) => self.set(&|rows| {
                reader.scan_fields(&(self.level.prefix(path) + "\0"), &mut |_, fields| {
                    rows.add(&fields.entry()?)
                })
            }),
            Condition::Located(name) => self.term(reader.field_entry(name)?, None),
            Condition::In(name, values) => self.in_field(name, &|opener, field| opener.values(field, values)),
            Condition::Range(name, range) => {
                self.in_field(name, &|opener, field| opener.range(name, field, range))
            }
            Condition::Geo(name, test) => {
                self.in_field(name, &|opener, field| opener.set(&|rows| test.collect(reader, field, rows)))
            }
            Condition::Near { field, tag, origin, pivot } => {
                let column = Column::open(reader, field)?;
                let score = move |row| {
                    column
                        .magnitudes(row, *tag)
                        .map(|value| pivot / (pivot + (value - origin).abs()))
                        .reduce(f64::max)
                };
                boxed(RowMatcher { cost, bound: 1.0, score })
            }
            Condition::NearPoint { field, origin, pivot } => self.in_field(field, &|opener, field| {
                let distances = geo::distances(reader, opener.level, field, origin)?;
                let score = move |row| {
                    Some(distances[row as usize])
                        .filter(|distance| distance.is_finite())
                        .map(|distance| pivot / (pivot + distance))
                };
                boxed(RowMatcher { cost, bound: 1.0, score })
            }),
        }
    }

    fn values(&self, field: FieldNumber, values: &[Vec<u8>]) -> Opened<'a> {
        if let [value] = values {
            return self.term(self.reader.entry(field, value)?, None);
        }
        self.set(&|rows| {
            let mut terms = self.reader.terms(field, &[])?;
            values.iter().try_for_each(|value| {
                self.reader.cx.step(8)?;
                terms.seek(value)?;
                if terms.term()? == Some(value) { rows.add(&terms.entry()?) } else { Ok(()) }
            })
        })
    }

    fn range(&self, name: &FieldName, field: FieldNumber, range: &TermRange) -> Opened<'a> {
        let values = self
            .reader
            .terms(field, &range.end)?
            .ordinal()
            .saturating_sub(self.reader.terms(field, &range.start)?.ordinal());
        let rows = self.reader.rows(self.level);
        let has_long_arrays =
            |entry: Entry| entry.counts.occurrences > u64::from(rows) * COLUMN_VALUES_PER_ROW_MAX;
        if values <= rows / ROWS_PER_TERM || self.reader.field_entry(name)?.is_some_and(has_long_arrays) {
            return self.between(field, range);
        }
        let column = Column::open(self.reader, name)?;
        let ordinals = column.values_before(&range.start)..column.values_before(&range.end);
        let score =
            move |row| column.ordinals(row).iter().any(|ordinal| ordinals.contains(ordinal)).then_some(1.0);
        boxed(RowMatcher { cost: self.rows(), bound: 1.0, score })
    }

    fn compound(&mut self, clauses: &'a Compound<Plan<'a>>) -> Opened<'a> {
        let mut required: Vec<BoxedMatcher<'a>> = Vec::new();
        for plan in &clauses.required {
            let Some(matcher) = self.plan(plan)? else { return Ok(None) };
            // A filter cannot skip by scores, so it leads only if it is much rarer.
            let leads = matches!(plan, Plan::Scored(_, Score::Constant(0.0)))
                && required.first().is_some_and(|first| 8 * matcher.cost() < first.cost());
            required.insert(if leads { 0 } else { required.len() }, matcher);
        }
        let mut present = |plans: &'a [Plan<'a>]| {
            plans.iter().filter_map(|plan| self.plan(plan).transpose()).collect::<Result<Vec<_>>>()
        };
        let (mut optional, optional_min) = (present(&clauses.optional)?, clauses.optional_min);
        if required.is_empty() && optional.len() < optional_min.max(1) {
            return Ok(None);
        }
        let excluded = present(&clauses.excluded)?;
        if excluded.is_empty() && required.len() + optional.len() == 1 {
            return Ok(required.pop().or(optional.pop()));
        }
        boxed(BooleanMatcher::new(Compound { required, optional, excluded, optional_min }, self.reader.cx))
    }

    fn embedded(&self, plan: &'a Plan<'a>, level: Level, aggregate: Aggregate) -> Opened<'a> {
        let ancestors = self.reader.ancestors(level, self.level)?;
        let Some(mut inner) = (Opener { reader: self.reader, level, last_field: None }).plan(plan)? else {
            return Ok(None);
        };
        self.reader.memory.grow(self.rows() * size_of::<(u32, f64)>())?;
        let (mut parents, mut found, rows) =
            (vec![(0_u32, 0.0); self.rows()], Vec::new(), self.reader.rows(level));
        for start in (0..rows).step_by(WINDOW_ROWS as usize) {
            advance(inner.as_mut(), start..rows.min(start + WINDOW_ROWS), 0.0, &mut found)?;
            self.reader.cx.step(1 + found.len())?;
            for child in &found {
                let (count, score) = &mut parents[ancestors.0[child.row as usize] as usize];
                *count += 1;
                *score = match aggregate {
                    Aggregate::Maximum => child.score.max(*score),
                    Aggregate::Minimum if *count > 1 => child.score.min(*score),
                    _ => *score + child.score,
                };
            }
        }
        let bound = parents.iter().map(|(_, score)| *score).fold(0.0, f64::max);
        let score = move |row| {
            let (count, score) = parents[row as usize];
            (count > 0).then(|| if aggregate == Aggregate::Mean { score / f64::from(count) } else { score })
        };
        boxed(RowMatcher { cost: inner.cost(), bound, score })
    }
}
