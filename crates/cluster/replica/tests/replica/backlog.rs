//! Many shards share their node's budget for unapplied entries, while its store stands still.

use std::ops::Range;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{NodeId, ReplicaId, ShardId};
use replica::{Membership, ReplicaHandle};
use tokio::task::JoinHandle;

use crate::support::{Cluster, KvCommand, KvMachine, NODES, initial, pass};

const LEADER: NodeId = NodeId(1);
const SLOW: NodeId = NodeId(2);
/// Too large to be applied at once.
const VALUE_BYTES: usize = 17_000;
/// The budget, in such values.
const BUDGET: u64 = 16;
/// More shards than the budget has values.
const SHARDS: Range<u64> = 10..30;
const OTHER_SHARD: u64 = 30;
/// The writes of a client.
const WRITES: u64 = 6;

fn replica_on(node: NodeId, shard: u64) -> ReplicaId {
    ReplicaId(shard * 10 + u64::from(node.get()))
}

fn handle(cluster: &Cluster, node: NodeId, shard: u64) -> ReplicaHandle<KvMachine> {
    cluster.node(node).host.shard(ShardId(shard)).expect("created")
}

async fn create(cluster: &Cluster, shard: u64, nodes: &[NodeId]) {
    let members = Membership::of_voters(nodes.iter().map(|node| (replica_on(*node, shard), *node)));
    for &node in nodes {
        let host = &cluster.node(node).host;
        host.create_replica(ShardId(shard), replica_on(node, shard), &members, initial())
            .await
            .expect("created");
    }
    handle(cluster, nodes[0], shard).campaign().await;
    pass(20).await;
}

async fn cluster_with(copies: usize) -> Cluster {
    let mut cluster = Cluster::new(u64::MAX).with_budget(BUDGET * VALUE_BYTES as u64);
    for node in NODES {
        cluster.start(node).await;
    }
    for shard in SHARDS {
        create(&cluster, shard, &NODES[..copies]).await;
    }
    cluster
}

fn client(handle: ReplicaHandle<KvMachine>, writes: u64) -> JoinHandle<()> {
    tokio::spawn(async move {
        for key in 0..writes {
            handle.write(KvCommand::Set(key.to_string(), "x".repeat(VALUE_BYTES))).await.expect("written");
        }
    })
}

async fn load(cluster: &Cluster) -> Vec<JoinHandle<()>> {
    let clients = SHARDS.map(|shard| client(handle(cluster, LEADER, shard), WRITES)).collect();
    pass(3_000).await;
    clients
}

async fn finish(clients: impl IntoIterator<Item = JoinHandle<()>>) {
    for client in clients {
        let ended = tokio::time::timeout(Duration::from_secs(10), client).await;
        ended.expect("no write waits for ever").expect("no write fails");
    }
}

/// The values in the node's log of each shard. They follow the initial state and the first entry of the only term.
fn logged(cluster: &Cluster, node: NodeId) -> Vec<u64> {
    SHARDS.map(|shard| cluster.node(node).log_length(replica_on(node, shard)) - 1).collect()
}

async fn assert_recovers(cluster: &Cluster, node: NodeId, clients: Vec<JoinHandle<()>>) {
    cluster.node(node).hold_applying(false);
    cluster.node(node).apply();
    finish(clients).await;
    pass(3_000).await;
    assert_eq!(logged(cluster, node), vec![WRITES; SHARDS.count()]);
}

#[tokio::test(start_paused = true)]
async fn leaders_stop_at_the_budget_and_then_take_turns() {
    for copies in [1, 3] {
        let cluster = cluster_with(copies).await;
        cluster.node(LEADER).hold_applying(true);
        let clients = load(&cluster).await;
        assert_eq!(logged(&cluster, LEADER).iter().sum::<u64>(), BUDGET * 3 / 4);
        for _ in 0..4 {
            cluster.node(LEADER).apply();
            pass(100).await;
        }
        let values = logged(&cluster, LEADER);
        assert!(!values.contains(&0) && values.iter().sum::<u64>() <= 5 * BUDGET * 3 / 4, "{values:?}");
        assert_recovers(&cluster, LEADER, clients).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_catalog_does_not_wait_and_dropped_shards_leave_the_queue() {
    let cluster = cluster_with(1).await;
    let (node, replica) = (cluster.node(LEADER), replica_on(LEADER, CATALOG_SHARD.get()));
    let members = Membership::sole_voter(replica, LEADER);
    let catalog = node.host.create_catalog(replica, &members, initial()).await.expect("created");
    create(&cluster, OTHER_SHARD, &[LEADER]).await;
    node.hold_applying(true);
    let clients = load(&cluster).await;
    finish([client(catalog, WRITES)]).await;
    let other = handle(&cluster, LEADER, OTHER_SHARD);
    let (written, ()) = tokio::join!(other.write(KvCommand::Increment("n".into())), async {
        pass(100).await;
        node.host.drop_replica(ShardId(OTHER_SHARD)).await.expect("dropped");
    });
    assert!(written.is_err());
    assert_recovers(&cluster, LEADER, clients).await;
}

#[tokio::test(start_paused = true)]
async fn one_busy_shard_leaves_room_for_others() {
    let cluster = cluster_with(1).await;
    cluster.node(LEADER).hold_applying(true);
    let busy = client(handle(&cluster, LEADER, SHARDS.start), BUDGET);
    pass(100).await;
    finish([client(handle(&cluster, LEADER, SHARDS.start + 1), 1)]).await;
    assert!(!busy.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_full_follower_delays_only_the_shards_that_need_it_for_a_quorum() {
    for copies in [2, 3] {
        let cluster = cluster_with(copies).await;
        create(&cluster, OTHER_SHARD, &[LEADER, NODES[2]]).await;
        create(&cluster, OTHER_SHARD + 1, &[SLOW]).await;
        cluster.node(SLOW).hold_applying(true);
        let clients = load(&cluster).await;
        let values: u64 = logged(&cluster, SLOW).iter().sum();
        assert!((BUDGET..=3 * BUDGET).contains(&values), "{values}");
        assert_eq!(clients.iter().all(JoinHandle::is_finished), copies == 3);
        finish([client(handle(&cluster, LEADER, OTHER_SHARD), 2 * BUDGET)]).await;
        finish([client(handle(&cluster, SLOW, OTHER_SHARD + 1), 1)]).await;
        assert_recovers(&cluster, SLOW, clients).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_reports_a_full_budget_is_sent_nothing() {
    let cluster = cluster_with(3).await;
    cluster.node(SLOW).hold_applying(true);
    finish([client(handle(&cluster, LEADER, SHARDS.start), 2 * BUDGET)]).await;
    pass(1_000).await;
    let values = logged(&cluster, SLOW)[0];
    assert!((BUDGET..=BUDGET + 3).contains(&values), "{values}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_reports_are_lost_drops_entries_and_gets_them_again() {
    let cluster = cluster_with(3).await;
    cluster.node(SLOW).hold_applying(true);
    cluster.cut(SLOW, LEADER);
    let clients = load(&cluster).await;
    cluster.heal();
    let values: u64 = logged(&cluster, SLOW).iter().sum();
    assert!((BUDGET..=3 * BUDGET).contains(&values), "{values}");
    assert_recovers(&cluster, SLOW, clients).await;
}
