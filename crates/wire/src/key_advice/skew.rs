//! How evenly a shard key spreads a sample of documents. Always holds: it keeps hashes, and shows no value.

use std::collections::BTreeMap;

use document::{DocRef, ShardKey, Value};

/// The values of a key in a sample.
#[derive(Default)]
pub(super) struct Skew {
    by_hash: BTreeMap<u64, u64>,
    /// Documents in which a field of the key is missing or null.
    pub(super) missing: u64,
    /// Documents with an array in the key, which no shard can own.
    pub(super) arrays: u64,
    /// Whether a collation may take different values for equal.
    pub(super) has_strings: bool,
}

impl Skew {
    pub(super) fn observe(&mut self, key: &ShardKey, document: DocRef<'_>) {
        let Ok(hash) = key.hash(document) else {
            self.arrays += 1;
            return;
        };
        *self.by_hash.entry(hash).or_default() += 1;
        let mut is_missing = false;
        for path in key.paths() {
            let value = path.parts().iter().try_fold(Value::Document(document), |outer, part| match outer {
                Value::Document(outer) => outer.get(&part.name),
                _ => None,
            });
            is_missing |= matches!(value, None | Some(Value::Null | Value::Undefined));
            self.has_strings |= matches!(value, Some(Value::String(_) | Value::Document(_)));
        }
        self.missing += u64::from(is_missing);
    }

    pub(super) fn distinct(&self) -> u64 {
        self.by_hash.len() as u64
    }

    /// The number of documents with the most frequent value, which may be null.
    pub(super) fn most_frequent(&self) -> u64 {
        self.by_hash.values().copied().max().unwrap_or(0)
    }
}
