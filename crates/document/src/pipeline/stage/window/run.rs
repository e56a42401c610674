//! Computes one output field for the rows of a partition, one after the other.
//!
//! The input expression was evaluated for every row of the partition. If it failed for a row, only a function that uses the
//! row fails. From one row to the next, the frame gains values at its end and loses some at its start, and the state
//! follows it.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use base::{Code, Error, Result};
use bson::Bson;

use super::WindowField;
use super::function::Function;
use super::removable::{
    Distinct, Extreme, Ranked, RemovableCovariance, RemovableDeviation, RemovableSum, SortedNumbers,
};
use crate::collation::Collation;
use crate::context::EvalContext;
use crate::expression::{Fractions, TimeUnit};
use crate::memory::memory_bytes;
use crate::number::{Decimal, Numeric};
use crate::order;
use crate::pipeline::accumulator::{Accumulator, AccumulatorState, Input};
use crate::value::Value;

/// What a function has computed of the current frame.
enum State {
    /// Depends only on the values at certain rows.
    Direct,
    /// An accumulator of `$group`, for frames that only grow. The result is kept until the next value is added.
    Growing {
        state: Box<AccumulatorState>,
        result: Option<Bson>,
    },
    Sum(RemovableSum),
    Extreme(Extreme),
    Distinct(Distinct),
    /// The values by their places in an order.
    Ranked(Ranked),
    /// `$median` and `$percentile`
    Numbers(SortedNumbers),
    Deviation(RemovableDeviation),
    Covariance(Box<RemovableCovariance>),
    Integral(Integral),
    Average(Option<Average>),
    /// `$rank` and `$denseRank`: the rank of the previous row.
    Rank(i64),
    /// `$locf`: the last value that was not null.
    Last(Option<Bson>),
    LinearFill(LinearFill),
}

/// What a function gets from all rows of a partition.
pub(super) struct Inputs {
    /// The values of the input expression.
    values: Vec<Option<Bson>>,
    /// The errors for the rows for which it failed.
    errors: BTreeMap<usize, Error>,
    /// The places of the values in an order, for ranks and functions that return the first or the last ones. Otherwise empty.
    keys: Vec<Vec<u8>>,
    /// How many values such a function returns.
    limit: usize,
    /// How strings compare.
    collation: Collation,
}

impl Inputs {
    pub(super) fn new(collation: &Collation) -> Inputs {
        let (values, errors, keys) = (Vec::new(), BTreeMap::new(), Vec::new());
        Inputs { values, errors, keys, limit: 0, collation: collation.clone() }
    }

    /// Adds the input of the next row. Returns its size in bytes. Fails if the evaluation was cancelled or exceeded a limit.
    pub(super) fn push(&mut self, input: Result<Input>, cx: &EvalContext) -> Result<usize> {
        let input = match input {
            Ok(input) => input,
            Err(error) => {
                cx.steps.check()?;
                if matches!(error.code, Code::STEP_LIMIT_EXCEEDED | Code::EXCEEDED_MEMORY_LIMIT) {
                    return Err(error);
                }
                let bytes = size_of::<(usize, Error)>() + error.message.len();
                self.errors.insert(self.values.len(), error);
                self.values.push(None);
                return Ok(bytes);
            }
        };
        let bytes = input.value.as_ref().map_or(size_of::<Bson>(), memory_bytes) + input.key.len();
        self.values.push(input.value);
        self.limit = input.limit;
        if !input.key.is_empty() {
            // Rows without a value have no key.
            self.keys.resize(self.values.len() - 1, Vec::new());
            self.keys.push(input.key);
        }
        Ok(bytes)
    }

    /// Fails if the input expression failed for this row.
    fn check(&self, index: usize) -> Result<()> {
        self.errors.get(&index).map_or(Ok(()), |error| Err(error.clone()))
    }

    fn get(&self, index: usize) -> Option<&Bson> {
        self.values.get(index)?.as_ref()
    }

    fn key(&self, index: usize) -> &[u8] {
        self.keys.get(index).map_or(&[], Vec::as_slice)
    }
}

/// The computation of a field for one partition.
pub(super) struct Run {
    inputs: Inputs,
    frame: Range<usize>,
    state: State,
}

impl Run {
    pub(super) fn new(field: &WindowField, inputs: Inputs) -> Run {
        let state = State::new(field, &inputs.collation);
        Run { inputs, frame: 0..0, state }
    }

