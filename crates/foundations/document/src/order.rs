//! BSON comparison order: a total order of all values.
//!
//! It is used by filters, sorts, updates (`$min`, `$max`) and expressions, and by `key`, whose bytes have the same
//! order. Values compare by type first (numbers share a type, and so do strings and symbols), then by value. Reference:
//! "Comparison/Sort Order" in the MongoDB manual.
//!
//! Invariant: the order is total and transitive. An absent field is not a value and has no place in it.

use std::cmp::Ordering;

use crate::collation::Collation;
use crate::number::Number;
use crate::value::{ArrayRef, DocRef, Value};

/// The rank of each type bracket. It is also the first byte of an encoded key, so it never changes.
pub(crate) mod rank {
    pub(crate) const MIN_KEY: u8 = 0x08;
    pub(crate) const UNDEFINED: u8 = 0x10;
    pub(crate) const NULL: u8 = 0x18;
    pub(crate) const NUMBER: u8 = 0x20;
    pub(crate) const STRING: u8 = 0x28;
    pub(crate) const OBJECT: u8 = 0x30;
    pub(crate) const ARRAY: u8 = 0x38;
    pub(crate) const BINARY: u8 = 0x40;
    pub(crate) const OBJECT_ID: u8 = 0x48;
    pub(crate) const BOOLEAN: u8 = 0x50;
    pub(crate) const DATE: u8 = 0x58;
    pub(crate) const TIMESTAMP: u8 = 0x60;
    pub(crate) const REGEX: u8 = 0x68;
    pub(crate) const DB_POINTER: u8 = 0x70;
    pub(crate) const JAVASCRIPT: u8 = 0x78;
    pub(crate) const JAVASCRIPT_WITH_SCOPE: u8 = 0x80;
    pub(crate) const MAX_KEY: u8 = 0xF0;
}

/// Compares two values, and strings by their bytes. Where a command's collation matters, `Collation::compare` takes the
/// place of this function.
pub fn compare(a: &Value<'_>, b: &Value<'_>) -> Ordering {
    compare_by(a, b, Collation::simple())
}

impl Collation {
    /// Compares two values: BSON order, but strings by this collation.
    #[inline]
    pub fn compare(&self, a: &Value<'_>, b: &Value<'_>) -> Ordering {
        compare_by(a, b, self)
    }

    /// Whether two values compare equal.
    #[inline]
    pub fn equal(&self, a: &Value<'_>, b: &Value<'_>) -> bool {
        self.compare(a, b).is_eq()
    }
}

/// Compares two values, and strings by the collation.
fn compare_by(a: &Value<'_>, b: &Value<'_>, collation: &Collation) -> Ordering {
    let (a_rank, b_rank) = (type_rank(a), type_rank(b));
    if a_rank != b_rank {
        return a_rank.cmp(&b_rank);
    }
    compare_within_rank(a, b, collation)
}

/// Compares two documents: field by field the type, then the name, then the value; a prefix is less.
pub fn compare_documents(a: DocRef<'_>, b: DocRef<'_>) -> Ordering {
    compare_documents_by(a, b, Collation::simple())
}

fn compare_documents_by(a: DocRef<'_>, b: DocRef<'_>, collation: &Collation) -> Ordering {
    let (mut a_fields, mut b_fields) = (a.iter(), b.iter());
    loop {
        let ((a_name, a_value), (b_name, b_value)) = match (a_fields.next(), b_fields.next()) {
            (Some(a_field), Some(b_field)) => (a_field, b_field),
            (a_field, b_field) => return a_field.is_some().cmp(&b_field.is_some()),
        };
        let ordering = type_rank(&a_value)
            .cmp(&type_rank(&b_value))
            .then_with(|| a_name.cmp(b_name))
            .then_with(|| compare_within_rank(&a_value, &b_value, collation));
        if ordering != Ordering::Equal {
            return ordering;
        }
    }
}

