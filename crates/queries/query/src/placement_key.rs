//! Placement keys: the idea, and what a shard stores for them (`docs/decisions/095-placement-keys.md`, `docs/decisions/126-smooth-switches.md`).
//!
//! A collection without a shard key can have a *placement key*, such as `user`. A new document goes to the *home shard* of its value, so
//! `find({user: 7})` needs only that shard. Clients still see the key `_id`, and no write moves a document. So an update or an array can
//! make a document a *stray*: it has a value whose home is another shard. The home keeps a *note* of each such value. It refuses an
//! operation by a noted value, and the coordinator then asks all shards.
//!
//! | module | has |
//! |---|---|
//! | `document::shard_key` | the hashes of documents and filters |
//! | `catalog::record::placement_key` | a collection's key, when reads may rely on it, and the plans of its reshards |
//! | `catalog::evaluate::placement_key` | the changes of that state |
//! | this one | notes, and where a reshard puts strays |
//! | `cluster::placement_key` | the home shards of filters and notes |
//! | `controller::sharding::placement_key` | the command that sets a key |
//! | `coordinator::route::placement_key` | which operations go to a home shard |
//! | `coordinator::writes::placement_key` | the sending of such writes |
//! | `advice::keys` | the automatic choice of a key |
//!
//! Always holds: the home has its note before the stray is committed, and keeps it until all documents are placed anew. So a view
//! without the note has all documents with the value.

use std::collections::{BTreeMap, BTreeSet};

use base::{Code, Epoch, Error};
use bytes::Bytes;
use document::{DocBuf, DocRef, HashRange, ShardKey, key};
use storage::{KvBatch, View};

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

/// The hashes by which a new version of a document is a stray, and the old one was not.
pub(crate) fn new_values_outside(
    key: &ShardKey,
    range: HashRange,
    old: Option<&DocBuf>,
    new: &DocBuf,
) -> Vec<u64> {
    let outside = |document: &DocBuf| values_outside(key, range, document.as_doc());
    let mut added = outside(new);
    if !added.is_empty() {
        let noted = BTreeSet::from_iter(old.into_iter().flat_map(outside));
        added.retain(|hash| !noted.contains(hash));
    }
    added
}

/// The notes about these hashes that a shard does not have yet.
pub(crate) fn missing_notes(reader: &dyn Reader, hashes: &[u64]) -> storage::Result<KvBatch> {
    let mut batch = KvBatch::default();
    for (key, value) in BTreeMap::from_iter(hashes.iter().copied().map(note)) {
        if reader.get(&key)?.is_none() {
            batch.put(key, value);
        }
    }
    Ok(batch)
}

/// The hash that chooses a document's target when `source` is split. No target is the home of a stray, so strays are spread evenly.
pub(crate) fn hash_in_split(source: HashRange, hash: u64, document_key: &[u8]) -> u64 {
    match source.contains(hash) {
        true => hash,
        false => source.first + key::hash(document_key) % (source.last - source.first).max(1),
    }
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
