//! Two copies and a witness: the group survives the loss of any member, and the witness keeps what a copy lacks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, LogIndex, NodeId, ReplicaId};
use replica::MemberChange::{AddLearner, AddWitness, ForcePromote, Promote, Remove};
use replica::activity::Standing;
use replica::{MemberChange, Membership, WitnessStatus};
use storage::{Direction, KeyRange, Purpose};
use tokio::time::Instant;

use crate::support::{Cluster, SHARD, initial, machine_command, pass};

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);
const SPARE: NodeId = NodeId(4);
const SECOND_COPY: ReplicaId = ReplicaId(20);
const WITNESS: ReplicaId = ReplicaId(30);
const NEW: ReplicaId = ReplicaId(41);

/// Long enough for two flushes, and for the group to quiesce.
async fn settle() {
    pass(11_000).await;
}

async fn found(cluster: &Cluster, node: NodeId) {
    let founders = [FIRST, SECOND, THIRD].map(|node| (Cluster::replica_on(node), node));
    let membership = Membership::of_voters(founders).with_witnesses([WITNESS]);
    let (host, replica) = (&cluster.node(node).host, Cluster::replica_on(node));
    let created = match node {
        THIRD => host.create_witness(SHARD, replica, &membership).await,
        _ => host.create_replica(SHARD, replica, &membership, initial()).await.map(drop),
    };
    created.expect("created");
}

/// The first node leads. The other founders are absent. The copies keep no entries for an absent member.
async fn founded_by(nodes: &[NodeId]) -> Cluster {
    let mut cluster = Cluster::new(4);
    cluster.start(SPARE).await;
    for &node in nodes {
        cluster.start(node).await;
        found(&cluster, node).await;
    }
    cluster.handle(FIRST).campaign().await;
    pass(1_000).await;
    cluster
}

async fn group() -> Cluster {
    founded_by(&[FIRST, SECOND, THIRD]).await
}

async fn write(cluster: &Cluster, node: NodeId, command: &str) -> base::Result<Option<String>> {
    let (handle, command) = (cluster.handle(node), machine_command(command).expect("a known command"));
    handle.check_space(|| Purpose::Write)?;
    tokio::time::timeout(Duration::from_secs(20), handle.write(command)).await.expect("an answer")
}

async fn repeat(cluster: &Cluster, command: &str, times: u64) {
    for _ in 0..times {
        write(cluster, FIRST, command).await.expect("written");
    }
}

async fn write_megabytes(cluster: &Cluster, count: u64) {
    repeat(cluster, &format!("set a {}", "x".repeat(250_000)), 4 * count).await;
}

/// Crashes the first node. Returns the counter on the node that takes over, and the simulated milliseconds until its first write.
async fn fail_over(cluster: &mut Cluster, to: NodeId) -> (u64, u128) {
    let began = Instant::now();
    cluster.crash(FIRST);
    cluster.nodes().for_each(|(_, node)| node.host.peer_lost(FIRST));
    for _ in 0..500 {
        assert_ne!(cluster.handle(to).leader(), Some(WITNESS));
        if let Ok(Some(count)) = write(cluster, to, "incr n").await {
            return (count.parse::<u64>().expect("a number") - 1, began.elapsed().as_millis());
        }
        pass(10).await;
    }
    panic!("no copy takes over");
}

async fn change(cluster: &Cluster, changes: &[MemberChange]) -> Result<(), Code> {
    let leader = cluster.handle(FIRST);
    let changed = leader.change_membership(leader.membership(), changes.to_vec()).await;
    pass(1_000).await;
    changed.map(drop).map_err(|error| error.code)
}

fn witness(cluster: &Cluster, node: NodeId) -> WitnessStatus {
    cluster.node(node).host.witness(SHARD).expect("there is one")
}

fn count_events(cluster: &Cluster, node: NodeId, start: &str) -> usize {
    cluster.node(node).take_events().iter().filter(|event| event.starts_with(start)).count()
}

fn standing(cluster: &Cluster, node: NodeId) -> Standing {
    let host = &cluster.node(node).host;
    let mut standings = host.activity().report(host.clock(), None, host.injected_bug()).standings;
    assert_eq!(standings.len(), 1);
    standings.remove(0).1
}

