//! A scope limits a read to documents whose shard-key hash lies in a range.
//!
//! The router sets scopes if a shard may have other documents than those to return: when a read began before shards
//! were split or merged, or while documents are copied. The executor checks them for each document, before the filter.

use document::{DocRef, HashRange, ShardKey};
use minicbor::{Decode, Encode};

/// The documents whose shard-key hash lies in a range.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HashScope {
    /// The collection's shard key.
    #[n(0)]
    pub key: ShardKey,
    /// The hashes.
    #[n(1)]
    pub range: HashRange,
}

impl HashScope {
    /// Whether the document is in the scope. A document with an array in its shard key counts as one without the fields
    /// of the key, so that it is in exactly one of the scopes that cover all hashes. No document of a collection has
    /// such an array.
    pub fn contains(&self, document: DocRef<'_>) -> bool {
        let without_fields = || self.key.hash(DocRef::Tree(&bson::Document::new())).unwrap_or_default();
        self.range == HashRange::WHOLE
            || self.range.contains(self.key.hash(document).unwrap_or_else(|_| without_fields()))
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn every_document_is_in_one_of_two_halves_also_with_an_array_in_its_key() {
        let half = u64::MAX / 2;
        let key = ShardKey::new(["a"]);
        let scope = |first, last| HashScope { key: key.clone(), range: HashRange { first, last } };
        for document in [doc! {}, doc! { "a": [1, 2] }, doc! { "a": 5 }, doc! { "a": "x" }] {
            let tree = DocRef::Tree(&document);
            assert_ne!(scope(0, half).contains(tree), scope(half + 1, u64::MAX).contains(tree));
        }
        let is_low = |document| scope(0, half).contains(DocRef::Tree(&document));
        assert_eq!(is_low(doc! { "a": [1, 2] }), is_low(doc! {}));
    }
}
