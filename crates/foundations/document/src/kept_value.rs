//! A value that an accumulator has selected from its rows, and may later drop for a better one. An encoded document stays encoded.
//!
//! Invariant: both forms give the same value, and count the same memory.

use base::limits;
use bson::Bson;

use crate::memory::{memory_bytes, memory_bytes_if_decoded};
use crate::value::{DocRef, RawDoc, Value, is_canonical};

#[derive(Clone, Debug)]
pub(crate) enum KeptValue {
    Tree(Bson),
    Encoded { document: Box<[u8]>, memory_bytes: usize },
}

impl KeptValue {
    /// A copy of an encoded document. `None` for a value that must be decoded.
    pub(crate) fn encoded(value: &Value<'_>) -> Option<KeptValue> {
        let Value::Document(DocRef::Raw(raw)) = value else { return None };
        is_canonical(value, limits::NESTING_MAX).then(|| KeptValue::Encoded {
            document: raw.bytes().into(),
            memory_bytes: memory_bytes_if_decoded(value),
        })
    }

    /// A copy of any value.
    pub(crate) fn of(value: &Value<'_>) -> KeptValue {
        KeptValue::encoded(value).unwrap_or_else(|| KeptValue::Tree(value.to_bson()))
    }

    pub(crate) fn is_encoded(&self) -> bool {
        matches!(self, KeptValue::Encoded { .. })
    }

    #[inline]
    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            KeptValue::Tree(tree) => Value::from(tree),
            KeptValue::Encoded { document, .. } => Value::Document(DocRef::Raw(RawDoc::new(document))),
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            KeptValue::Tree(tree) => memory_bytes(tree),
            KeptValue::Encoded { memory_bytes, .. } => *memory_bytes,
        }
    }

    pub(crate) fn into_bson(self) -> Bson {
        match self {
            KeptValue::Tree(tree) => tree,
            encoded => encoded.value().to_bson(),
        }
    }
}
