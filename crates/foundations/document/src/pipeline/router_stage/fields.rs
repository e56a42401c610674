//! Reads the fields of a stage's argument, with the errors that MongoDB's generated parsers have.

use std::collections::BTreeSet;

use base::{Code, Error, Result};

use crate::value::{DocRef, Value};

/// The error for a field that the stage does not have.
pub(crate) fn unknown(stage: &str, name: &str) -> Error {
    Error::new(Code::UNKNOWN_FIELD, format!("BSON field '{stage}.{name}' is an unknown field."))
}

/// The error for a field that was not given.
pub(crate) fn missing(stage: &str, name: &str) -> Error {
    let message = format!("BSON field '{stage}.{name}' is missing but a required field");
    Error::new(Code::MISSING_FIELD, message)
}

/// The error for a value of another type than `expected`.
pub(crate) fn wrong_type(stage: &str, name: &str, value: &Value<'_>, expected: &str) -> Error {
    let found = value.kind().name();
    let message =
        format!("BSON field '{stage}.{name}' is the wrong type '{found}', expected type '{expected}'");
    Error::type_mismatch(message)
}

/// The text of a field. `None` for null.
pub(crate) fn text<'a>(stage: &str, name: &str, value: &Value<'a>) -> Result<Option<&'a str>> {
    match value {
        Value::String(text) => Ok(Some(*text)),
        Value::Null | Value::Undefined => Ok(None),
        other => Err(wrong_type(stage, name, other, "string")),
    }
}

/// Fails if a field occurs twice.
pub(crate) fn check_unique(stage: &str, document: DocRef<'_>) -> Result<()> {
    let mut names = BTreeSet::new();
    for (name, _) in document.iter() {
        if !names.insert(name) {
            let message = format!("BSON field '{stage}.{name}' is a duplicate field");
            return Err(Error::new(Code::DUPLICATE_FIELD, message));
        }
    }
    Ok(())
}

/// Fails with `InvalidNamespace` (73) for text that cannot be the name of a collection to read. A name that no
/// collection can have is allowed: such a collection has no documents.
pub(crate) fn check_collection(name: &str) -> Result<()> {
    if name.is_empty() || name.starts_with('.') || name.contains('\0') {
        return Err(Error::new(Code::INVALID_NAMESPACE, format!("Invalid collection name: '{name}'")));
    }
    Ok(())
}
