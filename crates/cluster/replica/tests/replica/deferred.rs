//! Commands that wait for the disk. Keys that begin with "cold" are never cached.

use std::time::Duration;

use base::Code;
use storage::KvBatch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::support::{Cluster, KvCommand, NODES, TestNode};

type Sent = JoinHandle<base::Result<Option<String>>>;

/// A group that the first node leads.
async fn group() -> Cluster {
    let mut cluster = Cluster::new(1_000);
    for node in NODES {
        cluster.start(node).await;
        let mut stored = KvBatch::default();
        stored.put("cold", "41");
        stored.put("cold text", "a".repeat(10_000));
        cluster.create_on(node, &NODES, stored).await;
    }
    cluster.node(NODES[0]).handle().campaign().await;
    sleep(Duration::from_secs(1)).await;
    cluster
}

async fn send(node: &TestNode, command: KvCommand) -> Sent {
    let handle = node.handle();
    let sent = tokio::spawn(async move { handle.write(command).await });
    node.settle().await;
    sent
}

async fn answer(sent: Sent) -> String {
    let answered = tokio::time::timeout(Duration::from_secs(60), sent).await.expect("it is answered");
    answered.expect("no panic").expect("it succeeds").unwrap_or_default()
}

/// How many reads the node waits for, one after the other.
async fn loads(node: &TestNode) -> usize {
    let mut loads = 0;
    while node.complete_reads().await > 0 {
        loads += 1;
    }
    loads
}

fn increment(key: &str) -> KvCommand {
    KvCommand::Increment(key.into())
}

#[tokio::test(start_paused = true)]
async fn misses_overlap_and_hold_up_only_commands_that_keep_their_order() {
    let cluster = group().await;
    let node = cluster.node(NODES[0]);
    let (first, second) = (send(node, increment("cold")).await, send(node, increment("cold")).await);
    let barrier = send(node, KvCommand::Get("warm".into())).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(answer(send(node, increment("warm")).await).await, "1");
    assert!(!first.is_finished() && !barrier.is_finished());
    assert_eq!(node.complete_reads().await, 2);
    assert_eq!([answer(first).await, answer(second).await, answer(barrier).await], ["42", "43", "1"]);
}

#[tokio::test(start_paused = true)]
async fn many_keys_need_three_loads_and_no_command_is_deferred_for_ever() {
    let cluster = group().await;
    let node = cluster.node(NODES[0]);
    let keys = (0..100).map(|number| format!("cold{number}")).chain(["cold".into()]);
    for (command, expected) in [
        (KvCommand::IncrementAll(keys.collect()), (3, "")),
        (KvCommand::Wander, (8, "")),
        (increment("cold"), (1, "43")),
    ] {
        let sent = send(node, command).await;
        assert_eq!((loads(node).await, answer(sent).await.as_str()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_command_does_not_follow_the_next_one() {
    let cluster = group().await;
    let node = cluster.node(NODES[0]);
    send(node, increment("cold")).await.abort();
    answer(send(node, KvCommand::Set("cold".into(), "7".into())).await).await;
    let read = send(node, KvCommand::Get("cold".into())).await;
    loads(node).await;
    assert_eq!(answer(read).await, "7");
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_refuses_its_deferred_commands() {
    let cluster = group().await;
    let node = cluster.node(NODES[0]);
    let all = [send(node, increment("cold")).await, send(node, KvCommand::Get("warm".into())).await];
    node.handle().transfer_to(Cluster::replica_on(NODES[1])).await;
    sleep(Duration::from_secs(5)).await;
    loads(node).await;
    for sent in all {
        assert_eq!(
            sent.await.expect("no panic").map_err(|error| error.code),
            Err(Code::NOT_WRITABLE_PRIMARY)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_reads_the_bases_of_deltas_ahead_once_one_was_cold() {
    let cluster = group().await;
    let node = cluster.node(NODES[0]);
    for _ in 0..3 {
        let sent = send(node, KvCommand::Append("cold text".into(), "b".into())).await;
        loads(node).await;
        answer(sent).await;
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.node(NODES[1]).complete_reads().await, 3);
}
