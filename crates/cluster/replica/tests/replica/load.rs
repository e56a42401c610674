//! Many clients at once: on several threads, and with more proposed bytes than the limit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Clock, Entropy, HybridClock, MonoTime, NodeId};
use futures::future::join_all;
use replica::{CompactionPolicy, HostOf, HostOptions, Membership, NoPeers, ThreadSpawner};
use storage::memory::{MemoryDisk, MemoryLogWriter};

use crate::support::{
    Cluster, KvCommand, KvMachine, NODE, NODES, NodeOptions, REPLICA, SHARD, TestNode, initial, pass,
};

/// A stopped clock, and randomness that is always the same number.
struct Constant;

impl Clock for Constant {
    fn monotonic(&self) -> MonoTime {
        MonoTime::default()
    }

    fn wall_ms(&self) -> i64 {
        1_000
    }
}

impl Entropy for Constant {
    fn next_u64(&self) -> u64 {
        4
    }
}

#[test]
fn no_increment_is_lost_and_reads_see_all_answered_writes() {
    run_on_threads(async |host| {
        let membership = Membership::sole_voter(REPLICA, NODE);
        let handle = host.create_replica(SHARD, REPLICA, &membership, initial()).await.expect("created");
        let client = |number: usize| {
            let handle = handle.clone();
            tokio::spawn(async move {
                for _ in 0..100 {
                    let answer = handle.write(KvCommand::Increment("n".into())).await.expect("written");
                    let answered: u64 = answer.expect("a number").parse().expect("a number");
                    // Every few writes change the published state, which must go together with the view.
                    let sealed = format!("{number}-{answered}");
                    if answered.is_multiple_of(10) {
                        handle.write(KvCommand::Set("state".into(), sealed)).await.expect("written");
                    }
                    let (view, state) = handle.read().await.expect("readable");
                    let read = view.get(b"n").expect("readable").expect("written");
                    let read: u64 = String::from_utf8_lossy(&read).parse().expect("a number");
                    assert!(read >= answered, "read {read} after {answered} was answered");
                    assert_eq!(*state, view.get(b"state").expect("readable"));
                }
            })
        };
        for finished in join_all((0..16).map(client)).await {
            finished.expect("no client panics");
        }
        let (view, _) = handle.read().await.expect("readable");
        assert_eq!(view.get(b"n"), Ok(Some("1600".into())));
        host.shutdown().await.expect("a clean end");
    });
}

#[test]
fn dropping_a_replica_under_load_is_not_a_fault() {
    run_on_threads(async |host| {
        for round in 0..50 {
            let membership = Membership::sole_voter(REPLICA, NODE);
            let handle = host.create_replica(SHARD, REPLICA, &membership, initial()).await.expect("created");
            let client = |_| {
                let handle = handle.clone();
                tokio::spawn(async move {
                    loop {
                        let written = handle.write(KvCommand::Increment("n".into())).await;
                        if written.is_err() || handle.read().await.is_err() {
                            return;
                        }
                    }
                })
            };
            let clients: Vec<_> = (0..4).map(client).collect();
            handle.write(KvCommand::Set("round".into(), round.to_string())).await.expect("written");
            host.drop_replica(SHARD).await.expect("dropped");
            for finished in join_all(clients).await {
                finished.expect("no client panics");
            }
            assert_eq!(host.fault_latch().get(), None);
        }
    });
}

/// Runs a test on threads, with a host on an empty disk.
fn run_on_threads(test: impl AsyncFnOnce(HostOf<KvMachine, KvMachine>)) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_time().build();
    let runtime = runtime.expect("threads");
    runtime.block_on(async {
        let (store, log) = MemoryDisk::new().open().expect("an empty disk");
        let log = Arc::new(log);
        let host = HostOf::start(HostOptions {
            node: NODE,
            store: Arc::new(store),
            raft_log: log.clone(),
            log_writer: Arc::new(MemoryLogWriter::new(log)),
            clock: Arc::new(HybridClock::new(Arc::new(Constant))),
            entropy: Arc::new(Constant),
            spawner: Arc::new(ThreadSpawner::new(runtime.handle().clone(), 2).expect("threads")),
            transport: Arc::new(NoPeers),
            trace: None,
            compaction: CompactionPolicy {
                entries_max: 50,
                flush_interval_ms: 1,
                ..CompactionPolicy::default()
            },
            bug: Default::default(),
        });
        test(host.await.expect("an empty disk")).await;
    });
}

/// A new term must not count the proposals that were lost with an earlier one: they are never applied, so writes would
/// wait for ever.
#[tokio::test(start_paused = true)]
async fn lost_proposals_do_not_block_a_later_term_of_the_same_leader() {
    let mut cluster: Cluster = Cluster::new(u64::MAX);
    cluster.start_group(&NODES).await;
    pass(900).await;
    let leader = || {
        let leads = |node: &NodeId| cluster.node(*node).host.replicas().iter().any(|here| here.is_leader);
        NODES.into_iter().find(leads).expect("one leads")
    };
    let first = leader();
    for other in NODES.into_iter().filter(|other| *other != first) {
        cluster.cut(first, other);
        cluster.cut(other, first);
    }
    for number in 0..40 {
        let handle = cluster.handle(first);
        let set = KvCommand::Set(format!("lost-{number}"), "x".to_owned());
        tokio::spawn(async move { handle.write(set).await });
        cluster.node(first).settle().await;
    }
    pass(3_000).await;
    cluster.heal();
    pass(3_000).await;
    let second = leader();
    assert_ne!(second, first);
    cluster.handle(second).transfer_to(Cluster::replica_on(first)).await;
    pass(1_000).await;
    assert_eq!(leader(), first);
    let large = "x".repeat(5 * 1024 * 1024);
    for number in 0..16 {
        let handle = cluster.handle(first);
        let written = handle.write(KvCommand::Set(format!("k{number}"), large.clone()));
        let answer = tokio::time::timeout(Duration::from_secs(60), written).await;
        answer.unwrap_or_else(|_| panic!("write {number} is never answered")).expect("written");
    }
}

#[tokio::test(start_paused = true)]
async fn large_commands_get_separate_entries_and_wait_while_too_many_bytes_are_not_applied() {
    let options = NodeOptions { manual: true, log_entries_max: u64::MAX };
    let node = TestNode::start(&MemoryDisk::new(), options).await.expect("an empty disk");
    node.create().await.expect("created");
    node.settle().await;
    node.fsync();
    node.settle().await;
    node.apply();
    let large = "x".repeat(5 * 1024 * 1024);
    let write = |number: usize| {
        let (handle, value) = (node.handle(), large.clone());
        tokio::spawn(async move { handle.write(KvCommand::Set(format!("k{number}"), value)).await })
    };
    let clients: Vec<_> = (0..16).map(write).collect();
    node.settle().await;
    let metrics = node.host.metrics();
    let evaluated = metrics.commands_evaluated.load(Ordering::Relaxed);
    assert_eq!(evaluated, 13, "13 commands of 5 MiB exceed 64 MiB");
    assert_eq!(metrics.entries_proposed.load(Ordering::Relaxed), 13, "two do not fit into one entry");
    assert!(metrics.throttled.load(Ordering::Relaxed) > 0);
    node.fsync();
    node.settle().await;
    assert_eq!(metrics.commands_evaluated.load(Ordering::Relaxed), 13, "committed is not applied");
    node.apply();
    node.settle().await;
    node.fsync();
    node.settle().await;
    for finished in join_all(clients).await {
        finished.expect("no client panics").expect("written");
    }
}
