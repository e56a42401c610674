//! Builds, refreshes and drops the derived columns of this node's replicas (`columns::derived`).
//!
//! The work runs on the query threads, which yield the CPU to point operations. A node without large scans sets no timer.

use std::sync::Arc;
use std::time::Duration;

use catalog::settings::{COLUMNS_ENABLED, COLUMNS_UNUSED_SECONDS};
use cluster::Cluster;
use columns::derived::Upkeep;
use storage::KeyspaceName;
use tokio::sync::oneshot;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub async fn keep_columns(cluster: Arc<Cluster>) {
    loop {
        tokio::select! {
            biased;
            () = cluster.columns_due.notified() => {}
            () = tokio::time::sleep(INTERVAL), if !cluster.columns.is_idle() => {}
        }
        let (deciding, decided) = oneshot::channel();
        cluster.spawner.spawn_query(Box::pin(round(Arc::clone(&cluster), deciding)));
        let _ = decided.await;
    }
}

/// Drops `deciding` before the long work, so that other replicas need not wait for it.
async fn round(cluster: Arc<Cluster>, deciding: oneshot::Sender<()>) {
    let (catalog, store) = (cluster.catalog.copy(), cluster.host.store());
    let due = cluster.columns.upkeep(Upkeep {
        now: cluster.clock.monotonic(),
        unused: Duration::from_secs(catalog.settings().number(COLUMNS_UNUSED_SECONDS).unsigned_abs().into()),
        is_allowed: &|keyspace: KeyspaceName| {
            catalog.settings().flag(COLUMNS_ENABLED)
                && store.contains(keyspace).unwrap_or(true)
                && cluster.host.shard(keyspace.shard).is_none_or(|replica| !replica.state().is_vacated)
        },
    });
    drop((catalog, deciding));
    // One after the other, so that the shards of a collection take only one core.
    for (keyspace, work) in due {
        if let Err(fault) = work.await
            && let Some(replica) =
                cluster.host.shard(keyspace.shard).filter(|replica| replica.keyspace() == keyspace)
        {
            replica.report(fault);
        }
        tokio::task::yield_now().await;
    }
}