fn assert_has_no_data(cluster: &Cluster, node: NodeId) {
    let host = &cluster.node(node).host;
    assert!(host.shard(SHARD).is_none() && host.replicas().is_empty());
    let [name] = host.store().keyspaces().expect("listed")[..] else { panic!("one keyspace") };
    let pairs = host.store().view(name).expect("a view").scan(KeyRange::prefix(""), Direction::Forward);
    assert_eq!(Vec::from_iter(pairs.map(|pair| pair.expect("read").0)), ["\x01membership"]);
}

#[tokio::test(start_paused = true)]
async fn a_witness_gets_few_messages_and_keeps_nothing_at_rest() {
    let mut cluster = group().await;
    repeat(&cluster, "incr n", 400).await;
    settle().await;
    assert!(count_events(&cluster, SECOND, "logging") >= 400);
    assert!(count_events(&cluster, THIRD, "logging") < 20);
    assert_eq!(cluster.node(THIRD).log_length(WITNESS), 0);
    cluster.restart(THIRD).await;
    assert_eq!(witness(&cluster, THIRD).last_index, cluster.handle(FIRST).commit_index());
    assert_has_no_data(&cluster, THIRD);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_is_late_together_with_the_witness_ends_no_batches() {
    let cluster = group().await;
    let followers = [SECOND, THIRD].map(|node| cluster.node(node));
    followers.iter().for_each(|node| node.stall());
    let resume = async {
        for node in followers {
            pass(110).await;
            node.resume();
        }
    };
    tokio::join!(repeat(&cluster, "incr n", 1), resume);
    repeat(&cluster, "incr n", 100).await;
    assert!(count_events(&cluster, THIRD, "logging") < 20);
}

#[tokio::test(start_paused = true)]
async fn only_the_first_write_waits_when_the_other_copy_fails() {
    for idle_ms in [0, 11_000] {
        let mut cluster = group().await;
        pass(idle_ms).await;
        cluster.crash(SECOND);
        let began = Instant::now();
        repeat(&cluster, "incr n", 50).await;
        assert!(began.elapsed() < Duration::from_millis(250), "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_level_copy_takes_over_directly() {
    for idle_ms in [0, 11_000] {
        let mut cluster = group().await;
        repeat(&cluster, "incr n", 10).await;
        cluster.handle(FIRST).transfer_to(WITNESS).await;
        pass(idle_ms).await;
        let (count, ms) = fail_over(&mut cluster, SECOND).await;
        assert!(count == 10 && ms < 600, "{count} after {ms} ms");
        assert_eq!(count_events(&cluster, THIRD, "leads"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn the_witness_catches_a_lagging_copy_up_and_hands_over() {
    for (round_trip_ms, ms_max) in [(0, 700), (70, 1_800)] {
        let mut cluster = group().await;
        cluster.set_round_trip(Duration::from_millis(round_trip_ms));
        cluster.cut(FIRST, SECOND);
        write_megabytes(&cluster, 10).await;
        repeat(&cluster, "incr n", 10).await;
        let (count, ms) = fail_over(&mut cluster, SECOND).await;
        assert!(count == 10 && ms < ms_max, "{count} after {ms} ms");
        assert_eq!(count_events(&cluster, THIRD, "leads"), 1);
        assert_eq!(cluster.handle(SECOND).transferred_from(cluster.handle(SECOND).term()), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lagging_copy_that_returns_need_not_wait_for_its_election_timeout() {
    for away_ms in [1_000, 1_200, 1_400, 1_600] {
        let mut cluster = group().await;
        cluster.cut(FIRST, SECOND);
        cluster.cut(THIRD, SECOND);
        repeat(&cluster, "incr n", 200).await;
        cluster.crash(FIRST);
        pass(away_ms).await;
        cluster.heal();
        pass(250).await;
        assert_eq!(cluster.handle(SECOND).leader(), Some(SECOND_COPY), "{away_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_outlasts_a_release_and_a_restart_also_for_a_copy_that_has_missed_the_founding() {
    for founders in [&[FIRST, SECOND, THIRD][..], &[FIRST, THIRD]] {
        let mut cluster = founded_by(founders).await;
        if founders.contains(&SECOND) {
            cluster.crash(SECOND);
        }
        write_megabytes(&cluster, 1).await;
        repeat(&cluster, "incr n", 100).await;
        cluster.nodes().for_each(|(_, node)| node.host.release_logs("a test"));
        settle().await;
        let before = cluster.node(THIRD).host.witness_log();
        cluster.restart(THIRD).await;
        settle().await;
        let after = cluster.node(THIRD).host.witness_log();
        // Sizes are estimates within a segment of 256 KiB.
        assert!(after == before && after.bytes >= 1_000_000 - (256 << 10), "{before:?} {after:?}");
        cluster.start(SECOND).await;
        found(&cluster, SECOND).await;
        assert_eq!(fail_over(&mut cluster, SECOND).await.0, 100);
        settle().await;
        assert!(cluster.node(THIRD).host.witness_log().entries < 5, "the failed leader has what it wrote");
        cluster.start(FIRST).await;
        settle().await;
        assert_eq!(cluster.node(THIRD).log_length(WITNESS), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_witness_that_leads_serves_nothing_and_offers_no_snapshot() {
    let mut cluster = group().await;
    cluster.crash(SPARE);
    assert_eq!(change(&cluster, &[AddLearner(NEW, SPARE)]).await, Ok(()));
    cluster.cut(FIRST, SECOND);
    write_megabytes(&cluster, 3).await;
    // The copy cannot finish catching up.
    cluster.node(SECOND).hold_applying(true);
    repeat(&cluster, "incr n", 200).await;
    cluster.crash(FIRST);
    cluster.start(SPARE).await;
    cluster.keep_snapshots();
    pass(3_000).await;
    assert!(witness(&cluster, THIRD).leads && cluster.keep_snapshots().is_empty());
    assert_eq!((standing(&cluster, THIRD).offer, cluster.handle(SECOND).leader()), (None, None));
    assert_eq!(count_events(&cluster, THIRD, "has a lease"), 0);
    assert!(cluster.handle(SECOND).read().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_full_log_refuses_writes_until_the_copy_returns_or_is_given_up() {
    for returns in [true, false] {
        let mut cluster = group().await;
        cluster.crash(SECOND);
        let (command, writes) = match returns {
            true => ("incr n".to_owned(), 500..600),
            false => (format!("set a {}", "x".repeat(500_000)), 33..40),
        };
        let mut written = 0;
        while written < writes.end && write(&cluster, FIRST, &command).await.is_ok() {
            written += 1;
            pass(60).await;
        }
        assert!(writes.contains(&written), "{written}");
        let error = cluster.handle(FIRST).check_space(|| Purpose::Delete).expect_err("refused");
        assert!(error.code == Code::OUT_OF_DISK_SPACE && error.to_string().contains("psdb node remove n2"));
        assert!(cluster.handle(FIRST).read().await.is_ok());
        if returns {
            cluster.start(SECOND).await;
        } else {
            assert_eq!(change(&cluster, &[Remove(SECOND_COPY), Remove(WITNESS)]).await, Ok(()));
            cluster.node(THIRD).host.drop_this_replica(SHARD, WITNESS).await.expect("dropped");
        }
        settle().await;
        assert_eq!(cluster.node(THIRD).host.witness_log().entries, 0);
        repeat(&cluster, "incr n", 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_full_disk_of_a_witness_refuses_writes_only_without_the_other_copy() {
    let mut cluster = group().await;
    cluster.node(THIRD).disk.set_free_bytes(0);
    pass(1_000).await;
    repeat(&cluster, "incr n", 600).await;
    cluster.crash(SECOND);
    pass(3_000).await;
    assert_eq!(
        write(&cluster, FIRST, "incr n").await.map_err(|error| error.code),
        Err(Code::OUT_OF_DISK_SPACE)
    );
    cluster.node(THIRD).disk.set_free_bytes(1 << 40);
    pass(1_000).await;
    repeat(&cluster, "incr n", 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_returning_witness_skips_what_both_copies_have() {
    // The leader's log has the entries before the first flush, and not after it.
    for absent_ms in [0, 11_000] {
        let mut cluster = group().await;
        cluster.crash(THIRD);
        write_megabytes(&cluster, 10).await;
        pass(absent_ms).await;
        cluster.crash(SECOND);
        cluster.start(THIRD).await;
        repeat(&cluster, "incr n", 3).await;
        assert_eq!(cluster.node(THIRD).host.metrics().snapshots_installed.load(Ordering::Relaxed), 1);
        assert_has_no_data(&cluster, THIRD);
        cluster.start(SECOND).await;
        assert_eq!(fail_over(&mut cluster, SECOND).await.0, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_gets_a_vote_that_would_leave_a_gap() {
    let (mut cluster, refused) = (group().await, Err(Code::CONFLICTING_OPERATION_IN_PROGRESS));
    cluster.crash(SECOND);
    repeat(&cluster, "incr n", 10).await;
    let empty = ReplicaId(50);
    assert_eq!(change(&cluster, &[AddWitness(NEW, SPARE)]).await, Ok(()));
    assert_eq!(change(&cluster, &[AddLearner(empty, NodeId(5))]).await, Ok(()));
    assert_has_no_data(&cluster, SPARE);
    assert_eq!(change(&cluster, &[Promote(NEW), Remove(WITNESS)]).await, refused);
    assert_eq!(change(&cluster, &[ForcePromote(empty), Remove(SECOND_COPY)]).await, refused);
    assert_eq!(change(&cluster, &[AddWitness(SECOND_COPY, SECOND)]).await, refused);
    cluster.start(SECOND).await;
    pass(1_000).await;
    assert_eq!(change(&cluster, &[Promote(NEW), Remove(WITNESS)]).await, Ok(()));
    settle().await;
    cluster.restart(THIRD).await;
    assert_has_no_data(&cluster, THIRD);
    assert_eq!(fail_over(&mut cluster, SECOND).await.0, 10);
}

#[tokio::test(start_paused = true)]
async fn writes_pause_only_briefly_for_a_copy_that_is_to_vote_beside_a_new_witness() {
    let mut cluster = group().await;
    cluster.crash(SPARE);
    assert_eq!(change(&cluster, &[AddWitness(NEW, SPARE)]).await, Ok(()));
    cluster.node(SECOND).stall();
    repeat(&cluster, "incr n", 1).await;
    let (refused, ()) = tokio::join!(change(&cluster, &[ForcePromote(NEW), Remove(WITNESS)]), async {
        pass(10).await;
        tokio::time::timeout(Duration::from_millis(500), repeat(&cluster, "incr n", 1))
            .await
            .expect("goes on");
    });
    assert_eq!(refused, Err(Code::CONFLICTING_OPERATION_IN_PROGRESS));
    let (changed, ()) = tokio::join!(change(&cluster, &[ForcePromote(NEW), Remove(WITNESS)]), async {
        pass(100).await;
        cluster.node(SECOND).resume();
    });
    assert_eq!(changed, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn an_absent_witness_begins_where_a_copy_has_failed_during_its_promotion() {
    for restarts in [false, true] {
        let mut cluster = group().await;
        cluster.crash(SPARE);
        assert_eq!(change(&cluster, &[AddWitness(NEW, SPARE)]).await, Ok(()));
        repeat(&cluster, "incr n", 10).await;
        pass(1_000).await;
        // The old witness commits the change in place of the copy.
        cluster.crash(SECOND);
        assert_eq!(change(&cluster, &[ForcePromote(NEW), Remove(WITNESS)]).await, Ok(()));
        cluster.crash(THIRD);
        cluster.node(FIRST).host.release_logs("a test");
        settle().await;
        if restarts {
            cluster.restart(FIRST).await;
        }
        cluster.start(SPARE).await;
        cluster.node(SPARE).host.expect_witness(SHARD, NEW);
        cluster.start(THIRD).await;
        settle().await;
        repeat(&cluster, "incr n", 1).await;
        cluster.crash(FIRST);
        cluster.start(SECOND).await;
        settle().await;
        assert_eq!(write(&cluster, SECOND, "incr n").await.expect("written").as_deref(), Some("12"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_two_copies_ends_with_the_second_fsync_and_not_with_that_of_the_witness() {
    let cluster = group().await;
    let leader = cluster.handle(FIRST);
    leader.await_copies(2).await.expect("both have all");
    cluster.node(SECOND).stall();
    repeat(&cluster, "incr n", 1).await;
    assert!(tokio::time::timeout(Duration::from_secs(1), leader.await_copies(2)).await.is_err());
    cluster.node(SECOND).resume();
    leader.await_copies(2).await.expect("both have all");
    let refused = cluster.handle(SECOND).await_copies(2).await;
    assert_eq!(refused.map_err(|error| error.code), Err(Code::NOT_WRITABLE_PRIMARY));
}

#[tokio::test(start_paused = true)]
async fn a_candidate_creates_an_absent_witness_only_where_it_is_expected() {
    let mut cluster = group().await;
    cluster.crash(SPARE);
    assert_eq!(change(&cluster, &[AddWitness(NEW, SPARE)]).await, Ok(()));
    assert_eq!(change(&cluster, &[ForcePromote(NEW), Remove(WITNESS)]).await, Ok(()));
    repeat(&cluster, "incr n", 10).await;
    cluster.crash(FIRST);
    cluster.start(SPARE).await;
    settle().await;
    assert!(cluster.node(SPARE).host.witnesses().is_empty());
    cluster.keep_snapshots();
    cluster.node(SPARE).host.expect_witness(SHARD, NEW);
    pass(2_000).await;
    let offer = cluster.keep_snapshots().pop().expect("is offered");
    assert!(!offer.is_outdated(), "it may wait for its turn");
    cluster.install(SECOND, SPARE, &offer).await;
    pass(3_000).await;
    assert_eq!(write(&cluster, SECOND, "incr n").await.expect("written").as_deref(), Some("11"));
    assert_has_no_data(&cluster, SPARE);
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_built_beside_the_witness_that_keeps_the_majority() {
    let mut cluster = group().await;
    cluster.crash(SECOND);
    assert_eq!(change(&cluster, &[AddLearner(NEW, THIRD)]).await, Ok(()));
    cluster.restart(THIRD).await;
    repeat(&cluster, "incr n", 10).await;
    pass(1_000).await;
    assert_eq!(standing(&cluster, THIRD).replica, WITNESS);
    assert_eq!(cluster.handle(FIRST).grant_read_lease(THIRD, 100).await, None);
    assert!(change(&cluster, &[Promote(NEW), Remove(SECOND_COPY)]).await.is_err());
    assert_eq!(change(&cluster, &[Promote(NEW), Remove(WITNESS)]).await, Ok(()));
    assert_eq!(standing(&cluster, THIRD).replica, NEW);
    cluster.node(THIRD).host.drop_this_replica(SHARD, WITNESS).await.expect("dropped");
    cluster.start(SECOND).await;
    assert_eq!(fail_over(&mut cluster, THIRD).await.0, 10);
}

#[tokio::test(start_paused = true)]
async fn a_witness_is_born_beside_its_leader_without_the_network() {
    let cluster = group().await;
    cluster.cut(FIRST, FIRST);
    assert_eq!(change(&cluster, &[AddWitness(NEW, FIRST)]).await, Ok(()));
    repeat(&cluster, "incr n", 10).await;
    pass(1_000).await;
    assert_eq!(witness(&cluster, FIRST).applied, cluster.handle(FIRST).commit_index());
}

#[tokio::test(start_paused = true)]
async fn a_damaged_entry_stops_the_witness_and_never_reaches_a_copy() {
    let mut cluster = group().await;
    cluster.cut(FIRST, SECOND);
    repeat(&cluster, "incr n", 10).await;
    assert!(cluster.node(THIRD).disk.flip_log_bit(WITNESS, LogIndex(8), 150));
    cluster.crash(FIRST);
    settle().await;
    assert!(cluster.node(THIRD).host.is_damaged(WITNESS) && cluster.node(THIRD).host.witnesses().is_empty());
    assert!(write(&cluster, SECOND, "incr n").await.is_err());
    cluster.heal();
    cluster.start(FIRST).await;
    settle().await;
    assert_eq!(write(&cluster, FIRST, "incr n").await.expect("written").as_deref(), Some("11"));
}
