//! Runs a `$group`: hash aggregation of batches.
//!
//! A first pass finds the group of each row. It also feeds the fields that can fail or grow, so that errors come in the
//! order of the rows, and no batch overshoots the memory limit. Each other field then takes its whole column.
//!
//! Shards group their own rows: each returns a row `{_id: key, p: [state, ...]}` for each key. The router merges the
//! states of each key into one group.
//!
//! Invariants: keys that compare equal form one group (1 and 1.0), whose `_id` is the first of them. Groups are
//! returned in the order in which their keys first appeared, or by their keys if they did not fit into memory.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use base::{Code, Error, Reservation, Result, limits};
use bson::{Bson, Document};
use smallvec::SmallVec;

use super::group::{Group, GroupField, check_group};
use super::sorter::Sorter;
use super::step::Output;
use super::{Part, Step};
use crate::batch::{Batch, Row};
use crate::collation::Collation;
use crate::context::EvalContext;
use crate::expression::{Evaluated, Expression, Operand};
use crate::memory::memory_bytes;
use crate::pipeline::accumulator::partial::invalid_partial;
use crate::pipeline::accumulator::{Accumulator, AccumulatorState, GroupsAccumulator};
use crate::value::{ArrayRef, DocRef, DocWriter, ElementNames, Value};

/// The field of a partial row that holds a state for each field of the group.
const STATES_FIELD: &str = "p";

pub(super) struct GroupStep {
    groups: Groups,
    part: Part,
    /// Whether two fields have one name. The last of them counts.
    has_repeated_names: bool,
    /// `None` until the input has ended.
    output: Option<Output>,
}

/// All groups: those in memory by their numbers, and those on disk.
struct Groups {
    group: Arc<Group>,
    /// The number of the group of each encoded key. Never iterated, because its order is random.
    index: HashMap<SmallVec<[u8; 24]>, usize, ahash::RandomState>,
    ids: Vec<Bson>,
    /// One for each field.
    accumulators: Vec<GroupsAccumulator>,
    /// The number of groups in memory that were taken out.
    taken: usize,
    memory_bytes: usize,
    /// The memory of the groups in the node's budget.
    reserved: Option<Reservation>,
    /// Partial rows of groups that exceeded the memory limit, by the encoding of their keys.
    spilled: Option<Sorter>,
    /// The partial row after the last group that was merged from `spilled`.
    next_spilled: Option<(Vec<u8>, Row)>,
    /// The key that is being looked up.
    encoded: Vec<u8>,
}

/// A group that was taken out.
struct GroupState {
    id: Bson,
    states: Vec<AccumulatorState>,
}

/// One row of a batch. Its document is only asked for where a column is deferred.
struct InputRow<'a> {
    number: usize,
    document: &'a dyn Fn() -> DocRef<'a>,
    cx: &'a EvalContext,
}

impl<'a> InputRow<'a> {
    #[inline]
    fn value(&self, expression: &'a Expression, values: &Evaluated<'a>) -> Result<Option<Operand<'a>>> {
        values.get(self.number).map_or_else(|| expression.borrow((self.document)(), self.cx), Ok)
    }

    /// Adds the row to a state of the group `id`. Returns the growth in bytes.
    fn add_to(
        &self,
        state: &mut AccumulatorState,
        field: &'a GroupField,
        values: &Evaluated<'a>,
        id: &Bson,
    ) -> Result<usize> {
        if !state.needs_input() {
            return Ok(0);
        }
        let value = self.value(&field.argument, values).map_err(group_error)?;
        if state.add_borrowed(value.as_ref().map(Operand::value).as_ref()) {
            return Ok(0);
        }
        let value = value.map(|value| value.check_depth().and_then(|()| value.keep(self.cx))).transpose()?;
        state.add(field.accumulator.input(value, self.document, id, self.cx).map_err(group_error)?)
    }
}

/// MongoDB evaluates `$group` with another engine, whose error codes differ.
fn group_error(mut error: Error) -> Error {
    error.code = match error.code {
        Code::BAD_VALUE if error.message.starts_with("can't $divide by zero") => Code(4_848_401),
        Code(16_610) => Code(4_848_403),
        // The number of values of `$topN` and the like.
        Code(5_787_902 | 5_787_903 | 5_787_908) => Code(7_548_606),
        other => other,
    };
    error
}

