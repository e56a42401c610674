//! Sums of many numbers: exact for integers, compensated for doubles, with 34 digits for decimals.
//!
//! The accumulators `$sum` and `$avg` use it, in groups and as expressions. It keeps digits that a naive loop would
//! lose: 0.1 + 0.2 + 0.3 is 0.6. Method: the sum is a pair of doubles, the second of which has what the first one cannot
//! hold (Hida, Li and Bailey, 2001). As in MongoDB, the result is the first one alone, so 1e100 + 1 - 1e100 is 0. A shard
//! can send a partial sum as a value, with its types and both doubles, to be merged with others.

use bson::Bson;

use super::{Decimal, Numeric};
use crate::value::Value;

/// A running sum.
#[derive(Clone, Debug)]
pub struct Summation {
    /// The sum of the integers alone. Exact: 2^64 additions of longs fit 128 bits.
    integers: i128,
    /// The sum of the integers and the doubles.
    doubles: DoubleSum,
    decimals: Decimal,
    widest: Widest,
}

/// A compensated sum of doubles.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DoubleSum {
    rounded: f64,
    /// What was rounded off.
    compensation: f64,
    /// The uncompensated sum. It has the right result for infinities and NaN.
    plain: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Widest {
    Int32,
    Int64,
    Double,
    Decimal,
}

impl Default for Summation {
    fn default() -> Summation {
        Summation {
            integers: 0,
            doubles: DoubleSum::default(),
            decimals: Decimal::ZERO,
            widest: Widest::Int32,
        }
    }
}

impl DoubleSum {
    pub(crate) fn of_parts([rounded, compensation, plain]: [f64; 3]) -> DoubleSum {
        DoubleSum { rounded, compensation, plain }
    }

    pub(crate) fn parts(&self) -> [f64; 3] {
        [self.rounded, self.compensation, self.plain]
    }

    #[inline(always)]
    pub(crate) fn add(&mut self, number: f64) {
        self.plain += number;
        let (number, lost) = exact_sum(number, self.compensation);
        let (sum, rest) = exact_sum(self.rounded, number);
        (self.rounded, self.compensation) = (sum, rest + lost);
    }

    /// The same if neither this sum nor an earlier one must be rounded.
    #[inline(always)]
    pub(crate) fn add_exactly(&mut self, number: f64) {
        self.plain += number;
        self.rounded = self.plain;
    }

    #[inline]
    pub(crate) fn merge(&mut self, other: &DoubleSum) {
        let plain = self.plain + other.plain;
        self.add(other.compensation);
        self.add(other.rounded);
        self.plain = plain;
    }

    #[inline]
    pub(crate) fn total(&self) -> f64 {
        if self.plain.is_finite() { self.rounded } else { self.plain }
    }
}

impl Summation {
    /// The sum of numbers that were all added as doubles. It must be exact unless one of them was a double.
    pub(crate) fn of_doubles(doubles: DoubleSum, has_long: bool, has_double: bool) -> Summation {
        let (widest, integers) = match (has_double, has_long) {
            (true, _) => (Widest::Double, 0),
            (_, true) => (Widest::Int64, doubles.rounded as i64),
            _ => (Widest::Int32, doubles.rounded as i64),
        };
        Summation { integers: integers.into(), doubles, decimals: Decimal::ZERO, widest }
    }

    /// Adds one number.
    #[inline(always)]
    pub fn add(&mut self, number: Numeric) {
        let kind = match number {
            Numeric::Int32(number) => {
                self.add_integer(i128::from(number));
                Widest::Int32
            }
            Numeric::Int64(number) => {
                self.add_integer(i128::from(number));
                Widest::Int64
            }
            Numeric::Double(number) => {
                self.doubles.add(number);
                Widest::Double
            }
            Numeric::Decimal(number) => {
                self.decimals = self.decimals.add(number);
                Widest::Decimal
            }
        };
        self.widest = self.widest.max(kind);
    }

    /// Adds a number many times.
    pub(crate) fn add_times(&mut self, number: i32, times: u64) {
        self.add_integer(i128::from(number) * i128::from(times));
    }

    /// Removes a finite number that was added before. The sum keeps its type.
    pub fn remove(&mut self, number: Numeric) {
        match number {
            Numeric::Int32(number) => self.add_integer(-i128::from(number)),
            Numeric::Int64(number) => self.add_integer(-i128::from(number)),
            Numeric::Double(number) => self.doubles.add(-number),
            Numeric::Decimal(number) => self.decimals = self.decimals.add(number.negate()),
        }
    }

    /// Adds all numbers of another sum.
    pub fn merge(&mut self, other: &Summation) {
        self.integers = self.integers.saturating_add(other.integers);
        self.doubles.merge(&other.doubles);
        self.decimals = self.decimals.add(other.decimals);
        self.widest = self.widest.max(other.widest);
    }

