//! Deletes expired documents of a shard. They are committed like the deletes of clients.

use std::sync::Arc;

use base::limits::MULTI_WRITE_BATCH;
use base::{IndexId, Result};
use bytes::Bytes;
use catalog::{IndexSpec, IndexState};
use query::evaluate::{
    Candidates, Outcome, ReturnDocument, SeriesCommand, ShardCommand, ShardReply, Statement, WriteOp,
};
use query::execute::{expired, expiry_filter};
use query::series::{ExpiredBucket, Expiry, Span};
use query::state::ShardIndex;
use storage::Purpose;

use super::ShardService;
use super::write::WriteContext;
use crate::OperationContext;
use crate::cluster::resolve::Place;

/// The measurements of a dropped bucket that cost as much as one delete. They only need their events.
const DROPPED_PER_DELETE: u64 = 20;

/// A batch of expired documents.
pub(crate) struct ExpiredBatch {
    /// The number of deleted documents.
    pub(crate) deleted: u64,
    /// How many single deletes take as much work.
    pub(crate) cost: u64,
    /// `None` if there are no more. Otherwise the places at which a time series continues.
    pub(crate) rest: Option<Span>,
}

impl ShardService {
    /// Deletes a batch of the documents that have expired at `until_ms` by the date in the first field of an index. Fails as stale if this node's replica
    /// does not lead.
    pub(crate) async fn expire_here(
        &self,
        place: &Place,
        index: IndexId,
        (until_ms, after_ms): (i64, i64),
        span: Span,
    ) -> Result<ExpiredBatch> {
        let none = ExpiredBatch { deleted: 0, cost: 0, rest: None };
        let (view, state) = self.with_committed(self.cluster.shard_of(place)?.read_internal().await?);
        // The index on `_id` is not in the list of indexes.
        let of_ids = ShardIndex::new(IndexSpec::id_index(), IndexState::Ready);
        let index = match index {
            IndexId(0) => Some(&of_ids).filter(|_| state.options.expire_after_s.is_some()),
            index => state.index(index).filter(|index| index.state == IndexState::Ready),
        };
        let Some(index) = index else { return Ok(none) };
        if state.has_buckets() {
            let (spec, state) = (index.spec.clone(), Arc::clone(&state));
            let search = async move {
                Expiry { index: &spec, until_ms, after_ms }.search(&state, view.as_ref(), span)
            };
            let found = self.cluster.step(place.shard, self.cluster.on_query_threads(search).await?)?;
            let dropped = self.drop_buckets(place, found.buckets).await?;
            let single = self.delete_expired(place, found.addresses, index, until_ms).await?;
            let cost = single + dropped / DROPPED_PER_DELETE;
            return Ok(ExpiredBatch { deleted: single + dropped, cost, rest: found.rest });
        }
        let keys =
            self.cluster.step(place.shard, expired(view.as_ref(), index, until_ms, MULTI_WRITE_BATCH))?;
        // The view would keep deleted documents on the disk.
        drop(view);
        let deleted = self.delete_expired(place, keys, index, until_ms).await?;
        Ok(ExpiredBatch { deleted, cost: deleted, rest: (deleted > 0).then_some(span) })
    }

    /// Returns the number of their measurements.
    async fn drop_buckets(&self, place: &Place, buckets: Vec<ExpiredBucket>) -> Result<u64> {
        if buckets.is_empty() {
            return Ok(0);
        }
        let shard = self.cluster.shard_of(place)?;
        shard.check_space(|| Purpose::Delete)?;
        match shard.write_internal(ShardCommand::Series(Box::new(SeriesCommand::Expire(buckets)))).await? {
            ShardReply::Dropped(measurements) => Ok(measurements),
            other => unreachable!("a shard replied to the expiry of buckets with {other:?}"),
        }
    }

    async fn delete_expired(
        &self,
        place: &Place,
        keys: Vec<Bytes>,
        index: &ShardIndex,
        until_ms: i64,
    ) -> Result<u64> {
        if keys.is_empty() {
            return Ok(0);
        }
        // With an identity, the shard can spread the deletes over several entries.
        let cx =
            OperationContext { identity: Some(self.cluster.next_request()), ..OperationContext::default() };
        let op = WriteOp::Delete {
            candidates: Candidates { keys, exact: true, more: false },
            filter: Arc::new(expiry_filter(index, until_ms)),
            multi: true,
            return_document: ReturnDocument::None,
        };
        let context = WriteContext::new(&self.cluster, &cx, &place.record.namespace, Some(place), &[]);
        let result = self.send_one(&context, Statement { stmt_id: 0, op }).await?;
        match result.outcome? {
            Outcome::Deleted { deleted, .. } => Ok(deleted),
            other => unreachable!("a shard replied to a delete with {other:?}"),
        }
    }
}
