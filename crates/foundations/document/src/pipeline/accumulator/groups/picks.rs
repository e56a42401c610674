//! The flat states of `$min`, `$max`, `$first` and `$last`: one value for each group, of a type that fits into a word.
//!
//! Invariant: of equal extremes, the first stays.

use std::cmp::Ordering;
use std::ops::Range;

use super::Assignment;
use crate::batch::{Cell, Column, Types, double_of, simd, tag};
use crate::order;
use crate::pipeline::accumulator::Accumulator;
use crate::value::Value;

/// A type byte and a word.
type Slot = (u8, i64);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    Extreme(Ordering),
    First,
    Last,
}

pub(super) struct Picks {
    rule: Rule,
    /// Missing until the group has a value.
    states: Vec<Slot>,
}

impl Picks {
    /// `None` for other accumulators.
    pub(super) fn new(accumulator: &Accumulator) -> Option<Picks> {
        let rule = match accumulator {
            Accumulator::Min => Rule::Extreme(Ordering::Less),
            Accumulator::Max => Rule::Extreme(Ordering::Greater),
            Accumulator::First => Rule::First,
            Accumulator::Last => Rule::Last,
            _ => return None,
        };
        Some(Picks { rule, states: Vec::new() })
    }

    pub(super) fn resize(&mut self, groups: usize) {
        self.states.resize(groups, (tag::MISSING, 0));
    }

    pub(super) fn get(&self, group: usize) -> Option<Value<'static>> {
        value_of(self.states[group])
    }

    pub(super) fn column(&self, groups: Range<usize>) -> Column<'static> {
        Column::from_fn(groups.len(), |row| self.states[groups.start + row])
    }

    pub(super) fn needs_input(&self, group: usize) -> bool {
        self.rule != Rule::First || self.states[group].0 == tag::MISSING
    }

    #[inline]
    pub(super) fn add(&mut self, group: usize, slot: Slot) {
        match self.rule {
            Rule::Extreme(wanted) => improve(&mut self.states[group], slot, wanted),
            _ if !self.needs_input(group) => {}
            _ => self.states[group] = if slot.0 == tag::MISSING { (tag::NULL, 0) } else { slot },
        }
    }

    pub(super) fn update(&mut self, column: &Column<'_>, rows: &Assignment) {
        let (words, slot) = (column.words(), |row| (column.tag(row), column.words()[row]));
        match (self.rule, column.only_tag(), &rows.runs) {
            (Rule::First, _, Some(runs)) => {
                runs.iter().for_each(|(group, run)| self.add(*group, slot(run.start)))
            }
            (Rule::Last, _, Some(runs)) => {
                runs.iter().for_each(|(group, run)| self.add(*group, slot(run.end - 1)))
            }
            (Rule::Extreme(wanted), Some(tag @ (tag::INT32 | tag::INT64 | tag::DATE)), Some(runs)) => {
                for (group, run) in runs {
                    let (least, greatest) = simd::bounds(&words[run.clone()]);
                    self.add(*group, (tag, if wanted.is_lt() { least } else { greatest }));
                }
            }
            (Rule::Extreme(wanted), Some(tag @ (tag::INT32 | tag::INT64 | tag::DATE)), None) => {
                rows.each(&mut self.states, words, |state, word| match state.0 == tag {
                    true => state.1 = if wanted.is_lt() { state.1.min(word) } else { state.1.max(word) },
                    false => improve(state, (tag, word), wanted),
                });
            }
            (Rule::Extreme(wanted), Some(tag::DOUBLE), _) => {
                rows.each(&mut self.states, words, |state, word| improve(state, (tag::DOUBLE, word), wanted));
            }
            _ => rows.groups.iter().enumerate().for_each(|(row, group)| self.add(*group as usize, slot(row))),
        }
    }
}

fn value_of((tag, word): Slot) -> Option<Value<'static>> {
    Cell::of_word(tag, word).known().flatten()
}

#[inline(always)]
fn improve(best: &mut Slot, slot: Slot, wanted: Ordering) {
    let double =
        |(tag, word): Slot| std::hint::select_unpredictable(tag == tag::DOUBLE, double_of(word), word as f64);
    let is_worse = if wanted.is_lt() { double(slot) > double(*best) } else { double(slot) < double(*best) };
    let are_numbers = Types::NUMBERS.has(slot.0) & Types::NUMBERS.has(best.0);
    if !((is_worse & are_numbers) | Types::ABSENT.has(slot.0) | (slot == *best)) && beats(slot, *best, wanted)
    {
        *best = slot;
    }
}

fn beats(slot: Slot, best: Slot, wanted: Ordering) -> bool {
    value_of(slot).zip(value_of(best)).is_none_or(|(value, best)| order::compare(&value, &best) == wanted)
}
