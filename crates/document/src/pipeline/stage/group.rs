//! `$group`: one row for each key, with accumulators over the rows that have it.
//!
//! Shards group their own rows: each returns a row `{_id: key, p: [state, ...]}` for each key. The router merges the
//! states of each key into one group.
//!
//! Invariants: keys that compare equal form one group (1 and 1.0), whose `_id` is the first of them. Groups are
//! returned in the order in which their keys first appeared, or by their keys if they did not fit into memory.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use base::{Code, Error, Reservation, Result, limits};
use bson::{Bson, Document};
use smallvec::SmallVec;

use super::bucket::Buckets;
use super::sorter::Sorter;
use super::{Part, Stage, Step};
use crate::collation::Collation;
use crate::context::{EvalContext, Variables};
use crate::expression::{Expression, Operand};
use crate::memory::memory_bytes;
use crate::number::arithmetic::Numeric;
use crate::pipeline::accumulator::partial::invalid_partial;
use crate::pipeline::accumulator::{Accumulator, AccumulatorState};
use crate::pipeline::row::Row;
use crate::pipeline::runner::{Emit, Flow};
use crate::value::{DocRef, Value};

/// A parsed `$group`.
#[derive(Clone, Debug)]
pub struct Group {
    /// The group key.
    pub id: Expression,
    /// The ranges that replace the values of `id`, for `$bucket`.
    pub buckets: Option<Arc<Buckets>>,
    /// The other fields, in order.
    pub fields: Vec<GroupField>,
}

/// One computed field of a `$group`.
#[derive(Clone, Debug)]
pub struct GroupField {
    /// Its name.
    pub name: String,
    /// The accumulator that combines the values.
    pub accumulator: Accumulator,
    /// The value that it gets from each row.
    pub argument: Expression,
}

pub(super) fn parse(argument: &Value<'_>, vars: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let document = argument
        .as_document()
        .ok_or_else(|| Error::new(Code(15947), "a group's fields must be specified in an object"))?;
    let (mut id, mut fields) = (None, Vec::new());
    for (name, value) in document.iter() {
        if name == "_id" {
            if id.is_some() {
                return Err(Error::new(Code(15948), "a group's _id may only be specified once"));
            }
            id = Some(parse_id(&value, vars)?);
        } else {
            fields.push(parse_field(name, &value, vars)?);
        }
    }
    let id = id.ok_or_else(|| Error::new(Code(15955), "a group specification must include an _id"))?;
    out.push(Stage::Group(Group { id, buckets: None, fields }));
    Ok(())
}

/// Parses the expression that documents are grouped by.
fn parse_id(value: &Value<'_>, vars: &Variables) -> Result<Expression> {
    let is_operator =
        |document: DocRef<'_>| document.iter().next().is_some_and(|(name, _)| name.starts_with('$'));
    let is_flag = |value: &Value<'_>| matches!(value, Value::Boolean(_)) || Numeric::of(value).is_some();
    if let Value::Document(document) = *value
        && !is_operator(document)
        && document.iter().any(|(_, value)| is_flag(&value))
    {
        let message = "$group does not support inclusion-style expressions: use {$literal: …} for a constant";
        return Err(Error::new(Code(17390), message));
    }
    let id = Expression::parse(value, vars)?;
    // The only field of a constant key is null if it is missing, as it is in other keys.
    let is_empty = id.as_constant().and_then(Bson::as_document).is_some_and(Document::is_empty);
    let single = value.as_document().filter(|key| is_empty && !is_operator(*key) && key.iter().count() == 1);
    Ok(match single.and_then(|key| key.iter().next()) {
        Some((name, _)) => Expression::constant(bson::bson!({ name: null })),
        None => id,
    })
}

