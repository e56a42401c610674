//! The states of one accumulator for all groups, which take a column and the group of each row at once. The model is DataFusion's
//! `GroupsAccumulator`.
//!
//! The common accumulators begin with *flat* states: a few numbers for each group. The first value that those cannot take turns all
//! of them into general states. A general state gets only the rows that can change it (`candidates`).
//!
//! Invariant: each group gets its values in the order of their rows, so sums have the same digits as without batches.

mod candidates;
mod picks;
mod sets;
mod sums;

use std::ops::Range;

use base::Result;

use self::picks::Picks;
use self::sets::Sets;
use self::sums::Sums;
use super::partial::invalid_partial;
use super::scripted::{DUE_BYTES, Settle, settle_groups};
use super::{Accumulator, AccumulatorState, Input};
use crate::batch::{Cell, Column, ColumnBuilder, Types, double_of, simd, tag};
use crate::collation::Collation;
use crate::context::EvalContext;
use crate::expression::Operand;
use crate::kept_value::KeptValue;
use crate::number::Numeric;
use crate::value::Value;

/// Runs of rows of one group are added at once if they are at least so long on average.
const RUN_ROWS_MIN: usize = 16;

/// A state for each group, by its number.
pub(crate) struct GroupsAccumulator {
    /// The general state of a group without rows.
    empty: AccumulatorState,
    collation: Collation,
    states: States,
    groups: usize,
    /// What the general states have grown by.
    grown_bytes: usize,
    /// The same when the states of a script were last settled.
    settled_bytes: usize,
}

enum States {
    /// `$count`, or a `$sum` of this constant.
    Counts(i32, Vec<i64>),
    Sums(Sums),
    Picks(Picks),
    Sets(Box<Sets>),
    /// Each with what it has grown by.
    General(Vec<(AccumulatorState, usize)>),
}

/// The group of each row of a batch.
pub(crate) struct Assignment {
    groups: Vec<u32>,
    /// The runs of rows with one group, if they are long.
    runs: Option<Vec<(usize, Range<usize>)>>,
}

/// The states of some groups, as a shard sends them.
pub(crate) struct PackedStates {
    /// Otherwise there is one column, of the values from [`AccumulatorState::into_partial`].
    pub(crate) is_flat: bool,
    pub(crate) columns: Vec<Column<'static>>,
}

impl Assignment {
    pub(crate) fn new(groups: Vec<u32>) -> Assignment {
        let changes =
            simd::zip(groups.get(1..).unwrap_or_default(), &groups, |next, group| u8::from(next != group));
        let count =
            1 + simd::fold(&changes, 0_u32, |count, change| count.wrapping_add(change.into())) as usize;
        let runs = (count * RUN_ROWS_MIN <= groups.len()).then(|| {
            let (mut start, ends) =
                (0, memchr::memchr_iter(1, &changes).map(|last| last + 1).chain([groups.len()]));
            ends.map(|end| (groups[start] as usize, std::mem::replace(&mut start, end)..end)).collect()
        });
        Assignment { groups, runs }
    }

    /// Calls `add` with the state of each row and its word.
    #[inline(always)]
    fn each<S>(&self, states: &mut [S], words: &[i64], add: impl Fn(&mut S, i64)) {
        for (group, word) in self.groups.iter().zip(words) {
            add(&mut states[*group as usize], *word);
        }
    }
}

impl States {
    /// Takes out the state of a group that gets no more rows.
    fn take(&mut self, group: usize, empty: &AccumulatorState) -> Result<AccumulatorState> {
        let mut state = empty.clone();
        match (self, &mut state) {
            (States::General(states), _) => std::mem::swap(&mut state, &mut states[group].0),
            (States::Counts(addend, counts), AccumulatorState::Sum(sum)) => {
                sum.add_times(*addend, counts[group].cast_unsigned())
            }
            (States::Counts(_, counts), _) => state = AccumulatorState::Count(counts[group]),
            (States::Sums(sums), AccumulatorState::Avg { sum, count }) => (*sum, *count) = sums.get(group),
            (States::Sums(sums), _) => state = AccumulatorState::Sum(sums.get(group).0),
            (States::Picks(picks), _) => {
                if let Some(value) = picks.get(group) {
                    state.add(Some(value.to_bson()))?;
                }
            }
            (States::Sets(sets), _) => {
                sets.members(group).try_for_each(|value| state.add(Some(value.to_bson())).map(drop))?
            }
        }
        Ok(state)
    }
}

