//! Runs a `$group`: hash aggregation of batches. `table` has the groups in memory, and this file moves them to disk and returns them.
//!
//! Shards group their own rows, and the router merges the states of each key into one group (`transfer`).
//!
//! Invariants: keys that compare equal form one group (1 and 1.0), whose `_id` is the first of them. Groups are
//! returned in the order in which their keys first appeared, or by their keys if they did not fit into memory.

mod table;
mod transfer;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Code, Error, Reservation, Result};
use bson::Bson;

use self::table::GroupTable;
use self::transfer::read_partial;
use super::group::{Group, GroupField, check_group};
use super::sorter::Sorter;
use super::step::Output;
use super::{Part, Step};
use crate::batch::{Batch, Flow, Row};
use crate::context::EvalContext;
use crate::expression::{Expression, Operand};
use crate::pipeline::accumulator::{Accumulator, AccumulatorState, Settle};
use crate::value::{ArrayRef, DocWriter, Value};

/// A stage with more expressions takes its rows in smaller batches, so that their columns stay small.
const EXPRESSIONS_MAX: usize = 64;

pub(super) struct GroupStep {
    groups: Groups,
    part: Part,
    /// Whether two fields have one name. The last of them counts.
    has_repeated_names: bool,
    /// The rows that are added at once.
    rows_max: usize,
    /// `None` until the input has ended.
    output: Option<Output>,
}

/// All groups: those in memory, and those on disk.
struct Groups {
    group: Arc<Group>,
    table: Option<GroupTable>,
    /// How the states of scripts leave the stage.
    last_settle: Settle,
    /// The memory of the groups in the node's budget.
    reserved: Option<Reservation>,
    /// Partial rows of groups that did not fit into memory, by the encoding of their keys.
    spilled: Option<Sorter>,
    /// The partial row after the last group that was merged from `spilled`.
    next_spilled: Option<(Vec<u8>, Row)>,
}

/// A group that was taken out.
struct GroupState {
    id: Bson,
    states: Vec<AccumulatorState>,
}

