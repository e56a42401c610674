//! A snapshot that takes long, while its shard is written to.

use std::time::Duration;

use base::NodeId;
use replica::MemberChange;
use replica::snapshot::SnapshotOffer;

use crate::support::{Cluster, SHARD, initial, machine_command};

const LEADER: NodeId = NodeId(1);
const LEARNER: NodeId = NodeId(2);
/// The log is compacted after this many entries. For a replica that is behind, it keeps eight times as many.
const LOG_ENTRIES: u64 = 10;

/// Long enough for a flush of the store, which allows a compaction.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(6)).await;
}

async fn write(cluster: &Cluster, entries: u64) {
    for _ in 0..entries {
        let command = machine_command("incr n").expect("a known command");
        cluster.handle(LEADER).write(command).await.expect("written");
    }
    settle().await;
}

/// A group with a compacted log, and the snapshot that it offers to its new learner.
async fn group_with_offer() -> (Cluster, SnapshotOffer) {
    let mut cluster = Cluster::new(LOG_ENTRIES);
    cluster.start(LEADER).await;
    cluster.start(LEARNER).await;
    cluster.create(&[LEADER], &initial()).await;
    write(&cluster, LOG_ENTRIES).await;
    cluster.keep_snapshots();
    let leader = cluster.handle(LEADER);
    let add = MemberChange::AddLearner(Cluster::replica_on(LEARNER), LEARNER);
    leader.change_membership(leader.membership(), vec![add]).await.expect("added");
    settle().await;
    let offer = cluster.keep_snapshots().pop().expect("the learner needs a snapshot");
    (cluster, offer)
}

#[tokio::test(start_paused = true)]
async fn a_write_that_overtakes_the_acknowledgement_does_not_cause_another_snapshot() {
    let (cluster, offer) = group_with_offer().await;
    write(&cluster, 3 * LOG_ENTRIES).await;
    let acknowledgement = cluster.install(LEADER, LEARNER, &offer).await;

    // The owner loop finds both at once, and commands come first.
    cluster.node(LEADER).host.receive(LEARNER, SHARD, acknowledgement);
    drop(offer);
    write(&cluster, 1).await;

    assert_eq!(cluster.keep_snapshots().len(), 0);
    let applied = |node| cluster.node(node).host.replicas()[0].applied;
    assert_eq!(applied(LEARNER), applied(LEADER));
}

#[tokio::test(start_paused = true)]
async fn a_failed_snapshot_is_offered_again() {
    let (cluster, offer) = group_with_offer().await;
    drop(offer);
    settle().await;
    assert_eq!(cluster.keep_snapshots().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_becomes_urgent_while_the_log_still_has_the_entries_after_it() {
    let (cluster, offer) = group_with_offer().await;
    write(&cluster, LOG_ENTRIES).await;
    assert!(!offer.is_urgent());
    write(&cluster, LOG_ENTRIES).await;
    assert!(offer.is_urgent());

    write(&cluster, 5 * LOG_ENTRIES).await;
    let acknowledgement = cluster.install(LEADER, LEARNER, &offer).await;
    cluster.node(LEADER).host.receive(LEARNER, SHARD, acknowledgement);
    drop(offer);
    settle().await;
    assert_eq!(cluster.keep_snapshots().len(), 0);
}
