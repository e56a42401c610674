//! Resolves a namespace to its collection, and a filter to the shards that may have matching documents.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Epoch, Error, IndexId, Namespace, Result, ShardId};
use catalog::{Catalog, CollectionRecord, IndexSpec, IndexState, ReshardPhase, ShardPlacement};
use document::ShardKey;
use document::filter::Filter;
use document::geo::Grid;
use document::text::TextFields;
use futures::FutureExt;
use query::read::ReadSpec;

use super::Cluster;
use crate::command::ReadSource;
use crate::command::buckets::check_not_buckets;
use crate::{OperationContext, ShardHandle};

/// How long an attempt waits for [`Cluster::after_seal`].
const SEAL_WAIT: Duration = Duration::from_secs(20);
/// The same for [`Cluster::after_refusal`]. It is short, because the refusal may have had another reason.
const REFUSED_WAIT: Duration = Duration::from_secs(2);
/// How long a write concern waits for a node of the configuration file to join.
const JOIN_WAIT: Duration = Duration::from_secs(30);

impl Cluster {
    /// The number of nodes that each document is on, according to this node's copy of the catalog.
    pub fn copies_max(&self) -> usize {
        let catalog = self.catalog_copy();
        let factor = usize::try_from(catalog.cluster().replication_factor).unwrap_or(usize::MAX);
        catalog.nodes().filter(|node| node.facts.storage && node.is_member()).count().min(factor)
    }

    /// Waits until each document can be on `copies` nodes, if nodes that the operator has `listed` have yet to join. Gives up after
    /// [`JOIN_WAIT`], because such a node may never start.
    pub async fn await_listed_nodes(&self, cx: &OperationContext, copies: usize, listed: usize) {
        let is_settled = |catalog: &Catalog| {
            let factor = usize::try_from(catalog.cluster().replication_factor).unwrap_or(usize::MAX);
            let may_grow = copies <= factor.min(listed) && catalog.nodes().count() < listed;
            (!may_grow || self.copies_max() >= copies).then_some(())
        };
        // The caller reports the write concern that is still not possible.
        let _ = tokio::time::timeout(JOIN_WAIT, self.await_catalog(cx, is_settled)).await;
    }

    /// Checks the error of an operation that has not found an index in `record`, which is from this node's copy of the catalog. If
    /// that copy was behind, it has caught up on return, and the error asks for another attempt.
    pub async fn confirm_missing_index(&self, record: &CollectionRecord, error: Error) -> Error {
        let Some(catalog) = self.catalog_if_reachable().await else { return error };
        match catalog.collection(record.id) {
            Some(current) if current.indexes != record.indexes => {
                Error::new(Code::STALE_CONFIG, format!("the indexes of {} have changed", record.namespace))
            }
            _ => error,
        }
    }

    /// Like [`Cluster::stored_collection`], but fails with `NotImplemented` (238) for the buckets of a time series.
    pub async fn collection(&self, namespace: &Namespace) -> Result<Option<Arc<CollectionRecord>>> {
        if let Some(record) = self.catalog_copy().find(namespace) {
            return Ok(Some(Arc::clone(record)));
        }
        check_not_buckets(namespace)?;
        self.stored_collection(&OperationContext::default(), namespace).boxed().await
    }

    /// The collection with this name. [`Cluster::catalog_to_read`] confirms that it does not exist.
    pub(super) async fn stored_collection(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Option<Arc<CollectionRecord>>> {
        if let Some(record) = self.catalog_copy().find(namespace).cloned() {
            return Ok(Some(self.after_seal(cx, record).await));
        }
        // Rare, and a large future.
        Ok(self.catalog_to_read(cx).boxed().await?.find(namespace).cloned())
    }

    /// The record, or a newer one once many sealed shards were replaced. Their refusals of attempt after attempt would delay that.
    #[inline]
    pub async fn after_seal(
        &self,
        cx: &OperationContext,
        record: Arc<CollectionRecord>,
    ) -> Arc<CollectionRecord> {
        if !is_all_sealing(&record) || cx.at.chosen().is_some() {
            return record;
        }
        let find = |catalog: &Catalog| match catalog.find(&record.namespace).filter(|now| now.id == record.id)
        {
            Some(now) => (!is_all_sealing(now)).then(|| Arc::clone(now)),
            None => Some(Arc::clone(&record)),
        };
        let waited =
            async { tokio::time::timeout(SEAL_WAIT, self.await_catalog(cx, find)).await }.boxed().await;
        // The attempt reports what has gone wrong.
        waited.ok().and_then(Result::ok).unwrap_or(record)
    }

    /// Called when an attempt that was routed by `record` has failed. If a seal may be the reason, waits for the switch. The sources of
    /// a reshard are often the busiest shards, and the retries of all their clients would prolong the seal.
    pub async fn after_refusal(&self, cx: &OperationContext, record: &CollectionRecord, error: &Error) {
        let mut is_over = |catalog: &Catalog| {
            let now =
                catalog.collection(record.id).filter(|now| now.shard_map.epoch == record.shard_map.epoch);
            now.and_then(|now| now.reshard.as_ref())
                .is_none_or(|reshard| reshard.phase != ReshardPhase::Sealing)
        };
        // A write that other shards have executed in part gets the second code.
        let is_refused =
            matches!(error.code, Code::STALE_CONFIG | Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE);
        if is_refused && cx.at.chosen().is_none() {
            // The caller reports a deadline that has passed.
            let _ = tokio::time::timeout(REFUSED_WAIT, self.await_condition(cx, &mut is_over)).await;
        }
    }

    /// The collection, with every definition that was acknowledged before. Fails with `NamespaceNotFound` (26), and with
    /// `CommandNotSupportedOnView` (166) for a view.
    pub async fn existing_collection(&self, namespace: &Namespace) -> Result<Arc<CollectionRecord>> {
        let catalog = self.catalog_now().await?;
        let record = catalog.find(namespace).cloned();
        if record.is_none() {
            catalog.check_no_view(namespace)?;
            check_not_buckets(namespace)?;
        }
        record.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, format!("ns does not exist: {namespace}")))
    }

    /// This node's replica of a shard. Fails as stale if there is none.
    pub fn shard_of(&self, shard_ref: &ShardRef) -> Result<ShardHandle> {
        self.host.shard(shard_ref.shard).ok_or_else(|| {
            let message =
                format!("this node has no replica of {} of {}", shard_ref.shard, shard_ref.record.namespace);
            Error::new(Code::STALE_CONFIG, message)
        })
    }
}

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

/// Whether it has many shards, and all of them are being sealed.
#[inline]
fn is_all_sealing(record: &CollectionRecord) -> bool {
    record.reshard.as_ref().is_some_and(|reshard| {
        reshard.phase == ReshardPhase::Sealing
            && reshard.sources.len() == record.shard_map.shards.len()
            && has_many_shards(record)
    })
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

impl Cluster {
    /// Whether this node's replica of the shard leads, as far as it knows.
    pub fn leads(&self, shard_ref: &ShardRef) -> bool {
        self.host.with_shard(shard_ref.shard, |replica| self.is_here(replica)) == Some(true)
    }

    /// The collection's only shard, if this node's replica of it leads, as far as it knows.
    pub fn led(&self, namespace: &Namespace) -> Option<ShardRef> {
        let catalog = self.catalog_copy();
        let shard_ref = sole_shard(catalog.find(namespace)?)?;
        self.leads(&shard_ref).then_some(shard_ref)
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

/// The name of a node, or its id if the catalog lacks it.
pub fn name_of(catalog: &Catalog, node: base::NodeId) -> String {
    catalog.name_of(node)
}