    /// The result for the row at `index`. `order` has the values of the `sortBy` field, if the function uses them.
    ///
    /// Must be called for all rows in their order. Adds the growth of the state to `memory_bytes`.
    pub(super) fn value(
        &mut self,
        field: &WindowField,
        index: usize,
        order: &[Bson],
        memory_bytes: &mut usize,
    ) -> Result<Bson> {
        let frame = field.bounds.frame(index, self.inputs.values.len(), order, &self.frame)?;
        if frame.start >= self.frame.end && frame.start > self.frame.start {
            // No value of the old frame is in the new one.
            self.state = State::new(field, &self.inputs.collation);
            self.frame = frame.start..frame.start;
        }
        for added in self.frame.end..frame.end {
            if !field.function.reads_single_rows() {
                self.inputs.check(added)?;
            }
            *memory_bytes += self.state.add(field, &self.inputs, order, added)?;
        }
        for removed in self.frame.start..frame.start {
            self.state.remove(&self.inputs, order, removed..frame.end);
        }
        self.frame = frame;
        self.state.result(field, &self.inputs, order, index, &self.frame)
    }
}

impl State {
    fn new(field: &WindowField, collation: &Collation) -> State {
        let accumulator = match &field.function {
            Function::Accumulate(accumulator) => accumulator,
            Function::Covariance { .. } => return State::Covariance(Box::default()),
            Function::Integral(_) => return State::Integral(Integral::default()),
            Function::ExpMovingAvg(_) => return State::Average(None),
            Function::Rank { .. } => return State::Rank(0),
            Function::Locf => return State::Last(None),
            Function::LinearFill => return State::LinearFill(LinearFill::default()),
            Function::DocumentNumber | Function::Derivative(_) | Function::Shift { .. } => {
                return State::Direct;
            }
        };
        match accumulator {
            Accumulator::First
            | Accumulator::FirstN(_)
            | Accumulator::Last
            | Accumulator::LastN(_)
            | Accumulator::Count => State::Direct,
            Accumulator::Median | Accumulator::Percentile(_) => State::Numbers(SortedNumbers::default()),
            _ if field.bounds.only_grow() => {
                State::Growing { state: Box::new(accumulator.start(collation)), result: None }
            }
            Accumulator::Sum | Accumulator::Avg => State::Sum(RemovableSum::default()),
            Accumulator::Min | Accumulator::Max => State::Extreme(Extreme::default()),
            Accumulator::AddToSet => State::Distinct(Distinct::default()),
            Accumulator::StdDevPop | Accumulator::StdDevSamp => {
                State::Deviation(RemovableDeviation::default())
            }
            Accumulator::Bottom { .. }
            | Accumulator::MaxN(_)
            | Accumulator::MinN(_)
            | Accumulator::Top { .. } => State::Ranked(Ranked::default()),
            Accumulator::ConcatArrays
            | Accumulator::MergeObjects
            | Accumulator::Push
            | Accumulator::SetUnion => State::Direct,
        }
    }

    /// Adds the row at `index` to the frame. Returns the growth of the state in bytes.
    fn add(&mut self, field: &WindowField, inputs: &Inputs, order: &[Bson], index: usize) -> Result<usize> {
        let value = inputs.get(index);
        match self {
            State::Growing { state, result } => {
                *result = None;
                let key = inputs.key(index).to_vec();
                return state.add(Input { value: value.cloned(), limit: inputs.limit, key });
            }
            State::Sum(sum) => {
                if let Some(number) = value.and_then(number) {
                    sum.add(number);
                }
            }
            State::Extreme(extreme) => {
                let is_max = matches!(field.function, Function::Accumulate(Accumulator::Max));
                let wanted = if is_max { Ordering::Greater } else { Ordering::Less };
                extreme.add(index, &inputs.values, wanted, &inputs.collation);
            }
            State::Distinct(distinct) => distinct.add(index, &inputs.values, &inputs.collation),
            State::Ranked(ranked) => {
                return Ok(value.map_or(0, |_| ranked.add(index, inputs.key(index))));
            }
            State::Numbers(numbers) => {
                if let Some(number) = value.and_then(number) {
                    return Ok(numbers.add(number.to_f64()));
                }
            }
            State::Deviation(deviation) => {
                if let Some(number) = value.and_then(number) {
                    deviation.add(number);
                }
            }
            State::Covariance(covariance) => covariance.add(value.unwrap_or(&Bson::Null)),
            State::Integral(integral) => {
                let Function::Integral(unit) = &field.function else { return Ok(0) };
                integral.add(Point::of(order.get(index), value, *unit)?);
            }
            State::Direct | State::Average(_) | State::Rank(_) | State::Last(_) | State::LinearFill(_) => {}
        }
        Ok(0)
    }