impl GroupField {
    /// The number that each row adds, as in `{$sum: 1}`.
    fn addend(&self) -> Option<i32> {
        match self.accumulator {
            Accumulator::Count => Some(1),
            Accumulator::Sum => self.argument.as_constant()?.as_i32(),
            _ => None,
        }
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

    fn key_expressions(&self) -> Vec<&Expression> {
        self.key_fields()
            .map_or_else(|| vec![&self.id], |fields| fields.iter().map(|(_, field)| field).collect())
    }
}

impl Groups {
    /// Changes the groups in memory. Then it reserves their memory, or spills them.
    fn change<T>(
        &mut self,
        cx: &EvalContext,
        change: impl FnOnce(&mut GroupTable, table::Account<'_>) -> Result<T>,
    ) -> Result<T> {
        let table =
            self.table.get_or_insert_with(|| GroupTable::new(Arc::clone(&self.group), cx.collation()));
        let mut account = |bytes| cx.reserve_spillable(&mut self.reserved, bytes).map(|fits| !fits);
        let result = change(table, &mut account)?;
        table.settle(Settle::IfLarge, cx)?;
        if account(table.memory_bytes())? {
            self.spill(cx)?;
        }
        Ok(result)
    }

    fn end_input(&mut self, cx: &EvalContext) -> Result<Flow> {
        let Some(mut sorter) = self.spilled.take() else {
            if let Some(table) = &mut self.table {
                let before = table.memory_bytes();
                table.settle(self.last_settle, cx)?;
                if table.memory_bytes() > before {
                    cx.reserve(&mut self.reserved, table.memory_bytes())?;
                }
            }
            return Ok(Flow::Done);
        };
        self.unload(&mut sorter, cx)?;
        self.spilled.insert(sorter).finish(cx)
    }

    /// Takes out the next group in memory. After the last one, their memory is freed.
    fn take(&mut self, cx: &EvalContext) -> Result<Option<GroupState>> {
        let group = self.table.as_mut().map_or(Ok(None), |table| table.take(cx))?;
        if group.is_none() {
            self.table = None;
        }
        Ok(group)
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
        self.table.iter_mut().try_for_each(|table| table.settle(Settle::Partly, cx))?;
        while let Some(group) = self.take(cx)? {
            let mut key = Vec::new();
            cx.collation().encode(&Value::from(&group.id), &mut key);
            sorter.add(key, group.into_partial(), cx)?;
        }
        cx.reserve(&mut self.reserved, 0)
    }

    /// The next group, merged from its parts if they were moved to disk.
    fn next_group(&mut self, cx: &EvalContext) -> Result<Option<GroupState>> {
        let Some(mut sorter) = self.spilled.take() else { return self.take(cx) };
        let first = match self.next_spilled.take() {
            Some(first) => Some(first),
            None => sorter.next_row()?,
        };
        let Some((key, row)) = first else { return Ok(None) };
        let (id, partials) = read_partial(&row, &self.group)?;
        let mut states: Vec<_> =
            self.group.fields.iter().map(|field| field.accumulator.start(cx.collation())).collect();
        let mut bytes = merge(&mut states, partials)?;
        while let Some((next_key, row)) = sorter.next_row()? {
            if next_key != key {
                self.next_spilled = Some((next_key, row));
                break;
            }
            bytes += merge(&mut states, read_partial(&row, &self.group)?.1)?;
            bytes = AccumulatorState::settle_fields(&mut states, bytes, Settle::IfLarge, cx)?;
            check_group("$group", bytes)?;
            cx.reserve(&mut self.reserved, bytes)?;
        }
        self.spilled = Some(sorter);
        AccumulatorState::settle_fields(&mut states, bytes, self.last_settle, cx)?;
        Ok(Some(GroupState { id: cx.copy(&id)?, states }))
    }
}

/// Adds partial states to those of a group. Returns the growth in bytes.
fn merge(states: &mut [AccumulatorState], partials: ArrayRef<'_>) -> Result<usize> {
    partials.iter().zip(states).map(|(partial, state)| state.merge_partial(partial)).sum()
}

impl GroupStep {
    pub(super) fn new(group: Group, part: Part) -> GroupStep {
        let names: BTreeSet<&str> =
            group.fields.iter().map(|field| field.name.as_str()).chain(["_id"]).collect();
        let expressions = group.key_expressions().len() + group.fields.len();
        GroupStep {
            has_repeated_names: names.len() <= group.fields.len(),
            // The keys of the rows after a spill are evaluated again, which must not change them.
            rows_max: if group.id.is_random() {
                1
            } else {
                Batch::COLUMNAR_ROWS_MAX.div_ceil(expressions.div_ceil(EXPRESSIONS_MAX))
            },
            groups: Groups {
                group: Arc::new(group),
                last_settle: if part == Part::Shard { Settle::Partly } else { Settle::Finally },
                table: None,
                reserved: None,
                spilled: None,
                next_spilled: None,
            },
            part,
            output: None,
        }
    }
}

impl Step for GroupStep {
    fn push(&mut self, mut batch: Batch, cx: &EvalContext) -> Result<()> {
        if self.part == Part::Router {
            cx.step(batch.len())?;
            return batch
                .into_rows()
                .iter()
                .try_for_each(|row| self.groups.change(cx, |table, _| table.merge(row, cx)));
        }
        let only_counts = self.groups.group.only_counts();
        while !batch.is_empty() {
            if let Some(table) = self.groups.table.as_mut().filter(|_| only_counts) {
                table.accumulators.iter_mut().for_each(|accumulator| accumulator.count(0, batch.len()));
                return cx.step(1);
            }
            let mut rows = batch.take_first(if only_counts { 1 } else { self.rows_max });
            while !rows.is_empty() {
                let added = self.groups.change(cx, |table, account| table.add_rows(&rows, cx, account))?;
                rows = rows.split_off(added);
            }
        }
        Ok(())
    }

    fn end_input(&mut self, cx: &EvalContext) -> Result<Flow> {
        let flow = self.groups.end_input(cx)?;
        self.output = (flow == Flow::Done).then(Output::default);
        Ok(flow)
    }

    fn next(&mut self, wanted: usize, cx: &EvalContext) -> Result<Option<Batch>> {
        let Some(output) = &mut self.output else { return Ok(None) };
        let has_chunks =
            if self.part == Part::Shard { self.groups.group.packs_states } else { !self.has_repeated_names };
        if let Some(table) = self.groups.table.as_mut().filter(|_| has_chunks)
            && let Some(chunk) = table.take_chunk()
        {
            cx.step(chunk.len())?;
            return Ok(Some(if self.part == Part::Shard {
                Batch::from(vec![table.pack(chunk)?])
            } else {
                table.finish(chunk)?
            }));
        }
        output.collect(wanted, cx, &mut || {
            let Some(mut group) = self.groups.next_group(cx)? else {
                self.groups.reserved = None;
                return Ok(None);
            };
            if self.part == Part::Shard {
                return Ok(Some(group.into_partial()));
            }
            let names = self.groups.group.fields.iter().map(|field| field.name.as_str());
            let fields: Vec<_> = std::iter::once(("_id", Operand::Owned(group.id)))
                .chain(names.zip(group.states.iter_mut().map(AccumulatorState::take_result)))
                .collect();
            let written = DocWriter::of(fields.iter().map(|(name, value)| (*name, value.value())));
            Ok(Some(match written.filter(|_| !self.has_repeated_names) {
                Some(written) => Row::Raw(written),
                None => Row::Tree(
                    fields.into_iter().map(|(name, value)| (name.to_owned(), value.into_bson())).collect(),
                ),
            }))
        })
    }
}
