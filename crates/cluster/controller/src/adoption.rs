//! Waits that changes of definitions share: for a collection to accept a change, and for its shards to adopt it.

use std::sync::Arc;

use base::{CollectionId, Result};
use catalog::{Catalog, CollectionRecord, CollectionState};
use cluster::OperationContext;
use cluster::catalog::CatalogClient;
use cluster::peer::Operation;
use cluster::resolve::ShardRef;
use cluster::retry::{Retries, unavailable};
use shard::client::ShardClient;

/// Waits until the collection is not being resharded.
pub(crate) async fn await_reshard_end(
    catalog: &CatalogClient,
    cx: &OperationContext,
    collection: CollectionId,
) -> Result<()> {
    let is_free = |catalog: &Catalog| {
        let record = catalog.collection(collection);
        record.is_none_or(|record| record.reshard.is_none()).then_some(())
    };
    catalog.wait_for(cx, is_free).await
}

/// On return, all shards have adopted the collection's current revision and the current options of its indexes, and none
/// uses an index that was dropped before. This includes shards that are about to come into use. An unborn
/// target adopts all this after its birth (`copy_shard`).
pub(crate) async fn await_shards(
    client: &ShardClient,
    cx: &OperationContext,
    record: &Arc<CollectionRecord>,
) -> Result<()> {
    let attempt = || async move {
        let catalog = client.cluster().catalog.now().await?;
        let now = catalog.collection(record.id).filter(|now| now.state == CollectionState::Active);
        let Some(now) = now else { return Ok(()) };
        let born = now.kept_shards().filter(|placement| !placement.is_unborn());
        let shards = born.map(|placement| ShardRef::of_placement(now, placement)).collect();
        client.ask_all(cx, shards, &Operation::Reconcile).await.map(drop)
    };
    let done = Retries::of_write().run(&client.cluster().catalog, cx, attempt).await;
    done.map_err(|error| unavailable(&record.namespace, error))
}