    /// Removes the first row of the frame `old`.
    fn remove(&mut self, inputs: &Inputs, order: &[Bson], old: Range<usize>) {
        let value = inputs.get(old.start);
        match self {
            State::Sum(sum) => {
                if let Some(number) = value.and_then(number) {
                    sum.remove(number);
                }
            }
            State::Extreme(extreme) => extreme.remove(old.start),
            State::Distinct(distinct) => distinct.remove(old.start, &inputs.values, &inputs.collation),
            State::Ranked(ranked) => ranked.remove(old.start, inputs.key(old.start)),
            State::Numbers(numbers) => {
                if let Some(number) = value.and_then(number) {
                    numbers.remove(number.to_f64());
                }
            }
            State::Deviation(deviation) => {
                if let Some(number) = value.and_then(number) {
                    deviation.remove(number);
                }
            }
            State::Covariance(covariance) => covariance.remove(value.unwrap_or(&Bson::Null)),
            State::Integral(integral) => {
                let point = |index: usize| Point::new(order.get(index), inputs.get(index));
                let next = if old.len() > 1 { point(old.start + 1) } else { None };
                integral.remove(point(old.start), next);
            }
            State::Growing { .. }
            | State::Direct
            | State::Average(_)
            | State::Rank(_)
            | State::Last(_)
            | State::LinearFill(_) => {}
        }
    }

    /// The result for the row at `index`.
    fn result(
        &mut self,
        field: &WindowField,
        inputs: &Inputs,
        order: &[Bson],
        index: usize,
        frame: &Range<usize>,
    ) -> Result<Bson> {
        let current = inputs.get(index);
        Ok(match self {
            State::Direct => return direct(&field.function, inputs, order, index, frame),
            State::Growing { state, result } => result.get_or_insert_with(|| state.clone().finish()).clone(),
            State::Sum(sum) => match field.function {
                Function::Accumulate(Accumulator::Avg) => sum.mean().map_or(Bson::Null, Numeric::to_bson),
                _ => sum.total().to_bson(),
            },
            State::Extreme(extreme) => extreme.value(&inputs.values),
            State::Distinct(distinct) => distinct.value(&inputs.values),
            State::Ranked(ranked) => ranked_result(&field.function, ranked, inputs),
            State::Numbers(numbers) => match &field.function {
                Function::Accumulate(Accumulator::Percentile(Fractions(fractions))) => {
                    Bson::Array(fractions.iter().map(|fraction| numbers.at(*fraction)).collect())
                }
                _ => numbers.at(0.5),
            },
            State::Deviation(deviation) => {
                deviation.value(matches!(field.function, Function::Accumulate(Accumulator::StdDevSamp)))
            }
            State::Covariance(covariance) => {
                covariance.value(matches!(field.function, Function::Covariance { sample: true }))
            }
            State::Integral(integral) => {
                let Function::Integral(unit) = &field.function else { return Ok(Bson::Null) };
                integral.value(frame.is_empty(), *unit)
            }
            State::Average(average) => {
                let Function::ExpMovingAvg(weight) = &field.function else { return Ok(Bson::Null) };
                Average::next(average, current.and_then(number), *weight)
            }
            State::Rank(rank) => {
                if index == 0 || inputs.key(index - 1) != inputs.key(index) {
                    *rank = match field.function {
                        Function::Rank { is_dense: true, .. } => *rank + 1,
                        _ => signed(index) + 1,
                    };
                }
                Numeric::int_or_long(*rank).to_bson()
            }
            State::Last(last) => {
                if let Some(value) = current.filter(|value| !is_null(value)) {
                    *last = Some(value.clone());
                }
                last.clone().unwrap_or(Bson::Null)
            }
            State::LinearFill(fill) => fill.next(index, inputs, order)?,
        })
    }
}

