//! The inner loops of `Array.prototype.sort` (`js/legacy.js`), which are slow in the engine's interpreter.
//!
//! Invariants: an array changes only after its last comparison. Few elements are copied, because the engine's limit of memory does not
//! cover the copies.

use std::cmp::Ordering;

use rquickjs::{Function, Object, Result, Value};

use crate::decode::call;

/// The most elements that [`numbers`] sorts.
const NUMBERS_MAX: usize = 4_096;

/// Sorts like `(a, b) => sign * (a - b)`. Returns false, and does nothing, unless it is a short array of numbers without NaN.
pub(crate) fn numbers<'js>(values: Value<'js>, length: usize, sign: f64) -> Result<bool> {
    let Some(array) = values.as_array().filter(|_| length <= NUMBERS_MAX) else { return Ok(false) };
    let mut sorted = Vec::with_capacity(length);
    for index in 0..length {
        let value: Value<'js> = array.get(index)?;
        let Some(number) = value.as_number().filter(|number| !number.is_nan()) else { return Ok(false) };
        sorted.push((sign * number, index, value));
    }
    sorted.sort_by(|(left, ..), (right, ..)| left.partial_cmp(right).unwrap_or(Ordering::Equal));
    for (index, (_, earlier, value)) in sorted.into_iter().enumerate() {
        // Like the engine's sort, it accepts a frozen array that is in order.
        if index != earlier {
            array.set(index, value)?;
        }
    }
    Ok(true)
}

/// Sorts a short range by insertion. Returns false, and does nothing, for the proxy of an array.
pub(crate) fn range<'js>(
    bridge: Object<'js>,
    values: Value<'js>,
    start: usize,
    end: usize,
    compare: Function<'js>,
) -> Result<bool> {
    let Some(array) = values.as_array() else { return Ok(false) };
    let mut sorted: Vec<Value<'js>> = Vec::with_capacity(end.saturating_sub(start));
    for index in start..end {
        sorted.push(array.get(index)?);
    }
    for next in 1..sorted.len() {
        for place in (1..=next).rev() {
            let order: Value<'js> = compare.call((sorted[place - 1].clone(), sorted[place].clone()))?;
            let is_greater = match order.as_number().map(|number| number > 0.0).or_else(|| order.as_bool()) {
                Some(is_greater) => is_greater,
                None => call(&bridge, "isPositive", (order,))?,
            };
            if !is_greater {
                break;
            }
            sorted.swap(place - 1, place);
        }
    }
    (start..end).zip(sorted).try_for_each(|(index, value)| array.set(index, value))?;
    Ok(true)
}
