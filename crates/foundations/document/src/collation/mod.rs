//! Collations: the rules by which strings compare, such as those of a language, with or without regard to case.
//!
//! Commands, collections and indexes name one. What is parsed for a command gets it from its
//! [`Variables`](crate::Variables), and what compares values gets it from the [`EvalContext`](crate::EvalContext). Names
//! of fields, regular expressions and operators on strings do not use it. `order` has the methods that compare whole values,
//! and `key` those that encode them.
//!
//! Invariants: a collation only affects comparisons of strings with strings, however deeply documents and arrays contain
//! them. The simple collation compares bytes, and costs nothing. For a collation `c`, `c.compare(a, b)` is the binary
//! order of `c.sort_value(a)` and `c.sort_value(b)`, and that of their keys under `c.encode`.

mod locale;
mod options;
mod rules;

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use base::Result;
use bson::{Bson, Document};
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};
use serde::{Deserialize, Serialize};

use self::options::Options;
use self::rules::Rules;
pub use self::rules::{SORT_KEYS, show_sort_text};
use crate::value::DocRef;

/// How strings compare. The default is the simple collation, which compares their bytes. Cheap to clone.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(try_from = "Document", into = "Document")]
pub struct Collation(Option<Arc<Rules>>);

/// The simple collation.
static SIMPLE: Collation = Collation(None);

impl Collation {
    /// The simple collation.
    pub fn simple() -> &'static Collation {
        &SIMPLE
    }

    /// Parses a document such as `{locale: "de", strength: 2}`. Errors are MongoDB's: 40414 without a locale, 40415 for an
    /// unknown field, `TypeMismatch` (14), `BadValue` (2) for invalid values and combinations, and
    /// `IncompatibleCollationVersion` (161).
    pub fn parse(document: DocRef<'_>) -> Result<Collation> {
        let rules = Options::parse(document)?.map(Rules::new).transpose()?;
        Ok(Collation(rules.map(Arc::new)))
    }

    /// Whether strings compare by their bytes.
    #[inline]
    pub fn is_simple(&self) -> bool {
        self.0.is_none()
    }

    /// The document with all options, as replies have it.
    pub fn to_document(&self) -> Document {
        match &self.0 {
            None => options::simple_document(),
            Some(rules) => rules.options.to_document(),
        }
    }

    /// Whether comparisons with this value may depend on the collation, because it is or contains a string.
    pub fn affects(&self, value: &Bson) -> bool {
        !self.is_simple() && contains_text(value)
    }

    /// The value with sort keys in place of its strings. The binary order of such values is that of the collation.
    pub fn sort_value(&self, value: &Bson) -> Bson {
        match (&self.0, value) {
            (None, value) => value.clone(),
            (Some(rules), Bson::String(text) | Bson::Symbol(text)) => Bson::String(rules.sort_text(text)),
            (_, Bson::Array(elements)) => {
                Bson::Array(elements.iter().map(|element| self.sort_value(element)).collect())
            }
            (_, Bson::Document(document)) => {
                let fields = document.iter().map(|(name, value)| (name.clone(), self.sort_value(value)));
                Bson::Document(fields.collect())
            }
            (_, value) => value.clone(),
        }
    }

    /// Compares two strings.
    #[inline]
    pub(crate) fn compare_text(&self, a: &str, b: &str) -> Ordering {
        match &self.0 {
            None => a.cmp(b),
            Some(rules) => rules.compare(a, b),
        }
    }

    /// The text that takes the place of a string in a key. `None` for the string itself.
    #[inline]
    pub(crate) fn sort_text(&self, text: &str) -> Option<String> {
        self.0.as_ref().map(|rules| rules.sort_text(text))
    }
}

/// Whether a value is or contains a string.
pub fn contains_text(value: &Bson) -> bool {
    match value {
        Bson::String(_) | Bson::Symbol(_) => true,
        Bson::Array(elements) => elements.iter().any(contains_text),
        Bson::Document(document) => document.values().any(contains_text),
        _ => false,
    }
}

impl PartialEq for Collation {
    #[inline]
    fn eq(&self, other: &Collation) -> bool {
        match (&self.0, &other.0) {
            (None, None) => true,
            (Some(ours), Some(theirs)) => Arc::ptr_eq(ours, theirs) || ours.options == theirs.options,
            _ => false,
        }
    }
}

impl Eq for Collation {}

impl fmt::Debug for Collation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.to_document())
    }
}

impl From<Collation> for Document {
    fn from(collation: Collation) -> Document {
        collation.to_document()
    }
}

impl TryFrom<Document> for Collation {
    type Error = base::Error;

    fn try_from(document: Document) -> Result<Collation> {
        Collation::parse(DocRef::Tree(&document))
    }
}

impl<C> Encode<C> for Collation {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        crate::cbor::encode(&self.to_document(), encoder, context)
    }
}

impl<'b, C> Decode<'b, C> for Collation {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Collation, minicbor::decode::Error> {
        let document: Document = crate::cbor::decode(decoder, context)?;
        Collation::try_from(document).map_err(|error| minicbor::decode::Error::message(error.message))
    }
}

#[cfg(test)]
mod tests;
