//! What a load does with a record: it inserts it, or changes the document that has its key. The rules are those of `mongoimport`.
//!
//! Always holds: a record is data. Neither its names nor its values act as operators or patterns.

use bson::{Document, RawDocument, RawDocumentBuf, rawdoc};
use document::{RawDoc, Value};

/// What happens if a document has the key of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LoadMode {
    /// The record is refused.
    Insert,
    /// The record replaces the document.
    Upsert,
    /// The record's fields replace those of the document, whose other fields stay.
    Merge,
}

/// The dotted paths whose values identify a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordKey(pub(crate) Vec<String>);

impl RecordKey {
    pub(super) fn id() -> RecordKey {
        RecordKey(vec!["_id".to_owned()])
    }

    /// The record's value for each path, with null for a missing one.
    pub(super) fn values<'r>(&self, record: &'r RawDocument) -> impl Iterator<Item = Value<'r>> {
        let find = |path: &String| {
            let mut names = path.split('.');
            let first = RawDoc::new(record.as_bytes()).get(names.next()?)?;
            names.try_fold(first, |value, name| value.as_document()?.get(name))
        };
        self.0.iter().map(move |path| find(path).unwrap_or(Value::Null))
    }

    pub(super) fn is_in(&self, record: &RawDocument) -> bool {
        self.values(record).any(|value| !matches!(value, Value::Null))
    }

    /// The paths at which the record has no value.
    pub(super) fn missing_paths(&self, record: &RawDocument) -> Vec<&String> {
        let values = self.0.iter().zip(self.values(record));
        values.filter(|(_, value)| matches!(value, Value::Null)).map(|(path, _)| path).collect()
    }

    fn filter(&self, record: &RawDocument) -> Option<RawDocumentBuf> {
        let condition = |value: Value<'_>| match value {
            Value::Document(_) | Value::Regex { .. } => bson::bson!({ "$eq": value.to_bson() }),
            _ => value.to_bson(),
        };
        let filter: Document = self.0.iter().cloned().zip(self.values(record).map(condition)).collect();
        RawDocumentBuf::try_from(&filter).ok()
    }
}

impl LoadMode {
    /// The statement of an update for a record. `None` if the record is to be inserted.
    pub(super) fn statement(self, key: &RecordKey, record: &RawDocument) -> Option<RawDocumentBuf> {
        if self == LoadMode::Insert || !key.is_in(record) {
            return None;
        }
        let is_merge = self == LoadMode::Merge;
        let is_syntax =
            |name: &str| name.starts_with('$') || (is_merge && (name.is_empty() || name.contains('.')));
        let has_syntax = RawDoc::new(record.as_bytes()).iter().any(|(name, _)| is_syntax(name));
        let (filter, record) = (key.filter(record)?, record.to_owned());
        let change = match (is_merge, has_syntax) {
            (false, false) => bson::rawbson!(record),
            (false, true) => bson::rawbson!([{ "$replaceWith": { "$literal": record } }]),
            (true, false) => bson::rawbson!({ "$set": record }),
            (true, true) => {
                bson::rawbson!([{ "$replaceWith": { "$mergeObjects": ["$$ROOT", { "$literal": record }] } }])
            }
        };
        Some(rawdoc! { "q": filter, "u": change, "upsert": true })
    }
}
