//! Reads the options of definitions and searches.
//!
//! Invariant: each error names the option by its whole path, such as `compound.must[1].text.path`.

use std::fmt::Display;
use std::ops::RangeInclusive;

use base::{Code, Error, Result};
use document::number::Number;
use document::{DocRef, Value};

/// The memory of a parsed value besides its text.
const VALUE_BYTES: usize = 64;

/// A value, and where the client has written it.
#[derive(Clone)]
pub(crate) struct Argument<'a> {
    pub(crate) value: Value<'a>,
    pub(crate) name: String,
}

pub(crate) fn invalid(name: &str, problem: impl Display) -> Error {
    // MongoDB has this code for all errors of searches.
    Error::new(
        Code::UNKNOWN_ERROR,
        format!("\"{}\" {problem}", if name.is_empty() { "$search" } else { name }),
    )
}

pub(crate) fn unindexed(name: &str, path: &str, needed: &str) -> Error {
    invalid(name, format_args!("cannot be used: Path '{path}' needs to be indexed as {needed}"))
}

fn parsed_bytes(value: &Value<'_>) -> usize {
    VALUE_BYTES
        + match value {
            Value::Document(fields) => {
                fields.iter().map(|(name, value)| name.len() + parsed_bytes(&value)).sum()
            }
            Value::Array(elements) => elements.iter().map(|element| parsed_bytes(&element)).sum(),
            Value::String(text) => text.len(),
            _ => 0,
        }
}

impl<'a> Argument<'a> {
    pub(crate) fn root(document: DocRef<'a>) -> Argument<'a> {
        Argument { value: Value::Document(document), name: String::new() }
    }

    pub(crate) fn invalid(&self, problem: impl Display) -> Error {
        invalid(&self.name, problem)
    }

    pub(crate) fn expected(&self, what: &str) -> Error {
        self.invalid(format_args!("must be {what}, but has the type {}", self.value.kind().name()))
    }

    fn child(&self, name: &str, value: Value<'a>) -> Argument<'a> {
        Argument {
            value,
            name: [self.name.as_str(), if self.name.is_empty() { "" } else { "." }, name].concat(),
        }
    }

    pub(crate) fn document(&self) -> Result<DocRef<'a>> {
        self.value.as_document().ok_or_else(|| self.expected("a document"))
    }

    pub(crate) fn fields(&self) -> Result<impl Iterator<Item = (&'a str, Argument<'a>)>> {
        Ok(self.document()?.iter().map(|(name, value)| (name, self.child(name, value))))
    }

    /// Fails unless it is a document without other fields than these.
    pub(crate) fn allow(&self, names: &[&str]) -> Result<()> {
        match self.document()?.iter().find(|(name, _)| !names.contains(name)) {
            Some((name, value)) => Err(self.child(name, value).unknown(names)),
            None => Ok(()),
        }
    }

    pub(crate) fn unknown(&self, names: &[&str]) -> Error {
        self.invalid(format_args!("is unknown or not supported; expected one of: {}", names.join(", ")))
    }

    /// The only one of these fields that it has.
    pub(crate) fn one_of(&self, names: &[&'static str]) -> Result<(&'static str, Argument<'a>)> {
        let mut present = names.iter().filter_map(|name| Some((*name, self.get(name)?)));
        match (present.next(), present.next()) {
            (Some(only), None) => Ok(only),
            _ => Err(self.invalid(format_args!("must have exactly one of: {}", names.join(", ")))),
        }
    }

    /// An optional field. Clients send null for an option that is not set.
    pub(crate) fn get(&self, name: &str) -> Option<Argument<'a>> {
        let value = self.value.as_document()?.get(name)?;
        (!matches!(value, Value::Null)).then(|| self.child(name, value))
    }

    pub(crate) fn require(&self, name: &str) -> Result<Argument<'a>> {
        match self.document()?.get(name) {
            Some(value) => Ok(self.child(name, value)),
            None => Err(self.child(name, Value::Null).invalid("is required")),
        }
    }

    /// The elements of an array, or else the value itself.
    pub(crate) fn list(&self, lengths: RangeInclusive<usize>) -> Result<Vec<Argument<'a>>> {
        self.elements(lengths).map(Iterator::collect)
    }

    /// The same, one by one.
    pub(crate) fn elements(
        &self,
        lengths: RangeInclusive<usize>,
    ) -> Result<impl Iterator<Item = Argument<'a>>> {
        let array = self.value.as_array();
        if !lengths.contains(&array.map_or(1, |array| array.iter().take(lengths.end() + 1).count())) {
            return Err(self.invalid(format_args!(
                "must have {} to {} elements",
                lengths.start(),
                lengths.end()
            )));
        }
        let element = |(number, value)| Argument { value, name: format!("{}[{number}]", self.name) };
        let elements = array.into_iter().flat_map(|array| array.iter()).enumerate().map(element);
        Ok(elements.chain(array.is_none().then(|| self.clone())))
    }

    /// About the memory of what is parsed from it.
    pub(crate) fn parsed_bytes(&self) -> usize {
        parsed_bytes(&self.value)
    }

    pub(crate) fn optional_list(&self, name: &str, length_max: usize) -> Result<Vec<Argument<'a>>> {
        self.get(name).map_or(Ok(Vec::new()), |list| list.list(0..=length_max))
    }

    pub(crate) fn string(&self) -> Result<&'a str> {
        self.value.as_str().ok_or_else(|| self.expected("a string"))
    }

    pub(crate) fn number(&self) -> Result<f64> {
        let number = document::geo::coordinate(&self.value).ok_or_else(|| self.expected("a number"))?;
        if number.is_finite() { Ok(number) } else { Err(self.invalid("must be finite")) }
    }

    pub(crate) fn positive(&self) -> Result<f64> {
        Some(self.number()?).filter(|number| *number > 0.0).ok_or_else(|| self.invalid("must be positive"))
    }

    pub(crate) fn not_negative(&self) -> Result<f64> {
        Some(self.number()?)
            .filter(|number| *number >= 0.0)
            .ok_or_else(|| self.invalid("must not be negative"))
    }

    pub(crate) fn number_or(&self, name: &str, default: f64) -> Result<f64> {
        self.get(name).map_or(Ok(default), |option| option.number())
    }

    pub(crate) fn integer_or(&self, name: &str, default: u32, allowed: RangeInclusive<u32>) -> Result<u32> {
        let Some(option) = self.get(name) else { return Ok(default) };
        let integer = Number::of(&option.value).and_then(|number| u32::try_from(number.integer()?).ok());
        integer.filter(|integer| allowed.contains(integer)).ok_or_else(|| {
            option.invalid(format_args!("must be an integer from {} to {}", allowed.start(), allowed.end()))
        })
    }

    pub(crate) fn flag_or(&self, name: &str, default: bool) -> Result<bool> {
        match self.get(name) {
            None => Ok(default),
            Some(Argument { value: Value::Boolean(flag), .. }) => Ok(flag),
            Some(other) => Err(other.expected("a boolean")),
        }
    }

    pub(crate) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T> {
        let given = self.string()?;
        choices.iter().find(|(name, _)| *name == given).map(|(_, choice)| *choice).ok_or_else(|| {
            let names = Vec::from_iter(choices.iter().map(|(name, _)| *name)).join(", ");
            self.invalid(format_args!("cannot be \"{given:.100}\"; expected one of: {names}"))
        })
    }

    /// The first choice is the default.
    pub(crate) fn optional_choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<T> {
        self.get(name).map_or(Ok(choices[0].1), |option| option.choice(choices))
    }
}