/// The type bracket that the value sorts in. Numbers share one, and so do strings and symbols.
pub fn type_rank(value: &Value<'_>) -> u8 {
    match value {
        Value::MinKey => rank::MIN_KEY,
        Value::Undefined => rank::UNDEFINED,
        Value::Null => rank::NULL,
        Value::Int32(_) | Value::Int64(_) | Value::Double(_) | Value::Decimal128(_) => rank::NUMBER,
        Value::String(_) | Value::Symbol(_) => rank::STRING,
        Value::Document(_) => rank::OBJECT,
        Value::Array(_) => rank::ARRAY,
        Value::Binary { .. } => rank::BINARY,
        Value::ObjectId(_) => rank::OBJECT_ID,
        Value::Boolean(_) => rank::BOOLEAN,
        Value::DateTime(_) => rank::DATE,
        Value::Timestamp(_) => rank::TIMESTAMP,
        Value::Regex { .. } => rank::REGEX,
        Value::DbPointer(_) => rank::DB_POINTER,
        Value::JavaScript(_) => rank::JAVASCRIPT,
        Value::JavaScriptWithScope { .. } => rank::JAVASCRIPT_WITH_SCOPE,
        Value::MaxKey => rank::MAX_KEY,
    }
}

/// The values must have the same rank.
fn compare_within_rank(a: &Value<'_>, b: &Value<'_>, collation: &Collation) -> Ordering {
    match (a, b) {
        (Value::Int32(a), Value::Int32(b)) => a.cmp(b),
        (Value::String(a) | Value::Symbol(a), Value::String(b) | Value::Symbol(b)) => {
            collation.compare_text(a, b)
        }
        (Value::Document(DocRef::Raw(a)), Value::Document(DocRef::Raw(b)))
        | (Value::Array(ArrayRef::Raw(a)), Value::Array(ArrayRef::Raw(b)))
            if a == b =>
        {
            Ordering::Equal
        }
        (Value::Document(a), Value::Document(b)) => compare_documents_by(*a, *b, collation),
        (Value::Array(a), Value::Array(b)) => compare_arrays(*a, *b, collation),
        (Value::Binary { subtype: a_subtype, bytes: a }, Value::Binary { subtype: b_subtype, bytes: b }) => {
            a.len().cmp(&b.len()).then(a_subtype.cmp(b_subtype)).then_with(|| a.cmp(b))
        }
        (Value::ObjectId(a), Value::ObjectId(b)) => a.cmp(b),
        (Value::Boolean(a), Value::Boolean(b)) => a.cmp(b),
        (Value::DateTime(a), Value::DateTime(b)) => a.cmp(b),
        (Value::Timestamp(a), Value::Timestamp(b)) => a.cmp(b),
        (
            Value::Regex { pattern: a, options: a_options },
            Value::Regex { pattern: b, options: b_options },
        ) => a.cmp(b).then_with(|| a_options.cmp(b_options)),
        (Value::DbPointer(a), Value::DbPointer(b)) => a.len().cmp(&b.len()).then_with(|| a.cmp(b)),
        (Value::JavaScript(a), Value::JavaScript(b)) => a.cmp(b),
        (
            Value::JavaScriptWithScope { code: a, scope: a_scope },
            Value::JavaScriptWithScope { code: b, scope: b_scope },
        ) => a.cmp(b).then_with(|| compare_documents(*a_scope, *b_scope)),
        _ => match (Number::of(a), Number::of(b)) {
            (Some(a), Some(b)) => a.compare(b),
            _ => Ordering::Equal,
        },
    }
}

fn compare_arrays(a: ArrayRef<'_>, b: ArrayRef<'_>, collation: &Collation) -> Ordering {
    let (mut a_elements, mut b_elements) = (a.iter(), b.iter());
    loop {
        let ordering = match (a_elements.next(), b_elements.next()) {
            (Some(a), Some(b)) => compare_by(&a, &b, collation),
            (a, b) => return a.is_some().cmp(&b.is_some()),
        };
        if ordering != Ordering::Equal {
            return ordering;
        }
    }
}