impl GroupField {
    /// The number that each row adds, as in `{$sum: 1}`.
    fn addend(&self) -> Option<i32> {
        self.argument.as_constant()?.as_i32().filter(|_| self.accumulator == Accumulator::Sum)
    }
}

impl Group {
    /// Whether the result depends only on the number of rows.
    fn only_counts(&self) -> bool {
        self.id.as_constant().is_some() && self.fields.iter().all(|field| field.addend().is_some())
    }

    /// The fields of a key that is a document of expressions. Each is encoded by itself.
    fn key_fields(&self) -> Option<&[(String, Expression)]> {
        self.id.as_object().filter(|_| self.buckets.is_none())
    }

    /// The expressions of the key, and then those of the other fields.
    fn expressions(&self) -> Vec<&Expression> {
        let mut all = self
            .key_fields()
            .map_or_else(|| vec![&self.id], |fields| fields.iter().map(|(_, field)| field).collect());
        all.extend(self.fields.iter().map(|field| &field.argument));
        all
    }
}

impl Groups {
    fn new(group: Group) -> Groups {
        Groups {
            accumulators: group.fields.iter().map(|_| GroupsAccumulator::default()).collect(),
            group: Arc::new(group),
            index: HashMap::default(),
            ids: Vec::new(),
            taken: 0,
            memory_bytes: 0,
            reserved: None,
            spilled: None,
            next_spilled: None,
            encoded: Vec::new(),
        }
    }

    fn add_rows(&mut self, batch: &Batch, cx: &EvalContext) -> Result<()> {
        cx.step(batch.len())?;
        let group = Arc::clone(&self.group);
        let evaluated = Evaluated::of(&group.expressions(), batch, cx)?;
        let (keys, arguments) = evaluated.split_at(evaluated.len() - group.fields.len());
        let (mut by_column, mut by_row) = (Vec::new(), Vec::new());
        for (field, values) in arguments.iter().enumerate() {
            match values {
                Evaluated::Column(column) if group.fields[field].accumulator.takes(column) => {
                    by_column.push((field, column))
                }
                _ => by_row.push(field),
            }
        }
        let (held, mut start) = (cx.memory.used(), 0);
        // Only a spill ends a round before the end of the batch.
        while start < batch.len() {
            let mut numbers = Vec::with_capacity(batch.len());
            for (row, known) in (start..).zip(self.find_all(keys, start..batch.len(), cx.collation())) {
                if let (Some(number), []) = (known, &by_row[..]) {
                    numbers.push(number);
                    continue;
                }
                let written = LazyCell::new(|| batch.row(row));
                let document = || {
                    cx.set_metadata(written.metadata());
                    written.as_doc()
                };
                let input = InputRow { number: row, document: &document, cx };
                let number = known.map_or_else(|| self.find_or_begin(&group, keys, &input), Ok)?;
                numbers.push(number);
                for &field in &by_row {
                    let state = self.accumulators[field].state(number);
                    self.memory_bytes +=
                        input.add_to(state, &group.fields[field], &arguments[field], &self.ids[number])?;
                }
                cx.memory.set(held)?;
                if self.is_full() {
                    break;
                }
                self.account(cx)?;
            }
            for &(field, column) in &by_column {
                self.memory_bytes += self.accumulators[field].update(column, start, &numbers)?;
            }
            start += numbers.len();
            self.account(cx)?;
        }
        Ok(())
    }

    /// Adds rows to the one group of a stage that only counts.
    fn count(&mut self, rows: usize) {
        for (field, accumulator) in self.group.fields.iter().zip(&mut self.accumulators) {
            if let (AccumulatorState::Sum(sum), Some(number)) = (accumulator.state(0), field.addend()) {
                sum.add_times(number, rows as u64);
            }
        }
    }

