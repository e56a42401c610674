//! Bounds that hold only for a field in which no document has an array: those of negations, of types, and of comparisons in
//! `$expr`.
//!
//! Such a field has one value in each document. So a scan returns the same documents in the same order with these bounds as
//! without them, and a node that does not know them can continue it from a position.

use bson::Bson;
use document::expression::FieldRange;
use document::filter::{Predicate, Regex};
use document::{Collation, Kind};
use indexing::bounds::{Bounds, Interval, bracket, with_prefix};
use indexing::collation;
use indexing::conditions::Conditions;

/// The bounds of a predicate in addition to [`collation::bounds`]. `None` if there are none.
pub(super) fn bounds(predicate: &Predicate, read: &Collation, index: &Collation) -> Option<Bounds> {
    let excluding = |excluded: &Predicate| {
        let bounds = are_values(excluded, read, index).then(|| collation::bounds(excluded, read, index));
        bounds.flatten().map(|bounds| bounds.complement())
    };
    match predicate {
        Predicate::Ne(value) => excluding(&Predicate::Eq(value.clone())),
        Predicate::Not(excluded) if excluded.len() == 1 => excluding(excluded.first()?),
        Predicate::Type(types) => {
            types.kinds().iter().map(|kind| of_type(*kind)).collect::<Option<_>>().map(Bounds::from_intervals)
        }
        Predicate::Regex(regex) if index.is_simple() => {
            Some(Bounds::from_intervals(with_prefix(regex, regex.longest_prefix()).into()))
        }
        Predicate::In(list) if index.is_simple() && read.is_simple() && !list.regexes().is_empty() => {
            Bounds::of_list(list, Regex::longest_prefix)
        }
        _ => None,
    }
}

/// Those of [`bounds`] that hold in a field with arrays too. They change the entry at which a scan finds a document, so only a scan
/// with a `Choice` has them.
pub(super) fn with_arrays(predicate: &Predicate, read: &Collation, index: &Collation) -> Option<Bounds> {
    // `{a: [1]}` has the entry null for `a.b`, and matches `{"a.b": {$ne: null}}`.
    let is_negation = matches!(predicate, Predicate::Ne(_) | Predicate::Not(_));
    bounds(predicate, read, index).filter(|bounds| !is_negation || bounds.include(&Bson::Null))
}

/// Whether the predicate is equivalent to its bounds.
pub(super) fn are_exact(predicate: &Predicate, read: &Collation, index: &Collation) -> bool {
    match predicate {
        Predicate::Ne(value) => are_values(&Predicate::Eq(value.clone()), read, index),
        Predicate::Not(excluded) => matches!(&excluded[..], [only] if are_values(only, read, index)),
        // No other type compares equal to one of these.
        Predicate::Type(types) => {
            types.kinds().iter().all(|kind| [Kind::DATE, Kind::OBJECT_ID, Kind::BOOLEAN].contains(kind))
        }
        other => are_values(other, read, index),
    }
}

/// Whether the predicate is equivalent to [`collation::bounds`]. Without arrays, that includes a comparison with null.
fn are_values(predicate: &Predicate, read: &Collation, index: &Collation) -> bool {
    let is_exact = |value: &Bson| *value == Bson::Null || collation::is_exact_value(value, read, index);
    match predicate {
        Predicate::Eq(value) => is_exact(value),
        Predicate::In(list) => list.regexes().is_empty() && list.values().iter().all(is_exact),
        other => collation::are_exact(other, read, index),
    }
}

/// Whether the bounds of a predicate usually leave most documents, so that only a probe can tell whether they help.
pub(super) fn is_wide(predicate: &Predicate) -> bool {
    matches!(predicate, Predicate::Ne(_) | Predicate::Not(_) | Predicate::Type(_))
}

/// The bounds of a comparison in `$expr`, which compares across types. A missing value is below the operand, like the null
/// by which the index has it.
pub(super) fn of_range(
    range: &FieldRange<'_>,
    conditions: &Conditions<'_>,
    index: &Collation,
) -> Option<Bounds> {
    let read = &conditions.collation;
    let has_sort_keys = conditions.choice.is_some() && read == index;
    if !has_sort_keys && (read.affects(range.value) || index.affects(range.value)) {
        return None;
    }
    let (value, full) = (index.sort_value(range.value), Interval::full());
    Some(Bounds(vec![match range.is_above {
        true => Interval { low: value, low_inclusive: range.is_inclusive, ..full },
        false => Interval { high: value, high_inclusive: range.is_inclusive, ..full },
    }]))
}

fn of_type(kind: Kind) -> Option<Interval> {
    match kind.name() {
        // NaN is below all other numbers.
        "double" | "int" | "long" | "decimal" => {
            Some(Interval { low: Bson::Double(f64::NAN), ..bracket(&Bson::Int32(0))? })
        }
        "string" | "symbol" => bracket(&Bson::String(String::new())),
        "object" => bracket(&Bson::Document(bson::Document::new())),
        "binData" => bracket(&Bson::Binary(bson::Binary { subtype: 0.into(), bytes: Vec::new() })),
        "objectId" => bracket(&Bson::ObjectId([0; 12].into())),
        "bool" => bracket(&Bson::Boolean(false)),
        "date" => bracket(&Bson::DateTime(bson::DateTime::MIN)),
        "timestamp" => bracket(&Bson::Timestamp(bson::Timestamp { time: 0, increment: 0 })),
        "null" => Some(Interval::point(Bson::Null)),
        _ => None,
    }
}
