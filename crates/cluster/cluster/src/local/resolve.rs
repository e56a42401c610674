//! Resolves a filter to the shards that may have matching documents.

use std::sync::Arc;

use base::{Epoch, IndexId, ShardId};
use catalog::{CollectionRecord, IndexSpec, IndexState, ShardPlacement};
use document::ShardKey;
use document::filter::Filter;
use document::geo::Grid;
use document::text::TextFields;
use query::read::ReadSpec;

use crate::command::ReadSource;

/// A shard to which an operation is routed, and its collection.
#[derive(Clone, Debug)]
pub struct ShardRef {
    /// The collection.
    pub record: Arc<CollectionRecord>,
    /// The shard.
    pub shard: ShardId,
    /// The version of the shard map by which requests are routed to the shard: `CollectionRecord::served_since`.
    pub since: Epoch,
    /// Which replica may execute a read.
    pub source: ReadSource,
    /// The shard's position in the shard map, or its length if the shard is not there.
    pub position: usize,
}

impl ShardRef {
    /// The shard at a position of the shard map.
    pub fn at(record: &Arc<CollectionRecord>, position: usize) -> ShardRef {
        let placement = record.shard_map.shards.get(position).expect("the caller counted the shards");
        ShardRef {
            record: Arc::clone(record),
            shard: placement.shard,
            since: record.served_since(placement),
            source: ReadSource::Primary,
            position,
        }
    }

    /// The shard of a placement. It may not be in the shard map.
    pub fn of_placement(record: &Arc<CollectionRecord>, placement: &ShardPlacement) -> ShardRef {
        let shards = &record.shard_map.shards;
        let position = shards.iter().position(|shard| shard.shard == placement.shard).unwrap_or(shards.len());
        ShardRef {
            record: Arc::clone(record),
            shard: placement.shard,
            since: record.served_since(placement),
            source: ReadSource::Primary,
            position,
        }
    }

    /// The version by which a request to the shard was routed, for the node that executes it. `None` if it is the one in
    /// which the shard came into use.
    pub fn revision(&self) -> Option<Epoch> {
        (self.since != self.placement().since).then_some(self.since)
    }

    /// The shard as the sender of a request has seen it, whose copy of the catalog may be older or newer than this node's.
    pub fn seen_with(self, revision: Option<Epoch>) -> ShardRef {
        ShardRef { since: revision.unwrap_or(self.placement().since), ..self }
    }

    /// The shard's position in the shard map, if it is there.
    pub fn position(&self) -> Option<u16> {
        u16::try_from(self.position).ok().filter(|_| self.position < self.record.shard_map.shards.len())
    }

    /// The shards after this one in the shard map.
    pub fn later(&self) -> impl Iterator<Item = ShardRef> {
        (self.position + 1..self.record.shard_map.shards.len())
            .map(|position| ShardRef { source: self.source, ..ShardRef::at(&self.record, position) })
    }

    /// The fields of the collection's text index, for `$text`.
    pub fn text_fields(&self) -> Option<Arc<TextFields>> {
        live_indexes(&self.record).find_map(|index| index.options.text.clone())
    }

    /// The fields with locations that the collection has an index for.
    pub fn location_fields(&self) -> Vec<(&str, Grid)> {
        let ready = self.record.indexes.iter().filter(|(_, state)| *state == IndexState::Ready);
        ready.flat_map(|(index, _)| index.locations()).collect()
    }

    /// The placement of its replicas.
    pub fn placement(&self) -> &ShardPlacement {
        let mapped = self.record.shard_map.shards.get(self.position);
        let kept = || self.record.all_shards().find(|placement| placement.shard == self.shard);
        mapped.or_else(kept).expect("a reference is made of a placement of its record")
    }
}

/// All shards of a collection, in the order of the shard map.
pub fn mapped_shards(record: &Arc<CollectionRecord>) -> Vec<ShardRef> {
    (0..record.shard_map.shards.len()).map(|position| ShardRef::at(record, position)).collect()
}

/// The shard that owns a hash.
pub fn owner_of(record: &Arc<CollectionRecord>, hash: u64) -> ShardRef {
    ShardRef::at(record, record.shard_map.owner_position(hash))
}

/// Whether it has so many shards that operations should rather wait a little than ask all of them in vain.
#[inline]
pub fn has_many_shards(record: &CollectionRecord) -> bool {
    record.shard_map.shards.len() > 8
}

/// The collection's only shard. `None` if it has several.
pub fn sole_shard(record: &Arc<CollectionRecord>) -> Option<ShardRef> {
    (record.shard_map.shards.len() == 1).then(|| ShardRef::at(record, 0))
}

/// The shard key of a collection.
pub fn shard_key(record: &CollectionRecord) -> ShardKey {
    ShardKey::of_names(&record.shard_key)
}

/// The shards that may have documents of a read, if that is known without parsing its filter. At least one.
pub fn shards_of_plain_filter(record: &Arc<CollectionRecord>, read: &ReadSpec) -> Option<Vec<ShardRef>> {
    if let Some(sole) = sole_shard(record) {
        return Some(vec![sole]);
    }
    let ([field], None) = (&record.shard_key[..], &read.collation) else { return None };
    Some(owners(record, ShardKey::plain_hashes(field, read.filter.as_ref()?.as_doc())?))
}

/// The shards that may have documents that match the filter. At least one.
pub fn shards_matching(record: &Arc<CollectionRecord>, filter: &Filter) -> Vec<ShardRef> {
    if let Some(sole) = sole_shard(record) {
        return vec![sole];
    }
    if record.placement_key().is_some() {
        return mapped_shards(record);
    }
    shard_key(record).hashes(filter).map_or_else(|| mapped_shards(record), |hashes| owners(record, hashes))
}

pub(super) fn owners(record: &Arc<CollectionRecord>, hashes: Vec<u64>) -> Vec<ShardRef> {
    let mut positions: Vec<usize> =
        hashes.into_iter().map(|hash| record.shard_map.owner_position(hash)).collect();
    positions.sort_unstable();
    positions.dedup();
    match positions.is_empty() {
        // Nothing can match, so any shard can reply.
        true => vec![ShardRef::at(record, 0)],
        false => positions.into_iter().map(|position| ShardRef::at(record, position)).collect(),
    }
}

/// The indexes that clients see: all except those that are being dropped.
pub fn live_indexes(record: &CollectionRecord) -> impl Iterator<Item = &IndexSpec> {
    let live = record.indexes.iter().filter(|(_, state)| state.is_live()).map(|(spec, _)| spec);
    live.filter(|spec| spec.is_shown())
}

/// The indexes that replies count. The index on `_id` is not among them if it is only the order of the documents in MongoDB,
/// as in clustered collections and time series.
pub fn counted_indexes(record: &CollectionRecord) -> impl Iterator<Item = &IndexSpec> {
    let options = &record.options;
    let has_id_index = options.clustered_index.is_none() && options.time_series.is_none();
    live_indexes(record).filter(move |spec| has_id_index || spec.id != IndexId(0))
}
