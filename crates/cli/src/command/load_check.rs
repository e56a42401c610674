//! Checks the keys of records.
//!
//! Always holds: a dry run, the pass before `--drop` and the load itself refuse the same keys.

use std::collections::BTreeMap;

use bson::RawDocumentBuf;
use document::{DocRef, RawDoc, Value};
use interchange::Problem;

use super::load_mode::{LoadMode, RecordKey};
use crate::output;

/// What one pass over an input has found out about its keys.
pub(super) struct KeyCheck<'k> {
    mode: LoadMode,
    key: &'k RecordKey,
    /// Number of records with a field of the key, and of the others.
    keyed: u64,
    keyless: u64,
    /// Number of keyed records that lack each path.
    missing: BTreeMap<&'k String, u64>,
}

impl<'k> KeyCheck<'k> {
    pub(super) fn new(mode: LoadMode, key: &'k RecordKey) -> KeyCheck<'k> {
        KeyCheck { mode, key, keyed: 0, keyless: 0, missing: BTreeMap::new() }
    }

    /// Counts a record, or refuses it if it could replace one with another key.
    pub(super) fn admit(&mut self, record: RawDocumentBuf) -> Result<RawDocumentBuf, Problem> {
        if self.mode == LoadMode::Insert {
            return Ok(record);
        }
        if let Some(path) =
            self.key.0.iter().find(|path| is_ambiguous(DocRef::Raw(RawDoc::new(record.as_bytes())), path))
        {
            return Err(problem(&format!(
                "{path:?} is an array, is in one, or is a name with a dot, so it cannot be in a key"
            )));
        }
        if self.key.is_in(&record) {
            self.keyed += 1;
            for path in self.key.missing_paths(&record) {
                *self.missing.entry(path).or_default() += 1;
            }
        } else {
            self.keyless += 1;
        }
        Ok(record)
    }

    /// Fails if the records have only a part of the key. It is probably misspelt, and they would replace each other.
    pub(super) fn require_each_path(&self) -> Result<(), Problem> {
        match self.missing.iter().find(|(_, count)| **count == self.keyed) {
            Some((path, _)) => Err(problem(&format!("no record has {path:?}"))),
            None => Ok(()),
        }
    }

    pub(super) fn warnings(&self) -> Vec<Problem> {
        let keyless = (self.keyless > 0).then(|| {
            format!(
                "records without {} are inserted: {}",
                self.key.0.join(" or "),
                output::grouped(self.keyless)
            )
        });
        let missing = self.missing.iter().map(|(path, count)| {
            format!("records without {path} match documents without it: {}", output::grouped(*count))
        });
        keyless.into_iter().chain(missing).map(|text| problem(&text)).collect()
    }
}

/// Refuses an `_id` that an ordinary collection cannot store.
pub(super) fn check_id(record: RawDocumentBuf) -> Result<RawDocumentBuf, Problem> {
    let checked =
        RawDoc::new(record.as_bytes()).get("_id").as_ref().map_or(Ok(()), document::validate::check_id);
    checked.map(|()| record).map_err(|error| Problem { text: error.to_string(), settings: Vec::new() })
}

/// An array is matched by each of its elements. A name with a dot or an index is not found, and would count as missing.
fn is_ambiguous(parent: DocRef<'_>, path: &str) -> bool {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    match parent.get(name) {
        Some(Value::Array(_)) => true,
        Some(_) if rest.is_empty() => false,
        Some(Value::Document(inner)) => is_ambiguous(inner, rest),
        _ => {
            parent.get(path).is_some()
                || name.split_once('[').is_some_and(|(array, _)| parent.get(array).is_some())
        }
    }
}

fn problem(text: &str) -> Problem {
    Problem { text: format!("{text}; see --upsert-fields"), settings: Vec::new() }
}
