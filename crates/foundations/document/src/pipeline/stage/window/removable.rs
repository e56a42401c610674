//! States from which the first values can be removed again, for frames whose start moves. So a row costs about the same,
//! however large the frame is.
//!
//! Invariant: after as many removals as additions, a state equals a new one, without an error from rounding.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bson::Bson;

use super::inputs::Inputs;
use crate::collation::Collation;
use crate::expression::element_at;
use crate::memory::memory_bytes;
use crate::number::Numeric;
use crate::number::summation::Summation;
use crate::value::Value;

/// The sum of the numbers in a frame.
#[derive(Clone, Debug, Default)]
pub(super) struct RemovableSum {
    /// The sum of the finite numbers.
    finite: Summation,
    // The numbers of values by their types. What the covariance removes may have another type than what it added, so a
    // count can be negative.
    integers: i64,
    doubles: i64,
    decimals: i64,
    not_numbers: i64,
    positive_infinities: i64,
    negative_infinities: i64,
}

impl RemovableSum {
    pub(super) fn add(&mut self, number: Numeric) {
        *self.kind(number) += 1;
        match self.non_finite(number) {
            Some(count) => *count += 1,
            None => self.finite.add(number),
        }
    }

    pub(super) fn remove(&mut self, number: Numeric) {
        *self.kind(number) -= 1;
        match self.non_finite(number) {
            Some(count) => *count -= 1,
            None => self.finite.remove(number),
        }
        if self.count() == 0 {
            *self = RemovableSum::default();
        }
    }

    fn count(&self) -> i64 {
        self.integers + self.doubles + self.decimals
    }

    /// The sum: a decimal or a double only if the frame has one. An int if an integer fits.
    pub(super) fn total(&self) -> Numeric {
        let both = self.positive_infinities > 0 && self.negative_infinities > 0;
        let special = match self {
            _ if self.not_numbers > 0 || both => Some(f64::NAN),
            _ if self.positive_infinities > 0 => Some(f64::INFINITY),
            _ if self.negative_infinities > 0 => Some(f64::NEG_INFINITY),
            _ => None,
        };
        let total = special.map_or_else(|| self.finite.compensated_total(), Numeric::Double);
        if self.decimals > 0 {
            return Numeric::Decimal(total.to_decimal());
        }
        if self.doubles > 0 {
            return Numeric::Double(total.to_f64());
        }
        let rounded = total.round_to(0, crate::number::arithmetic::Rounding::HalfEven).unwrap_or(total);
        rounded.number().integer().map_or(Numeric::Double(total.to_f64()), Numeric::int_or_long)
    }

    /// The mean. `None` without numbers.
    pub(super) fn mean(&self) -> Option<Numeric> {
        self.total().divide(Numeric::Int64(self.count()))
    }

    /// The number of values of the same type.
    fn kind(&mut self, number: Numeric) -> &mut i64 {
        match number {
            Numeric::Decimal(_) => &mut self.decimals,
            Numeric::Double(_) => &mut self.doubles,
            Numeric::Int32(_) | Numeric::Int64(_) => &mut self.integers,
        }
    }

    /// The count of values like this one, if it is infinite or not a number.
    fn non_finite(&mut self, number: Numeric) -> Option<&mut i64> {
        match number.number() {
            finite if finite.is_finite() => None,
            other if other.is_nan() => Some(&mut self.not_numbers),
            _ if number.is_negative() => Some(&mut self.negative_infinities),
            _ => Some(&mut self.positive_infinities),
        }
    }
}

/// The standard deviation of the numbers in a frame.
#[derive(Clone, Debug, Default)]
pub(super) struct RemovableDeviation {
    sum: Summation,
    /// The sum of the squared differences from the mean.
    squares: Summation,
    count: i64,
    non_finite: i64,
}

impl RemovableDeviation {
    pub(super) fn add(&mut self, number: Numeric) {
        self.update(number, 1);
    }

    pub(super) fn remove(&mut self, number: Numeric) {
        self.update(number, -1);
    }

    /// Updates the sum of squares from the sum of the numbers (Youngs and Cramer, 1971), with MongoDB's rounding.
    fn update(&mut self, number: Numeric, change: i64) {
        if !number.number().is_finite() {
            self.non_finite += change;
            return;
        }
        let number = number.to_f64();
        let (before, after) = (self.count, self.count + change);
        if after <= 0 {
            *self = RemovableDeviation { non_finite: self.non_finite, ..RemovableDeviation::default() };
            return;
        }
        if before > 0 {
            let difference = before as f64 * number - self.sum.total().to_f64();
            let squared = difference * difference * change as f64 / (after as f64 * before as f64);
            self.squares.add(Numeric::Double(squared));
        }
        self.sum.add(Numeric::Double(number * change as f64));
        self.count = after;
    }

