//! The fields of an index. One path of the documents has a field for each way in which it is indexed.
//!
//! Invariant: the names of all fields of a level, and those of a path, are adjacent in the order of bytes.

use base::Result;
use document::Value;
use minicbor::{Decode, Encode};

use crate::argument::Argument;

/// Longer paths are neither indexed nor accepted in a search.
pub(crate) const PATH_BYTES_MAX: usize = 1024;

/// A numbering of rows: that of the documents, or that of the elements of one `embeddedDocuments` mapping.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Level(pub(crate) u8);

impl Level {
    pub(crate) const ROOT: Level = Level(0);
    /// A level is one ASCII character of a name.
    pub(crate) const MAX: usize = 127;

    /// What the names of the fields begin with whose paths begin with this text.
    pub(crate) fn prefix(self, path: &str) -> String {
        format!("{}{path}", char::from(self.0))
    }
}

/// What the terms of a field are.
#[derive(Clone, Copy)]
pub(crate) enum Content<'a> {
    /// Tokens, with the name of the `multi` analyzer or an empty one.
    Text(&'a str),
    Autocomplete,
    /// See `scalar`.
    Scalars,
    /// Strings as scalars, without a normalizer.
    Facet,
    /// See `geo`.
    Locations,
    /// No terms. The length of the field is the number of embedded documents.
    Children,
    /// No terms. It has the rows for `exists` that no other field has.
    Presence,
    /// No field. It only names an omission.
    Beyond(Limit),
}

/// A limit that a document can exceed, besides the allowance of its memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    PathBytes,
    /// The length or the number of the tokens of one string.
    Tokens,
    FacetStrings,
    TextFields,
}

/// The level, the path, a NUL and the content.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct FieldName(#[n(0)] String);

impl FieldName {
    pub(crate) fn new(level: Level, path: &str, content: Content<'_>) -> FieldName {
        let mut name = FieldName(String::with_capacity(path.len() + 3));
        name.set(level, path, content);
        name
    }

    pub(crate) fn set(&mut self, level: Level, path: &str, content: Content<'_>) {
        let (letter, multi) = match content {
            Content::Text(multi) => ("t", multi),
            Content::Autocomplete => ("a", ""),
            Content::Scalars => ("s", ""),
            Content::Facet => ("f", ""),
            Content::Locations => ("l", ""),
            Content::Children => ("c", ""),
            Content::Presence => ("p", ""),
            Content::Beyond(Limit::PathBytes) => ("P", ""),
            Content::Beyond(Limit::Tokens) => ("T", ""),
            Content::Beyond(Limit::FacetStrings) => ("F", ""),
            Content::Beyond(Limit::TextFields) => ("W", ""),
        };
        self.0.clear();
        self.0.push(level.0.into());
        self.0.extend([path, "\0", letter, multi]);
    }

    /// The path in a stored name, if the field has tokens of the main analyzer.
    pub(crate) fn text_path(name: &[u8]) -> Option<&str> {
        str::from_utf8(name.get(1..)?.strip_suffix(b"\0t")?).ok()
    }

    pub(crate) fn from_stored(name: &[u8]) -> FieldName {
        FieldName(String::from_utf8_lossy(name).into_owned())
    }

    pub(crate) fn has(&self, content: Content<'_>) -> bool {
        *self == FieldName::new(self.level(), self.path(), content)
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub(crate) fn level(&self) -> Level {
        Level(self.0.bytes().next().unwrap_or_default())
    }

    pub(crate) fn path(&self) -> &str {
        self.0.get(1..).and_then(|rest| rest.split('\0').next()).unwrap_or_default()
    }
}

pub(crate) fn check_path<'p>(path: &'p str, source: &Argument<'_>) -> Result<&'p str> {
    if path.is_empty() || path.len() > PATH_BYTES_MAX || path.contains('\0') {
        return Err(
            source.invalid(format_args!("must name a path of 1 to {PATH_BYTES_MAX} bytes, without NUL"))
        );
    }
    Ok(path)
}

pub(crate) fn parse_path<'a>(argument: &Argument<'a>) -> Result<&'a str> {
    check_path(argument.string()?, argument)
}

/// Appends a name to a path, and returns the length that the path had.
pub(crate) fn descend(path: &mut String, name: &str) -> usize {
    let length = path.len();
    path.extend([if length == 0 { "" } else { "." }, name]);
    length
}

/// Whether a path fits a pattern in which `*` stands for any characters.
pub(crate) fn fits(pattern: &str, path: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = parts.next().and_then(|first| path.strip_prefix(first)) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)).is_some_and(|rest| rest.ends_with(last))
}

/// Visits each string in a value, with its path.
pub(crate) fn visit_strings<'a>(
    value: Value<'a>,
    path: &mut String,
    visit: &mut dyn FnMut(&str, &'a str) -> Result<()>,
) -> Result<()> {
    match value {
        _ if path.len() > PATH_BYTES_MAX => Ok(()),
        Value::String(text) => visit(path, text),
        Value::Array(array) => array.iter().try_for_each(|element| visit_strings(element, path, visit)),
        Value::Document(document) => document.iter().try_for_each(|(name, value)| {
            let length = descend(path, name);
            visit_strings(value, path, visit).map(|()| path.truncate(length))
        }),
        _ => Ok(()),
    }
}
