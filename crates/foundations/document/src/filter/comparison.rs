//! `$eq $gt $gte $lt $lte $in`: comparison within a type bracket.
//!
//! `matching` calls it for every value at a path, which makes it the hottest code of a scan.
//!
//! Invariants: values of different brackets never match, except against MinKey and MaxKey. NaN equals only NaN. A
//! missing field counts as null, an undefined one does not.

use std::cmp::Ordering;

use bson::Bson;

use crate::collation::Collation;
use crate::context::EvalContext;
use crate::number::Number;
use crate::order;
use crate::regex::Regex;
use crate::value::Value;

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// `$eq`
    Eq,
    /// `$gt`
    Gt,
    /// `$gte`
    Gte,
    /// `$lt`
    Lt,
    /// `$lte`
    Lte,
}

impl Comparison {
    /// Whether `value <op> operand` holds under the rules of filters.
    pub fn holds(self, value: Option<&Value<'_>>, operand: &Value<'_>, collation: &Collation) -> bool {
        let Some(value) = value else {
            return match operand {
                Value::Null => self.accepts(Ordering::Equal),
                _ => self.holds_across_types(operand),
            };
        };
        if let (Some(number), Some(bound)) = (Number::of(value), Number::of(operand)) {
            return if number.is_nan() || bound.is_nan() {
                number.is_nan() && bound.is_nan() && self.accepts(Ordering::Equal)
            } else {
                self.accepts(number.compare(bound))
            };
        }
        if order::type_rank(value) == order::type_rank(operand) {
            self.accepts(collation.compare(value, operand))
        } else {
            self.holds_across_types(operand)
        }
    }

    #[inline]
    pub(super) fn accepts(self, ordering: Ordering) -> bool {
        match self {
            Comparison::Eq => ordering.is_eq(),
            Comparison::Gt => ordering.is_gt(),
            Comparison::Gte => ordering.is_ge(),
            Comparison::Lt => ordering.is_lt(),
            Comparison::Lte => ordering.is_le(),
        }
    }

    /// Everything lies between MinKey and MaxKey.
    fn holds_across_types(self, operand: &Value<'_>) -> bool {
        match operand {
            Value::MinKey => matches!(self, Comparison::Gt | Comparison::Gte),
            Value::MaxKey => matches!(self, Comparison::Lt | Comparison::Lte),
            _ => false,
        }
    }
}

/// The operand of `$in`.
#[derive(Clone, Debug, Default)]
pub struct InList {
    /// In BSON order by the collation, without duplicates.
    values: Vec<Bson>,
    collation: Collation,
    regexes: Vec<Regex>,
}

impl InList {
    /// Sorts the values and drops duplicates.
    pub fn new(mut values: Vec<Bson>, regexes: Vec<Regex>, collation: &Collation) -> InList {
        values.sort_by(|a, b| collation.compare(&Value::from(a), &Value::from(b)));
        values.dedup_by(|a, b| collation.equal(&Value::from(&*a), &Value::from(&*b)));
        InList { values, regexes, collation: collation.clone() }
    }

    /// The values in BSON order by the collation, without duplicates.
    pub fn values(&self) -> &[Bson] {
        &self.values
    }

    /// The regular expressions.
    pub fn regexes(&self) -> &[Regex] {
        &self.regexes
    }

    /// Whether one of the values equals `value`.
    pub(crate) fn has(&self, value: &Value<'_>) -> bool {
        let order = |candidate: &Bson| self.collation.compare(&Value::from(candidate), value);
        self.values.binary_search_by(order).is_ok()
    }

    /// Whether one of the values equals `value`, or one of the regular expressions matches it.
    pub(super) fn contains(&self, value: Option<&Value<'_>>, cx: &EvalContext) -> base::Result<bool> {
        let (wanted, collation) = (value.copied().unwrap_or(Value::Null), cx.collation());
        let found = match *collation == self.collation {
            true => self.has(&wanted),
            // The filter was parsed without the collation, as that of a partial index.
            false => self.values.iter().any(|candidate| collation.equal(&Value::from(candidate), &wanted)),
        };
        if found {
            return Ok(true);
        }
        for regex in &self.regexes {
            if regex.matches(value, cx)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