/// The first or the last values in an order.
fn ranked_result(function: &Function, ranked: &Ranked, inputs: &Inputs) -> Bson {
    let value = |index: usize| inputs.get(index).cloned().unwrap_or(Bson::Null);
    let (first, last) = (|| ranked.first(inputs.limit).map(value), || ranked.last(inputs.limit).map(value));
    match function {
        Function::Accumulate(Accumulator::Top { count: None, .. }) => first().next().unwrap_or(Bson::Null),
        Function::Accumulate(Accumulator::Bottom { count: None, .. }) => last().next().unwrap_or(Bson::Null),
        Function::Accumulate(Accumulator::Bottom { .. }) => {
            let mut values: Vec<Bson> = last().collect();
            values.reverse();
            Bson::Array(values)
        }
        // The greatest value is the first one.
        Function::Accumulate(Accumulator::MaxN(_)) => Bson::Array(last().collect()),
        _ => Bson::Array(first().collect()),
    }
}

/// The result of a function that reads only some rows of the frame.
fn direct(
    function: &Function,
    inputs: &Inputs,
    order: &[Bson],
    index: usize,
    frame: &Range<usize>,
) -> Result<Bson> {
    let at = |index: usize| inputs.get(index).cloned().unwrap_or(Bson::Null);
    let read = |index: usize| inputs.check(index).map(|()| at(index));
    let last = frame.end.saturating_sub(1);
    Ok(match function {
        Function::DocumentNumber => Numeric::int_or_long(signed(index) + 1).to_bson(),
        Function::Shift { by, default } => {
            // The default also stands for a missing value.
            let Ok(shifted) = usize::try_from(signed(index) + by) else { return Ok(default.clone()) };
            inputs.check(shifted)?;
            inputs.get(shifted).unwrap_or(default).clone()
        }
        Function::Accumulate(Accumulator::Count) => Numeric::int_or_long(signed(frame.len())).to_bson(),
        Function::Accumulate(Accumulator::Push) => {
            Bson::Array(frame.clone().filter_map(|index| inputs.get(index)).cloned().collect())
        }
        Function::Accumulate(Accumulator::FirstN(_)) => {
            Bson::Array(frame.clone().take(inputs.limit).map(at).collect())
        }
        Function::Accumulate(Accumulator::LastN(_)) => {
            let start = frame.end.saturating_sub(inputs.limit).max(frame.start);
            Bson::Array((start..frame.end).map(at).collect())
        }
        Function::Accumulate(
            accumulator @ (Accumulator::ConcatArrays | Accumulator::MergeObjects | Accumulator::SetUnion),
        ) => {
            let mut state = accumulator.start(&inputs.collation);
            for index in frame.clone() {
                state.add(inputs.get(index).cloned())?;
            }
            state.finish()
        }
        _ if frame.is_empty() => Bson::Null,
        Function::Accumulate(Accumulator::First) => read(frame.start)?,
        Function::Derivative(unit) => {
            let time = |index: usize| order.get(index).unwrap_or(&Bson::Null);
            derivative((time(frame.start), &read(frame.start)?), (time(last), &read(last)?), *unit)?
        }
        _ => read(last)?,
    })
}

/// The number of rows in memory, or the position of one, as an integer that can be negative.
fn signed(rows: usize) -> i64 {
    i64::try_from(rows).expect("a partition has fewer rows than bytes of memory")
}

fn number(value: &Bson) -> Option<Numeric> {
    Numeric::of(&Value::from(value))
}

fn is_null(value: &Bson) -> bool {
    matches!(value, Bson::Null | Bson::Undefined)
}

/// The difference of two numbers, or of two dates in milliseconds.
fn difference(a: &Bson, b: &Bson) -> Option<Numeric> {
    match (a, b) {
        (Bson::DateTime(a), Bson::DateTime(b)) => {
            a.timestamp_millis().checked_sub(b.timestamp_millis()).map(Numeric::Int64)
        }
        _ => Some(number(a)?.widening_subtract(number(b)?)),
    }
}

