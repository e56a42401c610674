//! Sends an operation that writes nothing to the shards of its collection, and retries it until it succeeds or its deadline has passed.
//!
//! Writes have a loop of their own (`writes`), because an attempt that fails may have been executed.

use std::sync::Arc;

use base::{Namespace, Result, ShardId};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::buckets::check_not_buckets;
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::{mapped_shards, sole_shard};
use cluster::retry::{Attempts, is_stale, unavailable};
use futures::future::BoxFuture;
use shard::client::ShardClient;

/// How an operation is divided among several shards, and how their replies are merged.
pub(crate) trait Scatter: Sync {
    /// One attempt. Fails as stale if a shard has moved or was replaced.
    fn scatter<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &'a Arc<CollectionRecord>,
        operation: Operation,
    ) -> BoxFuture<'a, Result<OperationReply>>;
}

/// Executes an operation on the only shard of a collection, or lets `several` divide it.
pub(crate) fn route<'a>(
    client: &'a ShardClient,
    cx: &'a OperationContext,
    namespace: &'a Namespace,
    operation: Operation,
    several: &'a dyn Scatter,
) -> BoxFuture<'a, Result<OperationReply>> {
    Box::pin(async move {
        let (cluster, mut cx) = (client.cluster(), cx.clone());
        cx.identity.get_or_insert_with(|| cluster.next_request());
        let (cx, mut attempts) = (&cx, Attempts::of_read());
        let unavailable = |error| unavailable(namespace, error);
        loop {
            let Some(record) = cluster.collection_for(cx, namespace).await.map_err(unavailable)? else {
                return without_collection(client, cx, namespace, operation).await;
            };
            let mut operation = operation.clone();
            operation.use_default_collation(&record);
            let executed = match sole_shard(&record) {
                Some(shard_ref) => client.attempt(cx, &shard_ref, operation).await,
                None => several.scatter(cx, &record, operation).await,
            };
            let Err(error) = executed else { return executed };
            cluster.note_unserved(&error).await.map_err(unavailable)?;
            attempts.again(cluster, cx, error).await.map_err(unavailable)?;
        }
    })
}

/// Adds the reply of another shard to the total.
type AddReply = fn(total: &mut OperationReply, ShardId, OperationReply) -> Result<()>;

/// Executes the same operation on every shard of a collection, and adds the other replies to the first.
pub(crate) async fn broadcast(
    client: &ShardClient,
    cx: &OperationContext,
    namespace: &Namespace,
    operation: Operation,
    add: AddReply,
) -> Result<OperationReply> {
    route(client, cx, namespace, operation, &Broadcast { client, add }).await
}

struct Broadcast<'a> {
    client: &'a ShardClient,
    add: AddReply,
}

impl Scatter for Broadcast<'_> {
    fn scatter<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &'a Arc<CollectionRecord>,
        operation: Operation,
    ) -> BoxFuture<'a, Result<OperationReply>> {
        Box::pin(async move {
            let replies = self.client.ask_all(cx, mapped_shards(record), &operation).await?;
            let mut replies = record.shard_map.shards.iter().zip(replies);
            let (_, mut total) = replies.next().expect("a collection has a shard");
            replies.try_for_each(|(placement, reply)| (self.add)(&mut total, placement.shard, reply))?;
            Ok(total)
        })
    }
}

/// This node's own reply for a collection that does not exist. Fails with `CommandNotSupportedOnView` (166) for the name of a view.
pub(crate) fn without_collection<'a>(
    client: &'a ShardClient,
    cx: &'a OperationContext,
    namespace: &'a Namespace,
    operation: Operation,
) -> BoxFuture<'a, Result<OperationReply>> {
    Box::pin(async move {
        client.cluster().catalog_for(cx).check_no_view(namespace)?;
        check_not_buckets(namespace)?;
        client.service().execute(cx, None, operation).await
    })
}

/// Whether the shard's primary is elsewhere or is about to change.
pub(crate) fn has_moved<T>(outcome: &Result<T>) -> bool {
    outcome.as_ref().is_err_and(is_stale)
}
