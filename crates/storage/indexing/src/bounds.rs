//! Index bounds: the values of an indexed field that can satisfy a predicate, as intervals.
//!
//! Always holds: bounds contain every value under which a matching document is indexed. They may contain more, because
//! the filter is checked on every document that a scan fetches.

use std::cmp::Ordering;

use bson::Bson;
use document::filter::{InList, Predicate, Regex};
use document::number::Number;
use document::{Value, order};

/// The values from `low` to `high`.
#[derive(Clone, Debug, PartialEq)]
pub struct Interval {
    /// The lowest value.
    pub low: Bson,
    /// Whether `low` is included.
    pub low_inclusive: bool,
    /// The highest value.
    pub high: Bson,
    /// Whether `high` is included.
    pub high_inclusive: bool,
}

/// Intervals in ascending order that do not touch each other.
#[derive(Clone, Debug, PartialEq)]
pub struct Bounds(pub Vec<Interval>);

impl Interval {
    /// One value.
    pub fn point(value: Bson) -> Interval {
        Interval { low: value.clone(), low_inclusive: true, high: value, high_inclusive: true }
    }

    pub(crate) fn closed(low: Bson, high: Bson) -> Interval {
        Interval { low, low_inclusive: true, high, high_inclusive: true }
    }

    /// Every value.
    pub fn full() -> Interval {
        Interval::closed(Bson::MinKey, Bson::MaxKey)
    }

    /// Whether the interval is a single value.
    pub fn is_point(&self) -> bool {
        self.low_inclusive && self.high_inclusive && compare(&self.low, &self.high) == Ordering::Equal
    }

    fn is_empty(&self) -> bool {
        match compare(&self.low, &self.high) {
            Ordering::Less => false,
            Ordering::Equal => !(self.low_inclusive && self.high_inclusive),
            Ordering::Greater => true,
        }
    }

    fn intersect(&self, other: &Interval) -> Option<Interval> {
        let low = if compare_low(self, other) == Ordering::Less { other } else { self };
        let high = if compare_high(self, other) == Ordering::Less { self } else { other };
        let both = Interval {
            low: low.low.clone(),
            low_inclusive: low.low_inclusive,
            high: high.high.clone(),
            high_inclusive: high.high_inclusive,
        };
        (!both.is_empty()).then_some(both)
    }
}

impl Bounds {
    /// Every value.
    pub fn full() -> Bounds {
        Bounds(vec![Interval::full()])
    }

    /// The bounds of one value.
    pub fn point(value: Bson) -> Bounds {
        Bounds(vec![Interval::point(value)])
    }

    /// Whether the bounds include every value.
    pub fn is_full(&self) -> bool {
        matches!(&self.0[..], [only] if *only == Interval::full())
    }

    /// Whether the bounds consist of single values.
    pub fn are_points(&self) -> bool {
        self.0.iter().all(Interval::is_point)
    }

    /// Sorts intervals and joins those that overlap.
    pub fn from_intervals(mut intervals: Vec<Interval>) -> Bounds {
        intervals.retain(|interval| !interval.is_empty());
        intervals.sort_by(compare_low);
        let mut joined: Vec<Interval> = Vec::with_capacity(intervals.len());
        for interval in intervals {
            match joined.last_mut() {
                Some(last) if reaches(last, &interval) => {
                    if compare_high(last, &interval) == Ordering::Less {
                        last.high = interval.high;
                        last.high_inclusive = interval.high_inclusive;
                    }
                }
                _ => joined.push(interval),
            }
        }
        Bounds(joined)
    }

    /// The values that are in both bounds.
    pub fn intersect(&self, other: &Bounds) -> Bounds {
        let (mut ours, mut theirs) = (self.0.iter().peekable(), other.0.iter().peekable());
        let mut both = Vec::new();
        while let (Some(a), Some(b)) = (ours.peek(), theirs.peek()) {
            both.extend(a.intersect(b));
            if compare_high(a, b) == Ordering::Less {
                ours.next();
            } else {
                theirs.next();
            }
        }
        Bounds(both)
    }

    /// All other values.
    pub fn complement(&self) -> Bounds {
        let (mut gaps, mut rest) = (Vec::with_capacity(self.0.len() + 1), Interval::full());
        for Interval { low, low_inclusive, high, high_inclusive } in self.0.iter().cloned() {
            let after = Interval { low: high, low_inclusive: !high_inclusive, ..Interval::full() };
            gaps.push(Interval {
                high: low,
                high_inclusive: !low_inclusive,
                ..std::mem::replace(&mut rest, after)
            });
        }
        gaps.push(rest);
        gaps.retain(|gap| !gap.is_empty());
        Bounds(gaps)
    }

