//! Waits until a replica of this node has what its shard has acknowledged, whether it leads or not.

use std::time::Duration;

use cluster::{Cluster, OperationContext, ShardHandle};

/// Returns whether the replica has applied all that was committed before the call. A primary must prove that within the time.
pub(crate) async fn catch_up(cluster: &Cluster, replica: &ShardHandle, within: Duration) -> bool {
    let caught_up = async {
        // A new shard may still be electing its first primary.
        if replica.leader().is_none() {
            replica.wake().await;
            replica.leader_changed(None).await;
        }
        let index = match replica.leader_node()? {
            primary if primary == cluster.node => cluster.replicas.shard_index_here(replica.shard()).await,
            primary => {
                cluster.replicas.ask_index(primary, replica.shard(), &OperationContext::default()).await
            }
        };
        let index = index.ok()?;
        replica.applied(index).await;
        (replica.applied_index() >= index).then_some(())
    };
    matches!(tokio::time::timeout(within, caught_up).await, Ok(Some(())))
}
