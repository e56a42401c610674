//! The router's part in large transactions (`docs/decisions/051-large-transactions.md`).
//!
//! Always holds: between two statements, the router keeps little for each shard. At the commit, a shard has staged all or nothing.

use std::sync::Arc;

use base::Result;
use cluster::OperationContext;
use cluster::context::read_time::ReadTime;
use futures::FutureExt;
use query::transaction::{ShardAddress, TransactionId, TransactionStep};

use super::Transactions;

impl Transactions {
    /// Begins or ends a statement: lets shards stage what is too much to keep. Fails with `TransactionTooLarge` (257).
    pub(crate) async fn between_statements(&self, cx: &OperationContext) -> Result<()> {
        let Some((at, writes)) = cx.at.chosen().zip(cx.at.writes()) else { return Ok(()) };
        writes.note_statement();
        self.stage_due(cx, at, false).await
    }

    /// Prepares the shards that have staged something, also the anchor, and returns them. They come before the others, because they
    /// may take long, and only they ask whether the router is still at work before they abort the transaction.
    pub(super) async fn prepare_large(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        anchor: ShardAddress,
        at: &Arc<ReadTime>,
    ) -> Result<Vec<ShardAddress>> {
        self.stage_due(cx, at, true).await?;
        let large = staged_shards(at);
        if !large.is_empty() {
            self.step_all(cx, id, &large, TransactionStep::Prepare(anchor), at).boxed().await?;
        }
        Ok(large)
    }

    async fn stage_due(&self, cx: &OperationContext, at: &Arc<ReadTime>, at_end: bool) -> Result<()> {
        let Some(writes) = &at.writes else { return Ok(()) };
        let Some(owner) = writes.owner() else { return Ok(()) };
        let due = writes
            .due(at_end, &|collection, bytes| self.cluster.transactions.is_over_threshold(collection, bytes));
        if !due.is_empty() {
            self.step_all(cx, owner.id, &due, TransactionStep::Stage, at).boxed().await?;
        }
        writes.check_size()
    }
}

/// The shards that have an area of the transaction.
pub(super) fn staged_shards(at: &ReadTime) -> Vec<ShardAddress> {
    let Some(writes) = at.writes.as_ref().filter(|writes| writes.has_staged()) else { return Vec::new() };
    writes.shards().into_iter().filter(|address| writes.staging_of(address.shard).is_some()).collect()
}
