//! How evenly a shard key spreads a sample of documents. Always holds: it keeps hashes, and shows no value.

use std::collections::BTreeMap;

use document::{DocRef, ShardKey, Value};

/// The values of a key in a sample.
#[derive(Default)]
pub(crate) struct Skew {
    by_hash: BTreeMap<u64, u64>,
    most_with_value: u64,
    /// Documents in which a field of the key is missing or null.
    pub(crate) missing: u64,
    /// Documents with an array in the key, which no shard can own.
    pub(crate) arrays: u64,
    /// Whether a collation may take different values for equal.
    pub(crate) has_strings: bool,
}

impl Skew {
    pub(crate) fn observe(&mut self, key: &ShardKey, document: DocRef<'_>) {
        let Ok(hash) = key.hash(document) else {
            self.arrays += 1;
            return;
        };
        let count = self.by_hash.entry(hash).or_default();
        *count += 1;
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
        self.most_with_value = self.most_with_value.max(if is_missing { 0 } else { *count });
    }

    pub(crate) fn distinct(&self) -> u64 {
        self.by_hash.len() as u64
    }

    /// The number of documents with the most frequent value other than null.
    pub(crate) fn most_with_value(&self) -> u64 {
        self.most_with_value
    }

    /// The same for any value.
    pub(crate) fn most_frequent(&self) -> u64 {
        self.by_hash.values().copied().max().unwrap_or(0)
    }
}
