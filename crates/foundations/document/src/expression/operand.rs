//! The value of an expression: read in place or computed.
//!
//! All operators use it. A field of a stored document is not copied until an operator needs to own it.

use base::Result;
use bson::Bson;

use crate::context::EvalContext;
use crate::memory::memory_bytes;
use crate::number::Numeric;
use crate::value::{ArrayRef, Kind, Value};

/// The value of an expression. A missing value is `None` of an `Option<Operand>`.
#[derive(Clone, Debug)]
pub(crate) enum Operand<'a> {
    /// Read in place.
    Borrowed(Value<'a>),
    /// Computed.
    Owned(Bson),
}

impl<'a> Operand<'a> {
    /// The value for reading.
    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            Operand::Borrowed(value) => *value,
            Operand::Owned(value) => Value::from(value),
        }
    }

    /// The owned value. Counts the steps and the memory of copying it if it is borrowed.
    pub(crate) fn keep(self, cx: &EvalContext) -> Result<Bson> {
        let Operand::Borrowed(value) = &self else { return Ok(self.into_bson()) };
        cx.read(value)?;
        let copy = cx.copy(value)?;
        cx.hold(memory_bytes(&copy))?;
        Ok(copy)
    }

    /// The owned value, for callers whose values are small or already counted.
    pub(crate) fn into_bson(self) -> Bson {
        match self {
            Operand::Borrowed(value) => value.to_bson(),
            Operand::Owned(value) => value,
        }
    }

    /// Fails when the value nests so deeply that reading it could exhaust the stack.
    pub(crate) fn check_depth(&self) -> Result<()> {
        super::limit::check_depth_of(&self.value())
    }

    /// Null or undefined.
    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value(), Value::Null | Value::Undefined)
    }

    /// The value's type.
    pub(crate) fn kind(&self) -> Kind {
        self.value().kind()
    }

    /// The value as a number.
    pub(crate) fn number(&self) -> Option<Numeric> {
        Numeric::of(&self.value())
    }

    /// The string, if it is one; symbols count.
    pub(crate) fn text(&self) -> Option<&str> {
        match self.value() {
            Value::String(text) | Value::Symbol(text) => Some(text),
            _ => None,
        }
    }

    /// The array, if it is one.
    pub(crate) fn array(&self) -> Option<ArrayRef<'_>> {
        self.value().as_array()
    }

    /// One field of a document, without copying the others.
    pub(crate) fn into_field(self, name: &str) -> Option<Operand<'a>> {
        match self {
            Operand::Borrowed(Value::Document(document)) => document.get(name).map(Operand::Borrowed),
            Operand::Owned(Bson::Document(mut document)) => document.remove(name).map(Operand::Owned),
            _ => None,
        }
    }

    /// Whether the value counts as true: all values do except false, zero, null and undefined.
    pub(crate) fn is_true(&self) -> bool {
        match self.value() {
            Value::Boolean(flag) => flag,
            Value::Null | Value::Undefined => false,
            value => Numeric::of(&value).is_none_or(|number| !number.is_zero()),
        }
    }
}

impl<T: Into<Bson>> From<T> for Operand<'_> {
    fn from(value: T) -> Self {
        Operand::Owned(value.into())
    }
}

/// Whether the value is missing, null or undefined. Most operators then return null.
pub(crate) fn is_nullish(operand: &Option<Operand<'_>>) -> bool {
    operand.as_ref().is_none_or(Operand::is_null)
}

/// The name of the operand's type for error messages.
pub(crate) fn kind_name(operand: &Option<Operand<'_>>) -> &'static str {
    operand.as_ref().map_or("missing", |operand| operand.kind().name())
}
