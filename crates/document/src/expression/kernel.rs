//! Kernels: the loops of operators over columns.
//!
//! A kernel computes with whole vectors, and then corrects the odd rows.
//!
//! Invariant: each cell of a result is what the row evaluator returns, or is deferred. A row on which the evaluator fails is deferred.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use super::timezone::{Civil, TimeZone};
use super::{Operand, comparison};
use crate::batch::{Cell, Column, Vector};
use crate::collation::Collation;
use crate::number::Numeric;
use crate::number::summation::Summation;
use crate::value::Value;

/// An operator of two numbers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
}

/// An operator that makes one value of the elements of an array.
#[derive(Clone, Copy)]
pub(super) enum Reduction {
    Sum,
    Mean,
    Extreme(Ordering),
}

impl Arithmetic {
    pub(super) fn apply<'a>(self, left: &Column<'a>, right: &Column<'a>) -> Column<'a> {
        let vector = match self {
            Arithmetic::Add => numbers(left, right, i64::checked_add, |a, b| a + b),
            Arithmetic::Subtract => numbers(left, right, i64::checked_sub, |a, b| a - b),
            Arithmetic::Multiply => numbers(left, right, i64::checked_mul, |a, b| a * b),
            Arithmetic::Divide | Arithmetic::Modulo
                if doubles(right).is_none_or(|right| right.contains(&0.0)) =>
            {
                None
            }
            Arithmetic::Divide => {
                doubles(left).zip(doubles(right)).map(|(a, b)| Vector::Double(pairs(&a, &b, |a, b| a / b)))
            }
            Arithmetic::Modulo => numbers(left, right, i64::checked_rem, |a, b| a % b),
        };
        complete(vector, &[left, right], &|row| {
            self.of_cells(left.get(row), right.get(row)).unwrap_or(Cell::Deferred)
        })
    }

    fn of_cells(self, left: Cell<'_>, right: Cell<'_>) -> Option<Cell<'static>> {
        if let (Arithmetic::Subtract, Cell::Value(Value::DateTime(a)), Cell::Value(Value::DateTime(b))) =
            (self, left, right)
        {
            return Some(Cell::Value(Value::Int64(a.checked_sub(b)?)));
        }
        let operand = |cell: Cell<'_>| match cell.is_nullish() {
            true => Some(None),
            false => Numeric::of(&cell.known()??).filter(|number| !number.is_decimal()).map(Some),
        };
        let (Some(a), Some(b)) = (operand(left)?, operand(right)?) else { return Some(Cell::NULL) };
        Some(number(match (self, a, b) {
            // A further operand may bring a sum of ints back into their range.
            (Arithmetic::Add, Numeric::Int32(a), Numeric::Int32(b)) => Numeric::Int32(a.checked_add(b)?),
            (Arithmetic::Add, ..) => a.widening_add(b),
            (Arithmetic::Subtract, ..) => a.widening_subtract(b),
            (Arithmetic::Multiply, ..) => a.widening_multiply(b),
            (Arithmetic::Divide, ..) => a.divide(b)?,
            (Arithmetic::Modulo, ..) => a.remainder(b)?,
        }))
    }
}

impl Reduction {
    pub(super) fn apply<'a>(
        self,
        values: &Column<'a>,
        elements: Range<usize>,
        collation: &Collation,
    ) -> Option<Cell<'a>> {
        if let (Reduction::Sum, Vector::Int32(numbers)) = (self, values.vector())
            && !elements.clone().any(|element| values.is_odd(element))
        {
            return Some(number(Numeric::int_or_long(
                numbers[elements].iter().copied().map(i64::from).sum(),
            )));
        }
        let (mut sum, mut count, mut best) = (Summation::default(), 0, None);
        for cell in elements.map(|element| values.get(element)).filter(|cell| !cell.is_nullish()) {
            // The evaluator's copy of a document has only the first of several fields with one name.
            let value = cell.known()?.filter(|value| !is_nested(value))?;
            if let Reduction::Extreme(wanted) = self {
                best = best.filter(|best| collation.compare(&value, best) != wanted).or(Some(value));
            } else if let Some(number) = Numeric::of(&value) {
                sum.add(number);
                count += 1;
            }
        }
        Some(match self {
            Reduction::Sum => number(sum.total()),
            Reduction::Mean => sum.mean(count).map_or(Cell::NULL, number),
            Reduction::Extreme(_) => best.map_or(Cell::NULL, Cell::Value),
        })
    }
}

/// `$eq`, `$lt` and the like.
pub(super) fn compare<'a>(
    left: &Column<'a>,
    right: &Column<'a>,
    accepts: fn(Ordering) -> bool,
    collation: &Collation,
) -> Column<'a> {
    let accepted = [Ordering::Less, Ordering::Equal, Ordering::Greater].map(accepts);
    let accepts = |order: Ordering| accepted[(order as i8 + 1) as usize];
    let flags = match (left.vector(), right.vector()) {
        (Vector::Date(a), Vector::Date(b)) => Some(pairs(a, b, |a, b| accepts(a.cmp(&b)))),
        (Vector::String(a), Vector::String(b)) if collation.is_simple() => {
            Some(pairs(a, b, |a, b| accepts(a.cmp(b))))
        }
        // Not every long is a double.
        (Vector::Int64(_), _) | (_, Vector::Int64(_)) => {
            longs(left).zip(longs(right)).map(|(a, b)| pairs(&a, &b, |a, b| accepts(a.cmp(&b))))
        }
        _ => doubles(left)
            .zip(doubles(right))
            .and_then(|(a, b)| pairs(&a, &b, |a, b| a.partial_cmp(&b).map(accepts))),
    };
    complete(flags.map(Vector::Boolean), &[left, right], &|row| {
        boolean(
            left.get(row)
                .known()
                .zip(right.get(row).known())
                .map(|(a, b)| accepts(comparison::compare_values(a, b, collation))),
        )
    })
}