/// Parses one computed field.
pub(super) fn parse_field(name: &str, value: &Value<'_>, vars: &Variables) -> Result<GroupField> {
    let refuse = |code, message: String| Err(Error::new(Code(code), message));
    if name.contains('.') {
        return refuse(40235, format!("The field name '{name}' cannot contain '.'"));
    }
    if name.starts_with('$') {
        return refuse(40236, format!("The field name '{name}' cannot be an operator name"));
    }
    let Some(document) = value.as_document() else {
        return refuse(40234, format!("The field '{name}' must be an accumulator object"));
    };
    let mut parts = document.iter();
    let Some((operator, argument)) = parts.next() else {
        return refuse(40234, format!("The field '{name}' must be an accumulator object"));
    };
    if parts.next().is_some() {
        return refuse(40238, format!("The field '{name}' must specify one accumulator"));
    }
    if !operator.starts_with('$') {
        return refuse(40234, format!("The field '{name}' must be an accumulator object"));
    }
    let (accumulator, argument) = Accumulator::parse(operator, &argument, vars)?;
    Ok(GroupField { name: name.to_owned(), accumulator, argument })
}

impl GroupField {
    /// Adds a document to the state of its group. Returns the growth in bytes.
    #[inline]
    fn add(
        &self,
        state: &mut AccumulatorState,
        document: DocRef<'_>,
        group: &Bson,
        cx: &EvalContext,
    ) -> Result<usize> {
        let value = self.argument.borrow(document, cx).map_err(group_error)?;
        if state.add_borrowed(value.as_ref().map(Operand::value).as_ref()) {
            return Ok(0);
        }
        let value = value.map(|value| value.check_depth().and_then(|()| value.keep(cx))).transpose()?;
        state.add(self.accumulator.input(value, document, group, cx).map_err(group_error)?)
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

struct GroupState {
    id: Bson,
    states: Vec<AccumulatorState>,
}

/// The field of a partial row that holds a state for each field of the group.
const STATES_FIELD: &str = "p";

pub(super) struct GroupStep {
    group: Arc<Group>,
    /// Whether two fields have one name. The last of them counts.
    has_repeated_names: bool,
    part: Part,
    /// Maps the encoding of a key to its position in `groups`. Never iterated, because its order is random.
    index: HashMap<SmallVec<[u8; 24]>, usize>,
    groups: Vec<GroupState>,
    memory_bytes: usize,
    /// The memory of the groups in the node's budget.
    reserved: Option<Reservation>,
    finished: std::vec::IntoIter<GroupState>,
    /// Partial rows of groups that exceeded the memory limit, by the encoding of their keys.
    spilled: Option<Sorter>,
    /// The partial row after the last group that was merged from `spilled`.
    next_spilled: Option<(Vec<u8>, Row)>,
    encoded: Vec<u8>,
    /// The encoding of the last row's key and its position, because rows often follow others of their group.
    last: (Vec<u8>, usize),
}

impl GroupStep {
    pub(super) fn new(group: Group, part: Part) -> GroupStep {
        let names: BTreeSet<&str> =
            group.fields.iter().map(|field| field.name.as_str()).chain(["_id"]).collect();
        GroupStep {
            has_repeated_names: names.len() <= group.fields.len(),
            group: Arc::new(group),
            part,
            index: HashMap::new(),
            groups: Vec::new(),
            memory_bytes: 0,
            reserved: None,
            finished: Vec::new().into_iter(),
            spilled: None,
            next_spilled: None,
            encoded: Vec::new(),
            last: (Vec::new(), usize::MAX),
        }
    }

    fn new_states(&self, collation: &Collation) -> Vec<AccumulatorState> {
        self.group.fields.iter().map(|field| field.accumulator.start(collation)).collect()
    }

    /// The position of the group whose key is in `encoded`.
    #[inline]
    fn find(&mut self) -> Option<usize> {
        if self.last.0 != self.encoded || self.last.1 >= self.groups.len() {
            self.last.1 = *self.index.get(&self.encoded[..])?;
            std::mem::swap(&mut self.last.0, &mut self.encoded);
        }
        Some(self.last.1)
    }

    /// Adds the group whose key is in `encoded`, and returns its position.
    fn begin_group(&mut self, id: Bson, collation: &Collation) -> usize {
        let (position, states) = (self.groups.len(), self.new_states(collation));
        self.memory_bytes +=
            2 * self.encoded.len() + memory_bytes(&id) + states.len() * size_of::<AccumulatorState>() + 64;
        self.index.insert(SmallVec::from_slice(&self.encoded), position);
        self.groups.push(GroupState { id, states });
        position
    }

    fn position_of(&mut self, id: Bson, collation: &Collation) -> usize {
        self.encoded.clear();
        collation.encode(&Value::from(&id), &mut self.encoded);
        self.find().unwrap_or_else(|| self.begin_group(id, collation))
    }

    /// The position of a document's group. Only the first document of a group pays for a copy of the key.
    fn position_for(&mut self, group: &Group, document: DocRef<'_>, cx: &EvalContext) -> Result<usize> {
        if let Some(buckets) = &group.buckets {
            let value = group.id.evaluate(document, cx)?.unwrap_or(Bson::Null);
            return Ok(self.position_of(buckets.key_of(&value, cx.collation())?, cx.collation()));
        }
        let encode = |value: &Operand<'_>, out: &mut Vec<u8>| {
            let value = value.value();
            cx.read(&value).map(|()| cx.collation().encode(&value, out))
        };
        self.encoded.clear();
        let id = match group.id.as_object() {
            None => {
                let value = group.id.borrow(document, cx)?.unwrap_or(Operand::Borrowed(Value::Null));
                encode(&value, &mut self.encoded)?;
                match self.find() {
                    Some(position) => return Ok(position),
                    None => value.keep(cx)?,
                }
            }
            Some(fields) => {
                let mut values: SmallVec<[(&String, Operand<'_>); 4]> = SmallVec::new();
                for (name, field) in fields {
                    let mut value = field.borrow(document, cx)?;
                    // As in MongoDB, a key with one field is grouped like the value of this field.
                    if fields.len() == 1 {
                        value.get_or_insert(Operand::Borrowed(Value::Null));
                    }
                    self.encoded.push(u8::from(value.is_some()));
                    if let Some(value) = value {
                        encode(&value, &mut self.encoded)?;
                        values.push((name, value));
                    }
                    // Many fields may have the same large value.
                    check_group("$group", self.encoded.len())?;
                }
                if let Some(position) = self.find() {
                    return Ok(position);
                }
                let kept = values.into_iter().map(|(name, value)| Ok((name.clone(), value.keep(cx)?)));
                Bson::Document(kept.collect::<Result<Document>>()?)
            }
        };
        Operand::Borrowed(Value::from(&id)).check_depth()?;
        Ok(self.begin_group(id, cx.collation()))
    }

    fn take_row(&mut self, row: &Row, cx: &EvalContext) -> Result<()> {
        let (group, document) = (Arc::clone(&self.group), row.as_doc());
        let position = self.position_for(&group, document, cx)?;
        if let Some(GroupState { id, states }) = self.groups.get_mut(position) {
            for (field, state) in group.fields.iter().zip(states).filter(|(_, state)| state.needs_input()) {
                self.memory_bytes += field.add(state, document, id, cx)?;
            }
        }
        Ok(())
    }

    /// Merges a row of partial states from a shard.
    fn take_states(&mut self, row: Row, cx: &EvalContext) -> Result<()> {
        let (id, partials) = self.read_partial(row)?;
        let position = self.position_of(id, cx.collation());
        if let Some(state) = self.groups.get_mut(position) {
            self.memory_bytes += merge(&mut state.states, partials)?;
        }
        Ok(())
    }

    /// The key and the states of a partial row.
    fn read_partial(&self, row: Row) -> Result<(Bson, Vec<Bson>)> {
        let field = |name: &str| row.as_doc().get(name).map(|value| value.to_bson());
        match (field("_id"), field(STATES_FIELD)) {
            (Some(id), Some(Bson::Array(partials))) if partials.len() == self.group.fields.len() => {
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
        (self.index, self.last.1) = (HashMap::new(), usize::MAX);
        for group in std::mem::take(&mut self.groups) {
            let mut key = Vec::new();
            cx.collation().encode(&Value::from(&group.id), &mut key);
            sorter.add(key, group.into_partial(), cx)?;
        }
        self.memory_bytes = 0;
        cx.reserve(&mut self.reserved, 0)
    }

    /// The next group, merged from its parts if they were moved to disk.
    fn next_group(&mut self, cx: &EvalContext) -> Result<Option<GroupState>> {
        let Some(mut sorter) = self.spilled.take() else { return Ok(self.finished.next()) };
        let first = match self.next_spilled.take() {
            Some(first) => Some(first),
            None => sorter.next_row()?,
        };
        let Some((key, row)) = first else { return Ok(None) };
        let (id, partials) = self.read_partial(row)?;
        let mut states = self.new_states(cx.collation());
        self.memory_bytes = merge(&mut states, partials)?;
        while let Some((next_key, row)) = sorter.next_row()? {
            if next_key != key {
                self.next_spilled = Some((next_key, row));
                break;
            }
            self.memory_bytes += merge(&mut states, self.read_partial(row)?.1)?;
            check_group("$group", self.memory_bytes)?;
            cx.reserve(&mut self.reserved, self.memory_bytes)?;
        }
        self.spilled = Some(sorter);
        Ok(Some(GroupState { id, states }))
    }
}

impl GroupState {
    /// The row `{_id: key, p: [state, ...]}`.
    fn into_partial(self) -> Row {
        let states = self.states.into_iter().map(AccumulatorState::into_partial).collect();
        Row::of_fields([("_id", self.id), (STATES_FIELD, Bson::Array(states))])
    }
}

/// Fails if a single group of a stage exceeds the memory limit.
pub(super) fn check_group(stage: &str, bytes: usize) -> Result<()> {
    let limit = limits::SORT_MEMORY_BYTES_MAX;
    if bytes <= limit {
        return Ok(());
    }
    let message = format!(
        "PlanExecutor error during aggregation :: caused by :: A group of {stage} used too much memory and spilling to \
         disk cannot reduce memory consumption any further. Memory limit: {limit} bytes"
    );
    Err(Error::new(Code::EXCEEDED_MEMORY_LIMIT, message))
}

/// Adds partial states to those of a group. Returns the growth in bytes.
fn merge(states: &mut [AccumulatorState], partials: Vec<Bson>) -> Result<usize> {
    let mut grown = 0;
    for (partial, state) in partials.into_iter().zip(states) {
        grown += state.merge_partial(partial)?;
    }
    Ok(grown)
}

impl Step for GroupStep {
    fn push(&mut self, row: Row, cx: &EvalContext, _: Emit<'_>) -> Result<Flow> {
        match self.part {
            Part::Whole | Part::Shard => self.take_row(&row, cx)?,
            Part::Router => self.take_states(row, cx)?,
        }
        if self.memory_bytes > limits::SORT_MEMORY_BYTES_MAX {
            self.spill(cx)?;
        }
        cx.reserve(&mut self.reserved, self.memory_bytes)?;
        Ok(Flow::More)
    }

    fn repeat_last(&mut self, times: u64) -> bool {
        let addend = |field: &GroupField| match (&field.accumulator, field.argument.as_constant()) {
            (Accumulator::Sum, Some(Bson::Int32(number))) => Some(*number),
            _ => None,
        };
        let addends = self.group.fields.iter().map(addend).collect::<Option<Vec<i32>>>();
        let is_one_group = self.part != Part::Router && self.group.id.as_constant().is_some();
        let (Some(addends), [group], true) = (addends, &mut self.groups[..], is_one_group) else {
            return false;
        };
        for (state, number) in group.states.iter_mut().zip(addends) {
            if let AccumulatorState::Sum(sum) = state {
                sum.add_times(number, times);
            }
        }
        true
    }

    fn end_input(&mut self, cx: &EvalContext) -> Result<()> {
        if let Some(mut sorter) = self.spilled.take() {
            self.unload(&mut sorter, cx)?;
            sorter.finish()?;
            self.spilled = Some(sorter);
        }
        self.index = HashMap::new();
        self.finished = std::mem::take(&mut self.groups).into_iter();
        Ok(())
    }

    fn next_held(&mut self, cx: &EvalContext) -> Result<Option<Row>> {
        let Some(group) = self.next_group(cx)? else {
            self.reserved = None;
            return Ok(None);
        };
        if self.part == Part::Shard {
            return Ok(Some(group.into_partial()));
        }
        let names = self.group.fields.iter().map(|field| field.name.as_str());
        let fields = std::iter::once(("_id", group.id))
            .chain(names.zip(group.states.into_iter().map(AccumulatorState::finish)));
        Ok(Some(match self.has_repeated_names {
            true => Row::Tree(fields.map(|(name, value)| (name.to_owned(), value)).collect()),
            false => Row::of_fields(fields),
        }))
    }
}