    /// Whether the bounds include this value.
    pub fn include(&self, value: &Bson) -> bool {
        !self.intersect(&Bounds::point(value.clone())).0.is_empty()
    }

    /// A rough measure of the number of values: lower is better. Each single value counts as one.
    pub fn looseness(&self) -> usize {
        const CLOSED: usize = 1_000;
        const HALF_OPEN: usize = 1_000_000;
        let one = |interval: &Interval| match interval {
            point if point.is_point() => 1,
            Interval { low: Bson::MinKey, .. } | Interval { high: Bson::MaxKey, .. } => HALF_OPEN,
            Interval { low, high, .. } if is_bracket_end(low) || is_bracket_end(high) => HALF_OPEN / 2,
            _ => CLOSED,
        };
        self.0.iter().map(one).fold(0, usize::saturating_add)
    }

    /// The bounds of a predicate. `None` if it does not exclude any value.
    pub fn of(predicate: &Predicate) -> Option<Bounds> {
        match predicate {
            Predicate::Eq(value) => equal(value),
            Predicate::In(list) => Bounds::of_list(list, Regex::literal_prefix),
            Predicate::Gt(value) | Predicate::Gte(value) | Predicate::Lt(value) | Predicate::Lte(value) => {
                range(predicate, value)
            }
            Predicate::Exists(false) => equal(&Bson::Null),
            Predicate::Regex(regex) => {
                Some(Bounds::from_intervals(with_prefix(regex, regex.literal_prefix()).into()))
            }
            _ => None,
        }
    }

    /// The bounds of `$in`. `prefix` gives the text with which all matches of a regular expression begin.
    pub fn of_list(list: &InList, prefix: fn(&Regex) -> Option<String>) -> Option<Bounds> {
        let mut intervals = Vec::with_capacity(list.values().len());
        for value in list.values() {
            match value {
                Bson::Array(_) | Bson::DbPointer(_) => intervals.extend(equal(value)?.0),
                _ => intervals.push(Interval::point(value.clone())),
            }
        }
        for regex in list.regexes() {
            intervals.extend(with_prefix(regex, prefix(regex)));
        }
        Some(Bounds::from_intervals(intervals))
    }

    /// Whether a predicate is equivalent to its bounds, so that an index entry shows whether its document matches.
    pub fn are_exact(predicate: &Predicate) -> bool {
        match predicate {
            Predicate::Eq(value) => is_plain(value),
            Predicate::Gt(value) | Predicate::Gte(value) | Predicate::Lt(value) | Predicate::Lte(value) => {
                is_plain(value) && !matches!(value, Bson::Double(number) if number.is_nan())
            }
            Predicate::In(list) => list.regexes().is_empty() && list.values().iter().all(is_plain),
            _ => false,
        }
    }
}

/// Whether an entry with this value exists exactly if the document has this value.
pub(crate) fn is_plain(value: &Bson) -> bool {
    match value {
        Bson::Decimal128(number) => !number.to_string().contains("NaN"),
        _ => matches!(
            value,
            Bson::Double(_)
                | Bson::Int32(_)
                | Bson::Int64(_)
                | Bson::String(_)
                | Bson::ObjectId(_)
                | Bson::Boolean(_)
                | Bson::DateTime(_)
                | Bson::Timestamp(_)
        ),
    }
}

/// The bounds of an equality. An array equals a value as a whole or by one of its elements. Only the elements are
/// indexed, not the whole array. An empty array is indexed as undefined, and an absent field as null.
fn equal(value: &Bson) -> Option<Bounds> {
    match value {
        Bson::Array(array) => {
            let first = array.first().cloned().unwrap_or(Bson::Undefined);
            let both = vec![Interval::point(first), Interval::point(value.clone())];
            Some(Bounds::from_intervals(both))
        }
        // The fields of a decoded DBPointer are not accessible.
        Bson::DbPointer(_) => None,
        _ => Some(Bounds::point(value.clone())),
    }
}