/// `$year`, `$month` and the like.
pub(super) fn date_part<'a>(dates: &Column<'a>, zone: &TimeZone, read: fn(Civil) -> i64) -> Column<'a> {
    let part = |millis: &i64| i32::try_from(read(zone.civil(*millis))).ok();
    let parts = match dates.vector() {
        Vector::Date(dates) => dates.iter().map(part).collect(),
        _ => None,
    };
    complete(parts.map(Vector::Int32), &[dates], &|row| match dates.get(row) {
        Cell::Value(Value::DateTime(millis)) => {
            part(&millis).map(Value::Int32).map_or(Cell::Deferred, Cell::Value)
        }
        cell if cell.is_nullish() => Cell::NULL,
        _ => Cell::Deferred,
    })
}

/// `$and` and `$or`: the first operand whose truth is `decisive` decides.
pub(super) fn connect<'a>(decisive: bool, operands: &[Column<'a>], rows: usize) -> Column<'a> {
    let otherwise = Some(!decisive);
    Column::from_fn(rows, &|row| {
        boolean(
            operands
                .iter()
                .map(|operand| truth(operand, row))
                .find(|truth| *truth != otherwise)
                .unwrap_or(otherwise),
        )
    })
}

/// `$cond` and `$switch`. The branches are conditions and results in turn.
pub(super) fn switch<'a>(branches: &[Column<'a>], default: &Column<'a>) -> Column<'a> {
    Column::from_fn(default.rows(), &|row| {
        for [condition, result] in branches.as_chunks().0 {
            match truth(condition, row) {
                Some(true) => return result.get(row),
                Some(false) => {}
                None => return Cell::Deferred,
            }
        }
        default.get(row)
    })
}

/// `$ifNull`
pub(super) fn if_null<'a>(operands: &[Column<'a>], rows: usize) -> Column<'a> {
    Column::from_fn(rows, &|row| {
        operands.iter().fold(Cell::Missing, |cell, next| if cell.is_nullish() { next.get(row) } else { cell })
    })
}

/// Whether a row counts as true. `None` if it is deferred.
#[inline]
pub(crate) fn truth(column: &Column<'_>, row: usize) -> Option<bool> {
    match column.vector() {
        Vector::Boolean(flags) if !column.is_odd(row) => Some(flags[row]),
        _ => Some(column.get(row).known()?.is_some_and(|value| Operand::Borrowed(value).is_true())),
    }
}

/// `None` is deferred.
pub(super) fn boolean(flag: Option<bool>) -> Cell<'static> {
    flag.map_or(Cell::Deferred, |flag| Cell::Value(Value::Boolean(flag)))
}

fn is_nested(value: &Value<'_>) -> bool {
    matches!(value, Value::Document(_) | Value::Array(_))
}

fn number(number: Numeric) -> Cell<'static> {
    Cell::Value(match number {
        Numeric::Int32(number) => Value::Int32(number),
        Numeric::Int64(number) => Value::Int64(number),
        Numeric::Double(number) => Value::Double(number),
        Numeric::Decimal(number) => Value::Decimal128(number.to_bson()),
    })
}

/// The result of a loop, with `cell` for the odd rows of its operands. Without a result, all rows take `cell`.
fn complete<'a>(
    vector: Option<Vector<'a>>,
    operands: &[&Column<'a>],
    cell: &dyn Fn(usize) -> Cell<'a>,
) -> Column<'a> {
    let Some(mut column) = vector.map(Column::new) else { return Column::from_fn(operands[0].rows(), cell) };
    operands.iter().flat_map(|operand| operand.odd_rows()).for_each(|row| column.set(row, cell(row)));
    column
}

/// Computes in the wider type of two vectors. `None` if one has no numbers, or if a result does not fit that type.
fn numbers(
    left: &Column<'_>,
    right: &Column<'_>,
    of_longs: impl Fn(i64, i64) -> Option<i64>,
    of_doubles: impl Fn(f64, f64) -> f64,
) -> Option<Vector<'static>> {
    match (left.vector(), right.vector()) {
        (Vector::Double(_), _) | (_, Vector::Double(_)) => {
            Some(Vector::Double(pairs(&doubles(left)?, &doubles(right)?, of_doubles)))
        }
        (Vector::Int32(a), Vector::Int32(b)) => {
            let ints: Option<_> = pairs(a, b, |a, b| i32::try_from(of_longs(a.into(), b.into())?).ok());
            ints.map(Vector::Int32)
        }
        _ => {
            let longs: Option<_> = pairs(&longs(left)?, &longs(right)?, of_longs);
            longs.map(Vector::Int64)
        }
    }
}

fn pairs<T: Copy, U, C: FromIterator<U>>(left: &[T], right: &[T], combine: impl Fn(T, T) -> U) -> C {
    left.iter().zip(right).map(|(a, b)| combine(*a, *b)).collect()
}

fn longs<'c>(column: &'c Column<'_>) -> Option<Cow<'c, [i64]>> {
    match column.vector() {
        Vector::Int32(numbers) => Some(numbers.iter().copied().map(i64::from).collect()),
        Vector::Int64(numbers) => Some(Cow::Borrowed(numbers)),
        _ => None,
    }
}

fn doubles<'c>(column: &'c Column<'_>) -> Option<Cow<'c, [f64]>> {
    match column.vector() {
        Vector::Int32(numbers) => Some(numbers.iter().copied().map(f64::from).collect()),
        Vector::Int64(numbers) => Some(numbers.iter().map(|number| *number as f64).collect()),
        Vector::Double(numbers) => Some(Cow::Borrowed(numbers)),
        _ => None,
    }
}