/// The change of the value between two rows, divided by that of the time. Null if the time is the same.
fn derivative(first: (&Bson, &Bson), last: (&Bson, &Bson), unit: Option<TimeUnit>) -> Result<Bson> {
    let refuse = |code, message: &str| Err(Error::new(Code(code), message));
    let are_dates = [first.0, last.0].map(|time| matches!(time, Bson::DateTime(_)));
    match (unit, are_dates) {
        (Some(_), [true, true]) => {}
        (Some(_), _) => {
            return refuse(5_624_900, "$derivative with 'unit' expects the sortBy field to be a Date");
        }
        (None, [false, false]) if number(first.0).is_some() && number(last.0).is_some() => {}
        (None, [false, false]) => {
            let message = "$derivative (with no 'unit') expects the sortBy field to be numeric";
            return refuse(5_624_902, message);
        }
        (None, _) => {
            return refuse(5_624_901, "$derivative where the sortBy is a Date requires an 'unit'");
        }
    }
    if is_null(first.1) || is_null(last.1) {
        return refuse(5_624_903, "$derivative input must not be null or missing");
    }
    let Some(rise) = difference(last.1, first.1) else {
        let [first, last] = [first.1, last.1].map(|value| Value::from(value).kind().name());
        return Err(Error::type_mismatch(format!("can't $subtract {first} from {last}")));
    };
    let quotient = difference(last.0, first.0).and_then(|run| rise.divide(run));
    let scaled = match unit.and_then(TimeUnit::millis) {
        Some(millis) => quotient.map(|quotient| quotient.widening_multiply(Numeric::Int64(millis))),
        None => quotient,
    };
    Ok(scaled.map_or(Bson::Null, Numeric::to_bson))
}

/// A point of the curve that `$integral` measures: milliseconds or a number, and the value.
#[derive(Clone, Copy, Debug)]
struct Point {
    time: Numeric,
    value: Numeric,
}

impl Point {
    /// `None` if the row has no valid point.
    fn new(time: Option<&Bson>, value: Option<&Bson>) -> Option<Point> {
        let time = match time? {
            Bson::DateTime(date) => Numeric::Int64(date.timestamp_millis()),
            time => number(time)?,
        };
        Some(Point { time, value: number(value?)? })
    }

    /// The point of a row. Fails if the row has none, or if its time does not go with the unit.
    fn of(time: Option<&Bson>, value: Option<&Bson>, unit: Option<TimeUnit>) -> Result<Point> {
        let refuse = |code, message: &str| Err(Error::new(Code(code), message));
        let Some(point) = Point::new(time, value) else {
            return refuse(
                5_423_900,
                "The input value of $integral window function must be a vector of 2 value, the first value must be \
                 numeric or date type and the second must be numeric.",
            );
        };
        match (unit, matches!(time, Some(Bson::DateTime(_)))) {
            (Some(_), false) => {
                refuse(5_423_901, "$integral with 'outputUnit' expects the sortBy field to be a Date")
            }
            (None, true) => {
                refuse(5_423_902, "$integral (with no 'outputUnit') expects the sortBy field to be numeric")
            }
            _ => Ok(point),
        }
    }

    fn is_nan(self) -> bool {
        self.time.number().is_nan() || self.value.number().is_nan()
    }

    /// The area between this point and the next one.
    fn area_to(self, next: Point) -> Numeric {
        if self.is_nan() || next.is_nan() {
            return Numeric::Int32(0);
        }
        let (width, height) = (next.time.widening_subtract(self.time), next.value.widening_add(self.value));
        height.widening_multiply(width).divide(Numeric::Double(2.0)).unwrap_or(Numeric::Int32(0))
    }
}

/// The area below the points of the frame.
#[derive(Debug, Default)]
struct Integral {
    area: RemovableSum,
    /// The points that are not numbers.
    not_numbers: usize,
    last: Option<Point>,
}

impl Integral {
    fn add(&mut self, point: Point) {
        if let Some(last) = self.last.replace(point) {
            self.area.add(last.area_to(point));
        }
        self.not_numbers += usize::from(point.is_nan());
    }

    /// Removes the first point. `next` is the one after it, if the frame had others.
    fn remove(&mut self, first: Option<Point>, next: Option<Point>) {
        let Some(first) = first else { return };
        match next {
            Some(next) => self.area.remove(first.area_to(next)),
            None => self.last = None,
        }
        self.not_numbers -= usize::from(first.is_nan());
    }