impl GroupsAccumulator {
    /// `addend` is the number that each row adds, if the accumulator only counts.
    pub(crate) fn new(
        accumulator: &Accumulator,
        addend: Option<i32>,
        collation: &Collation,
    ) -> GroupsAccumulator {
        let states = match (accumulator, addend) {
            (_, Some(addend)) => States::Counts(addend, Vec::new()),
            (Accumulator::Sum | Accumulator::Avg, _) => States::Sums(Sums::default()),
            (Accumulator::AddToSet, _) => States::Sets(Box::default()),
            _ => Picks::new(accumulator).map_or(States::General(Vec::new()), States::Picks),
        };
        GroupsAccumulator {
            empty: accumulator.start(collation),
            collation: collation.clone(),
            states,
            groups: 0,
            grown_bytes: 0,
            settled_bytes: 0,
        }
    }

    /// Adds states until there are so many.
    pub(crate) fn resize(&mut self, groups: usize) {
        self.groups = groups;
        match &mut self.states {
            States::Counts(_, counts) => counts.resize(groups, 0),
            States::Sums(sums) => sums.resize(groups),
            States::Picks(picks) => picks.resize(groups),
            States::Sets(sets) => sets.resize(groups),
            States::General(states) => states.resize_with(groups, || (self.empty.clone(), 0)),
        }
    }

    /// The memory that the states would take as general ones, which they may become.
    pub(crate) fn memory_bytes(&self) -> usize {
        let grown_bytes =
            if let States::Sets(sets) = &self.states { sets.memory_bytes() } else { self.grown_bytes };
        self.groups * size_of::<AccumulatorState>() + grown_bytes
    }

    /// A size that the result or the packed state of a group does not exceed by much.
    #[inline]
    pub(crate) fn bytes_of(&self, group: usize) -> usize {
        match &self.states {
            States::General(states) => size_of::<AccumulatorState>() + states[group].1,
            States::Sets(sets) => 16 + sets.bytes_of(group),
            _ => 40,
        }
    }

    /// Takes out the state of a group that gets no more rows.
    pub(crate) fn take(&mut self, group: usize) -> Result<AccumulatorState> {
        self.states.take(group, &self.empty)
    }

    /// Changes the general state of a group. `change` returns its growth in bytes.
    fn change(
        &mut self,
        group: usize,
        change: impl FnOnce(&mut AccumulatorState) -> Result<usize>,
    ) -> Result<()> {
        if !matches!(self.states, States::General(_)) {
            self.grown_bytes = self.memory_bytes() - self.groups * size_of::<AccumulatorState>();
            let states = (0..self.groups).map(|group| Ok((self.take(group)?, self.bytes_of(group))));
            self.states = States::General(states.collect::<Result<_>>()?);
        }
        if let States::General(states) = &mut self.states {
            let grown = change(&mut states[group].0)?;
            states[group].1 += grown;
            self.grown_bytes += grown;
        }
        Ok(())
    }

    /// Applies the entries of a script's groups (`scripted`). [`Settle::IfLarge`] refers to all groups together.
    pub(crate) fn settle(&mut self, settle: Settle, cx: &EvalContext) -> Result<()> {
        let (AccumulatorState::Script(_), States::General(states)) = (&self.empty, &mut self.states) else {
            return Ok(());
        };
        let settle = match settle {
            Settle::IfLarge if self.grown_bytes < self.settled_bytes + DUE_BYTES => return Ok(()),
            Settle::IfLarge => Settle::Partly,
            other => other,
        };
        settle_groups(states.iter_mut().map(|(state, _)| state), settle, cx)?;
        states.iter_mut().for_each(|(state, bytes)| *bytes = state.script_bytes());
        self.grown_bytes = states.iter().map(|(_, bytes)| *bytes).sum();
        self.settled_bytes = self.grown_bytes;
        Ok(())
    }

    /// See [`AccumulatorState::needs_input`].
    pub(crate) fn needs_input(&self, group: usize) -> bool {
        match &self.states {
            States::General(states) => states[group].0.needs_input(),
            States::Picks(picks) => picks.needs_input(group),
            _ => true,
        }
    }

