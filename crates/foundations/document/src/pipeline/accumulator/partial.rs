//! States of accumulators as values: shards send them, and the router merges them.
//!
//! The `$group` stage uses this on both sides.
//!
//! Invariants: merging the states of several sets of rows in order gives the state of all rows in that order, with the
//! same types and digits. A value that is not a valid state causes an error, because it came over a network.

use base::{Code, Error, Result};
use bson::spec::BinarySubtype;
use bson::{Binary, Bson};

use super::{AccumulatorState, insert};
use crate::kept_value::KeptValue;
use crate::number::summation::Summation;
use crate::number::variance::Variance;
use crate::value::{ArrayRef, DocWriter, Value};

impl AccumulatorState {
    /// The state as a value for `merge_partial`.
    pub(crate) fn into_partial(self) -> Bson {
        match self {
            AccumulatorState::Set { values, .. }
            | AccumulatorState::ConcatArrays(values)
            | AccumulatorState::Push(values) => Bson::Array(values),
            AccumulatorState::Avg { sum, count } => {
                Bson::Array(vec![sum.to_bson(), Bson::Int64(count.cast_signed())])
            }
            AccumulatorState::Count(count) => Bson::Int64(count),
            AccumulatorState::Documents(documents) => documents.decode().into_partial(),
            // Wrap the value, because a null differs from no value.
            AccumulatorState::Extreme { best, .. } => {
                Bson::Array(best.into_iter().map(KeptValue::into_bson).collect())
            }
            AccumulatorState::First(value) | AccumulatorState::Last(value) => {
                Bson::Array(value.into_iter().collect())
            }
            AccumulatorState::MergeObjects(merged) => Bson::Document(merged),
            AccumulatorState::Percentile { digest, .. } => digest.into_partial(),
            AccumulatorState::Positions { limit, values, .. } => Bson::Array(
                std::iter::once(limit_to_bson(limit))
                    .chain(values.into_iter().map(KeptValue::into_bson))
                    .collect(),
            ),
            AccumulatorState::Ranking { ranking, .. } => {
                let (limit, entries) = ranking.into_entries();
                let entries = entries.flat_map(|(key, value)| [key_to_bson(key), value]);
                Bson::Array(std::iter::once(limit_to_bson(limit)).chain(entries).collect())
            }
            AccumulatorState::Script(entries) => Bson::Array(entries.into_items()),
            AccumulatorState::StdDev(variance) => variance.to_partial(),
            AccumulatorState::Sum(sum) => sum.to_bson(),
        }
    }

    /// Writes what `into_partial` returns, for the most common states. Returns false for others.
    pub(crate) fn write_partial(&self, writer: &mut DocWriter, name: &[u8]) -> bool {
        let write_sum = |writer: &mut DocWriter, name: &[u8], sum: &Summation| {
            sum.with_parts(|parts| writer.array(name, parts.into_iter()))
        };
        match self {
            AccumulatorState::Sum(sum) => write_sum(writer, name, sum),
            AccumulatorState::Avg { sum, count } => writer.nested(name, true, |writer| {
                write_sum(writer, b"0", sum);
                writer.field("1", &Value::Int64(count.cast_signed()));
            }),
            AccumulatorState::Extreme { best, .. } => writer.array(name, best.iter().map(KeptValue::value)),
            AccumulatorState::Positions { limit, values, .. } => {
                let limit = limit_to_bson(*limit);
                writer.array(
                    name,
                    std::iter::once(Value::from(&limit)).chain(values.iter().map(KeptValue::value)),
                );
            }
            AccumulatorState::Ranking { ranking, .. } => {
                let (limit, entries) = ranking.entries();
                let limit = limit_to_bson(limit);
                let entries =
                    entries.flat_map(|(bytes, kept)| [Value::Binary { subtype: 0, bytes }, kept.value()]);
                writer.array(name, std::iter::once(Value::from(&limit)).chain(entries));
            }
            AccumulatorState::First(value) | AccumulatorState::Last(value) => {
                writer.array(name, value.iter().map(Value::from))
            }
            AccumulatorState::Documents(documents) => writer.value(name, &Value::Array(documents.array())),
            _ => return false,
        }
        true
    }

