//! Entries with deltas: in groups, after crashes, and on replicas that have lost a base.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use replica::offline;
use storage::memory::MemoryDisk;
use storage::{KvBatch, Store};
use tokio::time::sleep;

use crate::support::{Cluster, KvCommand, NODES, NodeOptions, TestNode};

const BYTES: usize = 10_000;
/// Longer than the interval of flushes.
const PAUSE: Duration = Duration::from_secs(6);

fn stored(letter: &str) -> KvBatch {
    let mut batch = KvBatch::default();
    batch.put("text", letter.repeat(BYTES));
    batch
}

fn text(end: &str) -> Option<Bytes> {
    Some(("a".repeat(BYTES) + end).into())
}

/// Appends the letters in one entry, and returns its size.
async fn append(node: &TestNode, letters: &str) -> u64 {
    let (handle, bytes) = (node.handle(), || node.host.metrics().bytes_proposed.load(Ordering::Relaxed));
    let before = bytes();
    let writes = letters.chars().map(|letter| handle.write(KvCommand::Append("text".into(), letter.into())));
    assert!(join_all(writes).await.iter().all(Result::is_ok));
    bytes() - before
}

/// A group that the first node leads. The last one begins with a text of this letter.
async fn group(log_entries_max: u64, letter: &str) -> Cluster {
    let mut cluster = Cluster::new(log_entries_max);
    for (node, letter) in NODES.into_iter().zip(["a", "a", letter]) {
        cluster.start(node).await;
        cluster.create_on(node, &NODES, stored(letter)).await;
    }
    cluster.handle(NODES[0]).campaign().await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn followers_rebuild_values_after_a_replay_and_after_a_snapshot() {
    for log_entries_max in [1_000, 2] {
        let (mut cluster, [leader, _, follower]) = (group(log_entries_max, "a").await, NODES);
        append(cluster.node(leader), "b").await;
        assert!(append(cluster.node(leader), "cde").await < 200);
        cluster.crash(follower);
        for letter in ["f", "g", "h"] {
            assert!(append(cluster.node(leader), letter).await < 100);
        }
        sleep(PAUSE).await;
        cluster.start(follower).await;
        sleep(PAUSE).await;
        append(cluster.node(leader), "i").await;
        sleep(PAUSE).await;
        for node in NODES {
            let (view, _) = cluster.handle(node).read_behind().await.expect("intact");
            assert_eq!(view.get(b"text"), Ok(text("bcdefghi")));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_another_base_is_damaged_and_the_others_go_on() {
    let (cluster, [leader, _, follower]) = (group(1_000, "z").await, NODES);
    append(cluster.node(leader), "b").await;
    sleep(PAUSE).await;
    assert!(cluster.node(follower).host.is_damaged(Cluster::replica_on(follower)));
    assert_eq!(cluster.node(follower).host.fault_latch().get(), None);
    append(cluster.node(leader), "c").await;
    assert_eq!(cluster.handle(leader).read().await.expect("leads").0.get(b"text"), Ok(text("bc")));
}

#[tokio::test(start_paused = true)]
async fn a_value_that_its_own_entry_has_written_is_no_base() {
    let cluster = group(1_000, "a").await;
    let (leader, handle) = (cluster.node(NODES[0]), cluster.handle(NODES[0]));
    let set = handle.write(KvCommand::Set("text".into(), "z".repeat(BYTES)));
    assert_eq!(futures::join!(set, append(leader, "z")).0, Ok(None));
    assert_eq!(handle.read().await.expect("leads").0.get(b"text"), Ok(Some("z".repeat(BYTES + 1).into())));
}

#[tokio::test(start_paused = true)]
async fn a_stopped_replica_is_read_with_its_deltas_or_names_the_keys_without_a_base() {
    let options = NodeOptions { manual: false, log_entries_max: 4 };
    let node = TestNode::start(&MemoryDisk::new(), options).await.expect("starts");
    let handle = node.create().await.expect("created");
    for _ in 0..4 {
        handle.write(KvCommand::Set("text".into(), "a".repeat(BYTES))).await.expect("written");
    }
    // The whole value leaves the Raft log. The store gets the first delta, which stays there too.
    for letter in ["b", "c"] {
        sleep(PAUSE).await;
        append(&node, letter).await;
    }
    append(&node, "d").await;
    let (store, log) = node.crash().open().expect("intact");
    let name = store.keyspaces().expect("intact")[0];
    for is_damaged in [false, true] {
        let read = offline::read(&store, &log, name, is_damaged, offline::END).expect("readable");
        assert_eq!((read.changes.get(&b"text"[..]), read.outdated.len()), (Some(&text("bcd")), 0));
    }
    let read = offline::read_after(
        &log,
        name.replica,
        stored("z"),
        store.applied_index(name).expect("intact"),
        offline::END,
    );
    assert_eq!(read.changes[&b"text"[..]], Some("z".repeat(BYTES).into()));
    assert_eq!(Vec::from_iter(read.outdated), ["text"]);
}
