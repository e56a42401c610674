//! Mappings: how the values of each path are indexed.
//!
//! Invariant: a field with a static mapping has only the types that this lists, also below a dynamic mapping.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use document::Value;

use crate::analysis::{Analyzer, Autocomplete, lowercase};
use crate::field::Level;
use crate::scalar;

/// The mapping of the fields of a document.
#[derive(Clone, Default)]
pub(crate) struct Mapping {
    /// The types of all other fields, at any depth.
    pub(crate) dynamic: Option<Arc<Types>>,
    pub(crate) fields: BTreeMap<String, Types>,
}

/// The types of one field.
#[derive(Clone, Default)]
pub(crate) struct Types {
    pub(crate) is_dynamic: bool,
    /// The main analyzer has the empty name. The others are those of `multi`.
    pub(crate) strings: Vec<(String, StringType)>,
    pub(crate) autocomplete: Option<(Autocomplete, Similarity)>,
    pub(crate) token: Option<Normalizer>,
    pub(crate) number: Option<NumberType>,
    pub(crate) geo: Option<GeoType>,
    pub(crate) has_string_facet: bool,
    pub(crate) has_date: bool,
    pub(crate) has_boolean: bool,
    pub(crate) has_object_id: bool,
    pub(crate) has_uuid: bool,
    pub(crate) document: Option<Mapping>,
    pub(crate) embedded: Option<Level>,
}

#[derive(Clone)]
pub(crate) struct StringType {
    pub(crate) analyzer: Analyzer,
    pub(crate) search_analyzer: Analyzer,
    pub(crate) detail: Detail,
    pub(crate) has_norms: bool,
    pub(crate) can_highlight: bool,
    pub(crate) chars_max: usize,
    pub(crate) similarity: Similarity,
}

/// What the postings of a field have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Rows,
    Frequencies,
    Positions,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Similarity {
    Bm25,
    /// Each matching term scores 1.
    Boolean,
}

#[derive(Clone, Copy)]
pub(crate) enum Normalizer {
    None,
    Lowercase,
}

#[derive(Clone, Copy)]
pub(crate) struct NumberType {
    pub(crate) truncates: bool,
    pub(crate) has_integers: bool,
    pub(crate) has_doubles: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum GeoType {
    Points,
    Shapes,
}

impl Mapping {
    pub(crate) fn field(&self, name: &str) -> Option<&Types> {
        self.fields.get(name).or(self.dynamic.as_deref())
    }

    /// The types of a document's field. A name with dots must not write to the fields of a static mapping, which have other options.
    pub(crate) fn stored_field(&self, name: &str) -> Option<&Types> {
        let is_shadowed = || {
            name.is_empty() || name.split_once('.').is_some_and(|(first, _)| self.fields.contains_key(first))
        };
        self.field(name).filter(|_| self.fields.is_empty() || !is_shadowed())
    }

    pub(crate) fn path(&self, path: &str) -> Option<&Types> {
        let Some((name, rest)) = path.split_once('.') else { return self.field(path) };
        match self.fields.get(name) {
            Some(types) => types.document.as_ref()?.path(rest),
            None => self.dynamic.as_deref(),
        }
    }
}

impl Types {
    pub(crate) fn string(&self, multi: &str) -> Option<&StringType> {
        self.strings.iter().find(|(name, _)| name == multi).map(|(_, string)| string)
    }

    /// The term by which a facet counts a string.
    pub(crate) fn facet_term(&self, text: &str) -> Option<Vec<u8>> {
        let value = Value::String(text);
        if self.has_string_facet { scalar::term(&value) } else { self.scalar(&value) }
    }

    /// Whether any of the types indexes a string.
    pub(crate) fn takes(&self, text: &str) -> bool {
        self.strings.iter().any(|(_, string)| string.indexes(text))
            || self.autocomplete.is_some()
            || self.token.is_some()
            || self.has_string_facet
    }

    pub(crate) fn has_scalars(&self) -> bool {
        self.token.is_some()
            || self.number.is_some()
            || self.has_date
            || self.has_boolean
            || self.has_object_id
            || self.has_uuid
    }

    /// The term of a document's value, if it is indexed as a scalar.
    pub(crate) fn scalar(&self, value: &Value<'_>) -> Option<Vec<u8>> {
        let is_indexed = match *value {
            Value::String(text) => return scalar::term(&Value::String(&self.token?.apply(text))),
            Value::Double(double) => {
                let number = self.number.filter(|number| number.has_doubles)?;
                return scalar::term(&Value::Double(if number.truncates { double.trunc() } else { double }));
            }
            Value::Int32(_) | Value::Int64(_) => self.number?.has_integers,
            Value::DateTime(_) => self.has_date,
            Value::Boolean(_) => self.has_boolean,
            Value::ObjectId(_) => self.has_object_id,
            Value::Binary { .. } => self.has_uuid,
            Value::Null => true,
            _ => false,
        };
        if is_indexed { scalar::term(value) } else { None }
    }
}

impl StringType {
    /// Whether a string is within `ignoreAbove`.
    pub(crate) fn indexes(&self, text: &str) -> bool {
        text.len() <= self.chars_max || text.chars().count() <= self.chars_max
    }
}

impl Normalizer {
    pub(crate) fn apply(self, text: &str) -> Cow<'_, str> {
        match self {
            Normalizer::None => text.into(),
            Normalizer::Lowercase => lowercase(text),
        }
    }
}
