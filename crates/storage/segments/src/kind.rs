//! What the life cycle needs to know: where documents are, and how a kind of index makes a segment of them.
//!
//! Invariant: the same documents give the same bytes. A builder reads no clock, draws no random number and starts no thread.

use bytes::Bytes;
use document::{ArrayRef, DocBuf, DocRef, Value, key};
use storage::KeyRange;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::keys::Fingerprint;
use crate::{Output, Result};

/// Where a keyspace has its documents.
#[derive(Clone, Debug)]
pub struct Documents {
    /// Their keys.
    pub range: KeyRange,
    /// The document of a key and its value.
    pub decode: fn(&[u8], &Bytes) -> storage::Result<DocBuf>,
}

/// The definition of a derived index.
pub trait Kind: Send + Sync {
    /// Whether segments depend on this top-level field. A change of other fields keeps the row of a document.
    fn reads(&self, field: &str) -> bool;

    /// Whether segments tell equal values of one type apart, such as 0.0 and -0.0.
    fn keeps_bytes(&self) -> bool {
        false
    }

    /// Rises when a release indexes some documents differently. Segments of an earlier revision serve until they are revised.
    fn revision(&self) -> u32 {
        0
    }

    /// Whether the row of a document in a segment of an earlier revision lacks something.
    fn needs_new_row(&self, _document: DocRef<'_>) -> bool {
        true
    }

    /// Begins a segment. Many get only one document, so this must be cheap.
    fn builder(&self) -> Box<dyn Builder + '_>;
}

/// Writes one segment.
pub trait Builder {
    /// Adds the next row. No content of a document is a reason to fail.
    fn add(&mut self, document: DocRef<'_>, out: &mut Output) -> Result<()>;

    /// Whether the segment must end. A builder needs at most about 64 MiB, also to finish.
    fn is_full(&self) -> bool;

    /// Writes the rest, after at least one row.
    fn finish(self: Box<Self>, out: &mut Output) -> Result<()>;
}

pub(crate) fn fingerprint(kind: &dyn Kind, document: DocRef<'_>) -> Fingerprint {
    if let (true, DocRef::Raw(raw)) = (kind.keeps_bytes(), document) {
        let mut fields = raw.iter();
        let read = std::iter::from_fn(|| fields.next_element())
            .filter(|field| std::str::from_utf8(field.name).is_ok_and(|name| kind.reads(name)));
        return Fingerprint(read.fold(0, |hash, field| {
            xxh3_64_with_seed(field.value, xxh3_64_with_seed(field.name, hash ^ u64::from(field.tag)))
        }));
    }
    let (mut hash, mut encoded) = (0, Vec::new());
    for (name, value) in document.iter().filter(|(name, _)| kind.reads(name)) {
        let bytes = match value {
            Value::String(text) => text.as_bytes(),
            Value::Document(DocRef::Raw(raw)) | Value::Array(ArrayRef::Raw(raw)) => raw.bytes(),
            Value::Binary { bytes, subtype } => {
                hash = xxh3_64_with_seed(&[subtype], hash);
                bytes
            }
            _ => {
                encoded.clear();
                key::encode(&value, &mut encoded);
                &encoded
            }
        };
        hash = [name.as_bytes(), value.kind().name().as_bytes(), bytes]
            .into_iter()
            .fold(hash, |hash, part| xxh3_64_with_seed(part, hash));
    }
    Fingerprint(hash)
}
