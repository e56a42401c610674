//! A follower that was absent gets the entries that it has missed, as long as the others can keep them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::NodeId;
use replica::MemberChange;

use crate::support::{Cluster, NODES, SHARD, initial, machine_command};

const PRESENT: [NodeId; 2] = [NodeId(1), NodeId(2)];
const ABSENT: NodeId = NodeId(3);
const LOG_ENTRIES: u64 = 4;
const KEPT_ENTRIES: u64 = 300;
/// More than a leader keeps without a budget, and more than fit into the window of a node.
const MISSED: u64 = 120;

/// Long enough for a flush, and for the next one, which sums what is kept.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(11)).await;
}

fn leader(cluster: &Cluster) -> NodeId {
    cluster.handle(PRESENT[0]).leader_node().expect("is elected")
}

async fn repeat(cluster: &Cluster, command: &str, times: u64) {
    for _ in 0..times {
        let command = machine_command(command).expect("a known command");
        cluster.handle(leader(cluster)).write(command).await.expect("written");
    }
    settle().await;
}

async fn group_that_has_missed(command: &str) -> Cluster {
    let mut cluster = Cluster::keeping(LOG_ENTRIES, KEPT_ENTRIES);
    cluster.start_group(&NODES).await;
    settle().await;
    repeat(&cluster, "incr n", 2 * LOG_ENTRIES).await;
    cluster.crash(ABSENT);
    repeat(&cluster, command, MISSED).await;
    assert_eq!(kept(&cluster), [MISSED; 2]);
    cluster
}

fn kept(cluster: &Cluster) -> [u64; 2] {
    PRESENT.map(|node| cluster.node(node).host.metrics().kept_entries.load(Ordering::Relaxed))
}

fn assert_logs_are_short(cluster: &Cluster) {
    assert_eq!(kept(cluster), [0; 2]);
    for node in PRESENT {
        assert!(cluster.node(node).log_length(Cluster::replica_on(node)) < LOG_ENTRIES);
    }
}

/// The snapshots that the node needs to catch up.
async fn snapshots_to_catch_up(cluster: &Cluster) -> u64 {
    settle().await;
    assert_eq!(cluster.handle(ABSENT).applied_index(), cluster.handle(leader(cluster)).applied_index());
    assert_logs_are_short(cluster);
    cluster.node(ABSENT).host.metrics().snapshots_installed.load(Ordering::Relaxed)
}

async fn change_leader(cluster: &Cluster) {
    let before = leader(cluster);
    cluster.node(before).host.transfer_leadership().await;
    settle().await;
    assert_ne!(leader(cluster), before);
}

#[tokio::test(start_paused = true)]
async fn the_entries_outlast_new_leaders_and_restarts() {
    for restarted in [&[][..], &PRESENT[..1], &PRESENT[1..], &PRESENT] {
        let mut cluster = group_that_has_missed("incr n").await;
        change_leader(&cluster).await;
        for &node in restarted {
            cluster.restart(node).await;
        }
        settle().await;
        repeat(&cluster, "incr n", 2 * LOG_ENTRIES).await;
        change_leader(&cluster).await;
        cluster.start(ABSENT).await;
        assert_eq!(snapshots_to_catch_up(&cluster).await, 0, "{restarted:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn beyond_the_budget_nothing_is_kept_even_by_the_next_leader() {
    let mut cluster = group_that_has_missed("incr n").await;
    repeat(&cluster, "incr n", KEPT_ENTRIES).await;
    assert_logs_are_short(&cluster);
    change_leader(&cluster).await;
    repeat(&cluster, "incr n", 2 * LOG_ENTRIES).await;
    assert_logs_are_short(&cluster);
    cluster.start(ABSENT).await;
    assert_eq!(snapshots_to_catch_up(&cluster).await, 1);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_kept_once_a_snapshot_is_cheaper_also_after_a_restart() {
    let overwrite = format!("set a {}", "x".repeat(20_000));
    let mut cluster = group_that_has_missed(&overwrite).await;
    for node in PRESENT {
        cluster.restart(node).await;
    }
    settle().await;
    assert!(kept(&cluster) >= [MISSED; 2]);
    repeat(&cluster, &overwrite, MISSED).await;
    assert_logs_are_short(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_wanted_compaction_keeps_the_entries_and_a_release_does_not() {
    let cluster = group_that_has_missed("incr n").await;
    cluster.nodes().for_each(|(_, node)| node.host.compact_logs());
    settle().await;
    assert_eq!(kept(&cluster), [MISSED; 2]);
    let host = &cluster.node(leader(&cluster)).host;
    let has_entries = || {
        [1, u64::MAX].map(|time| {
            host.has_entry_until(&[SHARD].into(), base::Timestamp::from_u64(time)).expect("readable")
        })
    };
    assert_eq!(has_entries(), [false, true]);
    host.release_logs("a test");
    settle().await;
    assert_eq!(has_entries(), [false, false]);
    assert_logs_are_short(&cluster);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_kept_for_a_removed_replica() {
    let cluster = group_that_has_missed("incr n").await;
    let (leader, remove) =
        (cluster.handle(leader(&cluster)), MemberChange::Remove(Cluster::replica_on(ABSENT)));
    leader.change_membership(leader.membership(), vec![remove]).await.expect("removed");
    settle().await;
    assert_logs_are_short(&cluster);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_cannot_apply_gets_no_more_than_two_windows() {
    let overwrite = format!("set a {}", "x".repeat(17_000));
    let mut cluster = group_that_has_missed(&overwrite).await;
    repeat(&cluster, &overwrite, MISSED).await;
    cluster.start(ABSENT).await;
    cluster.node(ABSENT).hold_applying(true);
    settle().await;
    let received = cluster.node(ABSENT).log_length(Cluster::replica_on(ABSENT));
    // It acknowledges the first window before that becomes its backlog.
    assert!((LOG_ENTRIES..=34 * LOG_ENTRIES).contains(&received), "{received}");
    cluster.node(ABSENT).hold_applying(false);
    cluster.node(ABSENT).apply();
    assert_eq!(snapshots_to_catch_up(&cluster).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_window_of_lost_batches_is_sent_again() {
    let mut cluster = group_that_has_missed("incr n").await;
    cluster.set_round_trip(Duration::from_millis(20));
    cluster.start(ABSENT).await;
    let before = cluster.handle(ABSENT).last_index();
    while cluster.handle(ABSENT).last_index() == before {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    cluster.cut(leader(&cluster), ABSENT);
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.heal();
    assert_eq!(snapshots_to_catch_up(&cluster).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_founder_that_has_missed_the_whole_group_has_a_moment_to_create_its_replica() {
    for creates in [true, false] {
        let mut cluster = Cluster::keeping(LOG_ENTRIES, KEPT_ENTRIES);
        for node in PRESENT {
            cluster.start(node).await;
            cluster.create_on(node, &NODES, initial()).await;
        }
        settle().await;
        repeat(&cluster, "incr n", MISSED).await;
        cluster.start(ABSENT).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        match creates {
            true => cluster.create_on(ABSENT, &NODES, initial()).await,
            false => settle().await,
        }
        assert_eq!(snapshots_to_catch_up(&cluster).await, u64::from(!creates));
    }
}