    /// Adds the value of one row. Returns false if the group must get it from [`GroupsAccumulator::add`].
    #[inline]
    pub(crate) fn add_borrowed(&mut self, group: usize, value: Option<Value<'_>>) -> bool {
        match &mut self.states {
            States::Counts(..) => false,
            States::Sums(sums) => sums.add(group, value),
            States::Picks(picks) => Cell::from(value).to_word().map(|slot| picks.add(group, slot)).is_some(),
            States::Sets(sets) => value.is_none_or(|value| sets.add(group, value, &self.collation)),
            States::General(states) => states[group].0.add_borrowed(value.as_ref()),
        }
    }

    pub(crate) fn add(&mut self, group: usize, input: Input) -> Result<()> {
        self.change(group, |state| state.add(input))
    }

    /// Adds an input with this value, if [`Accumulator::selects_values`].
    pub(crate) fn select(&mut self, group: usize, input: Input, value: KeptValue) -> Result<()> {
        self.change(group, |state| Ok(state.select(input.limit, input.key, value)))
    }

    /// Adds a copy of an encoded document. Returns false if the group must get the value from [`GroupsAccumulator::add`].
    pub(crate) fn add_encoded(&mut self, group: usize, value: &Value<'_>, cx: &EvalContext) -> Result<bool> {
        let state = match &self.states {
            States::General(states) => &states[group].0,
            States::Picks(picks) if picks.get(group).is_none() => &self.empty,
            _ => return Ok(false),
        };
        let Some(document) = state.takes_encoded(value) else { return Ok(false) };
        cx.read(value)?;
        self.change(group, |state| {
            let grown = state.add_encoded(document);
            cx.hold(grown).map(|()| grown)
        })?;
        Ok(true)
    }

    /// Adds rows to a group of an accumulator that only counts.
    pub(crate) fn count(&mut self, group: usize, rows: usize) {
        if let States::Counts(_, counts) = &mut self.states {
            counts[group] += rows as i64;
        }
    }

    /// Whether [`GroupsAccumulator::update`] takes this column: no row can fail, and none adds much memory.
    pub(crate) fn takes(&self, column: &Column<'_>) -> bool {
        match (&self.states, &self.empty) {
            (States::Counts(..), _) => true,
            (States::Sums(sums), _) => sums.takes(column),
            (States::Picks(_), _) => column.has_only(Types::WORDS),
            (States::Sets(_), _) => Sets::takes(column),
            (_, AccumulatorState::Sum(_) | AccumulatorState::Avg { .. } | AccumulatorState::StdDev(_)) => {
                !column.has(tag::DEFERRED)
            }
            _ => false,
        }
    }

    /// Adds the assigned rows of a column, each to its group.
    pub(crate) fn update(&mut self, column: &Column<'_>, rows: &Assignment) {
        match (&mut self.states, &rows.runs) {
            (States::Counts(_, counts), Some(runs)) => {
                runs.iter().for_each(|(group, run)| counts[*group] += run.len() as i64)
            }
            (States::Counts(_, counts), None) => {
                rows.each(counts, column.words(), |count, _| *count = count.wrapping_add(1))
            }
            (States::Sums(sums), _) => sums.update(column, rows),
            (States::Picks(picks), _) => picks.update(column, rows),
            (States::Sets(sets), _) => sets.update(column, &rows.groups, &self.collation),
            (States::General(states), _) => {
                let doubles = column.doubles();
                for row in
                    column.rows_of(Types::NUMBERS.with(tag::DECIMAL)).into_iter().map(|row| row as usize)
                {
                    match &mut states[rows.groups[row] as usize].0 {
                        AccumulatorState::StdDev(variance) if column.tag(row) != tag::DECIMAL => {
                            variance.add(double_of(doubles[row]))
                        }
                        state => drop(state.add_borrowed(column.get(row).known().flatten().as_ref())),
                    }
                }
            }
        }
    }

