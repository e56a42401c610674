//! Drops collections, and keeps them for a while (`docs/decisions/100-history-and-undo.md`).
//!
//! Always holds: a collection is kept from the entry that drops it, or never. So no node removes a replica that may be needed again. It comes
//! back with a new revision, which its shards adopt like a new name.

use base::{CollectionId, ReplicaId, ShardId, Stamp, Timestamp};
use storage::KvBatch;

use super::preconditions::active_collection;
use super::{nodes, reshard};
use crate::state::{Catalog, Counters, put_counters};
use crate::{CollectionRecord, CollectionState, KeptDrop, Reply};

/// When a command is evaluated, and for which statement.
#[derive(Clone, Copy)]
pub(super) struct Occasion<'a> {
    pub(super) time: Timestamp,
    pub(super) stamp: Option<&'a Stamp>,
    /// The young collections that have many documents.
    pub(super) large: &'a [CollectionId],
}

/// What a statement does besides the drop of one collection.
pub(super) enum Circumstance<'a> {
    /// It drops so many in all.
    Among(usize),
    /// It gives the name to this one.
    ReplacedBy(&'a CollectionRecord),
    /// It is an undo. That loses nothing, however young the collection is.
    Undo,
    /// It has copied the collection into a capped one, and has found it worth keeping when it began.
    Converted,
}

/// Whether a collection is kept if a client drops it.
pub(super) fn is_worth_keeping(catalog: &Catalog, record: &CollectionRecord, occasion: Occasion<'_>) -> bool {
    record.may_be_kept() && (!catalog.is_young(record, occasion.time) || occasion.large.contains(&record.id))
}

/// Writes and returns the record of a collection after its drop.
pub(super) fn put_dropped(
    catalog: &Catalog,
    batch: &mut KvBatch,
    record: &CollectionRecord,
    occasion @ Occasion { time, stamp, .. }: Occasion<'_>,
    circumstance: &Circumstance<'_>,
) -> CollectionRecord {
    let (together, successor) = match circumstance {
        Circumstance::Among(count) => (*count, None),
        Circumstance::ReplacedBy(other) => (1, Some((other.id, other.namespace.clone()))),
        Circumstance::Undo | Circumstance::Converted => (1, None),
    };
    let is_kept = match circumstance {
        Circumstance::Undo | Circumstance::Converted => !record.log.switch.is_unused(),
        _ => is_worth_keeping(catalog, record, occasion),
    };
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let replicas = record
        .shard_map
        .shards
        .iter()
        .map(|shard| shard.replicas.len() + usize::from(shard.witness.is_some()))
        .max()
        .unwrap_or(0);
    let kept_drop = stamp.filter(|_| is_kept).map(|stamp| {
        let (stamp, together, replicas) = (stamp.clone(), count(together), count(replicas));
        Box::new(KeptDrop { time, stamp, together, replicas, successor })
    });
    let mut record = CollectionRecord { state: CollectionState::Dropping, kept_drop, ..record.clone() };
    nodes::forget_replicas(batch, &mut record, |placed| nodes::is_on_former_node(catalog, placed));
    record
}

pub(super) fn drop_collection(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    occasion: Occasion<'_>,
) -> Reply {
    let Ok(record) = active_collection(catalog, collection) else { return Reply::Done };
    put_counters(batch, &Counters { drops: catalog.counters.drops + 1, ..catalog.counters });
    Reply::Collection(Box::new(put_dropped(catalog, batch, &record, occasion, &Circumstance::Among(1))))
}

pub(super) fn release_collection(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    dropped: Timestamp,
) -> Reply {
    if let Some(record) = catalog.collection(collection)
        && record.kept_drop.as_ref().is_some_and(|kept| kept.time == dropped)
    {
        let mut record = CollectionRecord { kept_drop: None, ..CollectionRecord::clone(record) };
        nodes::forget_replicas(batch, &mut record, |placed| nodes::is_on_former_node(catalog, placed));
    }
    Reply::Done
}

pub(super) fn replica_gone(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    replica: ReplicaId,
) -> Reply {
    let Some(record) = catalog.collections.get(&collection) else { return Reply::Done };
    if record.state != CollectionState::Dropping {
        reshard::retired_replica_gone(batch, record, replica);
        return Reply::Done;
    }
    let mut record = record.as_ref().clone();
    nodes::forget_replicas(batch, &mut record, |placed| placed.replica == replica);
    Reply::Done
}

pub(super) fn closed_replica_gone(
    catalog: &Catalog,
    batch: &mut KvBatch,
    shard: ShardId,
    replica: ReplicaId,
) -> Reply {
    if let Some((record, _)) =
        catalog.placement(shard).filter(|(record, _)| record.state == CollectionState::Dropping)
    {
        let mut record = record.as_ref().clone();
        record.closed.extend(record.must_close(shard).then_some(shard));
        nodes::forget_replicas(batch, &mut record, |placed| placed.replica == replica);
    }
    Reply::Done
}
