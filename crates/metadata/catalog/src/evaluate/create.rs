//! Evaluates the command that creates a collection.
//!
//! Always holds: a delayed duplicate does not create a dropped collection again.

use base::namespace::RESTORE_PREFIX;
use base::{Code, Error, IndexId, Namespace, Result, Timestamp};
use document::HashRange;
use storage::KvBatch;

use super::preconditions::moved_on;
use super::{implicit, indexes, log, reshard};
use crate::policy::Policy;
use crate::record::{encode, first_epoch};
use crate::state::{COUNTERS_KEY, put_collection};
use crate::{Birth, Catalog, CollectionOptions, CollectionRecord, IndexState, Reply, ShardMap, Sharding};

pub(super) fn create_collection(
    catalog: &Catalog,
    batch: &mut KvBatch,
    namespace: &Namespace,
    (uuid, time): ([u8; 16], Timestamp),
    options: &CollectionOptions,
    sharding: Option<&Sharding>,
    drops_seen: u64,
) -> Result<Reply> {
    if let Some(existing) = catalog.find(namespace) {
        if existing.uuid == uuid {
            return Ok(Reply::Collection(Box::new(existing.as_ref().clone())));
        }
        let message = format!("Collection {namespace} already exists.");
        return Err(Error::new(Code::NAMESPACE_EXISTS, message));
    }
    catalog.check_no_view(namespace)?;
    if drops_seen != catalog.counters.drops {
        return Err(moved_on("collections were dropped"));
    }
    let policy = catalog.policies().of(namespace);
    let record = new_collection(catalog, batch, namespace, &policy, (uuid, time), options, sharding)?;
    put_collection(batch, &record);
    Ok(Reply::Collection(Box::new(record)))
}

/// Takes the ids for a collection, and returns its record for the caller to write.
pub(super) fn new_collection(
    catalog: &Catalog,
    batch: &mut KvBatch,
    namespace: &Namespace,
    policy: &Policy,
    (uuid, time): ([u8; 16], Timestamp),
    options: &CollectionOptions,
    sharding: Option<&Sharding>,
) -> Result<CollectionRecord> {
    let indexes = indexes::first_indexes(&options.collation);
    let count = sharding.map_or(1, |sharding| sharding.shards.max(1));
    let ranges = HashRange::WHOLE.split(count as usize);
    let mut counters = catalog.counters;
    let shards = reshard::new_shards(catalog, &mut counters, policy, first_epoch(), &ranges)?;
    let shard_key = sharding.map_or_else(|| vec!["_id".to_owned()], |sharding| sharding.shard_key.clone());
    let mut record = CollectionRecord {
        uuid,
        options: options.clone(),
        next_index: IndexId(u32::try_from(indexes.len()).unwrap_or(u32::MAX)),

        indexes,
        shard_key,
        shards_min: count,
        key_pattern: sharding.map(|sharding| sharding.key_pattern.clone()).unwrap_or_default(),
        created: Some(time),
        ..CollectionRecord::new(
            catalog.counters.collection,
            namespace.clone(),
            ShardMap { epoch: first_epoch(), shards },
        )
    };
    record.log = log::first_log(catalog, &record);
    implicit::add_implicit_indexes(&mut record, IndexState::Ready);
    // A restore states the option, unless its series never had it.
    if options.time_series.is_some() && !namespace.collection.starts_with(RESTORE_PREFIX) {
        record.options.sorts_sources.get_or_insert(true);
    }
    record.births.extend(first_birth(&record, options.time_series.is_some()));
    counters.collection = record.id.next();
    batch.put(COUNTERS_KEY, encode(&counters));
    Ok(record)
}

/// The initial state of the first shard of a collection. `None` if it needs no options.
fn first_birth(record: &CollectionRecord, has_buckets: bool) -> Option<Birth> {
    let CollectionRecord { options, shard_key, indexes, log, .. } = record;
    (!options.is_empty() || *shard_key != ["_id"] || log.switch.is_on()).then(|| Birth {
        since: first_epoch(),
        sources: Vec::new(),
        groups: Vec::new(),
        collection: None,
        shard_key: shard_key.clone(),
        log_switch: log.switch,
        has_buckets,
        indexes: indexes.iter().map(|(spec, _)| spec).filter(|spec| spec.id != IndexId(0)).cloned().collect(),
        options: options.clone(),
    })
}