    /// `sample` selects the deviation of a sample instead of that of a population. Null if it is not defined.
    pub(super) fn value(&self, sample: bool) -> Bson {
        let divisor = if sample { self.count - 1 } else { self.count };
        if divisor <= 0 || self.non_finite > 0 {
            return Bson::Null;
        }
        let squares = self.squares.total().to_f64();
        // Rounding may leave a small negative number.
        if squares < 0.0 || self.count == 1 {
            return Bson::Int32(0);
        }
        Bson::Double((squares / divisor as f64).sqrt())
    }
}

/// The covariance of the pairs of numbers in a frame.
#[derive(Clone, Debug, Default)]
pub(super) struct RemovableCovariance {
    x: RemovableSum,
    y: RemovableSum,
    /// The sum of the products of the differences from both means.
    products: RemovableSum,
    /// The pairs with a number that is not finite. They are not in the other sums.
    not_finite: RemovableSum,
    count: i64,
}

impl RemovableCovariance {
    /// Adds the pair. Other values have no effect.
    pub(super) fn add(&mut self, pair: &Bson) {
        let Some((x, y)) = numbers(pair) else { return };
        if let Some(special) = non_finite(x, y) {
            return self.not_finite.add(special);
        }
        self.count += 1;
        let before = self.x.mean();
        self.x.add(x);
        self.y.add(y);
        if let (Some(mean_x), Some(mean_y)) = (before, self.y.mean()) {
            self.products.add(x.widening_subtract(mean_x).widening_multiply(y.widening_subtract(mean_y)));
        }
    }

    /// Removes a pair that was added before.
    pub(super) fn remove(&mut self, pair: &Bson) {
        let Some((x, y)) = numbers(pair) else { return };
        if let Some(special) = non_finite(x, y) {
            return self.not_finite.remove(special);
        }
        self.count -= 1;
        if self.count <= 0 {
            let not_finite = std::mem::take(&mut self.not_finite);
            *self = RemovableCovariance { not_finite, ..RemovableCovariance::default() };
            return;
        }
        self.x.remove(x);
        if let (Some(mean_x), Some(mean_y)) = (self.x.mean(), self.y.mean()) {
            self.products.remove(x.widening_subtract(mean_x).widening_multiply(y.widening_subtract(mean_y)));
        }
        self.y.remove(y);
    }

    /// `sample` selects the covariance of a sample instead of that of a population. Null if it is not defined.
    pub(super) fn value(&self, sample: bool) -> Bson {
        if self.count == 1 && !sample {
            return Bson::Double(0.0);
        }
        let divisor = if sample { self.count - 1 } else { self.count };
        if divisor <= 0 {
            return Bson::Null;
        }
        let products = if self.not_finite.count() > 0 { &self.not_finite } else { &self.products };
        let quotient = products.total().divide(Numeric::Double(divisor as f64));
        quotient.map_or(Bson::Null, Numeric::to_bson)
    }
}

/// The elements of an array of two numbers.
fn numbers(pair: &Bson) -> Option<(Numeric, Numeric)> {
    let [x, y] = pair.as_array()?.as_slice() else { return None };
    Some((Numeric::of(&Value::from(x))?, Numeric::of(&Value::from(y))?))
}

/// The effect on the sum of products of a pair that is not finite.
fn non_finite(x: Numeric, y: Numeric) -> Option<Numeric> {
    if x.number().is_finite() && y.number().is_finite() {
        return None;
    }
    let mut sum = RemovableSum::default();
    for number in [x, y] {
        // As in MongoDB, NaN does not make the result a decimal.
        sum.add(if number.number().is_nan() { Numeric::Double(f64::NAN) } else { number });
    }
    Some(sum.total())
}

/// The least or the greatest value in a frame: the values that later ones have not replaced, with their positions.
#[derive(Debug, Default)]
pub(super) struct Extreme {
    candidates: VecDeque<usize>,
}