    /// Takes out the results of these groups.
    pub(crate) fn finish(&mut self, groups: Range<usize>) -> Result<Column<'static>> {
        Ok(match &mut self.states {
            States::Counts(addend, counts) => Column::from_fn(groups.len(), |row| {
                let count = counts[groups.start + row];
                let total = count
                    .checked_mul((*addend).into())
                    .map_or(Numeric::Double(count as f64 * f64::from(*addend)), Numeric::int_or_long);
                Cell::from(total).to_word().unwrap_or_default()
            }),
            States::Sums(sums) => sums.finish(groups, matches!(self.empty, AccumulatorState::Avg { .. })),
            States::Picks(picks) => picks.column(groups).or_null(),
            States::Sets(sets) => sets.finish(groups),
            States::General(_) => self.take_column(groups, AccumulatorState::take_result)?,
        })
    }

    fn take_column(
        &mut self,
        groups: Range<usize>,
        value: fn(&mut AccumulatorState) -> Operand<'_>,
    ) -> Result<Column<'static>> {
        let mut column = ColumnBuilder::default();
        for group in groups {
            value(&mut self.take(group)?).push_to(&mut column);
        }
        Ok(column.finish())
    }

    /// Takes out the states of these groups, for [`GroupsAccumulator::merge_packed`].
    pub(crate) fn pack(&mut self, groups: Range<usize>) -> Result<PackedStates> {
        let columns = match &mut self.states {
            States::Counts(_, counts) => vec![Column::uniform(tag::INT64, counts[groups].to_vec())],
            States::Sums(sums) => sums.pack(groups),
            States::Picks(picks) => vec![picks.column(groups)],
            States::Sets(sets) => sets.pack(groups),
            States::General(_) => vec![self.take_column(groups, AccumulatorState::take_partial)?],
        };
        Ok(PackedStates { is_flat: !matches!(self.states, States::General(_)), columns })
    }

    /// Merges the state of later rows into that of a group. Fails like [`AccumulatorState::merge_partial`].
    pub(crate) fn merge_partial(&mut self, group: usize, partial: Value<'_>) -> Result<()> {
        self.change(group, |state| state.merge_partial(partial))
    }

    /// The same for packed states, each with its group. `addend` is that of [`GroupsAccumulator::new`].
    pub(crate) fn merge_packed(
        &mut self,
        packed: &PackedStates,
        addend: Option<i32>,
        groups: &[u32],
    ) -> Result<()> {
        let first = packed
            .columns
            .first()
            .filter(|first| first.rows() == groups.len())
            .ok_or_else(invalid_partial)?;
        let mut rows = groups.iter().map(|group| *group as usize).enumerate();
        if !packed.is_flat {
            return rows.try_for_each(|(row, group)| {
                self.merge_partial(group, first.get(row).known().flatten().ok_or_else(invalid_partial)?)
            });
        }
        let mut states = match (&self.empty, addend) {
            (_, Some(addend)) => States::Counts(addend, first.words().to_vec()),
            (AccumulatorState::Sum(_) | AccumulatorState::Avg { .. }, _) => {
                States::Sums(Sums::unpack(&packed.columns).ok_or_else(invalid_partial)?)
            }
            (AccumulatorState::Set { .. }, _) => {
                let (members, owners) = Sets::unpack(&packed.columns, groups).ok_or_else(invalid_partial)?;
                return self.merge_values(members, owners);
            }
            _ => return self.merge_values(first, groups.to_vec()),
        };
        match (&mut self.states, &states) {
            (States::Counts(_, counts), States::Counts(_, more)) => {
                rows.for_each(|(row, group)| counts[group] = counts[group].saturating_add(more[row]))
            }
            (States::Sums(sums), States::Sums(more)) if sums.has_room_for(more) => sums.merge(more, groups),
            _ => rows.try_for_each(|(row, group)| {
                self.merge_partial(group, Value::from(&states.take(row, &self.empty)?.into_partial()))
            })?,
        }
        Ok(())
    }

    /// Merges states that consist of the values that they have kept.
    fn merge_values(&mut self, values: &Column<'_>, groups: Vec<u32>) -> Result<()> {
        if self.takes(values) {
            self.update(values, &Assignment::new(groups));
            return Ok(());
        }
        groups.iter().enumerate().try_for_each(|(row, group)| {
            let value = values.get(row).known().ok_or_else(invalid_partial)?;
            self.add(*group as usize, value.map(|value| value.to_bson()).into())
        })
    }
}