    /// Merges the state of later rows into this one. Returns the growth in bytes. Fails with `InternalError` (1) when
    /// the value is not a state of the same accumulator.
    pub(crate) fn merge_partial(&mut self, partial: Value<'_>) -> Result<usize> {
        match (self, partial) {
            (AccumulatorState::Count(count), Value::Int64(more)) => *count = count.saturating_add(more),
            (AccumulatorState::Sum(sum), partial) => sum.merge(&summation(&partial)?),
            (AccumulatorState::Avg { sum, count }, Value::Array(parts)) => {
                let mut parts = parts.iter();
                let (Some(partial), Some(Value::Int64(more)), None) =
                    (parts.next(), parts.next(), parts.next())
                else {
                    return Err(invalid_partial());
                };
                sum.merge(&summation(&partial)?);
                *count = count.saturating_add(more.cast_unsigned());
            }
            (state, Value::Array(values)) if state.keeps_all() => {
                return values.iter().map(|value| state.add_copy(&value)).sum();
            }
            (
                state @ (AccumulatorState::Extreme { .. }
                | AccumulatorState::Documents(_)
                | AccumulatorState::First(_)
                | AccumulatorState::Last(_)),
                Value::Array(values),
            ) => {
                let mut values = values.iter();
                let (value, None) = (values.next(), values.next()) else { return Err(invalid_partial()) };
                return value.map_or(Ok(0), |value| state.add_copy(&value));
            }
            (
                state @ (AccumulatorState::Positions { .. } | AccumulatorState::Ranking { .. }),
                Value::Array(parts),
            ) => return merge_counted(state, parts),
            (state, partial) => return state.merge_owned(partial.to_bson()),
        }
        Ok(0)
    }

    /// The same for the states that need a copy.
    fn merge_owned(&mut self, partial: Bson) -> Result<usize> {
        match (self, partial) {
            (AccumulatorState::StdDev(variance), partial) => {
                variance.merge(&Variance::from_partial(&partial).ok_or_else(invalid_partial)?)
            }
            (AccumulatorState::Set { keys, values, collation, .. }, Bson::Array(more)) => {
                return Ok(more.into_iter().map(|value| insert(keys, values, value, collation)).sum());
            }
            (state @ AccumulatorState::ConcatArrays(_), partial @ Bson::Array(_)) => {
                return state.add(Some(partial));
            }
            (AccumulatorState::Percentile { digest, .. }, partial) => {
                return digest.merge_partial(&partial).ok_or_else(invalid_partial);
            }
            (state @ AccumulatorState::MergeObjects(_), partial @ Bson::Document(_)) => {
                return state.add(Some(partial));
            }
            (AccumulatorState::Script(entries), Bson::Array(items)) => return Ok(entries.append(items)),
            _ => return Err(invalid_partial()),
        }
        Ok(0)
    }
}

/// Merges `[limit, value, ..]`, or `[limit, key, value, ..]` for a ranking.
fn merge_counted(state: &mut AccumulatorState, parts: ArrayRef<'_>) -> Result<usize> {
    let mut parts = parts.iter();
    let Some(Value::Int64(limit @ 1..)) = parts.next() else { return Err(invalid_partial()) };
    let limit = usize::try_from(limit).map_err(|_| invalid_partial())?;
    let is_ranking = matches!(state, AccumulatorState::Ranking { .. });
    let mut grown = 0;
    while let Some(part) = parts.next() {
        let (key, value) = match part {
            Value::Binary { bytes, .. } if is_ranking => {
                (bytes.to_vec(), parts.next().ok_or_else(invalid_partial)?)
            }
            _ if is_ranking => return Err(invalid_partial()),
            value => (Vec::new(), value),
        };
        grown += state.select(limit, key, KeptValue::of(&value));
    }
    Ok(grown)
}

fn limit_to_bson(limit: usize) -> Bson {
    Bson::Int64(i64::try_from(limit).unwrap_or(i64::MAX))
}

fn key_to_bson(bytes: Vec<u8>) -> Bson {
    Bson::Binary(Binary { subtype: BinarySubtype::Generic, bytes })
}

fn summation(partial: &Value<'_>) -> Result<Summation> {
    Summation::from_value(partial).ok_or_else(invalid_partial)
}

/// The error for a row that is not a valid state of a shard.
pub(crate) fn invalid_partial() -> Error {
    Error::new(Code::INTERNAL_ERROR, "A shard's part of a $group or a $sample does not decode")
}
