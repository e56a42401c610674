//! Deletes expired documents of a shard. They are committed like the deletes of clients.

use std::sync::Arc;

use base::limits::MULTI_WRITE_BATCH;
use base::{Code, Error, IndexId, Result};
use bytes::Bytes;
use catalog::{CollectionRecord, IndexSpec, IndexState, KeyKind, TimeSeries};
use cluster::OperationContext;
use cluster::resolve::ShardRef;
use query::evaluate::{
    Candidates, Outcome, ReturnDocument, SeriesCommand, ShardCommand, ShardReply, Statement, WriteOp,
};
use query::execute::{expired, expiry_filter};
use query::series::{ExpiredBucket, Expiry, Span};
use query::state::{ShardIndex, ShardState};
use storage::Purpose;

use super::Writer;
use super::statements::WriteContext;

/// A batch of expired documents.
pub struct ExpiredBatch {
    /// The number of deleted documents.
    pub deleted: u64,
    /// `None` if there are no more. Otherwise the places at which a time series continues.
    pub rest: Option<Span>,
}

/// What says that documents expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExpiryRule {
    /// A TTL index.
    Index(IndexId),
    /// The `expireAfterSeconds` of a clustered collection or a time series.
    Collection,
}

impl ExpiryRule {
    /// The rules of a collection, each with its `expireAfterSeconds`.
    pub fn all_of(record: &CollectionRecord) -> impl Iterator<Item = (ExpiryRule, i64)> {
        let ready = record.indexes.iter().filter(|(_, state)| *state == IndexState::Ready);
        let of_indexes = ready.filter_map(|(spec, _)| {
            Some((ExpiryRule::Index(spec.id), i64::from(spec.options.expire_after_s?)))
        });
        let seconds = record.options.expire_after_s.map(|seconds| i64::try_from(seconds).unwrap_or(i64::MAX));
        of_indexes.chain(seconds.map(|seconds| (ExpiryRule::Collection, seconds)))
    }

    /// The index whose first field has the dates. `None` if the shard does not have the rule.
    fn index(self, state: &ShardState) -> Result<Option<ShardIndex>> {
        let ready = |spec| Ok(Some(ShardIndex::new(spec, IndexState::Ready)));
        let mut usable = state.indexes.iter().filter(|index| index.state == IndexState::Ready);
        match (self, &state.options.time_series) {
            (ExpiryRule::Index(id), _) => Ok(usable.find(|index| index.spec.id == id).cloned()),
            _ if state.options.expire_after_s.is_none() => Ok(None),
            // The index on `_id` is not in the list of indexes.
            (_, None) => ready(IndexSpec::id_index()),
            // Buckets are in the order of time, so no index need exist.
            (_, Some(series)) if state.has_buckets() => ready(index_by_time(series).with_id(IndexId(0))),
            (_, Some(series)) => {
                usable.find(|index| is_by_time(&index.spec, series)).cloned().map(Some).ok_or_else(|| {
                    Error::new(
                        Code::INDEX_NOT_FOUND,
                        "a shard of the time series has neither buckets nor an index by time yet",
                    )
                })
            }
        }
    }
}

/// The index with all measurements in the order of their times.
fn index_by_time(series: &TimeSeries) -> IndexSpec<()> {
    IndexSpec::new([(series.time_field.clone(), KeyKind::Ascending)], false)
}

/// Whether an index serves as well as [`index_by_time`].
fn is_by_time(spec: &IndexSpec, series: &TimeSeries) -> bool {
    let is_first =
        spec.key.first().is_some_and(|(path, kind)| *path == series.time_field && kind.is_by_value());
    is_first && spec.options.partial_filter.is_none()
}

impl Writer {
    /// Deletes a batch of the documents that have expired at `until_ms` by a rule. Fails as stale if this node's replica does not lead.
    pub async fn expire_here(
        &self,
        shard_ref: &ShardRef,
        rule: ExpiryRule,
        (until_ms, after_ms): (i64, i64),
        span: Span,
    ) -> Result<ExpiredBatch> {
        let (view, state) =
            self.views.with_committed(self.cluster.replicas.shard_of(shard_ref)?.read_internal().await?);
        let Some(index) = &rule.index(&state)? else {
            return Ok(ExpiredBatch { deleted: 0, rest: None });
        };
        if state.has_buckets() {
            let (spec, state) = (index.spec.clone(), Arc::clone(&state));
            let search = async move {
                Expiry { index: &spec, until_ms, after_ms }.search(&state, view.as_ref(), span)
            };
            let found =
                self.cluster.replicas.step(shard_ref.shard, self.cluster.threads.run(search).await?)?;
            let dropped = self.drop_buckets(shard_ref, found.buckets).await?;
            let single = self.delete_expired(shard_ref, found.addresses, index, until_ms).await?;
            return Ok(ExpiredBatch { deleted: single + dropped, rest: found.rest });
        }
        let keys = self
            .cluster
            .replicas
            .step(shard_ref.shard, expired(view.as_ref(), index, until_ms, MULTI_WRITE_BATCH))?;
        // The view would keep deleted documents on the disk.
        drop(view);
        let deleted = self.delete_expired(shard_ref, keys, index, until_ms).await?;
        Ok(ExpiredBatch { deleted, rest: (deleted > 0).then_some(span) })
    }

    /// Returns the number of their measurements.
    async fn drop_buckets(&self, shard_ref: &ShardRef, buckets: Vec<ExpiredBucket>) -> Result<u64> {
        if buckets.is_empty() {
            return Ok(0);
        }
        let shard = self.cluster.replicas.shard_of(shard_ref)?;
        shard.check_space(|| Purpose::Delete)?;
        match shard.write_internal(ShardCommand::Series(Box::new(SeriesCommand::Expire(buckets)))).await? {
            ShardReply::Dropped(measurements) => Ok(measurements),
            other => unreachable!("a shard replied to the expiry of buckets with {other:?}"),
        }
    }

    async fn delete_expired(
        &self,
        shard_ref: &ShardRef,
        keys: Vec<Bytes>,
        index: &ShardIndex,
        until_ms: i64,
    ) -> Result<u64> {
        if keys.is_empty() {
            return Ok(0);
        }
        // With an identity, the shard can spread the deletes over several entries.
        let mut cx = OperationContext {
            identity: Some(self.cluster.ids.next_request()),
            ..OperationContext::default()
        };
        cx.stamp = self.cluster.ids.new_stamp(&cx, &|| base::Author::new("", "psdb expiry", "expiry"));
        let op = WriteOp::Delete {
            candidates: Candidates { keys, exact: true, more: false },
            filter: Arc::new(expiry_filter(index, until_ms)),
            multi: true,
            return_document: ReturnDocument::None,
        };
        let context =
            WriteContext::new(&self.cluster, &cx, &shard_ref.record.namespace, Some(shard_ref), &[]);
        let result = self.send_one(&context, Statement { stmt_id: 0, op }).await?;
        match result.outcome? {
            Outcome::Deleted { deleted, .. } => Ok(deleted),
            other => unreachable!("a shard replied to a delete with {other:?}"),
        }
    }
}
