//! Every shard of a large cluster gets its primary. Then the node with the most primaries is lost, and other nodes take
//! over.
//!
//! A shard has failed over when another replica has a lease. It serves again when it has answered a client's write that
//! was sent when the node was lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Namespace, NodeId, ShardId};
use bson::doc;
use document::DocBuf;
use futures::future::BoxFuture;
use router::ShardHandle;
use router::command::{WriteCommand, WriteStatement};
use router::{OperationContext, Router, WriteBackend};
use tokio::time::Instant;

use super::layout::Layout;
use super::{CHECK_INTERVAL, wait};
use crate::rpc::call_router;
use crate::world::World;

/// Simulated time within which every shard must exist and have its first primary, in seconds.
const CREATED_SECONDS_MAX: u64 = 300;
/// Simulated time within which one node must have all of its intended primaries, in seconds.
const TRANSFERRED_SECONDS_MAX: u64 = 120;
/// Interval for repeating leadership transfers that did not succeed.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of a client's write, in milliseconds.
const TIMEOUT_MS: u64 = 35_000;
/// Simulated time within which every shard must have another primary that serves.
const FAILOVER_MAX: Duration = Duration::from_secs(3);
/// How long the simulator waits for that, in seconds.
const FAILOVER_SECONDS_MAX: u64 = 30;

/// Waits until every shard has a primary, including those that one node must lead. Returns whether it succeeded.
pub(super) async fn elect_all(world: &Arc<World>, layout: &Layout) -> bool {
    let all: Vec<(ShardId, Vec<NodeId>)> =
        layout.catalog.active().flat_map(|record| &record.shard_map.shards).map(place).collect();
    let lacks = || {
        let without = all.iter().filter(|(shard, nodes)| primary(world, *shard, nodes).is_none()).count();
        (without > 0).then(|| format!("{without} of {} shards have no primary", all.len()))
    };
    let Some(elected) = wait(world, CREATED_SECONDS_MAX, CHECK_INTERVAL * 10, lacks).await else {
        return false;
    };
    world.figure(format!(
        "{} nodes, {} shards of three replicas, created and with a primary after {:.1} s",
        world.nodes.len(),
        all.len(),
        elected.as_secs_f64()
    ));
    transfer_to_one_node(world, layout).await
}

/// Transfers leadership to the node that will be lost.
async fn transfer_to_one_node(world: &Arc<World>, layout: &Layout) -> bool {
    let led = led(layout);
    let began = Instant::now();
    loop {
        let elsewhere: Vec<_> =
            led.iter().filter(|(shard, _)| primary(world, *shard, &[layout.lost]).is_none()).collect();
        if elsewhere.is_empty() {
            return true;
        }
        if began.elapsed().as_secs() >= TRANSFERRED_SECONDS_MAX {
            world.violation(format!("{} primaries are not on the intended node", elsewhere.len()));
            return false;
        }
        for (shard, nodes) in elsewhere {
            transfer_leadership(world, *shard, nodes, layout.lost).await;
        }
        tokio::time::sleep(TRANSFER_INTERVAL).await;
    }
}

async fn transfer_leadership(world: &Arc<World>, shard: ShardId, nodes: &[NodeId], to: NodeId) {
    let Some(node) = primary(world, shard, nodes) else { return };
    let Some(replica) = replica(world, shard, node) else { return };
    let membership = replica.membership();
    let successor = membership.nodes.iter().find(|(_, node)| **node == to).map(|(replica, _)| *replica);
    if let Some(successor) = successor {
        replica.transfer_to(successor).await;
    }
}

