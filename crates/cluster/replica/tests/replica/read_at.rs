//! Reads at a time in the past.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{NodeId, Timestamp};
use bytes::Bytes;
use storage::{Direction, KeyRange, KvBatch, KvOp, View};

use crate::support::{Cluster, KvCommand, NODES};

type Contents = BTreeMap<Bytes, Bytes>;

/// Three nodes with a replica each. The first one leads.
async fn start() -> Cluster {
    let mut cluster = Cluster::new(u64::MAX);
    cluster.start_group(&NODES).await;
    cluster.handle(NODES[0]).campaign().await;
    cluster.handle(NODES[0]).read().await.expect("it leads");
    cluster
}

/// Chooses a read time as a router on the first node does. `None` if a node refuses it.
async fn open_time(cluster: &Cluster) -> Option<Timestamp> {
    let clock = cluster.node(NODES[0]).host.clock();
    let time = clock.ahead_by(0);
    if !NODES.iter().all(|node| cluster.node(*node).host.open_read_time(time, replica::Lifetime::Client)) {
        return None;
    }
    clock.hear(time).await.expect("not far ahead");
    Some(time)
}

/// The keys and values of the machine.
fn contents(view: &dyn View) -> Contents {
    let items = view.scan(KeyRange::prefix(Bytes::from_static(b"k")), Direction::Forward);
    items.map(|item| item.expect("readable")).collect()
}

fn apply(contents: &mut Contents, batch: KvBatch) {
    for op in batch.ops {
        match op {
            KvOp::Put { key, value } => drop(contents.insert(key, value)),
            KvOp::Delete { key } => drop(contents.remove(&key)),
        }
    }
}

/// The contents after the committed entries up to a time.
fn replay(cluster: &Cluster, time: Timestamp) -> Contents {
    let mut contents = Contents::new();
    let entries = cluster.node(NODES[0]).entries(Cluster::replica_on(NODES[0]));
    let until_then = entries.into_iter().filter(|entry| entry.timestamp <= time);
    until_then.for_each(|entry| apply(&mut contents, entry.batch));
    contents
}

