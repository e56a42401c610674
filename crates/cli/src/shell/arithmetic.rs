//! The operators of the shell's language, with JavaScript's rules where these give a useful result, and an error elsewhere.
//!
//! A computed number has the type that it would have as a literal: the smallest integer that holds it, or else a double. Integers of 64
//! bits stay exact.

use std::cmp::Ordering;

use bson::Bson;
use protocol::literal::date;

use crate::literal::{json, print};

/// Up to this magnitude, a double holds every integer.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// An operator between two values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the table of operators has their symbols")]
pub enum Operator {
    Power,
    Multiply,
    Divide,
    Remainder,
    Add,
    Subtract,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Equal { strictly: bool },
    NotEqual { strictly: bool },
    And,
    Or,
    IfNull,
}

/// An operator before a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    /// `-`
    Minus,
    /// `+`
    Plus,
    /// `!`
    Not,
}

/// The operators with their symbols and precedences. A symbol comes before those that it starts with.
pub(super) const OPERATORS: &[(&str, Operator, u8)] = &[
    ("**", Operator::Power, 7),
    ("*", Operator::Multiply, 6),
    ("/", Operator::Divide, 6),
    ("%", Operator::Remainder, 6),
    ("+", Operator::Add, 5),
    ("-", Operator::Subtract, 5),
    ("<=", Operator::LessOrEqual, 4),
    ("<", Operator::Less, 4),
    (">=", Operator::GreaterOrEqual, 4),
    (">", Operator::Greater, 4),
    ("===", Operator::Equal { strictly: true }, 3),
    ("==", Operator::Equal { strictly: false }, 3),
    ("!==", Operator::NotEqual { strictly: true }, 3),
    ("!=", Operator::NotEqual { strictly: false }, 3),
    ("&&", Operator::And, 2),
    ("||", Operator::Or, 1),
    ("??", Operator::IfNull, 1),
];

impl Operator {
    /// Whether the left operand is the result, so that the right one is not evaluated. `None` if the operator needs both.
    pub(super) fn stops_at(self, is_truthy: bool, is_nothing: bool) -> Option<bool> {
        match self {
            Operator::And => Some(!is_truthy),
            Operator::Or => Some(is_truthy),
            Operator::IfNull => Some(!is_nothing),
            _ => None,
        }
    }

    /// The result of an operator that needs both operands.
    pub(super) fn apply(self, left: &Bson, right: &Bson) -> Result<Bson, String> {
        let is = |wanted: fn(Ordering) -> bool| Ok(Bson::Boolean(compare(left, right)?.is_some_and(wanted)));
        match (self, left, right) {
            (Operator::Less, ..) => is(Ordering::is_lt),
            (Operator::LessOrEqual, ..) => is(Ordering::is_le),
            (Operator::Greater, ..) => is(Ordering::is_gt),
            (Operator::GreaterOrEqual, ..) => is(Ordering::is_ge),
            (Operator::Equal { strictly }, ..) => equal(left, right, strictly).map(Bson::Boolean),
            (Operator::NotEqual { strictly }, ..) => Ok(Bson::Boolean(!equal(left, right, strictly)?)),
            (Operator::Add, Bson::String(_), _) | (Operator::Add, _, Bson::String(_)) => {
                Ok(Bson::String(text(left) + &text(right)))
            }
            // JavaScript would join their texts.
            (Operator::Add, Bson::DateTime(_), _) | (Operator::Add, _, Bson::DateTime(_)) => {
                Err("+ does not add to a date; write new Date(date.getTime() + milliseconds)".to_owned())
            }
            _ => {
                match integer(left).zip(integer(right)).and_then(|(left, right)| self.exactly(left, right)) {
                    Some(result) => Ok(from_integer(result)),
                    None => Ok(from_double(self.approximately(double(left)?, double(right)?))),
                }
            }
        }
    }

    fn exactly(self, left: i64, right: i64) -> Option<i64> {
        match self {
            Operator::Power => left.checked_pow(u32::try_from(right).ok()?),
            Operator::Multiply => left.checked_mul(right),
            Operator::Divide => (left.checked_rem(right)? == 0).then(|| left / right),
            Operator::Remainder => left.checked_rem(right),
            Operator::Add => left.checked_add(right),
            _ => left.checked_sub(right),
        }
    }

    fn approximately(self, left: f64, right: f64) -> f64 {
        match self {
            Operator::Power => left.powf(right),
            Operator::Multiply => left * right,
            Operator::Divide => left / right,
            Operator::Remainder => left % right,
            Operator::Add => left + right,
            _ => left - right,
        }
    }
}

/// `-value` or `+value`.
pub(super) fn signed(value: &Bson, is_negated: bool) -> Result<Bson, String> {
    Operator::Multiply.apply(value, &Bson::Int32(if is_negated { -1 } else { 1 }))
}

