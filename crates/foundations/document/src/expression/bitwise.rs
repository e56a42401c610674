//! `$bitAnd $bitOr $bitXor $bitNot`: operations on the bits of ints and longs.
//!
//! The result is an int if all arguments are ints, and a long otherwise.

use base::Error;
use bson::Bson;

use super::arithmetic::map_number;
use super::{Call, Operand, Outcome, is_nullish, kind_name, null, value};
use crate::number::Numeric;

pub(crate) fn and<'a>(call: &Call<'a>) -> Outcome<'a> {
    fold(call, -1, |a, b| a & b)
}

pub(crate) fn or<'a>(call: &Call<'a>) -> Outcome<'a> {
    fold(call, 0, |a, b| a | b)
}

pub(crate) fn xor<'a>(call: &Call<'a>) -> Outcome<'a> {
    fold(call, 0, |a, b| a ^ b)
}

pub(crate) fn not<'a>(call: &Call<'a>) -> Outcome<'a> {
    map_number(call, |number| match number {
        Numeric::Int32(number) => Ok(Numeric::Int32(!number)),
        Numeric::Int64(number) => Ok(Numeric::Int64(!number)),
        Numeric::Double(_) | Numeric::Decimal(_) => {
            let kind = if number.is_decimal() { "decimal" } else { "double" };
            Err(Error::type_mismatch(format!("$bitNot only supports int and long, not: {kind}.")))
        }
    })
}

/// Combines all arguments. `start` is the result without arguments, and does not change any.
fn fold<'a>(call: &Call<'a>, start: i64, combine: fn(i64, i64) -> i64) -> Outcome<'a> {
    let (mut bits, mut has_long) = (start, false);
    for index in 0..call.len() {
        let operand = call.get(index)?;
        if is_nullish(&operand) {
            return null();
        }
        let number = match operand.as_ref().and_then(Operand::number) {
            Some(Numeric::Int32(number)) => i64::from(number),
            Some(Numeric::Int64(number)) => {
                has_long = true;
                number
            }
            _ => {
                let (name, kind) = (call.name(), kind_name(&operand));
                return Err(Error::type_mismatch(format!(
                    "{name} only supports int and long operands, not {kind}."
                )));
            }
        };
        bits = combine(bits, number);
    }
    // The sign of an int fills the upper half of a long, so the lower half is the result for ints.
    value(if has_long { Bson::Int64(bits) } else { Bson::Int32(bits as i32) })
}