    fn value(&self, is_empty: bool, unit: Option<TimeUnit>) -> Bson {
        if is_empty {
            return Bson::Null;
        }
        if self.not_numbers > 0 {
            return Bson::Double(f64::NAN);
        }
        let area = self.area.total();
        match unit.and_then(TimeUnit::millis) {
            Some(millis) => area.divide(Numeric::Int64(millis)).map_or(Bson::Null, Numeric::to_bson),
            None => area.to_bson(),
        }
    }
}

/// An exponential moving average.
struct Average {
    mean: Decimal,
    /// Whether the result is a decimal, because a value was one.
    is_decimal: bool,
}

impl Average {
    /// Adds the value of the current row, if it is a number, and returns the average.
    fn next(average: &mut Option<Average>, value: Option<Numeric>, weight: Decimal) -> Bson {
        if let Some(value) = value {
            let (added, is_decimal) = (value.to_decimal(), value.is_decimal());
            *average = Some(match average.take() {
                None => Average { mean: added, is_decimal },
                Some(Average { mean, is_decimal: was_decimal }) => {
                    let rest = Decimal::of_int(1).add(weight.negate());
                    let mean = added.multiply(weight).add(mean.multiply(rest));
                    Average { mean, is_decimal: is_decimal || was_decimal }
                }
            });
        }
        match average {
            None => Bson::Null,
            Some(Average { mean, is_decimal: true }) => Numeric::Decimal(*mean).to_bson(),
            Some(Average { mean, is_decimal: false }) => Bson::Double(mean.to_double()),
        }
    }
}

/// The rows with values around the current one.
#[derive(Debug, Default)]
struct LinearFill {
    /// The last row with a value.
    before: Option<usize>,
    /// The next row with a value. Searched once for all rows before it.
    after: Option<usize>,
}

impl LinearFill {
    /// The value of the current row, or the one on the line between its neighbours with values.
    fn next(&mut self, index: usize, inputs: &Inputs, order: &[Bson]) -> Result<Bson> {
        let value = |index: usize| inputs.get(index).filter(|value| !is_null(value));
        check_order(index, order)?;
        if let Some(current) = value(index) {
            if number(current).is_none() {
                let kind = Value::from(current).kind().name();
                let message = format!("Value to be filled must be numeric or nullish, but found {kind}");
                return Err(Error::type_mismatch(message));
            }
            self.before = Some(index);
            return Ok(current.clone());
        }
        let Some(before) = self.before else { return Ok(Bson::Null) };
        if self.after.is_none_or(|after| after < index) {
            let after = (index + 1..inputs.values.len()).find(|index| value(*index).is_some());
            // Without a value after them, no other rows need to be searched.
            self.after = Some(after.unwrap_or(inputs.values.len()));
        }
        let after = self.after.unwrap_or(inputs.values.len());
        let point = |index: usize| Some((order.get(index)?, number(value(index)?)?));
        let (Some((x1, y1)), Some((x2, y2)), Some(x)) = (point(before), point(after), order.get(index))
        else {
            return Ok(Bson::Null);
        };
        let slope = difference(x2, x1).and_then(|run| y2.widening_subtract(y1).divide(run));
        let rise = difference(x, x1).zip(slope).map(|(run, slope)| run.widening_multiply(slope));
        Ok(rise.map_or(Bson::Null, |rise| y1.widening_add(rise).to_bson()))
    }
}

/// Checks the current row's value of the `sortBy` field for `$linearFill`.
fn check_order(index: usize, order: &[Bson]) -> Result<()> {
    let null = Bson::Null;
    let current = order.get(index).unwrap_or(&null);
    let is_date = |value: &Bson| matches!(value, Bson::DateTime(_));
    let kind = |value: &Bson| Value::from(value).kind().name();
    if !is_date(current) && number(current).is_none() {
        let message =
            format!("Value of the sortBy field must be numeric or a date, but found {}", kind(current));
        return Err(Error::type_mismatch(message));
    }
    let Some(previous) = index.checked_sub(1).and_then(|previous| order.get(previous)) else { return Ok(()) };
    if order::compare(&Value::from(previous), &Value::from(current)).is_eq() {
        return Err(Error::new(Code(6_050_106), "There can be no repeated values in the sort field"));
    }
    if is_date(previous) != is_date(current) {
        let message = format!(
            "Conflicting sort value types, previously received type {}, but found {}",
            kind(previous),
            kind(current)
        );
        return Err(Error::type_mismatch(message));
    }
    Ok(())
}
