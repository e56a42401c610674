//! The options of stages that MongoDB checks like the fields of a command, such as `$densify`, `$fill` and `$setWindowFields`.
//!
//! Errors name the option with its path, as in `$densify.range.step`. An option that is null counts as absent.

use base::{Code, Error, Result};

use crate::number::Numeric;
use crate::value::{ArrayRef, DocRef, Value};

/// The options in one document.
pub(crate) struct Options<'a> {
    path: String,
    document: DocRef<'a>,
}

impl<'a> Options<'a> {
    /// Wraps the document at `path`. Fails if it has a field that is not in `known`.
    pub(crate) fn new(path: &str, document: DocRef<'a>, known: &[&str]) -> Result<Options<'a>> {
        match document.iter().find(|(name, _)| !known.contains(name)) {
            None => Ok(Options { path: path.to_owned(), document }),
            Some((name, _)) => {
                let message = format!("BSON field '{path}.{name}' is an unknown field.");
                Err(Error::new(Code::UNKNOWN_FIELD, message))
            }
        }
    }

    /// The argument of a stage. Fails with `FailedToParse` if it is not a document.
    pub(crate) fn of_stage(stage: &str, argument: &Value<'a>, known: &[&str]) -> Result<Options<'a>> {
        let document = argument.as_document().ok_or_else(|| {
            let kind = argument.kind().name();
            Error::failed_to_parse(format!("the {stage} stage specification must be an object, found {kind}"))
        })?;
        Options::new(stage, document, known)
    }

    /// The value of an option, even if it is null.
    pub(crate) fn any(&self, name: &str) -> Option<Value<'a>> {
        self.document.get(name)
    }

    /// The value of an option, if it is neither absent nor null.
    pub(crate) fn value(&self, name: &str) -> Option<Value<'a>> {
        self.any(name).filter(|value| !matches!(value, Value::Null | Value::Undefined))
    }

    /// The value of a document.
    pub(crate) fn document(&self, name: &str) -> Result<Option<DocRef<'a>>> {
        self.typed(name, "object", |value| value.as_document())
    }

    /// The value of an array.
    pub(crate) fn array(&self, name: &str) -> Result<Option<ArrayRef<'a>>> {
        self.typed(name, "array", |value| value.as_array())
    }

    /// The value of a string.
    pub(crate) fn string(&self, name: &str) -> Result<Option<&'a str>> {
        self.typed(name, "string", |value| value.as_str())
    }

    /// The value of a number.
    pub(crate) fn number(&self, name: &str) -> Result<Option<f64>> {
        self.typed(name, "number", |value| Numeric::of(value).map(Numeric::to_f64))
    }

    /// The value of a boolean. False if it is absent.
    pub(crate) fn flag(&self, name: &str) -> Result<bool> {
        match self.value(name) {
            None => Ok(false),
            Some(Value::Boolean(flag)) => Ok(flag),
            Some(other) => Err(self.wrong_type(name, &other, "bool")),
        }
    }

    /// What a string stands for. Fails with `BadValue` if it is none of the choices.
    pub(crate) fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>> {
        let Some(given) = self.string(name)? else { return Ok(None) };
        let chosen = choices.iter().find(|(known, _)| *known == given);
        chosen.map(|(_, choice)| Some(*choice)).ok_or_else(|| {
            let known = Vec::from_iter(choices.iter().map(|(known, _)| *known)).join(", ");
            Error::bad_value(format!("'{}.{name}' must be one of {known}, but is '{given}'", self.path))
        })
    }

    /// Fails if a required option is absent.
    pub(crate) fn require<T>(&self, name: &str, value: Option<T>) -> Result<T> {
        value.ok_or_else(|| {
            let message = format!("BSON field '{}.{name}' is missing but a required field", self.path);
            Error::new(Code::MISSING_FIELD, message)
        })
    }

    /// The error for an option of the wrong type.
    pub(crate) fn wrong_type(&self, name: &str, value: &Value<'_>, expected: &str) -> Error {
        let kind = value.kind().name();
        Error::type_mismatch(format!(
            "BSON field '{}.{name}' is the wrong type '{kind}', expected type '{expected}'",
            self.path
        ))
    }

    fn typed<T>(
        &self,
        name: &str,
        expected: &str,
        read: impl FnOnce(&Value<'a>) -> Option<T>,
    ) -> Result<Option<T>> {
        let Some(value) = self.value(name) else { return Ok(None) };
        read(&value).map(Some).ok_or_else(|| self.wrong_type(name, &value, expected))
    }
}