#[tokio::test(start_paused = true)]
async fn the_state_at_a_time_is_a_replay_of_the_entries_until_then_on_every_replica() {
    let cluster = start().await;
    let leader = cluster.handle(NODES[0]);
    let write = async {
        for number in 0..600_u32 {
            let command = KvCommand::Set(format!("k{}", number % 7), number.to_string());
            leader.write(command).await.expect("written");
        }
    };
    let choose = async {
        let mut times = Vec::new();
        for pause_ms in [0, 1, 3].into_iter().cycle().take(60) {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            times.extend(open_time(&cluster).await);
        }
        times
    };
    let (times, ()) = futures::join!(choose, write);
    assert!(times.len() > 30, "{} times were opened", times.len());
    for time in times {
        let index = leader.close_at(time, &[]).await.expect("it leads");
        let expected = replay(&cluster, time);
        for node in NODES {
            let replica = cluster.handle(node);
            replica.announce_commit();
            replica.applied(index).await;
            let (view, _) = replica.read_at(time).await.expect("it runs").expect("its state was kept");
            assert_eq!(contents(view.as_ref()), expected, "{node} at {time}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_at_or_before_a_time_at_which_the_shard_was_closed() {
    let mut cluster = start().await;
    let set = |value: &str| KvCommand::Set("k".to_owned(), value.to_owned());
    cluster.handle(NODES[0]).write(set("before")).await.expect("written");
    let time = open_time(&cluster).await.expect("all clocks are behind");
    cluster.handle(NODES[0]).close_at(time, &[]).await.expect("it leads");
    // The next leader has not heard of the time from a client or a router.
    cluster.crash(NODES[0]);
    let leads = |node: &NodeId| cluster.handle(*node).leader() == Some(Cluster::replica_on(*node));
    let next = loop {
        if let Some(next) = NODES.into_iter().skip(1).find(leads) {
            break cluster.handle(next);
        }
        cluster.handle(NODES[1]).campaign().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    next.write(set("after")).await.expect("written");
    let (view, _) = next.read_at(time).await.expect("it runs").expect("kept");
    assert_eq!(contents(view.as_ref()), Contents::from([("k".into(), "before".into())]));
}

#[tokio::test(start_paused = true)]
async fn a_time_is_refused_once_the_clock_has_reached_it_and_its_state_is_lost_by_a_later_write() {
    let cluster = start().await;
    let leader = cluster.handle(NODES[0]);
    let host = &cluster.node(NODES[0]).host;
    let past = host.clock().now();
    assert!(!host.open_read_time(past, replica::Lifetime::Client));
    let set = || KvCommand::Set("k".to_owned(), "value".to_owned());
    leader.write(set()).await.expect("written");
    let index = leader.close_at(past, &[]).await.expect("it leads");
    leader.applied(index).await;
    assert!(leader.read_at(past).await.expect("it runs").is_none());
    let unchanged = host.clock().now();
    let index = leader.close_at(unchanged, &[]).await.expect("it leads");
    leader.applied(index).await;
    assert!(leader.read_at(unchanged).await.expect("it runs").is_some());
    // From the first read on, the state is kept.
    leader.write(set()).await.expect("written");
    assert!(leader.read_at(unchanged).await.expect("it runs").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_time_that_another_router_has_chosen_is_refused_after_a_later_write() {
    let cluster = start().await;
    let time = open_time(&cluster).await.expect("all clocks are behind");
    cluster
        .handle(NODES[0])
        .write(KvCommand::Set("k".to_owned(), "later".to_owned()))
        .await
        .expect("written");
    assert!(!cluster.node(NODES[0]).host.open_read_time(time, replica::Lifetime::Client));
}

#[tokio::test(start_paused = true)]
async fn a_promised_time_is_closed_without_a_round_only_under_the_lease_and_if_all_members_have_promised() {
    let cluster = start().await;
    let leader = cluster.handle(NODES[0]);
    leader.write(KvCommand::Set("k".to_owned(), "value".to_owned())).await.expect("written");
    tokio::time::sleep(Duration::from_millis(200)).await;
    NODES.into_iter().skip(1).for_each(|node| cluster.cut(NODES[0], node));
    let closes = async |promised: &[NodeId]| {
        let time = cluster.node(NODES[0]).host.clock().ahead_by(0);
        let closed = tokio::time::timeout(Duration::from_millis(5), leader.close_at(time, promised)).await;
        matches!(closed, Ok(Ok(_)))
    };
    assert!(!closes(&NODES[..2]).await);
    assert!(closes(&NODES).await);
    tokio::time::sleep(replica::LEASE_MAX).await;
    assert!(!closes(&NODES).await);
}

#[tokio::test(start_paused = true)]
async fn a_time_that_another_voter_has_reached_is_closed_without_a_round_only_under_the_lease() {
    let cluster = start().await;
    let leader = cluster.handle(NODES[0]);
    leader.write(KvCommand::Set("k".to_owned(), "value".to_owned())).await.expect("written");
    tokio::time::sleep(Duration::from_millis(200)).await;
    NODES.into_iter().skip(1).for_each(|node| cluster.cut(NODES[0], node));
    let closes = async |node| {
        let time = cluster.node(NODES[0]).host.clock().ahead_by(0);
        let closed = tokio::time::timeout(Duration::from_millis(5), leader.close_for(time, node)).await;
        matches!(closed, Ok(Ok(_)))
    };
    for node in [None, Some(NODES[0]), Some(NodeId(99))] {
        assert!(!closes(node).await, "{node:?} makes no majority");
    }
    assert!(closes(Some(NODES[1])).await);
    tokio::time::sleep(replica::LEASE_MAX).await;
    assert!(!closes(Some(NODES[1])).await);
}
