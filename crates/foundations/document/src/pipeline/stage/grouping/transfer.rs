//! The rows in which a shard sends its groups to the router.
//!
//! A *partial* row `{_id: key, p: [state, ...]}` has one group. Spilled and large groups have this form, and all groups for a
//! router that has not asked for another. A *packed* row `{k: [column, ...], s: [[is flat, column, ...], ...]}` has thousands of
//! groups: a binary column for each value of the key, and some for the states of each field.
//!
//! Invariant: a row that is not valid causes an error, because it came over a network.

use std::ops::Range;

use base::Result;
use bson::Bson;
use smallvec::smallvec;

use super::GroupState;
use super::table::GroupTable;
use crate::batch::{Column, Row};
use crate::context::EvalContext;
use crate::expression::Operand;
use crate::pipeline::accumulator::partial::invalid_partial;
use crate::pipeline::accumulator::{AccumulatorState, PackedStates};
use crate::pipeline::stage::Group;
use crate::value::{ArrayRef, DocWriter, ElementNames, Value};

/// The field of a partial row that holds a state for each field of the group.
const STATES_FIELD: &str = "p";
const PACKED_KEYS_FIELD: &str = "k";
const PACKED_STATES_FIELD: &str = "s";

impl GroupState {
    /// The row `{_id: key, p: [state, ...]}`.
    pub(super) fn into_partial(self) -> Row {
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

/// The key and the states of a partial row.
pub(super) fn read_partial<'r>(row: &'r Row, group: &Group) -> Result<(Value<'r>, ArrayRef<'r>)> {
    match (row.as_doc().get("_id"), row.as_doc().get(STATES_FIELD)) {
        (Some(id), Some(Value::Array(partials))) if partials.len() == group.fields.len() => {
            Ok((id, partials))
        }
        _ => Err(invalid_partial()),
    }
}

fn pack(column: &Column<'_>) -> Bson {
    Bson::Binary(bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: column.pack() })
}

fn unpack<'v>(values: impl Iterator<Item = Value<'v>>) -> Option<Vec<Column<'static>>> {
    values
        .map(|value| if let Value::Binary { bytes, .. } = value { Column::unpack(bytes) } else { None })
        .collect()
}

fn unpack_states(value: Value<'_>) -> Option<PackedStates> {
    let mut parts = value.as_array()?.iter();
    let Value::Boolean(is_flat) = parts.next()? else { return None };
    Some(PackedStates { is_flat, columns: unpack(parts)? })
}

impl GroupTable {
    /// Takes out these groups, as a packed row.
    pub(super) fn pack(&mut self, groups: Range<usize>) -> Result<Row> {
        let (keys, mut states) =
            (self.ids.iter().map(|ids| pack(&ids.copy(groups.clone()))).collect(), Vec::new());
        for accumulator in &mut self.accumulators {
            let PackedStates { is_flat, columns } = accumulator.pack(groups.clone())?;
            states.push(std::iter::once(Bson::Boolean(is_flat)).chain(columns.iter().map(pack)).collect());
        }
        Ok(Row::of_fields([(PACKED_KEYS_FIELD, keys), (PACKED_STATES_FIELD, Bson::Array(states))]))
    }

    /// Merges a row of a shard.
    pub(super) fn merge(&mut self, row: &Row, cx: &EvalContext) -> Result<()> {
        let array = |name| row.as_doc().get(name)?.as_array();
        if let Some(keys) = array(PACKED_KEYS_FIELD) {
            let states = array(PACKED_STATES_FIELD)
                .and_then(|states| states.iter().map(unpack_states).collect::<Option<Vec<_>>>());
            let (keys, states) = unpack(keys.iter()).zip(states).ok_or_else(invalid_partial)?;
            return self.merge_packed(&keys, &states, cx);
        }
        let (id, partials) = read_partial(row, &self.group)?;
        let values = match self.group.key_fields() {
            Some(fields) => {
                let id = id.as_document().ok_or_else(invalid_partial)?;
                fields.iter().map(|(name, _)| id.get(name).map(Operand::Borrowed)).collect()
            }
            None => smallvec![Some(Operand::Borrowed(id))],
        };
        let group = self.number_values(values, cx)? as usize;
        self.accumulators
            .iter_mut()
            .zip(partials.iter())
            .try_for_each(|(accumulator, partial)| accumulator.merge_partial(group, partial))
    }

    fn merge_packed(&mut self, keys: &[Column<'_>], states: &[PackedStates], cx: &EvalContext) -> Result<()> {
        let rows = keys.first().map_or(0, Column::rows);
        if keys.len() != self.ids.len()
            || states.len() != self.accumulators.len()
            || keys.iter().any(|key| key.rows() != rows)
        {
            return Err(invalid_partial());
        }
        cx.step(rows)?;
        let mut groups = self.number_rows(keys, cx.collation());
        for row in groups.len()..rows {
            let values = keys
                .iter()
                .map(|key| Some(key.get(row).known()?.map(Operand::Borrowed)))
                .collect::<Option<_>>();
            groups.push(self.number_values(values.ok_or_else(invalid_partial)?, cx)?);
        }
        let mut fields = self.accumulators.iter_mut().zip(&self.group.fields).zip(states);
        fields.try_for_each(|((accumulator, field), states)| {
            accumulator.merge_packed(states, field.addend(), &groups)
        })
    }
}