pub(super) fn from_integer(number: i64) -> Bson {
    i32::try_from(number).map_or(Bson::Int64(number), Bson::Int32)
}

pub(super) fn from_count(count: usize) -> Bson {
    from_integer(i64::try_from(count).unwrap_or(i64::MAX))
}

pub(super) fn from_double(number: f64) -> Bson {
    let is_whole = number.fract() == 0.0 && number.abs() <= EXACT_MAX;
    if is_whole { from_integer(number as i64) } else { Bson::Double(number) }
}

fn integer(value: &Bson) -> Option<i64> {
    match value {
        Bson::Int32(number) => Some(i64::from(*number)),
        Bson::Int64(number) => Some(*number),
        _ => None,
    }
}

/// The value as a number. A date is its milliseconds since 1970.
pub(super) fn double(value: &Bson) -> Result<f64, String> {
    match value {
        Bson::Int32(number) => Ok(f64::from(*number)),
        Bson::Int64(number) => Ok(*number as f64),
        Bson::Double(number) => Ok(*number),
        Bson::DateTime(date) => Ok(date.timestamp_millis() as f64),
        Bson::Boolean(truth) => Ok(f64::from(u8::from(*truth))),
        Bson::Null => Ok(0.0),
        Bson::String(text) => text.trim().parse().map_err(|_| format!("{text:?} is not a number")),
        Bson::Decimal128(_) => {
            Err("a decimal would lose digits here; compute with it in a pipeline".to_owned())
        }
        other => Err(format!("{} is not a number", describe(other))),
    }
}

/// `None` if the values have no order, as a missing field and a number have none.
fn compare(left: &Bson, right: &Bson) -> Result<Option<Ordering>, String> {
    match (left, right, integer(left).zip(integer(right))) {
        (_, _, Some((left, right))) => Ok(Some(left.cmp(&right))),
        (Bson::String(left), Bson::String(right), _) => {
            Ok(Some(left.encode_utf16().cmp(right.encode_utf16())))
        }
        (Bson::Undefined, ..) | (_, Bson::Undefined, _) => Ok(None),
        _ => Ok(double(left)?.partial_cmp(&double(right)?)),
    }
}

fn equal(left: &Bson, right: &Bson, strictly: bool) -> Result<bool, String> {
    let is_primitive = |value: &Bson| is_number(value) || matches!(value, Bson::String(_) | Bson::Boolean(_));
    if is_nothing(left) || is_nothing(right) {
        return Ok(if strictly { left == right } else { is_nothing(left) && is_nothing(right) });
    }
    // JavaScript would compare the identity of objects, which values do not have here.
    if let Some(object) = [left, right].into_iter().find(|value| !is_primitive(value)) {
        return Err(format!("{} cannot be compared with ==; use .equals(other)", describe(object)));
    }
    let are_alike = left.element_type() == right.element_type() || (is_number(left) && is_number(right));
    Ok((are_alike || !strictly) && compare(left, right) == Ok(Some(Ordering::Equal)))
}

pub(super) fn is_number(value: &Bson) -> bool {
    matches!(value, Bson::Int32(_) | Bson::Int64(_) | Bson::Double(_))
}

pub(super) fn is_nothing(value: &Bson) -> bool {
    matches!(value, Bson::Null | Bson::Undefined)
}

pub(super) fn is_truthy(value: &Bson) -> bool {
    match value {
        Bson::Boolean(truth) => *truth,
        Bson::String(text) => !text.is_empty(),
        Bson::Double(number) => *number != 0.0 && !number.is_nan(),
        other => !is_nothing(other) && integer(other) != Some(0),
    }
}

/// The value as a part of a text.
pub(super) fn text(value: &Bson) -> String {
    match value {
        Bson::String(text) => text.clone(),
        Bson::Int64(number) => number.to_string(),
        Bson::Double(number) if *number == 0.0 || (1e-6..1e21).contains(&number.abs()) => number.to_string(),
        Bson::Double(number) => json::double_text(*number),
        Bson::Decimal128(number) => number.to_string(),
        Bson::ObjectId(id) => id.to_hex(),
        Bson::Binary(binary) => json::uuid_text(binary).unwrap_or_else(|| json::base64(&binary.bytes)),
        Bson::DateTime(when) => match date::write(*when) {
            Some(written) if written.contains('.') => written,
            Some(written) => written.replace('Z', ".000Z"),
            None => print::line(value),
        },
        Bson::Array(values) => Vec::from_iter(values.iter().map(text)).join(","),
        other => print::line(other),
    }
}

/// The value in a message.
pub(super) fn describe(value: &Bson) -> String {
    match value {
        Bson::Document(_) => "a document".to_owned(),
        Bson::Array(_) => "an array".to_owned(),
        Bson::String(_) => "a string".to_owned(),
        other => print::line(other),
    }
}
