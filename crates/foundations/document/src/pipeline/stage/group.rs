//! `$group`: one row for each key, with accumulators over the rows that have it.
//!
//! This file parses it, and `grouping` runs it.

use std::sync::Arc;

use base::{Code, Error, Result, limits};
use bson::{Bson, Document};

use super::Stage;
use super::bucket::Buckets;
use crate::codes;
use crate::context::Variables;
use crate::expression::Expression;
use crate::number::arithmetic::Numeric;
use crate::pipeline::accumulator::Accumulator;
use crate::value::{DocRef, Value};

const GROUP_NOT_OBJECT: Code = Code(15_947);
const GROUP_MISSING_ID: Code = Code(15_955);
const GROUP_ID_IS_INCLUSION: Code = Code(17_390);
const FIELD_NOT_ACCUMULATOR: Code = Code(40_234);
const GROUP_FIELD_HAS_DOT: Code = Code(40_235);
const GROUP_FIELD_IS_OPERATOR: Code = Code(40_236);
const SEVERAL_ACCUMULATORS: Code = Code(40_238);

/// A parsed `$group`.
#[derive(Clone, Debug)]
pub struct Group {
    /// The group key.
    pub id: Expression,
    /// The ranges that replace the values of `id`, for `$bucket`.
    pub buckets: Option<Arc<Buckets>>,
    /// The other fields, in order.
    pub fields: Vec<GroupField>,
    /// Whether a shard may send many groups in one row.
    pub packs_states: bool,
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
        .ok_or_else(|| Error::new(GROUP_NOT_OBJECT, "a group's fields must be specified in an object"))?;
    let (mut id, mut fields) = (None, Vec::new());
    for (name, value) in document.iter() {
        if name == "_id" {
            if id.is_some() {
                return Err(Error::new(
                    codes::GROUP_DUPLICATE_ID,
                    "a group's _id may only be specified once",
                ));
            }
            id = Some(parse_id(&value, vars)?);
        } else {
            fields.push(parse_field(name, &value, vars)?);
        }
    }
    let id = id.ok_or_else(|| Error::new(GROUP_MISSING_ID, "a group specification must include an _id"))?;
    out.push(Stage::Group(Group { id, buckets: None, fields, packs_states: false }));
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
        return Err(Error::new(GROUP_ID_IS_INCLUSION, message));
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
    let refuse = |code, message: String| Err(Error::new(code, message));
    if name.contains('.') {
        return refuse(GROUP_FIELD_HAS_DOT, format!("The field name '{name}' cannot contain '.'"));
    }
    if name.starts_with('$') {
        return refuse(
            GROUP_FIELD_IS_OPERATOR,
            format!("The field name '{name}' cannot be an operator name"),
        );
    }
    let Some(document) = value.as_document() else {
        return refuse(FIELD_NOT_ACCUMULATOR, format!("The field '{name}' must be an accumulator object"));
    };
    let mut parts = document.iter();
    let Some((operator, argument)) = parts.next() else {
        return refuse(FIELD_NOT_ACCUMULATOR, format!("The field '{name}' must be an accumulator object"));
    };
    if parts.next().is_some() {
        return refuse(SEVERAL_ACCUMULATORS, format!("The field '{name}' must specify one accumulator"));
    }
    if !operator.starts_with('$') {
        return refuse(FIELD_NOT_ACCUMULATOR, format!("The field '{name}' must be an accumulator object"));
    }
    let (accumulator, argument) = Accumulator::parse(operator, &argument, vars)?;
    Ok(GroupField { name: name.to_owned(), accumulator, argument })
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