/// Cuts the power of the node with the most primaries while clients write to each of its shards. Returns whether all
/// shards served again.
pub(super) async fn lose(world: &Arc<World>, layout: &Layout) -> bool {
    let led = led(layout);
    let others: Vec<NodeId> = world.members().into_iter().filter(|node| *node != layout.lost).collect();
    world.schedule(&format!("{} loses its power, with {} primaries", layout.lost, led.len()));
    world.node(layout.lost).power_off(world);
    world.remove_member(layout.lost);
    let before = super::Counts::now(world);
    let began = Instant::now();
    let writes = layout.led.iter().map(|namespace| write(world, world.pick(&others), namespace, began));
    let leased = leased_after(world, &led);
    let (written, leased) = futures::join!(futures::future::join_all(writes), leased);
    report(world, "another primary has a lease", &leased);
    let served: Vec<Duration> = written.into_iter().flatten().collect();
    if !report(world, "a client's write is answered", &served) || served.len() < led.len() {
        world.violation(format!("{} of {} writes were answered", served.len(), led.len()));
        return false;
    }
    world.figure(format!("failover: {}", before.until(&super::Counts::now(world))));
    true
}

/// Writes one document through a router. Returns how long it took, or `None` if it failed.
async fn write(world: &Arc<World>, node: NodeId, namespace: &Namespace, began: Instant) -> Option<Duration> {
    let document = DocBuf::encode(&doc! { "_id": 1 }).expect("small");
    let command = WriteCommand::new(namespace.clone(), vec![WriteStatement::Insert(document)]);
    let insert = |router: Arc<Router>| -> BoxFuture<'static, _> {
        Box::pin(async move { router.write(&OperationContext::default(), command).await })
    };
    match call_router(world, node, TIMEOUT_MS, insert).await {
        Ok(_) => Some(began.elapsed()),
        Err(failure) => {
            world.trace(&format!("writing to {namespace} through {node}: {failure:?}"));
            None
        }
    }
}

/// How long it took until each shard had another primary with a lease.
async fn leased_after(world: &Arc<World>, led: &[(ShardId, Vec<NodeId>)]) -> Vec<Duration> {
    let began = Instant::now();
    let mut leased: BTreeMap<ShardId, Duration> = BTreeMap::new();
    let look = || {
        for (shard, nodes) in led {
            if !leased.contains_key(shard) && nodes.iter().any(|node| has_lease(world, *shard, *node)) {
                leased.insert(*shard, began.elapsed());
            }
        }
        let missing = led.len() - leased.len();
        (missing > 0).then(|| format!("{missing} of {} shards have no other primary", led.len()))
    };
    // If this takes too long, it has already recorded a violation.
    let _ = wait(world, FAILOVER_SECONDS_MAX, CHECK_INTERVAL, look).await;
    leased.into_values().collect()
}

/// Reports durations. Returns whether all of them are within the limit.
fn report(world: &World, what: &str, took: &[Duration]) -> bool {
    let mut sorted = took.to_vec();
    sorted.sort_unstable();
    let (Some(longest), Some(median)) = (sorted.last(), sorted.get(sorted.len() / 2)) else { return false };
    world.figure(format!(
        "{what}: {} of them, half after {} ms, all after {} ms",
        sorted.len(),
        median.as_millis(),
        longest.as_millis()
    ));
    if *longest > FAILOVER_MAX {
        world.violation(format!("{what} only after {} ms", longest.as_millis()));
    }
    true
}

/// The shards that one node leads, with the nodes that have their replicas.
fn led(layout: &Layout) -> Vec<(ShardId, Vec<NodeId>)> {
    let records = layout.led.iter().filter_map(|namespace| layout.catalog.find(namespace));
    records.flat_map(|record| &record.shard_map.shards).map(place).collect()
}

fn place(placement: &catalog::ShardPlacement) -> (ShardId, Vec<NodeId>) {
    (placement.shard, placement.replicas.iter().map(|placed| placed.node).collect())
}

/// The node among `nodes` whose replica is the leader, awake or asleep.
pub(super) fn primary(world: &World, shard: ShardId, nodes: &[NodeId]) -> Option<NodeId> {
    let leads = |node: &NodeId| {
        replica(world, shard, *node).is_some_and(|replica| replica.leader() == Some(replica.replica()))
    };
    nodes.iter().copied().find(leads)
}

fn has_lease(world: &World, shard: ShardId, node: NodeId) -> bool {
    replica(world, shard, node).is_some_and(|replica| replica.is_leader())
}

fn replica(world: &World, shard: ShardId, node: NodeId) -> Option<ShardHandle> {
    world.node(node).process()?.host.shard(shard)
}
