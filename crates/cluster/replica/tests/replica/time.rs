//! Wrong wall clocks must not change how long retries are recognised.

use std::time::Duration;

use base::NodeId;

use crate::support::{Cluster, KvCommand, initial};

const MINUTE_MS: i64 = 60_000;
/// Far enough from the Unix epoch.
const NOW_MS: i64 = 1_700_000_000_000;

/// Sends the same command each time. Returns whether the replica recognised it as a retry.
async fn increment_once(cluster: &Cluster, node: NodeId) -> bool {
    let command = KvCommand::IncrementOnce("n".to_owned(), "retry".to_owned());
    cluster.handle(node).write(command).await.expect("answered").is_none()
}

async fn count(cluster: &Cluster, node: NodeId) -> String {
    let answer = cluster.handle(node).write(KvCommand::Get("n".to_owned())).await;
    answer.expect("answered").expect("incremented before")
}

/// Starts nodes with one replica of the shard each. The first one leads.
async fn start(nodes: &[NodeId]) -> Cluster {
    let mut cluster = Cluster::new(u64::MAX);
    for node in nodes {
        cluster.start(*node).await;
        cluster.node(*node).jump_wall(NOW_MS);
    }
    // The nodes' clocks follow their wall clocks.
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.create(nodes, &initial()).await;
    let first = *nodes.first().expect("at least one");
    cluster.handle(first).campaign().await;
    cluster.handle(first).read().await.expect("it leads");
    cluster
}

async fn pass_minutes(minutes: u64) {
    tokio::time::sleep(Duration::from_secs(60 * minutes)).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_primary_recognises_a_retry_of_a_write_that_a_primary_with_a_slow_clock_acknowledged() {
    let [slow, next, other] = [1, 2, 3].map(NodeId);
    let mut cluster = start(&[slow, next, other]).await;
    cluster.node(slow).jump_wall(-40 * MINUTE_MS);
    assert!(!increment_once(&cluster, slow).await);
    cluster.crash(slow);
    cluster.handle(next).campaign().await;
    // The new primary has time to remove old records.
    pass_minutes(3).await;
    assert!(increment_once(&cluster, next).await, "the retry was executed");
    assert_eq!(count(&cluster, next).await, "1");
}

#[tokio::test(start_paused = true)]
async fn retries_are_recognised_for_half_an_hour_even_if_the_wall_clock_is_set_forward() {
    let node = NodeId(1);
    let cluster = start(&[node]).await;
    assert!(!increment_once(&cluster, node).await);
    cluster.node(node).jump_wall(40 * MINUTE_MS);
    pass_minutes(28).await;
    assert!(increment_once(&cluster, node).await, "the retry was executed");
    pass_minutes(5).await;
    assert!(!increment_once(&cluster, node).await, "the old record was not removed");
    assert_eq!(count(&cluster, node).await, "2");
}
