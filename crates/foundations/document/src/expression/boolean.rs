//! `$and`, `$or`, `$not`.
//!
//! Invariant: `$and` and `$or` stop evaluating their arguments once the result is known.

use super::{Call, Outcome, value};

pub(crate) fn and<'a>(call: &Call<'a>) -> Outcome<'a> {
    for index in 0..call.len() {
        if !call.peek(index)?.is_some_and(|operand| operand.is_true()) {
            return value(false);
        }
    }
    value(true)
}

pub(crate) fn or<'a>(call: &Call<'a>) -> Outcome<'a> {
    for index in 0..call.len() {
        if call.peek(index)?.is_some_and(|operand| operand.is_true()) {
            return value(true);
        }
    }
    value(false)
}

pub(crate) fn not<'a>(call: &Call<'a>) -> Outcome<'a> {
    value(!call.peek(0)?.is_some_and(|operand| operand.is_true()))
}