impl Extreme {
    /// Adds the value at `index`. Null and missing values have no effect.
    pub(super) fn add(&mut self, index: usize, inputs: &Inputs, wanted: std::cmp::Ordering) {
        let Some(value) = present(index, inputs) else { return };
        while let Some(last) = self.candidates.back()
            && present(*last, inputs).is_none_or(|last| {
                inputs.collation.compare(&Value::from(value), &Value::from(last)) == wanted
            })
        {
            self.candidates.pop_back();
        }
        self.candidates.push_back(index);
    }

    /// Removes the value at `index`.
    pub(super) fn remove(&mut self, index: usize) {
        self.candidates.pop_front_if(|first| *first <= index);
    }

    pub(super) fn value(&self, inputs: &Inputs) -> Bson {
        let first = self.candidates.front().and_then(|first| present(*first, inputs));
        first.cloned().unwrap_or(Bson::Null)
    }
}

fn present(index: usize, inputs: &Inputs) -> Option<&Bson> {
    inputs.get(index).filter(|value| !matches!(value, Bson::Null | Bson::Undefined))
}

/// The distinct values in a frame: by their encoding, the first and the number of them.
#[derive(Debug, Default)]
pub(super) struct Distinct {
    values: BTreeMap<Vec<u8>, (Bson, usize)>,
}

impl Distinct {
    /// A missing value has no effect. Returns the growth in bytes.
    pub(super) fn add(&mut self, value: Option<&Bson>, collation: &Collation) -> usize {
        let Some(value) = value else { return 0 };
        let mut grown = 0;
        let entry = self.values.entry(encoded(value, collation)).or_insert_with_key(|key| {
            grown = key.len() + memory_bytes(value);
            (value.clone(), 0)
        });
        entry.1 += 1;
        grown
    }

    pub(super) fn remove(&mut self, value: Option<&Bson>, collation: &Collation) {
        let Some(key) = value.map(|value| encoded(value, collation)) else { return };
        if let Some((_, count)) = self.values.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                self.values.remove(&key);
            }
        }
    }

    pub(super) fn value(&self) -> Bson {
        self.values.values().map(|(first, _)| first.clone()).collect()
    }
}

/// The rows of a frame in the order of their keys, and of their positions if these are equal.
#[derive(Debug, Default)]
pub(super) struct Ranked {
    rows: BTreeSet<(Vec<u8>, usize)>,
}

impl Ranked {
    /// Adds the row at `index`. Returns the growth in bytes.
    pub(super) fn add(&mut self, index: usize, key: &[u8]) -> usize {
        self.rows.insert((key.to_vec(), index));
        key.len() + size_of::<(Vec<u8>, usize)>()
    }

    /// Removes the row at `index`.
    pub(super) fn remove(&mut self, index: usize, key: &[u8]) {
        self.rows.remove(&(key.to_vec(), index));
    }

    /// The positions of the first rows.
    pub(super) fn first(&self, limit: usize) -> impl Iterator<Item = usize> {
        self.rows.iter().take(limit).map(|(_, index)| *index)
    }

    /// The positions of the last rows, the last one first.
    pub(super) fn last(&self, limit: usize) -> impl Iterator<Item = usize> {
        self.rows.iter().rev().take(limit).map(|(_, index)| *index)
    }
}

/// The numbers in a frame, in order. An addition or a removal moves the numbers after it, which is fast even for large
/// frames, and percentiles are found at once.
#[derive(Debug, Default)]
pub(super) struct SortedNumbers {
    numbers: Vec<f64>,
}

impl SortedNumbers {
    /// Adds a number. Ignores NaN. Returns the growth in bytes.
    pub(super) fn add(&mut self, number: f64) -> usize {
        if number.is_nan() {
            return 0;
        }
        self.numbers.insert(self.position(number), number);
        size_of::<f64>()
    }

    /// Removes a number.
    pub(super) fn remove(&mut self, number: f64) {
        let position = self.position(number);
        if self.numbers.get(position) == Some(&number) {
            self.numbers.remove(position);
        }
    }

    /// The number at this fraction of all numbers. Null without numbers.
    pub(super) fn at(&self, fraction: f64) -> Bson {
        element_at(&self.numbers, fraction)
    }

    fn position(&self, number: f64) -> usize {
        self.numbers.partition_point(|other| other.total_cmp(&number).is_lt())
    }
}

fn encoded(value: &Bson, collation: &Collation) -> Vec<u8> {
    let mut key = Vec::new();
    collation.encode(&Value::from(value), &mut key);
    key
}
