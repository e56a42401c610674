//! `$set`, `$setOnInsert` and `$currentDate`: operators that assign a value to a field.

use base::{Error, Result};
use bson::Bson;

use super::operator::{Change, kind_name};
use crate::context::EvalContext;
use crate::display;
use crate::value::{DocBuf, DocRef, RawElement, Value};

/// A constant to assign. It is decoded only where `splice` cannot copy it.
#[derive(Debug)]
pub(super) struct Assign {
    /// A document of one field.
    wrapped: DocBuf,
    /// The nesting depth of the value; 0 for a scalar.
    pub(super) depth: usize,
}

impl Assign {
    /// `value` must be canonical.
    pub(super) fn new(value: &Value<'_>) -> Result<Assign> {
        Ok(Assign { wrapped: DocBuf::of_field("", *value)?, depth: super::finish::depth(value) })
    }

    pub(super) fn encoded(&self) -> RawElement<'_> {
        self.wrapped.as_raw().iter().next_element().expect("a document of one field has an element")
    }

    pub(super) fn value(&self, cx: &EvalContext) -> Result<Bson> {
        cx.copy(&self.encoded().decode().expect("it was encoded here"))
    }
}

/// The type that `$currentDate` writes.
#[derive(Clone, Copy, Debug)]
pub(super) enum CurrentDate {
    /// A date.
    Date,
    /// A timestamp.
    Timestamp,
}

impl CurrentDate {
    /// Reads the operator's argument.
    pub(super) fn parse(argument: &Bson) -> Result<CurrentDate> {
        match argument {
            Bson::Boolean(_) => Ok(CurrentDate::Date),
            Bson::Document(options) => {
                if let Some(name) = options.keys().find(|name| *name != "$type") {
                    return Err(Error::bad_value(format!("Unrecognized $currentDate option: {name}")));
                }
                match options.get_str("$type") {
                    Ok("date") => Ok(CurrentDate::Date),
                    Ok("timestamp") => Ok(CurrentDate::Timestamp),
                    _ => Err(Error::bad_value(
                        "The '$type' string field is required to be 'date' or 'timestamp': \
                         {$currentDate: {field : {$type: 'date'}}}",
                    )),
                }
            }
            other => Err(Error::bad_value(format!(
                "{} is not valid type for $currentDate. Please use a boolean ('true') or a $type expression \
                 ({{$type: 'timestamp/date'}}).",
                kind_name(other)
            ))),
        }
    }

    /// The command's time.
    pub(super) fn value(self, cx: &EvalContext) -> Bson {
        match self {
            CurrentDate::Date => Bson::DateTime(cx.now),
            CurrentDate::Timestamp => Bson::Timestamp(bson::Timestamp {
                time: cx.cluster_time.seconds,
                increment: cx.cluster_time.counter,
            }),
        }
    }
}

/// Overwrites `value`. Returns whether that changed it.
pub(super) fn replace(value: &mut Bson, new: Bson) -> Change {
    if identical(value, &new) {
        return Change::Same;
    }
    *value = new;
    Change::Written
}

/// Whether two values have the same encoding, including the types, the order of fields and the sign of zero.
pub(super) fn identical(a: &Bson, b: &Bson) -> bool {
    match (a, b) {
        (Bson::Double(a), Bson::Double(b)) => a.to_bits() == b.to_bits(),
        (Bson::Document(a), Bson::Document(b)) => identical_documents(a, b),
        (Bson::Array(a), Bson::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| identical(a, b))
        }
        (Bson::JavaScriptCodeWithScope(a), Bson::JavaScriptCodeWithScope(b)) => {
            a.code == b.code && identical_documents(&a.scope, &b.scope)
        }
        _ => a == b,
    }
}

/// As [`identical`], for documents.
pub(super) fn identical_documents(a: &bson::Document, b: &bson::Document) -> bool {
    a.len() == b.len()
        && a.iter().zip(b).all(|((a_name, a), (b_name, b))| a_name == b_name && identical(a, b))
}

/// Formats a field of an operator's argument: `{a: 1}`.
pub(super) fn shown(name: &str, value: &Bson) -> String {
    display::show_field(name, &Value::from(value))
}

/// Formats a document in an operator's argument: `{ a: 1 }`.
pub(super) fn shown_document(document: &bson::Document) -> String {
    display::show_document(DocRef::Tree(document))
}
