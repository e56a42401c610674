//! A snapshot that takes long, while its shard is written to or its link breaks.

use std::time::Duration;

use base::NodeId;
use bytes::Bytes;
use raft::eraftpb::Message;
use replica::pace::Priority;
use replica::snapshot::{Chunk, NotInstalled, SnapshotHeader, SnapshotOffer, Step, Undelivered};
use replica::{MemberChange, SnapshotReceiver};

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

/// Installs a snapshot on the learner, and lets the leader handle the answer.
async fn deliver(cluster: &Cluster, offer: SnapshotOffer) {
    let acknowledgement = cluster.install(LEADER, LEARNER, &offer).await;
    cluster.node(LEADER).host.receive(LEARNER, SHARD, acknowledgement);
    drop(offer);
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
    deliver(&cluster, offer).await;
    assert_eq!(cluster.keep_snapshots().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_receiver_that_writers_have_outrun_may_lag_twice_as_far() {
    let (cluster, first) = group_with_offer().await;
    let (mut offers, mut attempts) = (vec![first], 0);
    while let Some(offer) = offers.pop().filter(|_| attempts < 5) {
        attempts += 1;
        write(&cluster, 20 * LOG_ENTRIES).await;
        deliver(&cluster, offer).await;
        offers = cluster.keep_snapshots();
    }
    assert_eq!(attempts, 3, "the log keeps 8, 16 and 32 times its usual entries");
    let applied = |node| cluster.node(node).host.replicas()[0].applied;
    assert_eq!(applied(LEARNER), applied(LEADER));
}

#[tokio::test(start_paused = true)]
async fn a_rejection_of_acknowledged_entries_causes_a_snapshot_only_if_it_is_repeated() {
    let (cluster, offer) = group_with_offer().await;
    write(&cluster, 2 * LOG_ENTRIES).await;
    cluster.cut(LEADER, LEARNER);
    let acknowledgement = cluster.install(LEADER, LEARNER, &offer).await;
    let (leader, has) = (&cluster.node(LEADER).host, acknowledgement.index);
    let rejection =
        |index, reject_hint| Message { reject: true, index, reject_hint, ..acknowledgement.clone() };
    leader.receive(LEARNER, SHARD, acknowledgement.clone());
    drop(offer);
    // The leader begins to probe after the acknowledged entry.
    leader.receive(LEARNER, SHARD, rejection(has + 2, has));
    for snapshots in [0, 1] {
        leader.receive(LEARNER, SHARD, rejection(has, 1));
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(cluster.keep_snapshots().len(), snapshots);
    }
}

/// One for each pair.
fn chunks(offer: &SnapshotOffer, after: Bytes) -> Vec<Chunk> {
    offer.chunks(after, 1).collect::<Result<_, _>>().expect("readable")
}

async fn stream(cluster: &Cluster, header: &SnapshotHeader) -> SnapshotReceiver {
    cluster.node(LEARNER).host.begin_snapshot(LEADER, header.clone()).await.expect("needed")
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_continues_only_with_an_intact_chunk_at_its_position() {
    let (cluster, offer) = group_with_offer().await;
    let all = chunks(&offer, Bytes::new());
    let mut broken = stream(&cluster, &offer.header).await;
    broken.add(all[0].clone()).await.expect("added");

    let mut next = stream(&cluster, &offer.header).await;
    let NotInstalled::Incomplete(position) = next.incomplete().await else { panic!("it was kept") };
    assert_eq!(chunks(&offer, position.clone()), all[1..]);
    let mut undecodable = all[1].blocks.clone().expect("of version 22");
    undecodable.exported[0].truncate(3);
    let damaged = Chunk { checksum: !all[1].checksum, ..all[1].clone() };
    for wrong in [all[0].clone(), all[2].clone(), damaged, Chunk::of_blocks(undecodable)] {
        assert_eq!(next.add(wrong).await, Err(NotInstalled::Incomplete(position.clone())));
    }
    let (host, empty) = (&cluster.node(LEARNER).host, stream(&cluster, &offer.header).await);
    assert_eq!(host.install_snapshot(empty).await, Err(NotInstalled::Incomplete(position)));
    for chunk in &all[1..] {
        next.add(chunk.clone()).await.expect("added");
    }
    let acknowledgement = host.install_snapshot(next).await.expect("installed");
    cluster.node(LEADER).host.receive(LEARNER, SHARD, acknowledgement);
    assert_eq!(broken.add(all[1].clone()).await, Err(NotInstalled::Damaged));
    assert_eq!(host.install_snapshot(broken).await, Err(NotInstalled::Damaged));
    write(&cluster, 1).await;
    assert_eq!(host.replicas()[0].applied, cluster.node(LEADER).host.replicas()[0].applied);
    assert!(host.receiving().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_receiver_keeps_a_snapshot_until_another_begins_or_its_time_ends() {
    let (cluster, offer) = group_with_offer().await;
    let (first, host) = (chunks(&offer, Bytes::new()).remove(0), &cluster.node(LEARNER).host);
    for index in [offer.header.index, offer.header.index.next()] {
        let header = SnapshotHeader { index, ..offer.header.clone() };
        stream(&cluster, &header).await.add(first.clone()).await.expect("it begins anew");
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_eq!(host.receiving().len(), 1);
    }
    tokio::time::sleep(Duration::from_secs(40)).await;
    assert!(host.receiving().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_sender_gives_up_without_an_answer_without_progress_or_without_its_replica() {
    let (mut cluster, offer) = group_with_offer().await;
    chunks(&offer, Bytes::new());
    let broken = || Undelivered::Interrupted("broken".to_owned());
    let questions = async |answer: Undelivered| {
        let mut count = 0;
        let take = |step| {
            count += u32::from(step == Step::Ask);
            std::future::ready(Err(if step == Step::Ask { answer.clone() } else { broken() }))
        };
        offer.deliver(take).await.expect_err("never acknowledged");
        count
    };
    assert_eq!(questions(broken()).await, 240);
    assert_eq!(questions(Undelivered::Position("k".into())).await, 9);
    assert_eq!(questions(Undelivered::Position(Bytes::new())).await, 1);
    cluster.stop(LEADER).await;
    assert_eq!(questions(broken()).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_running_stream_ends_when_its_receiver_leaves_or_its_replica_ends() {
    for leaves in [true, false] {
        let (mut cluster, offer) = group_with_offer().await;
        let mut delivery = std::pin::pin!(offer.deliver(|_| std::future::pending()));
        let wait = Duration::from_secs(6);
        tokio::time::timeout(wait, &mut delivery).await.expect_err("it runs");
        if leaves {
            let (leader, remove) = (cluster.handle(LEADER), MemberChange::Remove(offer.header.to));
            leader.change_membership(leader.membership(), vec![remove]).await.expect("removed");
        } else {
            cluster.stop(LEADER).await;
        }
        tokio::time::timeout(wait, delivery).await.expect("it ends").expect_err("not acknowledged");
    }
}

#[tokio::test(start_paused = true)]
async fn a_withdrawn_snapshot_is_not_kept() {
    let (cluster, offer) = group_with_offer().await;
    stream(&cluster, &offer.header).await.add(chunks(&offer, Bytes::new()).remove(0)).await.expect("added");
    assert_eq!(stream(&cluster, &offer.header).await.abandon().await, NotInstalled::Damaged);
    settle().await;
    assert!(cluster.node(LEARNER).host.receiving().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_repair_is_urgent_while_its_group_has_no_majority_without_it() {
    let (mut cluster, nodes) = (Cluster::new(LOG_ENTRIES), [1, 2, 3].map(NodeId));
    let [_, behind, other] = nodes;
    cluster.start_group(&nodes).await;
    cluster.handle(LEADER).campaign().await;
    settle().await;
    cluster.stop(behind).await;
    cluster.keep_snapshots();
    for _ in 0..3 {
        write(&cluster, 10 * LOG_ENTRIES).await;
    }
    cluster.start(behind).await;
    settle().await;
    let offer = cluster.keep_snapshots().pop().expect("the log was cut");
    assert_eq!(offer.task().priority(), Priority::Repair);
    cluster.stop(other).await;
    settle().await;
    settle().await;
    assert_eq!(offer.task().priority(), Priority::Urgent);
    cluster.start(other).await;
    settle().await;
    assert_eq!(offer.task().priority(), Priority::Repair);
}
