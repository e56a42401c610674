//! Tells the node's scheduler how heavy a client's write is, and delays a write that outruns the copy of its shard (`replica::pace`).
//!
//! Always holds: a write waits before its shard has evaluated it, and only while its collection is being resharded.

use std::time::Duration;

use base::Result;
use cluster::resolve::ShardRef;
use cluster::{Cluster, OperationContext};
use futures::FutureExt;
use query::evaluate::{Statement, TransactionChanges, WriteOp};
use replica::pace::Written;

/// So many documents of a write, or so many of their bytes, cost about as much as a small operation.
const OPERATION_DOCUMENTS: usize = 4;
const OPERATION_BYTES: usize = 16 * 1024;
/// The longest delay of a step of a client's commit. Shards that have prepared the transaction abort it after a second.
const COMMIT_WAIT_MAX: Duration = Duration::from_millis(400);

/// Counts statements that may change so many documents.
#[inline]
pub(crate) fn count_statements(cluster: &Cluster, statements: &[Statement], documents: usize) {
    let bytes = |statement: &Statement| match &statement.op {
        WriteOp::Insert { document } => document.bytes().len(),
        _ => 0,
    };
    cluster.host.scheduler().count_work(|| operations(documents, statements.iter().map(bytes).sum()));
}

/// Waits until such statements may go to their shard.
pub(crate) async fn admit_statements(
    cluster: &Cluster,
    cx: &OperationContext,
    shard_ref: &ShardRef,
    statements: &[Statement],
    documents: usize,
) -> Result<()> {
    let may_insert = |statement: &&Statement| {
        matches!(statement.op, WriteOp::Insert { .. } | WriteOp::Update { upsert: Some(_), .. })
    };
    let write = Written { documents, inserted: statements.iter().filter(may_insert).count() };
    wait(cluster, cx, shard_ref, write, Duration::MAX).await;
    cx.check(cluster.clock.monotonic())
}

/// Counts the changes of a transaction, and waits until they may go to their shard.
pub(crate) async fn admit_changes(
    cluster: &Cluster,
    cx: &OperationContext,
    shard_ref: &ShardRef,
    changes: &TransactionChanges,
) {
    let changed = &changes.documents;
    cluster.host.scheduler().count_work(|| {
        let stored = changed.iter().filter_map(|change| change.document.as_ref());
        operations(changed.len(), stored.map(|document| document.bytes().len()).sum())
    });
    if shard_ref.record.reshard.is_some() {
        let inserted = changed.iter().filter(|change| change.version.is_none()).count();
        // The router repeats a transaction of its own, such as that of an ordered batch.
        let limit = if changes.retried.is_some() { Duration::MAX } else { COMMIT_WAIT_MAX };
        wait(cluster, cx, shard_ref, Written { documents: changed.len(), inserted }, limit).boxed().await;
    }
}

fn operations(documents: usize, bytes: usize) -> usize {
    documents / OPERATION_DOCUMENTS + bytes / OPERATION_BYTES
}

/// Ends early at the limit, at the operation's deadline, or if it is cancelled.
async fn wait(
    cluster: &Cluster,
    cx: &OperationContext,
    shard_ref: &ShardRef,
    write: Written,
    limit: Duration,
) {
    let limit = cx.deadline.map_or(limit, |deadline| limit.min(deadline.since(cluster.clock.monotonic())));
    tokio::select! {
        biased;
        () = cluster.host.scheduler().throttles().admit(shard_ref.shard, write) => {}
        _ = tokio::time::timeout(limit, cx.interrupt.raised()) => {}
    }
}
