//! How far the build of an index has come in a shard. A new primary continues there (`docs/internals/formats/SHARDS.md`).
//!
//! Always holds: every document before a checkpoint has all its entries, and writes keep it so. Only an index that is being built or
//! dropped has a stored checkpoint.

use base::IndexId;
use bytes::Bytes;

use crate::encoding;

/// A place between two documents. Later ones are greater.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Checkpoint {
    /// The key at which the scan continues.
    pub next: Bytes,
    /// The number of documents that the scan has passed.
    pub documents: u64,
}

impl Default for Checkpoint {
    fn default() -> Checkpoint {
        Checkpoint { next: encoding::document_range().start, documents: 0 }
    }
}

impl Checkpoint {
    /// The checkpoint of an index, or else the place before all documents. `read` returns the value of a key of the shard.
    pub fn load(
        index: IndexId,
        read: impl FnOnce(&[u8]) -> storage::Result<Option<Bytes>>,
    ) -> storage::Result<Checkpoint> {
        let key = Checkpoint::key(index);
        let Some(value) = read(&key)? else { return Ok(Checkpoint::default()) };
        match encoding::decode_record(&key, &value)?.split_first_chunk() {
            Some((documents, next @ [encoding::TAG_DOCUMENT, ..])) => Ok(Checkpoint {
                next: Bytes::copy_from_slice(next),
                documents: u64::from_le_bytes(*documents),
            }),
            _ => Err(encoding::damaged(&key, "is not the checkpoint of an index build")),
        }
    }

    pub(crate) fn key(index: IndexId) -> Vec<u8> {
        [encoding::CHECKPOINT_PREFIX, &index.get().to_be_bytes()].concat()
    }

    pub(crate) fn encode(&self) -> Bytes {
        encoding::encode_record(&[&self.documents.to_le_bytes()[..], &self.next].concat())
    }
}