    /// The number of each row's group, if the group exists and the columns have its key. All keys are encoded before the first is
    /// looked up, so that the cache misses of a large table overlap.
    fn find_all(
        &mut self,
        keys: &[Evaluated<'_>],
        rows: Range<usize>,
        collation: &Collation,
    ) -> Vec<Option<usize>> {
        if self.ids.is_empty() || self.group.id.as_constant().is_some() {
            return vec![self.ids.len().checked_sub(1); rows.len()];
        }
        self.encoded.clear();
        let repeats = match keys {
            [Evaluated::Column(column)] if rows.start == 0 => column.repeats().unwrap_or_default(),
            _ => Vec::new(),
        };
        let encode_row = |row: usize| {
            if repeats.get(row).is_some_and(|earlier| *earlier != row) {
                return None;
            }
            let start = Some(self.encoded.len()).filter(|start| *start < Batch::BYTES_MAX)?;
            for key in keys {
                let Evaluated::Column(column) = key else { return None };
                let mut value = column.get(row).known()?;
                if let Some(buckets) = &self.group.buckets {
                    value = Some(buckets.key_of(value.unwrap_or(Value::Null), collation).ok()?.into());
                }
                encode(&mut self.encoded, value.as_ref(), keys.len(), collation);
            }
            Some(start..self.encoded.len())
        };
        let encoded: Vec<_> = rows.map(encode_row).collect();
        let mut numbers: Vec<_> =
            encoded.into_iter().map(|key| self.index.get(&self.encoded[key?]).copied()).collect();
        repeats.into_iter().enumerate().for_each(|(row, earlier)| numbers[row] = numbers[earlier]);
        numbers
    }

    /// The number of the group whose key is in `encoded`.
    #[inline]
    fn find(&self) -> Option<usize> {
        self.index.get(&self.encoded[..]).copied()
    }

    /// The number of a row's group. Only the first row of a group pays for a copy of the key.
    fn find_or_begin<'a>(
        &mut self,
        group: &'a Group,
        keys: &[Evaluated<'a>],
        row: &InputRow<'a>,
    ) -> Result<usize> {
        let (cx, fields) = (row.cx, group.key_fields());
        let mut values: SmallVec<[Option<Operand<'_>>; 2]> = SmallVec::new();
        self.encoded.clear();
        for (position, key) in keys.iter().enumerate() {
            let value = row.value(fields.map_or(&group.id, |fields| &fields[position].1), key)?;
            let mut value = value.or_else(|| (keys.len() == 1).then_some(Operand::Borrowed(Value::Null)));
            if let (Some(buckets), Some(value)) = (&group.buckets, &mut value) {
                value.check_depth()?;
                *value = Operand::Borrowed(buckets.key_of(value.value(), cx.collation())?.into());
            }
            value.iter().try_for_each(|value| cx.read(&value.value()))?;
            encode(
                &mut self.encoded,
                value.as_ref().map(Operand::value).as_ref(),
                keys.len(),
                cx.collation(),
            );
            // Many fields may have the same large value.
            check_group("$group", self.encoded.len())?;
            values.push(value);
        }
        if let Some(number) = self.find() {
            return Ok(number);
        }
        let id = match fields {
            None => values.pop().flatten().map_or(Ok(Bson::Null), |value| value.keep(cx))?,
            Some(fields) => {
                let present = fields.iter().zip(values).filter_map(|((name, _), value)| Some((name, value?)));
                Bson::Document(
                    present
                        .map(|(name, value)| Ok((name.clone(), value.keep(cx)?)))
                        .collect::<Result<Document>>()?,
                )
            }
        };
        Operand::Borrowed(Value::from(&id)).check_depth()?;
        Ok(self.begin(id, cx.collation()))
    }

    /// Adds the group whose key is in `encoded`, and returns its number.
    fn begin(&mut self, id: Bson, collation: &Collation) -> usize {
        let (number, states) = (self.ids.len(), self.accumulators.len() * size_of::<AccumulatorState>());
        self.memory_bytes += 2 * self.encoded.len() + memory_bytes(&id) + states + 64;
        self.index.insert(SmallVec::from_slice(&self.encoded), number);
        self.ids.push(id);
        for (field, accumulator) in self.group.fields.iter().zip(&mut self.accumulators) {
            accumulator.push(field.accumulator.start(collation));
        }
        number
    }

    /// Merges a row of partial states from a shard.
    fn add_partial(&mut self, row: Row, cx: &EvalContext) -> Result<()> {
        let (id, partials) = self.read_partial(&row)?;
        self.encoded.clear();
        encode(&mut self.encoded, Some(&id), 1, cx.collation());
        let number = self.find().unwrap_or_else(|| self.begin(id.to_bson(), cx.collation()));
        self.memory_bytes +=
            merge(self.accumulators.iter_mut().map(|accumulator| accumulator.state(number)), partials)?;
        self.account(cx)
    }

    fn is_full(&self) -> bool {
        self.memory_bytes > limits::SORT_MEMORY_BYTES_MAX
    }

    /// Reserves the memory of the groups, or spills them.
    fn account(&mut self, cx: &EvalContext) -> Result<()> {
        if self.is_full() { self.spill(cx) } else { cx.reserve(&mut self.reserved, self.memory_bytes) }
    }

    fn end_input(&mut self, cx: &EvalContext) -> Result<()> {
        if let Some(mut sorter) = self.spilled.take() {
            self.unload(&mut sorter, cx)?;
            sorter.finish()?;
            self.spilled = Some(sorter);
        }
        self.index = HashMap::default();
        Ok(())
    }

    /// Takes out the next group in memory. After the last one, their memory is freed.
    fn take(&mut self) -> Option<GroupState> {
        let Some(id) = self.ids.get_mut(self.taken).map(std::mem::take) else {
            (self.ids, self.taken) = (Vec::new(), 0);
            self.accumulators.fill_with(GroupsAccumulator::default);
            return None;
        };
        let states = self.accumulators.iter_mut().map(|accumulator| accumulator.take(self.taken)).collect();
        self.taken += 1;
        Some(GroupState { id, states })
    }

    /// The key and the states of a partial row.
    fn read_partial<'r>(&self, row: &'r Row) -> Result<(Value<'r>, ArrayRef<'r>)> {
        match (row.as_doc().get("_id"), row.as_doc().get(STATES_FIELD)) {
            (Some(id), Some(Value::Array(partials))) if partials.len() == self.group.fields.len() => {
                Ok((id, partials))
            }
            _ => Err(invalid_partial()),
        }
    }

    /// Moves all groups to disk.
    fn spill(&mut self, cx: &EvalContext) -> Result<()> {
        if cx.spill.is_none() {
            let message = "PlanExecutor error during aggregation :: caused by :: Exceeded memory limit for $group, \
                           but didn't allow external sort. Pass allowDiskUse:true to opt in.";
            return Err(Error::new(Code::QUERY_EXCEEDED_MEMORY_LIMIT, message));
        }
        let mut sorter = self.spilled.take().unwrap_or_else(|| Sorter::new(None));
        self.unload(&mut sorter, cx)?;
        sorter.spill(cx)?;
        self.spilled = Some(sorter);
        Ok(())
    }

    /// Moves all groups to the sorter, as partial rows.
    fn unload(&mut self, sorter: &mut Sorter, cx: &EvalContext) -> Result<()> {
        self.index = HashMap::default();
        while let Some(group) = self.take() {
            let mut key = Vec::new();
            cx.collation().encode(&Value::from(&group.id), &mut key);
            sorter.add(key, group.into_partial(), cx)?;
        }
        self.memory_bytes = 0;
        cx.reserve(&mut self.reserved, 0)
    }

    /// The next group, merged from its parts if they were moved to disk.
    fn next_group(&mut self, cx: &EvalContext) -> Result<Option<GroupState>> {
        let Some(mut sorter) = self.spilled.take() else { return Ok(self.take()) };
        let first = match self.next_spilled.take() {
            Some(first) => Some(first),
            None => sorter.next_row()?,
        };
        let Some((key, row)) = first else { return Ok(None) };
        let (id, partials) = self.read_partial(&row)?;
        let mut states: Vec<_> =
            self.group.fields.iter().map(|field| field.accumulator.start(cx.collation())).collect();
        self.memory_bytes = merge(&mut states, partials)?;
        while let Some((next_key, row)) = sorter.next_row()? {
            if next_key != key {
                self.next_spilled = Some((next_key, row));
                break;
            }
            self.memory_bytes += merge(&mut states, self.read_partial(&row)?.1)?;
            check_group("$group", self.memory_bytes)?;
            cx.reserve(&mut self.reserved, self.memory_bytes)?;
        }
        self.spilled = Some(sorter);
        Ok(Some(GroupState { id: id.to_bson(), states }))
    }
}

impl GroupState {
    /// The row `{_id: key, p: [state, ...]}`.
    fn into_partial(self) -> Row {
        let (mut writer, mut names, mut is_whole) =
            (DocWriter::with_capacity(32 + 96 * self.states.len()), ElementNames::default(), true);
        writer.field("_id", &Value::from(&self.id));
        writer.nested(STATES_FIELD.as_bytes(), true, |writer| {
            is_whole = self.states.iter().all(|state| state.write_partial(writer, names.next_name()));
        });
        if let Some(written) = writer.finish().filter(|_| is_whole) {
            return Row::Raw(written);
        }

        let states = self.states.into_iter().map(AccumulatorState::into_partial).collect();
        Row::of_fields([("_id", self.id), (STATES_FIELD, Bson::Array(states))])
    }
}

/// Appends one of the values of a key. As in MongoDB, a missing value is null if it is the only one.
#[inline]
fn encode(key: &mut Vec<u8>, value: Option<&Value<'_>>, values: usize, collation: &Collation) {
    if values > 1 {
        key.push(u8::from(value.is_some()));
    }
    collation.encode(value.unwrap_or(&Value::Null), key);
}

/// Adds partial states to those of a group. Returns the growth in bytes.
fn merge<'s>(
    states: impl IntoIterator<Item = &'s mut AccumulatorState>,
    partials: ArrayRef<'_>,
) -> Result<usize> {
    partials.iter().zip(states).map(|(partial, state)| state.merge_partial(partial)).sum()
}

