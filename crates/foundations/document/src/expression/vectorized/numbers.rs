//! Kernels of arithmetic, rounding and the conversions between numbers. They leave decimals and overflows to the operators.

use super::{ColumnCall, null_or_deferred};
use crate::batch::{Cell, Column, Types, double_of, simd, tag, word_of};
use crate::number::Numeric;
use crate::number::arithmetic::Rounding;
use crate::value::Value;

/// A type byte and a word.
type Slot = (u8, i64);

const DEFERRED: Slot = (tag::DEFERRED, 0);

/// An operator of two numbers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
}

pub(super) fn kernel<'a>(call: &ColumnCall<'_, 'a>) -> Option<Column<'a>> {
    let (first, others) = call.columns.split_first()?;
    let fold = |operator: Arithmetic, first: &Column<'_>| {
        let (second, later) = others.split_first()?;
        Some(later.iter().fold(operator.apply(first, second), |left, right| operator.apply(&left, right)))
    };
    let round = |rounding| {
        let place =
            if others.is_empty() { 0 } else { Numeric::of(&call.constant(1)?)?.number().integer()? };
        let rounded = move |number| {
            word_of(Numeric::Double(number).round_to(place, rounding).map_or(number, Numeric::to_f64))
        };
        (0..=100).contains(&place).then(|| unary(first, |slot| slot, |number| (tag::DOUBLE, rounded(number))))
    };
    let narrowed = |tag, word: i64| {
        if tag == tag::INT32 && i32::try_from(word).is_err() { DEFERRED } else { (tag, word) }
    };
    let integer = |tag| {
        unary(
            first,
            |(_, word)| narrowed(tag, word),
            |number| if number.abs() < 2e9 { (tag, number as i64) } else { DEFERRED },
        )
    };
    match call.operator.name {
        "$add" if others.len() > 1 && call.columns.iter().any(|operand| operand.has(tag::DATE)) => None,
        // The sum begins with a zero, so that it is never -0.
        "$add" if first.has(tag::DOUBLE) => fold(
            Arithmetic::Add,
            &Arithmetic::Add.apply(first, &call.rows.constant(Cell::Value(Value::Int32(0)))),
        ),
        "$add" => fold(Arithmetic::Add, first),
        "$subtract" => fold(Arithmetic::Subtract, first),
        "$multiply" => fold(Arithmetic::Multiply, first),
        "$divide" => fold(Arithmetic::Divide, first),
        "$mod" => fold(Arithmetic::Modulo, first),
        "$round" => round(Rounding::HalfEven),
        "$trunc" => round(Rounding::Truncate),
        "$floor" => round(Rounding::Floor),
        "$ceil" => round(Rounding::Ceiling),
        "$abs" => Some(unary(
            first,
            |(tag, word)| word.checked_abs().map_or(DEFERRED, |word| narrowed(tag, word)),
            |number| (tag::DOUBLE, word_of(number.abs())),
        )),
        "$sqrt" => {
            let root =
                |number: f64| if number >= 0.0 { (tag::DOUBLE, word_of(number.sqrt())) } else { DEFERRED };
            Some(unary(first, |(_, word)| root(word as f64), root))
        }
        "$toDouble" => Some(only_numbers(Column::uniform(tag::DOUBLE, first.doubles().into_owned()), first)),
        "$toInt" => Some(integer(tag::INT32)),
        "$toLong" if first.only_tag() == Some(tag::DATE) => {
            Some(Column::uniform(tag::INT64, first.words().to_vec()))
        }
        "$toLong" => Some(integer(tag::INT64)),
        "$toDate" if first.has_only(Types::of(&[tag::INT64, tag::DATE])) => {
            Some(Column::uniform(tag::DATE, first.words().to_vec()))
        }
        _ => None,
    }
}

fn unary(
    operand: &Column<'_>,
    of_integer: impl Fn(Slot) -> Slot,
    of_double: impl Fn(f64) -> Slot,
) -> Column<'static> {
    Column::from_fn(operand.rows(), |row| match (operand.tag(row), operand.words()[row]) {
        slot @ (tag::INT32 | tag::INT64, _) => of_integer(slot),
        (tag::DOUBLE, word) => of_double(double_of(word)),
        (other, _) => (null_or_deferred(other), 0),
    })
}

/// Corrects the rows in which the operand is no number.
fn only_numbers(result: Column<'static>, operand: &Column<'_>) -> Column<'static> {
    result.overridden(operand, |tag| (!Types::NUMBERS.has(tag)).then_some(null_or_deferred(tag)))
}

