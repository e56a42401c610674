//! The flat states of `$sum` and `$avg`: a compensated sum of doubles, which is also exact for integers as long as they are small.
//!
//! Invariant: each state has the digits that a [`Summation`] has after the same numbers.

use std::ops::Range;

use super::Assignment;
use crate::batch::{Cell, Column, Types, double_of, simd, tag, word_of};
use crate::number::summation::{DoubleSum, Summation};
use crate::value::Value;

/// Doubles have all integers up to this magnitude.
const EXACT_MAX: u64 = 1 << 53;
/// The bits of [`State::marks`] for the types that were added, and the unit of its count.
const HAS_LONG: i64 = 1;
const HAS_DOUBLE: i64 = 2;
const ONE: i64 = 4;

#[derive(Clone, Copy, Default)]
struct State {
    sum: DoubleSum,
    /// The count and the types of the numbers, in one word so that two states fill a cache line.
    marks: i64,
}

#[derive(Default)]
pub(super) struct Sums {
    states: Vec<State>,
    /// No sum of integers has exceeded it.
    magnitude: u64,
    has_doubles: bool,
}

#[inline(always)]
fn mark_of(tag: u8) -> i64 {
    (i64::from(tag == tag::INT64) * HAS_LONG) | (i64::from(tag == tag::DOUBLE) * HAS_DOUBLE)
}

/// A magnitude that no sum of the integers of a column exceeds.
fn magnitude(column: &Column<'_>) -> u64 {
    let largest =
        if column.has_any(Types::INTEGERS) { simd::magnitude(&column.words_of(Types::INTEGERS)) } else { 0 };
    largest.saturating_mul(column.rows() as u64)
}

impl State {
    #[inline(always)]
    fn count(&mut self, numbers: i64, mark: i64) {
        self.marks = self.marks.wrapping_add(numbers.wrapping_mul(ONE)) | mark;
    }

    #[inline(always)]
    fn add(&mut self, double: i64, mark: i64) {
        self.sum.add(double_of(double));
        self.count(1, mark);
    }
}

impl Sums {
    pub(super) fn resize(&mut self, groups: usize) {
        self.states.resize(groups, State::default());
    }

    /// The sum of a group, and the count of its numbers.
    pub(super) fn get(&self, group: usize) -> (Summation, u64) {
        let State { sum, marks } = self.states[group];
        (
            Summation::of_doubles(sum, marks & HAS_LONG != 0, marks & HAS_DOUBLE != 0),
            (marks / ONE).cast_unsigned(),
        )
    }

    fn has_room(&self, magnitude: u64) -> bool {
        self.magnitude.saturating_add(magnitude) < EXACT_MAX
    }

    /// Returns false if flat states cannot take the value.
    #[inline]
    pub(super) fn add(&mut self, group: usize, value: Option<Value<'_>>) -> bool {
        match Cell::from(value).to_word() {
            Some((tag::DOUBLE, word)) => {
                self.has_doubles = true;
                self.states[group].add(word, HAS_DOUBLE);
            }
            Some((tag @ (tag::INT32 | tag::INT64), word)) if self.has_room(word.unsigned_abs()) => {
                self.magnitude += word.unsigned_abs();
                self.states[group].add(word_of(word as f64), mark_of(tag));
            }
            _ => return !value.is_some_and(|value| value.is_number()),
        }
        true
    }

    pub(super) fn takes(&self, column: &Column<'_>) -> bool {
        !column.has(tag::DECIMAL) && !column.has(tag::DEFERRED) && self.has_room(magnitude(column))
    }

