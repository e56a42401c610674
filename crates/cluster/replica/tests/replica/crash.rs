//! Crashes while replicas are created, dropped and compacted.

use base::{Generation, LogIndex, ReplicaId};
use storage::memory::{DiskPart, MemoryDisk};
use storage::{KeyspaceName, KvBatch, Store};

use crate::support::{KvCommand, NodeOptions, REPLICA, SHARD, TestNode};

const OPTIONS: NodeOptions = NodeOptions { manual: false, log_entries_max: 8 };

async fn start(disk: &MemoryDisk) -> TestNode {
    TestNode::start(disk, OPTIONS).await.expect("nothing is damaged")
}

#[tokio::test(start_paused = true)]
async fn a_thousand_increments_survive_crashes_with_a_compacted_log() {
    let disk = MemoryDisk::new();
    let mut node = start(&disk).await;
    node.create().await.expect("created");
    for round in 0..20u64 {
        for step in 1..=50 {
            let answer = node.handle().write(KvCommand::Increment("n".into())).await;
            assert_eq!(answer, Ok(Some((round * 50 + step).to_string())));
            if step % 20 == 0 {
                tokio::time::sleep(std::time::Duration::from_secs(6)).await;
            }
        }
        let metrics = node.host.metrics();
        assert!(metrics.compactions.load(std::sync::atomic::Ordering::Relaxed) > 0);
        let disk = node.crash();
        node = start(&disk).await;
    }
    let (view, _) = node.handle().read().await.expect("readable");
    assert_eq!(view.get(b"n"), Ok(Some("1000".into())));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_replica_and_its_keyspace_stay_removed() {
    let node = start(&MemoryDisk::new()).await;
    let handle = node.create().await.expect("created");
    handle.write(KvCommand::Set("a".into(), "1".into())).await.expect("written");
    node.host.drop_replica(SHARD).await.expect("dropped");
    let error = handle.write(KvCommand::Get("a".into())).await.expect_err("the replica is gone");
    assert_eq!(error.code, base::Code::STALE_CONFIG);
    let error = handle.read().await.err().expect("the replica is gone");
    assert_eq!(error.code, base::Code::STALE_CONFIG);
    let error = handle.size_bytes().expect_err("the replica is gone");
    assert_eq!(error.code, base::Code::STALE_CONFIG);
    assert_eq!(node.host.fault_latch().get(), None, "a dropped keyspace is not a fault");
    let node = start(&node.crash()).await;
    assert!(node.host.replicas().is_empty());
    let (store, _) = node.kill().open().expect("intact");
    assert_eq!(store.keyspaces(), Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn drop_this_replica_drops_no_other_replica_of_the_shard() {
    let node = start(&MemoryDisk::new()).await;
    let handle = node.create().await.expect("created");
    let another = base::ReplicaId(handle.replica().get() + 1);
    node.host.drop_this_replica(SHARD, another).await.expect("there is none");
    handle.write(KvCommand::Set("a".into(), "1".into())).await.expect("the replica is still there");
    node.host.drop_this_replica(SHARD, handle.replica()).await.expect("dropped");
    assert!(node.host.replicas().is_empty());
}

#[tokio::test(start_paused = true)]
async fn after_a_fault_a_repeated_drop_is_not_acknowledged() {
    let disk = MemoryDisk::new();
    let node = start(&disk).await;
    node.create().await.expect("created");
    disk.fail_next_fsync(DiskPart::RaftLog);
    node.host.drop_replica(SHARD).await.expect_err("the removal is not durable");
    node.host.drop_replica(SHARD).await.expect_err("it is still not durable");
    let node = start(&node.crash()).await;
    assert_eq!(node.host.replicas().len(), 1, "no removal was acknowledged");
}

#[tokio::test(start_paused = true)]
async fn writes_of_a_killed_process_without_an_fsync_are_made_durable_at_the_next_start() {
    let manual = NodeOptions { manual: true, ..OPTIONS };
    let node = TestNode::start(&MemoryDisk::new(), manual).await.expect("nothing is damaged");
    node.create().await.expect("created");
    for _ in 0..10 {
        node.settle().await;
        node.fsync();
        node.apply();
    }
    let host = node.host.clone();
    let dropping = tokio::spawn(async move { host.drop_replica(SHARD).await });
    node.settle().await;
    node.write_without_fsync();
    dropping.abort();
    // The page cache survives the process, so the next one finds the replica removed.
    let node = start(&node.kill()).await;
    assert!(node.host.replicas().is_empty());
    node.host.drop_replica(SHARD).await.expect("there is none");
    let node = start(&node.crash()).await;
    assert!(node.host.replicas().is_empty(), "an acknowledged removal survives a power failure");
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_without_a_replica_is_removed_at_start() {
    let node = start(&MemoryDisk::new()).await;
    node.create().await.expect("created");
    let disk = node.kill();
    let (store, _) = disk.open().expect("intact");
    let orphan = KeyspaceName { shard: SHARD, replica: ReplicaId(71), generation: Generation(1) };
    store.create_keyspace(orphan).expect("created");
    store.flush().expect("flushed");
    let disk = start(&disk).await.kill();
    let (store, _) = disk.open().expect("intact");
    assert_eq!(store.keyspaces().expect("readable").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_with_data_is_removed_only_if_the_log_records_that() {
    let node = start(&MemoryDisk::new()).await;
    node.create().await.expect("created");
    node.host.drop_replica(SHARD).await.expect("dropped");
    let disk = node.kill();
    let (store, _) = disk.open().expect("intact");
    // The first one stands for a drop that a crash has undone, the second for a state that the log has lost.
    let [dropped, unknown] = [REPLICA, ReplicaId(9_000)].map(|replica| KeyspaceName {
        shard: SHARD,
        replica,
        generation: Generation(1),
    });
    for name in [dropped, unknown] {
        store.create_keyspace(name).expect("created");
        store.apply(name, &KvBatch::default(), LogIndex(9)).expect("applied");
    }
    store.flush().expect("flushed");
    let (store, _) = start(&disk).await.kill().open().expect("intact");
    assert_eq!(store.keyspaces(), Ok(vec![unknown]));
}

#[tokio::test(start_paused = true)]
async fn a_log_that_lost_the_catalog_stops_the_node_and_keeps_the_store() {
    let disk = MemoryDisk::new();
    let (store, _) = disk.open().expect("intact");
    let catalog =
        KeyspaceName { shard: base::id::CATALOG_SHARD, replica: ReplicaId(1), generation: Generation(1) };
    let shard = KeyspaceName { shard: SHARD, replica: REPLICA, generation: Generation(1) };
    for name in [catalog, shard] {
        store.create_keyspace(name).expect("created");
        store.apply(name, &KvBatch::default(), LogIndex(9)).expect("applied");
    }
    store.flush().expect("flushed");
    drop(store);
    let fault = TestNode::start(&disk, OPTIONS).await.err().expect("the log is empty");
    assert!(fault.message.contains("the Raft log knows nothing of r1 of the catalog"), "{fault}");
    let (store, _) = disk.open().expect("intact");
    assert_eq!(store.keyspaces().expect("readable").len(), 2, "nothing was removed");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_lost_compacted_entries_stops_the_node_with_a_message() {
    let node = start(&MemoryDisk::new()).await;
    node.create().await.expect("created");
    for _ in 0..20 {
        node.handle().write(KvCommand::Increment("n".into())).await.expect("written");
    }
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    let disk = node.crash();
    let name = KeyspaceName { shard: SHARD, replica: REPLICA, generation: Generation(1) };

    let (store, _) = disk.open().expect("intact");
    store.drop_keyspace(name).expect("dropped");
    let fault = TestNode::start(&disk, OPTIONS).await.err().expect("the keyspace is gone");
    assert!(fault.message.contains("the store has lost its keyspace"), "{fault}");

    let (store, _) = disk.open().expect("intact");
    store.create_keyspace(name).expect("created");
    let fault = TestNode::start(&disk, OPTIONS).await.err().expect("its contents are gone");
    assert!(fault.message.contains("the store has applied up to x0 but the Raft log begins at"), "{fault}");
    assert!(fault.message.starts_with("opening r70 of s7"), "{fault}");
}