impl Arithmetic {
    fn apply(self, left: &Column<'_>, right: &Column<'_>) -> Column<'static> {
        if let Some(result) = self.of_one_type(left, right) {
            return only_numbers(only_numbers(result, left), right);
        }
        Column::from_fn(left.rows(), |row| {
            self.of_slots((left.tag(row), left.words()[row]), (right.tag(row), right.words()[row]))
                .unwrap_or(DEFERRED)
        })
    }

    /// The results of the rows with two numbers, if they all have one type, and the other rows are null.
    fn of_one_type(self, left: &Column<'_>, right: &Column<'_>) -> Option<Column<'static>> {
        let both =
            |types: Types| [left, right].iter().all(|operand| operand.has_only(types.or(Types::ABSENT)));
        let one = |tag| [left, right].iter().any(|operand| operand.has_only(Types::ABSENT.with(tag)));
        if both(Types::NUMBERS) && (one(tag::DOUBLE) || self == Arithmetic::Divide) {
            return Some(Column::uniform(tag::DOUBLE, self.of_doubles(&left.doubles(), &right.doubles())?));
        }
        let (a, b, are_ints) = (left.words(), right.words(), both(Types::of(&[tag::INT32])));
        if !(are_ints || (both(Types::INTEGERS) && one(tag::INT64))) {
            return None;
        }
        let bits = |words| if are_ints { 31 } else { 64 - simd::magnitude(words).leading_zeros() };
        let words = match self {
            Arithmetic::Add if bits(a).max(bits(b)) < 63 => simd::zip(a, b, i64::wrapping_add),
            Arithmetic::Subtract if bits(a).max(bits(b)) < 63 => simd::zip(a, b, i64::wrapping_sub),
            Arithmetic::Multiply if bits(a) + bits(b) < 64 => simd::zip(a, b, i64::wrapping_mul),
            _ => return None,
        };
        match are_ints {
            true => (simd::magnitude(&words) < 1 << 31).then(|| Column::uniform(tag::INT32, words)),
            false => Some(Column::uniform(tag::INT64, words)),
        }
    }

    fn of_doubles(self, a: &[i64], b: &[i64]) -> Option<Vec<i64>> {
        let has_zero = || simd::fold(b, 0, |found, word| found | i64::from(double_of(word) == 0.0)) == 1;
        Some(match self {
            Arithmetic::Add => simd::zip(a, b, |a, b| word_of(double_of(a) + double_of(b))),
            Arithmetic::Subtract => simd::zip(a, b, |a, b| word_of(double_of(a) - double_of(b))),
            Arithmetic::Multiply => simd::zip(a, b, |a, b| word_of(double_of(a) * double_of(b))),
            Arithmetic::Divide if !has_zero() => simd::zip(a, b, |a, b| word_of(double_of(a) / double_of(b))),
            _ => return None,
        })
    }

    #[inline(always)]
    fn of_slots(self, (left, a): Slot, (right, b): Slot) -> Option<Slot> {
        let both = |types: Types| types.has(left) && types.has(right);
        let exact = || match self {
            Arithmetic::Add => a.checked_add(b),
            Arithmetic::Subtract => a.checked_add(b.checked_neg()?),
            Arithmetic::Multiply => a.checked_mul(b),
            Arithmetic::Divide => None,
            Arithmetic::Modulo => a.checked_rem(b),
        };
        if both(Types::INTEGERS) && self != Arithmetic::Divide {
            let result = exact()?;
            return match (both(Types::of(&[tag::INT32])), i32::try_from(result)) {
                (true, Ok(_)) => Some((tag::INT32, result)),
                // A further operand may bring a sum of ints back into their range.
                (true, Err(_)) if self == Arithmetic::Add => None,
                _ => Some((tag::INT64, result)),
            };
        }
        if both(Types::NUMBERS) {
            let [a, b] = [(left, a), (right, b)]
                .map(|(tag, word)| if tag == tag::DOUBLE { double_of(word) } else { word as f64 });
            let result = match self {
                Arithmetic::Add => a + b,
                Arithmetic::Subtract => a - b,
                Arithmetic::Multiply => a * b,
                _ if b == 0.0 => return None,
                Arithmetic::Divide => a / b,
                Arithmetic::Modulo => a % b,
            };
            return Some((tag::DOUBLE, word_of(result)));
        }
        match (self, left, right) {
            (Arithmetic::Subtract, tag::DATE, tag::DATE) => Some((tag::INT64, exact()?)),
            (Arithmetic::Add | Arithmetic::Subtract, tag::DATE, tag::INT32 | tag::INT64) => {
                Some((tag::DATE, exact()?))
            }
            _ => both(Types::NUMBERS.or(Types::ABSENT)).then_some((tag::NULL, 0)),
        }
    }
}
