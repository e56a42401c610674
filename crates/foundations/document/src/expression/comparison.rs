//! `$eq`, `$ne`, `$gt`, `$gte`, `$lt`, `$lte`, `$cmp`: BSON order across types, with a missing value between MinKey and all
//! others.

use std::cmp::Ordering;

use base::Result;

use super::{Call, Operand, Outcome, value};
use crate::collation::Collation;
use crate::value::Value;

pub(crate) fn cmp<'a>(call: &Call<'a>) -> Outcome<'a> {
    value(compare_arguments(call)? as i32)
}

pub(crate) fn eq<'a>(call: &Call<'a>) -> Outcome<'a> {
    value(compare_arguments(call)?.is_eq())
}

pub(crate) fn ne<'a>(call: &Call<'a>) -> Outcome<'a> {
    value(compare_arguments(call)?.is_ne())
}

pub(crate) fn gt<'a>(call: &Call<'a>) -> Outcome<'a> {
    value(compare_arguments(call)?.is_gt())
}

pub(crate) fn gte<'a>(call: &Call<'a>) -> Outcome<'a> {
    value(compare_arguments(call)?.is_ge())
}

pub(crate) fn lt<'a>(call: &Call<'a>) -> Outcome<'a> {
    value(compare_arguments(call)?.is_lt())
}

pub(crate) fn lte<'a>(call: &Call<'a>) -> Outcome<'a> {
    value(compare_arguments(call)?.is_le())
}

fn compare_arguments(call: &Call<'_>) -> Result<Ordering> {
    if let Some(b) = call.in_place(1)
        && let Some(a) = call.in_place(0)
    {
        call.step(1)?;
        [a, b].iter().flatten().try_for_each(|value| call.context().read(value))?;
        return Ok(compare_values(a, b, call.context().collation()));
    }
    Ok(compare(&call.get(0)?, &call.get(1)?, call.context().collation()))
}

/// BSON order by the collation, with missing values below all others but MinKey.
pub(crate) fn compare(a: &Option<Operand<'_>>, b: &Option<Operand<'_>>, collation: &Collation) -> Ordering {
    compare_values(a.as_ref().map(Operand::value), b.as_ref().map(Operand::value), collation)
}

#[inline]
pub(super) fn compare_values(a: Option<Value<'_>>, b: Option<Value<'_>>, collation: &Collation) -> Ordering {
    match (a, b) {
        (Some(a), Some(b)) => collation.compare(&a, &b),
        (None, None) => Ordering::Equal,
        (Some(present), None) => compare_with_missing(present),
        (None, Some(present)) => compare_with_missing(present).reverse(),
    }
}

fn compare_with_missing(present: Value<'_>) -> Ordering {
    if matches!(present, Value::MinKey) { Ordering::Less } else { Ordering::Greater }
}