/// The bounds of a comparison. It only matches values of the same type as its operand.
fn range(predicate: &Predicate, value: &Bson) -> Option<Bounds> {
    if matches!(value, Bson::Null) && matches!(predicate, Predicate::Gte(_) | Predicate::Lte(_)) {
        return equal(value);
    }
    if Number::of(&Value::from(value)).is_some_and(Number::is_nan) {
        return Some(Bounds::point(value.clone()));
    }
    let mut bracket = bracket(value)?;
    match predicate {
        Predicate::Gt(_) | Predicate::Gte(_) => {
            bracket.low = value.clone();
            bracket.low_inclusive = matches!(predicate, Predicate::Gte(_));
        }
        _ => {
            bracket.high = value.clone();
            bracket.high_inclusive = matches!(predicate, Predicate::Lte(_));
        }
    }
    Some(Bounds::from_intervals(vec![bracket]))
}

/// All values of the type of `value`. `None` for types that are compared with values of other types.
pub fn bracket(value: &Bson) -> Option<Interval> {
    let half_open = |low, high| Interval { low, low_inclusive: true, high, high_inclusive: false };
    Some(match value {
        Bson::Double(_) | Bson::Int32(_) | Bson::Int64(_) | Bson::Decimal128(_) => {
            Interval::closed(Bson::Double(f64::NEG_INFINITY), Bson::Double(f64::INFINITY))
        }
        Bson::String(_) | Bson::Symbol(_) => half_open(Bson::String(String::new()), empty_document()),
        Bson::Document(_) => half_open(empty_document(), Bson::Array(Vec::new())),
        Bson::Binary(_) => half_open(empty_binary(), object_id(0)),
        Bson::ObjectId(_) => Interval::closed(object_id(0), object_id(0xFF)),
        Bson::Boolean(_) => Interval::closed(Bson::Boolean(false), Bson::Boolean(true)),
        Bson::DateTime(_) => Interval::closed(date(i64::MIN), date(i64::MAX)),
        Bson::Timestamp(_) => Interval::closed(timestamp(0), timestamp(u32::MAX)),
        _ => return None,
    })
}

/// The values that a regular expression can match: strings with its prefix, or all strings, and the expression itself as a
/// value.
pub fn with_prefix(regex: &Regex, prefix: Option<String>) -> [Interval; 2] {
    let prefix = prefix.unwrap_or_default();
    let high = after_prefix(&prefix).map_or_else(empty_document, Bson::String);
    let value = Value::Regex { pattern: regex.pattern(), options: regex.options() };
    [
        Interval { low: Bson::String(prefix), low_inclusive: true, high, high_inclusive: false },
        Interval::point(value.to_bson()),
    ]
}

/// The first string after all strings that start with `prefix`.
fn after_prefix(prefix: &str) -> Option<String> {
    let mut kept = prefix.to_owned();
    while let Some(last) = kept.pop() {
        let next = (u32::from(last) + 1..=u32::from(char::MAX)).find_map(char::from_u32);
        if let Some(next) = next {
            kept.push(next);
            return Some(kept);
        }
    }
    None
}

fn is_bracket_end(value: &Bson) -> bool {
    bracket(value).is_some_and(|bracket| bracket.low == *value || bracket.high == *value)
        || matches!(value, Bson::Array(array) if array.is_empty())
}

fn empty_document() -> Bson {
    Bson::Document(bson::Document::new())
}

fn empty_binary() -> Bson {
    Bson::Binary(bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: Vec::new() })
}

fn object_id(byte: u8) -> Bson {
    Bson::ObjectId(bson::oid::ObjectId::from_bytes([byte; 12]))
}

fn date(millis: i64) -> Bson {
    Bson::DateTime(bson::DateTime::from_millis(millis))
}

fn timestamp(half: u32) -> Bson {
    Bson::Timestamp(bson::Timestamp { time: half, increment: half })
}

fn compare(a: &Bson, b: &Bson) -> Ordering {
    order::compare(&Value::from(a), &Value::from(b))
}

/// Orders intervals by their start.
fn compare_low(a: &Interval, b: &Interval) -> Ordering {
    compare(&a.low, &b.low).then(b.low_inclusive.cmp(&a.low_inclusive))
}

/// Orders intervals by their end.
fn compare_high(a: &Interval, b: &Interval) -> Ordering {
    compare(&a.high, &b.high).then(a.high_inclusive.cmp(&b.high_inclusive))
}

/// Whether `next`, which does not start before `last`, starts within it or directly after it.
fn reaches(last: &Interval, next: &Interval) -> bool {
    match compare(&last.high, &next.low) {
        Ordering::Greater => true,
        Ordering::Equal => last.high_inclusive || next.low_inclusive,
        Ordering::Less => false,
    }
}
