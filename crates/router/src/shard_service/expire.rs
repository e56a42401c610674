//! Deletes expired documents of a shard. They are committed like the deletes of clients.

use std::sync::Arc;

use base::limits::MULTI_WRITE_BATCH;
use base::{IndexId, Result};
use catalog::{IndexSpec, IndexState};
use query::evaluate::{Candidates, Outcome, ReturnDocument, Statement, WriteOp};
use query::execute::{expired, expiry_filter};
use query::state::ShardIndex;

use super::ShardService;
use super::write::WriteContext;
use crate::OperationContext;
use crate::cluster::resolve::Place;

/// A batch of expired documents.
pub(crate) struct ExpiredBatch {
    /// The number of deleted documents.
    pub(crate) deleted: u64,
    /// Whether there may be more.
    pub(crate) more: bool,
}

impl ShardService {
    /// Deletes a batch of the documents that have expired at `until_ms` by the date in the first field of an index. Fails as stale if this node's replica
    /// does not lead.
    pub(crate) async fn expire_here(
        &self,
        place: &Place,
        index: IndexId,
        until_ms: i64,
    ) -> Result<ExpiredBatch> {
        let none = ExpiredBatch { deleted: 0, more: false };
        // With an identity, the shard can spread the deletes over several entries.
        let cx =
            OperationContext { identity: Some(self.cluster.next_request()), ..OperationContext::default() };
        let (view, state) = self.with_committed(self.cluster.shard_of(place)?.read_internal().await?);
        // The index on `_id` is not in the list of indexes.
        let of_ids = ShardIndex::new(IndexSpec::id_index(), IndexState::Ready);
        let index = match index {
            IndexId(0) => Some(&of_ids).filter(|_| state.options.expire_after_s.is_some()),
            index => state.index(index).filter(|index| index.state == IndexState::Ready),
        };
        let Some(index) = index else { return Ok(none) };
        let keys =
            self.cluster.step(place.shard, expired(view.as_ref(), index, until_ms, MULTI_WRITE_BATCH))?;
        // The view would keep deleted documents on the disk.
        drop(view);
        if keys.is_empty() {
            return Ok(none);
        }
        let op = WriteOp::Delete {
            candidates: Candidates { keys, exact: true, more: false },
            filter: Arc::new(expiry_filter(index, until_ms)),
            multi: true,
            return_document: ReturnDocument::None,
        };
        let context = WriteContext::new(&self.cluster, &cx, &place.record.namespace, Some(place), &[]);
        let result = self.send_one(&context, Statement { stmt_id: 0, op }).await?;
        match result.outcome? {
            Outcome::Deleted { deleted, .. } => Ok(ExpiredBatch { deleted, more: deleted > 0 }),
            other => unreachable!("a shard replied to a delete with {other:?}"),
        }
    }
}
