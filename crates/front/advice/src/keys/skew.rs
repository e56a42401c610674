//! How evenly a shard key spreads a sample of documents. Always holds: it keeps hashes, and shows no value.

use std::collections::{BTreeMap, BTreeSet};

use document::{DocRef, ShardKey, Value};

/// The values of a key in a sample.
#[derive(Default)]
pub(crate) struct Skew {
    by_hash: BTreeMap<u64, u64>,
    /// The hashes of documents that lack a field of the key.
    incomplete: BTreeSet<u64>,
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
        self.incomplete.extend(is_missing.then_some(hash));
    }

    pub(crate) fn distinct(&self) -> u64 {
        self.by_hash.len() as u64
    }

    /// The hash and the number of documents of each value other than null.
    pub(crate) fn values(&self) -> impl Iterator<Item = (u64, u64)> {
        self.by_hash
            .iter()
            .map(|(hash, count)| (*hash, *count))
            .filter(|(hash, _)| !self.incomplete.contains(hash))
    }

    /// The number of documents with the most frequent value.
    pub(crate) fn most_frequent(&self) -> u64 {
        self.by_hash.values().copied().max().unwrap_or(0)
    }
}
