//! A scope limits a read to documents whose shard-key hash lies in a range.
//!
//! `coordinator` sets scopes if a shard may have other documents than those to return: when a read began before shards
//! were split or merged, or while documents are copied. The executor checks them for each document, before the filter.

use document::{DocRef, HashRange, ShardKey};
use minicbor::{Decode, Encode};

use crate::Failure;
use crate::placement_key::former_hash;
use crate::reader::Reader;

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
    pub(crate) fn contains(&self, reader: &dyn Reader, document: DocRef<'_>) -> Result<bool, Failure> {
        if self.range == HashRange::WHOLE {
            return Ok(true);
        }
        let hash = match former_hash(reader, &self.key, document) {
            Err(_) if self.key.generation().is_none() => {
                self.key.hash(DocRef::Tree(&bson::Document::new()))?
            }
            hash => hash?,
        };
        Ok(self.range.contains(hash))
    }

    /// Whether the document is in all of these scopes.
    #[inline]
    pub(crate) fn all_contain(
        scopes: &[HashScope],
        reader: &dyn Reader,
        document: DocRef<'_>,
    ) -> Result<bool, Failure> {
        for scope in scopes {
            if !scope.contains(reader, document)? {
                return Ok(false);
            }
        }
        Ok(true)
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
        let view: &dyn storage::View = &crate::layered::EmptyView;
        let is_in = |first, last, document: &bson::Document| {
            let scope = HashScope { key: key.clone(), range: HashRange { first, last } };
            scope.contains(&view, DocRef::Tree(document)).expect("an answer")
        };
        for document in [doc! {}, doc! { "a": [1, 2] }, doc! { "a": 5 }, doc! { "a": "x" }] {
            assert_ne!(is_in(0, half, &document), is_in(half + 1, u64::MAX, &document));
        }
        assert_eq!(is_in(0, half, &doc! { "a": [1, 2] }), is_in(0, half, &doc! {}));
    }
}
