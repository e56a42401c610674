//! What a shard stores for a placement key (`docs/decisions/095-placement-keys.md`).
//!
//! A *stray* is a document with a value of the key whose hash another shard owns. Always holds: that shard has a note of the value
//! before the stray is committed, and keeps it until all documents are placed anew. So a view without the note has all documents with
//! the value.

use base::{Code, Epoch, Error};
use bytes::Bytes;
use document::{DocRef, HashRange, ShardKey, key};
use storage::View;

use crate::Failure;
use crate::encoding::{self, TAG_FORMER, TAG_STRAYS};
use crate::reader::Reader;

/// Values share the note of so many bits of their hashes, which limits the notes of a shard.
const NOTE_BITS: u32 = 18;
const NOTE_KEY_BYTES: usize = 5;
const FORMER_KEY_BYTES: usize = 17;

/// The key and the value of the note about a value with this hash.
pub(crate) fn note(hash: u64) -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(&note_key(hash)), encoding::encode_record(&[]))
}

fn note_key(hash: u64) -> [u8; NOTE_KEY_BYTES] {
    let [a, b, c, d] = (hash as u32 & ((1 << NOTE_BITS) - 1)).to_be_bytes();
    [TAG_STRAYS, a, b, c, d]
}

/// Whether this is the key of a note, or of a [`Former`].
pub(crate) fn is_key(key: &[u8]) -> bool {
    matches!(
        (key.first(), key.len()),
        (Some(&TAG_STRAYS), NOTE_KEY_BYTES) | (Some(&TAG_FORMER), FORMER_KEY_BYTES)
    )
}

/// Fails with [`Code::HAS_STRAYS`] if other shards may have documents with the values of these hashes.
pub fn check_none(view: &dyn View, hashes: &[u64]) -> Result<(), Failure> {
    for hash in hashes {
        if is_noted(&view, *hash)? {
            return Err(refusal().into());
        }
    }
    Ok(())
}

pub(crate) fn is_noted(reader: &dyn Reader, hash: u64) -> storage::Result<bool> {
    Ok(reader.get(&note_key(hash))?.is_some())
}

/// Tells the router to ask all shards.
pub(crate) fn refusal() -> Error {
    Error::new(Code::HAS_STRAYS, "other shards may have documents with this value")
}

/// The hashes of the values by which a document is a stray in a shard with these hashes.
pub(crate) fn values_outside(key: &ShardKey, range: HashRange, document: DocRef<'_>) -> Vec<u64> {
    let mut outside = Vec::new();
    key.visit_placed(document, &mut |hash| outside.extend(Some(hash).filter(|hash| !range.contains(*hash))));
    outside
}

/// Where a document was when its collection last gave up a placement key. Its values cannot tell, but cursors and retried statements
/// of that time must know.
pub(crate) struct Former {
    /// That of the key.
    pub(crate) generation: Epoch,
    /// The first hash of its shard.
    pub(crate) hash: u64,
}

impl Former {
    /// The key of the record for a document. The document's own key may be too long for a prefix.
    pub(crate) fn key(document_key: &[u8]) -> Bytes {
        [&[TAG_FORMER][..], &key::wide_hash(document_key)].concat().into()
    }

    pub(crate) fn encode(&self) -> Bytes {
        encoding::encode_record([self.generation.get().to_be_bytes(), self.hash.to_be_bytes()].as_flattened())
    }

    pub(crate) fn read(reader: &dyn Reader, document_key: &[u8]) -> storage::Result<Option<Former>> {
        let key = Former::key(document_key);
        let Some(value) = reader.get(&key)? else { return Ok(None) };
        match encoding::decode_record(&key, &value)?.as_chunks() {
            ([generation, hash], []) => Ok(Some(Former {
                generation: Epoch(u64::from_be_bytes(*generation)),
                hash: u64::from_be_bytes(*hash),
            })),
            _ => Err(encoding::damaged(&key, "is not the former place of a document")),
        }
    }
}

/// The hash by which a document belonged to its shard under a key that its collection had before. Fails with `QueryPlanKilled` (175)
/// if the collection has left a later generation too.
pub(crate) fn former_hash(reader: &dyn Reader, key: &ShardKey, document: DocRef<'_>) -> Result<u64, Failure> {
    if let Some((generation, id)) =
        key.generation().and_then(|generation| Some((generation, document.get("_id")?)))
    {
        match Former::read(reader, &encoding::document_key(&id))? {
            Some(former) if former.generation == generation => return Ok(former.hash),
            Some(former) if former.generation > generation => {
                let message = "all documents of the collection were placed anew twice during this operation";
                return Err(Error::new(Code::QUERY_PLAN_KILLED, message).into());
            }
            // It was inserted since.
            _ => {}
        }
    }
    Ok(key.hash(document)?)
}