    /// Lends the elements of the array for `from_value`: the widest type, the integers, the doubles with their compensation and
    /// uncompensated, and the decimals.
    pub(crate) fn with_parts<T>(&self, take: impl FnOnce([Value<'_>; 6]) -> T) -> T {
        take([
            Value::Int32(self.widest as i32),
            Value::Binary { subtype: 0, bytes: &self.integers.to_le_bytes() },
            Value::Double(self.doubles.rounded),
            Value::Double(self.doubles.compensation),
            Value::Double(self.doubles.plain),
            Value::Decimal128(self.decimals.to_bson()),
        ])
    }

    /// The sum as a value for `from_value`.
    pub fn to_bson(&self) -> Bson {
        self.with_parts(|parts| parts.iter().map(Value::to_bson).collect())
    }

    /// Decodes a value from `to_bson`; `None` for any other value.
    pub fn from_value(value: &Value<'_>) -> Option<Summation> {
        let mut parts = value.as_array()?.iter();
        let [
            Some(Value::Int32(widest)),
            Some(Value::Binary { bytes: integers, .. }),
            Some(Value::Double(doubles)),
            Some(Value::Double(compensation)),
            Some(Value::Double(plain)),
            Some(Value::Decimal128(decimals)),
            None,
        ] = std::array::from_fn(|_| parts.next())
        else {
            return None;
        };
        let kinds = [Widest::Int32, Widest::Int64, Widest::Double, Widest::Decimal];
        Some(Summation {
            integers: i128::from_le_bytes(integers.try_into().ok()?),
            doubles: DoubleSum::of_parts([doubles, compensation, plain]),
            decimals: Decimal::new(decimals),
            widest: kinds.into_iter().find(|kind| *kind as i32 == widest)?,
        })
    }

    /// The sum, with the widest type that was added. A sum of integers that does not fit a long is a double.
    pub fn total(&self) -> Numeric {
        match self.widest {
            Widest::Int32 | Widest::Int64 => match i64::try_from(self.integers) {
                Ok(total) if self.widest == Widest::Int32 => Numeric::int_or_long(total),
                Ok(total) => Numeric::Int64(total),
                Err(_) => Numeric::Double(self.integers as f64),
            },
            Widest::Double => Numeric::Double(self.doubles.total()),
            Widest::Decimal => Numeric::Decimal(self.decimal_total()),
        }
    }

    /// As [`Summation::total`], but a double with all digits of the sum: 1e100 + 1 - 1e100 is 1.
    pub fn compensated_total(&self) -> Numeric {
        match self.total() {
            Numeric::Double(total) if total.is_finite() && self.widest == Widest::Double => {
                Numeric::Double(total + self.doubles.compensation)
            }
            total => total,
        }
    }

    /// The mean of `count` numbers: a double, or a decimal when one was added. `None` when `count` is zero.
    pub fn mean(&self, count: u64) -> Option<Numeric> {
        if count == 0 {
            return None;
        }
        Some(if self.widest == Widest::Decimal {
            let count = i64::try_from(count).unwrap_or(i64::MAX);
            Numeric::Decimal(self.decimal_total().divide(Decimal::of_int(count)))
        } else {
            Numeric::Double(self.total().to_f64() / count as f64)
        })
    }

    #[inline(always)]
    fn add_integer(&mut self, number: i128) {
        self.integers = self.integers.saturating_add(number);
        if let Ok(small) = i32::try_from(number) {
            // The conversions of 128 bits are slow.
            return self.doubles.add(f64::from(small));
        }
        let rounded = number as f64;
        let rest = (number - rounded as i128) as f64;
        if rest != 0.0 {
            self.doubles.add(rest);
        }
        self.doubles.add(rounded);
    }

    fn decimal_total(&self) -> Decimal {
        // Adding a zero limits the exponent of the result.
        let mut total = self.decimals.add(Decimal::ZERO);
        if !self.doubles.plain.is_finite() {
            total = total.add(Decimal::of_double(self.doubles.plain));
        } else if self.doubles.rounded != 0.0 || self.doubles.compensation != 0.0 {
            total = total.add(Decimal::of_double_exact(self.doubles.rounded));
            total = total.add(Decimal::of_double_exact(self.doubles.compensation));
        }
        total
    }
}

/// The rounded sum of two doubles, and what was rounded off (Knuth's two-sum).
#[inline(always)]
fn exact_sum(a: f64, b: f64) -> (f64, f64) {
    let sum = a + b;
    let back = sum - a;
    (sum, (a - (sum - back)) + (b - back))
}