impl GroupStep {
    pub(super) fn new(group: Group, part: Part) -> GroupStep {
        let names: BTreeSet<&str> =
            group.fields.iter().map(|field| field.name.as_str()).chain(["_id"]).collect();
        GroupStep {
            has_repeated_names: names.len() <= group.fields.len(),
            groups: Groups::new(group),
            part,
            output: None,
        }
    }
}

impl Step for GroupStep {
    fn push(&mut self, mut batch: Batch, cx: &EvalContext) -> Result<()> {
        if self.part == Part::Router {
            cx.step(batch.len())?;
            return batch.into_rows().into_iter().try_for_each(|row| self.groups.add_partial(row, cx));
        }
        while !batch.is_empty() {
            if self.groups.ids.len() == 1 && self.groups.group.only_counts() {
                self.groups.count(batch.len());
                return cx.step(1);
            }
            let rest = batch.split_off(Batch::ROWS_MAX);
            self.groups.add_rows(&std::mem::replace(&mut batch, rest), cx)?;
        }
        Ok(())
    }

    fn end_input(&mut self, cx: &EvalContext) -> Result<()> {
        self.output = Some(Output::default());
        self.groups.end_input(cx)
    }

    fn next(&mut self, wanted: usize, cx: &EvalContext) -> Result<Option<Batch>> {
        let Some(output) = &mut self.output else { return Ok(None) };
        output.collect(wanted, cx, &mut || {
            let Some(group) = self.groups.next_group(cx)? else {
                self.groups.reserved = None;
                return Ok(None);
            };
            if self.part == Part::Shard {
                return Ok(Some(group.into_partial()));
            }
            let names = self.groups.group.fields.iter().map(|field| field.name.as_str());
            let fields = std::iter::once(("_id", group.id))
                .chain(names.zip(group.states.into_iter().map(AccumulatorState::finish)));
            Ok(Some(match self.has_repeated_names {
                true => Row::Tree(fields.map(|(name, value)| (name.to_owned(), value)).collect()),
                false => Row::of_fields(fields),
            }))
        })
    }
}