    pub(super) fn update(&mut self, column: &Column<'_>, rows: &Assignment) {
        self.magnitude += magnitude(column);
        self.has_doubles |= column.has(tag::DOUBLE);
        let (states, words) = (&mut self.states[..], column.words());
        match (column.only_tag().filter(|tag| Types::NUMBERS.has(*tag)).map(mark_of), &rows.runs) {
            (Some(mark), Some(runs)) if !self.has_doubles => {
                for (group, run) in runs {
                    states[*group]
                        .sum
                        .add_exactly(simd::fold(&words[run.clone()], 0, i64::wrapping_add) as f64);
                    states[*group].count(run.len() as i64, mark);
                }
            }
            (Some(mark), None) if !self.has_doubles => rows.each(states, words, |state, word| {
                state.sum.add_exactly(word as f64);
                state.count(1, mark);
            }),
            (Some(mark), Some(runs)) => {
                let doubles = column.doubles();
                for (group, run) in runs {
                    let mut state = states[*group];
                    doubles[run.clone()].iter().for_each(|double| state.add(*double, mark));
                    states[*group] = state;
                }
            }
            (Some(mark), None) => {
                rows.each(states, &column.doubles(), |state, double| state.add(double, mark))
            }
            (None, _) => {
                let (doubles, tags) = (column.doubles(), column.tags());
                for row in column.rows_of(Types::NUMBERS).into_iter().map(|row| row as usize) {
                    states[rows.groups[row] as usize].add(doubles[row], mark_of(tags[row]));
                }
            }
        }
    }

    pub(super) fn finish(&self, groups: Range<usize>, is_mean: bool) -> Column<'static> {
        Column::from_fn(groups.len(), |row| {
            let State { sum, marks } = self.states[groups.start + row];
            match (sum.total(), marks / ONE) {
                (_, 0) if is_mean => (tag::NULL, 0),
                (total, count) if is_mean => (tag::DOUBLE, word_of(total / count as f64)),
                (total, _) if marks & HAS_DOUBLE != 0 => (tag::DOUBLE, word_of(total)),
                (total, _) if marks & HAS_LONG == 0 && i32::try_from(total as i64).is_ok() => {
                    (tag::INT32, total as i64)
                }
                (total, _) => (tag::INT64, total as i64),
            }
        })
    }

    /// The marks, and the three doubles of the sums.
    pub(super) fn pack(&self, groups: Range<usize>) -> Vec<Column<'static>> {
        let states = &self.states[groups];
        let doubles = |part: usize| {
            Column::uniform(
                tag::DOUBLE,
                states.iter().map(|state| word_of(state.sum.parts()[part])).collect(),
            )
        };
        vec![
            Column::uniform(tag::INT64, states.iter().map(|state| state.marks).collect()),
            doubles(0),
            doubles(1),
            doubles(2),
        ]
    }

    pub(super) fn unpack(columns: &[Column<'_>]) -> Option<Sums> {
        let [marks, parts @ ..] = <&[Column<'_>; 4]>::try_from(columns).ok()?.each_ref().map(Column::words);
        let state = |(row, marks): (usize, &i64)| State {
            sum: DoubleSum::of_parts(parts.map(|part| double_of(part[row]))),
            marks: *marks,
        };
        let states: Vec<_> = parts
            .iter()
            .all(|part| part.len() == marks.len())
            .then(|| marks.iter().enumerate().map(state).collect())?;
        let integers = states.iter().filter(|state| state.marks & HAS_DOUBLE == 0);
        let magnitude = integers.map(|state| state.sum.total().abs() as u64).max().unwrap_or(0);
        Some(Sums { states, magnitude, has_doubles: true })
    }

    pub(super) fn has_room_for(&self, other: &Sums) -> bool {
        self.has_room(other.magnitude)
    }

    /// Merges each of the other states into its group. These groups differ.
    pub(super) fn merge(&mut self, other: &Sums, groups: &[u32]) {
        self.magnitude += other.magnitude;
        self.has_doubles |= other.has_doubles;
        for (more, group) in other.states.iter().zip(groups) {
            let state = &mut self.states[*group as usize];
            state.sum.merge(&more.sum);
            state.count(more.marks / ONE, more.marks & (HAS_LONG | HAS_DOUBLE));
        }
    }
}
