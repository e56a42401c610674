//! Encodes and decodes a collection's record with the help of its previous version.
//!
//! A move changes one placement among thousands, but its entry has the whole record. Only the placements that differ pass through
//! `serde`. The others are copied, which takes a small part of that time.
//!
//! Always holds: a result means the same as that of [`super::encode`] or [`super::decode`]. After `None`, the caller uses those.

use std::sync::Arc;

use bson::{RawArrayBuf, RawBsonRef, RawDocument, RawDocumentBuf};
use bytes::Bytes;

use super::{CollectionRecord, HEADER_BYTES, checked_body, with_header};

/// With fewer shards, the gain is not worth the memory.
const SHARDS_MIN: usize = if cfg!(test) { 2 } else { 16 };
const MAP_FIELD: &str = "shard_map";
const SHARDS_FIELD: &str = "shards";

/// A record with the BSON from which it was decoded.
#[derive(Clone, Debug)]
pub(crate) struct EncodedRecord {
    record: Arc<CollectionRecord>,
    body: Bytes,
}

impl EncodedRecord {
    /// `None` for a small record.
    pub(crate) fn new(record: Arc<CollectionRecord>, value: &[u8]) -> Option<EncodedRecord> {
        let body = value.get(HEADER_BYTES..).filter(|_| record.shard_map.shards.len() >= SHARDS_MIN)?;
        Some(EncodedRecord { record, body: Bytes::copy_from_slice(body) })
    }

    /// The value of another version with as many shards. `next` is the same afterwards.
    pub(crate) fn encode_next(&self, next: &mut CollectionRecord) -> Option<Bytes> {
        let mut all = shards_of(&self.body).filter(|all| all.len() == next.shard_map.shards.len())?;
        let shards = std::mem::take(&mut next.shard_map.shards);
        let changed = differing(&self.record.shard_map.shards, &shards);
        next.shard_map.shards.extend(changed.iter().map(|at| shards[*at].clone()));
        let short = document::record::to_vec(next);
        next.shard_map.shards = shards;
        for (at, shard) in changed.into_iter().zip(shards_of(&short)?) {
            all[at] = shard;
        }
        Some(with_header(with_shards(&short, all.into_iter())?.as_bytes()))
    }

    /// Decodes the value of another version with as many shards.
    pub(crate) fn decode_next(&self, value: &[u8]) -> Option<CollectionRecord> {
        let body = checked_body(value).ok()?;
        let all = shards_of(body).filter(|all| all.len() == self.record.shard_map.shards.len())?;
        let changed = differing(&shards_of(&self.body)?, &all);
        let short = with_shards(body, changed.iter().map(|at| all[*at]))?;
        let mut next: CollectionRecord = document::record::from_slice(short.as_bytes()).ok()?;
        let decoded = std::mem::replace(&mut next.shard_map.shards, self.record.shard_map.shards.clone());
        for (at, shard) in changed.into_iter().zip(decoded) {
            next.shard_map.shards[at] = shard;
        }
        Some(next)
    }
}

/// The positions at which two lists differ.
fn differing<T: PartialEq>(one: &[T], other: &[T]) -> Vec<usize> {
    one.iter().zip(other).enumerate().filter_map(|(at, (one, other))| (one != other).then_some(at)).collect()
}

fn shards_of(body: &[u8]) -> Option<Vec<&RawDocument>> {
    let map = RawDocument::from_bytes(body).ok()?.get_document(MAP_FIELD).ok()?;
    map.get_array(SHARDS_FIELD).ok()?.into_iter().map(|shard| shard.ok()?.as_document()).collect()
}

fn with_shards<'s>(body: &[u8], shards: impl Iterator<Item = &'s RawDocument>) -> Option<RawDocumentBuf> {
    let (record, shards) = (RawDocument::from_bytes(body).ok()?, RawArrayBuf::from_iter(shards));
    let map = with_field(record.get_document(MAP_FIELD).ok()?, SHARDS_FIELD, RawBsonRef::Array(&shards))?;
    with_field(record, MAP_FIELD, RawBsonRef::Document(&map))
}

fn with_field(document: &RawDocument, name: &str, value: RawBsonRef<'_>) -> Option<RawDocumentBuf> {
    let fields = document.iter().map(Result::ok);
    fields
        .map(|field| field.map(|(own, old)| (own, if own.as_str() == name { value } else { old })))
        .collect()
}
