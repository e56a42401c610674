//! The states of one accumulator for all groups, which take a column and the group of each row at once. The model is DataFusion's
//! `GroupsAccumulator`.
//!
//! Invariant: each group gets its values in the order of their rows, so sums have the same digits as without batches.

use std::cmp::Ordering;

use base::Result;
use bson::Bson;

use super::{Accumulator, AccumulatorState};
use crate::batch::{Column, Vector};
use crate::number::Numeric;

/// More states do not stay in the CPU's cache from one batch to the next.
const CACHED_STATES_MAX: usize = 1024;

/// A state for each group, by its number.
#[derive(Default)]
pub(crate) struct GroupsAccumulator {
    states: Vec<AccumulatorState>,
}

impl Accumulator {
    /// Whether [`GroupsAccumulator::update`] takes this column: no row can fail, and states have a fixed size.
    pub(crate) fn takes(&self, column: &Column<'_>) -> bool {
        match self {
            Accumulator::Sum
            | Accumulator::Avg
            | Accumulator::Count
            | Accumulator::StdDevPop
            | Accumulator::StdDevSamp => !column.has_deferred(),
            Accumulator::Min | Accumulator::Max => column.is_fixed_size(),
            _ => false,
        }
    }
}

impl GroupsAccumulator {
    /// Adds the state of the next group.
    pub(crate) fn push(&mut self, state: AccumulatorState) {
        self.states.push(state);
    }

    pub(crate) fn state(&mut self, group: usize) -> &mut AccumulatorState {
        &mut self.states[group]
    }

    /// Takes out the state of a group that gets no more rows.
    pub(crate) fn take(&mut self, group: usize) -> AccumulatorState {
        std::mem::replace(self.state(group), AccumulatorState::Count(0))
    }

    /// Adds the rows of a column from `first` on, each to its group. Returns the growth in bytes.
    pub(crate) fn update(&mut self, column: &Column<'_>, first: usize, groups: &[usize]) -> Result<usize> {
        if self.states.len() > CACHED_STATES_MAX {
            // In this short loop, the cache misses overlap.
            let states = groups.iter().map(|group| &self.states[*group]);
            std::hint::black_box(states.filter(|state| state.needs_input()).count());
        }
        match column.vector() {
            Vector::Int32(values) => {
                self.each(column, first, groups, |state, row| add_number(state, Numeric::Int32(values[row])))
            }
            Vector::Int64(values) => {
                self.each(column, first, groups, |state, row| add_number(state, Numeric::Int64(values[row])))
            }
            Vector::Double(values) => {
                self.each(column, first, groups, |state, row| add_number(state, Numeric::Double(values[row])))
            }
            Vector::Date(values) => self.each(column, first, groups, |state, row| match state {
                AccumulatorState::Extreme { wanted, best: Some(Bson::DateTime(best)), .. } => {
                    improve(best, bson::DateTime::from_millis(values[row]), *wanted)
                }
                _ => false,
            }),
            _ => self.each(column, first, groups, |_, _| false),
        }
    }

    /// `add` takes an entry of the vector, or returns false. Other rows are added as values.
    #[inline]
    fn each(
        &mut self,
        column: &Column<'_>,
        first: usize,
        groups: &[usize],
        add: impl Fn(&mut AccumulatorState, usize) -> bool,
    ) -> Result<usize> {
        let mut grown = 0;
        for (row, group) in (first..).zip(groups) {
            let state = &mut self.states[*group];
            if column.is_odd(row) || !add(state, row) {
                grown += add_value(state, column, row)?;
            }
        }
        Ok(grown)
    }
}

fn add_value(state: &mut AccumulatorState, column: &Column<'_>, row: usize) -> Result<usize> {
    let value = column.get(row).known().flatten();
    if state.add_borrowed(value.as_ref()) { Ok(0) } else { state.add(value.map(|value| value.to_bson())) }
}

#[inline(always)]
fn add_number(state: &mut AccumulatorState, number: Numeric) -> bool {
    match state {
        AccumulatorState::Count(count) => *count += 1,
        AccumulatorState::Sum(sum) => sum.add(number),
        AccumulatorState::Avg { sum, count } => {
            sum.add(number);
            *count += 1;
        }
        AccumulatorState::Extreme { wanted, best: Some(best), .. } => {
            return match (best, number) {
                (Bson::Int32(best), Numeric::Int32(number)) => improve(best, number, *wanted),
                (Bson::Int64(best), Numeric::Int64(number)) => improve(best, number, *wanted),
                (Bson::Double(best), Numeric::Double(number)) => improve(best, number, *wanted),
                _ => false,
            };
        }
        _ => return false,
    }
    true
}

/// Keeps the lesser or the greater value. Returns false if one is NaN.
#[inline]
fn improve<T: PartialOrd>(best: &mut T, value: T, wanted: Ordering) -> bool {
    let order = value.partial_cmp(best);
    if order == Some(wanted) {
        *best = value;
    }
    order.is_some()
}
