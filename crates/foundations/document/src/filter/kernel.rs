//! Tests the values of a column against one predicate, one type at a time.
//!
//! Numbers and dates have loops. A dictionary entry is tested once, and so is a type whose values all get the same verdict.
//!
//! Invariant: each verdict is that of `matching`, or is deferred.

use std::cmp::Ordering;

use base::Result;
use bson::Bson;

use super::matching::value_matches;
use super::{Comparison, Predicate};
use crate::batch::{Cell, Column, Distinct, Types, double_of, simd, tag, word_range};
use crate::context::EvalContext;
use crate::number::Number;
use crate::order::type_rank;
use crate::value::Value;

/// A longer list of `$in` is searched for each row.
const LISTED_MAX: usize = 8;

/// Whether a row has passed the conditions so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Verdict {
    #[default]
    No,
    Yes,
    Deferred,
}

/// A predicate without `$not` and `$all`. `$ne` and `$exists: false` stand for their opposites.
#[derive(Clone, Copy)]
pub(super) struct Test<'a> {
    pub(super) predicate: &'a Predicate,
    pub(super) cx: &'a EvalContext,
}

/// How the row evaluator tests one value.
type Matches = fn(&Predicate, Option<&Value<'_>>, &EvalContext) -> Result<bool>;

impl Verdict {
    /// The verdict after a further condition.
    #[inline(always)]
    pub(super) fn and(self, next: Verdict) -> Verdict {
        if self == Verdict::Yes { next } else { self }
    }

    #[inline(always)]
    pub(super) fn opposite(self) -> Verdict {
        if self == Verdict::Deferred { self } else { (self == Verdict::No).into() }
    }
}

impl From<bool> for Verdict {
    #[inline(always)]
    fn from(holds: bool) -> Verdict {
        if holds { Verdict::Yes } else { Verdict::No }
    }
}

pub(super) fn has(verdicts: &[Verdict], wanted: Verdict) -> bool {
    simd::fold(verdicts, 0, move |found, verdict| found | u8::from(verdict == wanted)) != 0
}

/// Narrows each row by the verdict on its item.
pub(super) fn narrow_by<T: Copy>(verdicts: &mut [Verdict], items: &[T], verdict_of: impl Fn(T) -> Verdict) {
    simd::update(verdicts, items, move |verdict, item| verdict.and(verdict_of(item)));
}

/// The same for a verdict that is too costly for the rows that have not passed.
fn narrow_passed(verdicts: &mut [Verdict], mut verdict_of: impl FnMut(usize) -> Verdict) {
    for (row, verdict) in verdicts.iter_mut().enumerate().filter(|(_, verdict)| **verdict == Verdict::Yes) {
        *verdict = verdict_of(row);
    }
}

impl<'a> Test<'a> {
    pub(super) fn is_negated(self) -> bool {
        matches!(self.predicate, Predicate::Ne(_) | Predicate::Exists(false))
    }

    pub(super) fn comparison(self) -> Option<(Comparison, &'a Bson)> {
        match self.predicate {
            Predicate::Ne(operand) => Some((Comparison::Eq, operand)),
            other => other.as_comparison(),
        }
    }

    /// Narrows to the rows whose value passes. An array counts as one value.
    pub(super) fn values(self, column: &Column<'_>, verdicts: &mut [Verdict]) -> Result<()> {
        self.cx.step(verdicts.len())?;
        if let Some(tag) = column.only_tag() {
            return self.of_type(column, tag, verdicts);
        }
        let tags = column.tags();
        for wanted in column.distinct_tags() {
            let mut part =
                simd::zip(verdicts, &tags, move |verdict, tag| Verdict::from(tag == wanted).and(verdict));
            self.of_type(column, wanted, &mut part)?;
            simd::update_by_pairs(
                verdicts,
                &part,
                &tags,
                move |old, new, tag| if tag == wanted { new } else { old },
            );
        }
        Ok(())
    }

    /// The same if all rows that have passed have this type.
    fn of_type(self, column: &Column<'_>, tag: u8, verdicts: &mut [Verdict]) -> Result<()> {
        let Some(first) = verdicts.iter().position(|verdict| *verdict == Verdict::Yes) else { return Ok(()) };
        let (words, mut buffer) = (column.words(), Vec::new());
        if let (Predicate::Size(size), tag::ELEMENTS) = (self.predicate, tag) {
            narrow_by(verdicts, words, |word| (word_range(word).len() as i64 == *size).into());
            return Ok(());
        }
        let sample = match tag {
            tag::FIELDS if matches!(self.predicate, Predicate::Exists(_)) => return Ok(()),
            _ => column.read(first, &mut buffer),
        };
        if self.depends_on_type(sample) {
            let verdict = self.cell(sample, value_matches);
            narrow_by(verdicts, words, move |_| verdict);
        } else if let Some(entries) = column.shared_entries().filter(|_| Types::ENTRIES.has(tag)) {
            self.entries(column, entries, verdicts)?;
        } else if self.in_loop(column, tag, verdicts).is_none() {
            match Types::WORDS.has(tag) {
                true => self.distinct_words(column, tag, verdicts),
                false => self.one_by_one(column, value_matches, verdicts)?,
            }
        }
        Ok(())
    }

    /// Whether all values of the type of this cell get the same verdict.
    fn depends_on_type(self, sample: Cell<'_>) -> bool {
        match (sample, self.predicate) {
            (Cell::Missing | Cell::Deferred | Cell::Value(Value::Null), _) => true,
            (_, Predicate::Exists(_) | Predicate::Type(_)) => true,
            (Cell::Value(value), _) => {
                self.comparison().is_some_and(|(_, operand)| type_rank(&value) != type_rank(&operand.into()))
            }
        }
    }

    fn cell(self, cell: Cell<'_>, matches: Matches) -> Verdict {
        let holds = cell.known().and_then(|value| {
            value.iter().try_for_each(|value| self.cx.touch(value)).ok()?;
            matches(self.predicate, value.as_ref(), self.cx).ok()
        });
        holds.map_or(Verdict::Deferred, |holds| (holds != self.is_negated()).into())
    }

    /// The verdict on a row. After a failure, which may have taken long, all rows are deferred.
    fn rows(self, column: &Column<'_>, matches: Matches) -> impl FnMut(usize) -> Verdict {
        let (mut last, mut buffer) = (Verdict::No, Vec::new());
        move |row| {
            if last != Verdict::Deferred {
                last = self.cell(column.read(row, &mut buffer), matches);
            }
            last
        }
    }

    /// Gives each value to the row evaluator.
    pub(super) fn one_by_one(
        self,
        column: &Column<'_>,
        matches: Matches,
        verdicts: &mut [Verdict],
    ) -> Result<()> {
        self.cx.step(verdicts.len())?;
        narrow_passed(verdicts, self.rows(column, matches));
        Ok(())
    }

    /// Tests one row for each entry of a dictionary that a passed row has.
    fn entries(self, column: &Column<'_>, entries: usize, verdicts: &mut [Verdict]) -> Result<()> {
        self.cx.step(entries)?;
        let (mut known, mut test) = (vec![Verdict::Deferred; entries + 1], self.rows(column, value_matches));
        for (row, (verdict, word)) in verdicts.iter_mut().zip(column.words()).enumerate() {
            let known = &mut known[entries.min(*word as usize)];
            if *known == Verdict::Deferred && *verdict == Verdict::Yes {
                *known = test(row);
            }
            *verdict = std::hint::select_unpredictable(*verdict == Verdict::Yes, *known, *verdict);
        }
        Ok(())
    }

    fn distinct_words(self, column: &Column<'_>, tag: u8, verdicts: &mut [Verdict]) {
        let Distinct { classes, firsts } = Distinct::of(&[column], column.rows());
        let mut known = vec![None; firsts.len()];
        narrow_passed(verdicts, |row| {
            let test = || self.cell(Cell::of_word(tag, column.words()[row]), value_matches);
            *known[classes[row] as usize].get_or_insert_with(test)
        });
    }

    /// `None`, and no change, if there is no loop for these types.
    fn in_loop(self, column: &Column<'_>, tag: u8, verdicts: &mut [Verdict]) -> Option<()> {
        let Predicate::In(list) = self.predicate else {
            return self.compare(column, tag, self.comparison()?, verdicts);
        };
        let operands = Some(list.values()).filter(|_| list.regexes().is_empty())?;
        if operands.len() > LISTED_MAX {
            let operands =
                Some(operands).filter(|_| Types::INTEGERS.has(tag) && operands.len() <= verdicts.len())?;
            let sorted: Vec<i64> = operands.iter().filter_map(integer).collect();
            narrow_passed(verdicts, |row| sorted.binary_search(&column.words()[row]).is_ok().into());
            return Some(());
        }
        let mut unequal = verdicts.to_vec();
        for operand in operands.iter().filter(|operand| **operand != Bson::Null) {
            let mut equal = unequal.clone();
            self.compare(column, tag, (Comparison::Eq, operand), &mut equal)?;
            narrow_by(&mut unequal, &equal, Verdict::opposite);
        }
        narrow_by(verdicts, &unequal, Verdict::opposite);
        Some(())
    }

    fn compare(
        self,
        column: &Column<'_>,
        tag: u8,
        (comparison, operand): (Comparison, &Bson),
        verdicts: &mut [Verdict],
    ) -> Option<()> {
        let words = column.words();
        // Not every long is a double.
        let double = || {
            let exact = integer(operand).filter(|bound| bound.unsigned_abs() <= 1 << 53);
            operand.as_f64().filter(|bound| !bound.is_nan()).or(exact.map(|bound| bound as f64))
        };
        let bytes = |bound: &[u8], verdicts: &mut [Verdict]| match comparison {
            Comparison::Eq => narrow_passed(verdicts, |row| (column.entry(words[row]) == bound).into()),
            _ => {
                narrow_passed(verdicts, |row| comparison.accepts(column.entry(words[row]).cmp(bound)).into())
            }
        };
        let bound = match (tag, operand) {
            (tag::INT32 | tag::INT64, _) => integer(operand),
            (tag::DATE, Bson::DateTime(bound)) => Some(bound.timestamp_millis()),
            (tag::BOOLEAN, Bson::Boolean(bound)) => Some(i64::from(*bound)),
            _ => None,
        };
        match (bound, tag, operand) {
            (Some(bound), ..) => compare_words(verdicts, words, |word| word, comparison, bound),
            (_, tag::INT32 | tag::DOUBLE, _) => {
                compare_words(verdicts, &column.doubles(), double_of, comparison, double()?)
            }
            (_, tag::STRING, Bson::String(bound)) if self.cx.collation().is_simple() => {
                bytes(bound.as_bytes(), verdicts)
            }
            (_, tag::OBJECT_ID, Bson::ObjectId(bound)) => bytes(&bound.bytes(), verdicts),
            _ => return None,
        }
        Some(())
    }
}

fn integer(operand: &Bson) -> Option<i64> {
    Number::of(&operand.into())?.integer()
}

/// NaN is neither below, at nor above a bound.
fn compare_words<T: Copy + PartialOrd>(
    verdicts: &mut [Verdict],
    words: &[i64],
    read: impl Fn(i64) -> T,
    comparison: Comparison,
    bound: T,
) {
    let [below, at, above] =
        [Ordering::Less, Ordering::Equal, Ordering::Greater].map(|order| comparison.accepts(order));
    narrow_by(verdicts, words, move |word| {
        let value = read(word);
        ((below & (value < bound)) | (at & (value == bound)) | (above & (value > bound))).into()
    });
}
