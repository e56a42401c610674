//! The faults in a cluster. Processes, disks and the network fail as in a single group. In addition, nodes join, are
//! drained and removed, are down until they count as dead, or are lost with their disks. Lost nodes are replaced by
//! empty ones or removed.

use std::sync::Arc;

use base::{NodeId, Result};
use catalog::BalancerSettings;
use futures::future::BoxFuture;
use router::{ClusterBackend, Router};

use super::{check, drain, nodes};
use crate::faults::{Ending, block_for, break_link, others};
use crate::faults::{
    degrade_network, isolation, partition, pause, random_span_ms, restart_after, restart_node,
    restart_several_nodes, set_wrong_clock, stall,
};
use crate::groups;
use crate::rpc::call_router;
use crate::world::World;

/// How long the cluster may take to replicate everything before a node is lost, in seconds. If it takes longer, the
/// fault is skipped.
const SETTLING_SECONDS_MAX: u64 = 5;
/// How long the next loss waits until the data of this node is replicated again, in seconds.
const REPLICATED_SECONDS_MAX: u64 = 60;
/// Machines with this number or a higher one joined after the cluster was formed.
const FIRST_NEW_MACHINE: u32 = 100;
/// Most nodes of a cluster at the same time.
const NODES_MAX: usize = 5;
/// The short time after which a node counts as dead in some runs, in seconds.
const DEAD_AFTER_S: u32 = 5;
/// Longest time for which a node is down, in milliseconds.
const AWAY_MS_MAX: u64 = 10_000;
/// Timeout of a request, in milliseconds.
const TIMEOUT_MS: u64 = 10_000;

/// Runs one fault from its start to its end.
pub(super) async fn inject(world: Arc<World>) {
    let world = &world;
    match world.choose(if world.options.has_witnesses() { 32 } else { 26 }) {
        0..=4 => restart_node(world, target(world)).await,
        5 => restart_several_nodes(world).await,
        6..=7 => pause(world, target(world)).await,
        8 => stall(world, target(world)).await,
        9..=11 => partition(world, target(world)).await,
        12 => lose_link(world, target(world)).await,
        13 => degrade_network(world).await,
        14 => set_wrong_clock(world, target(world)),
        15..=16 => transfer_leadership(world).await,
        17 => crash_isolated_leader(world).await,
        18..=19 => join(world).await,
        20..=22 => drain::drain(world).await,
        23 => stop_until_dead(world, target(world)).await,
        24..=25 => lose_a_node(world).await,
        26..=27 => change_factor(world).await,
        _ => alternate_nodes(world).await,
    }
}

/// Changes between two and three copies.
async fn change_factor(world: &Arc<World>) {
    let Ok(_administering) = world.administration.try_lock() else { return };
    let is_two = check::catalog(world).is_some_and(|catalog| catalog.cluster().replication_factor == 2);
    nodes::set_factor(world, if is_two { 3 } else { 2 }).await;
}

/// One node fails when another one returns. If they have the two copies of a shard, only its witness has the last writes.
async fn alternate_nodes(world: &Arc<World>) {
    for _ in 0..2 {
        restart_after(world, target(world), Ending::PowerOff, 1_500 + random_span_ms(world)).await;
    }
}

/// A node for a fault: often one with a leader.
fn target(world: &World) -> NodeId {
    let led = leaders(world);
    match !led.is_empty() && world.chance(60) {
        true => world.pick(&led).1,
        false => world.pick(&world.members()),
    }
}

/// The shards that running processes lead, with their nodes.
fn leaders(world: &World) -> Vec<(base::ShardId, NodeId)> {
    let of = |(node, process): (NodeId, Arc<crate::world::process::Process>)| {
        let led = process.host.replicas().into_iter().filter(|status| status.is_leader);
        led.map(move |status| (status.name.shard, node)).collect::<Vec<_>>()
    };
    world.processes().into_iter().flat_map(of).collect()
}

async fn transfer_leadership(world: &World) {
    let led = leaders(world);
    if led.is_empty() {
        return;
    }
    let (shard, _) = world.pick(&led);
    let Some(leader) = groups::leader(world, shard) else { return };
    let voters = leader.membership().voters.clone();
    groups::transfer(world, shard, world.pick(&voters)).await;
}

/// Breaks a link, mostly for long enough that it is relayed.
async fn lose_link(world: &World, node: NodeId) {
    let others = others(world, node);
    if !others.is_empty() {
        break_link(world, (node, world.pick(&others)), world.pause(AWAY_MS_MAX)).await;
    }
}

/// Isolates a node with a leader, and then cuts its power while the leader may still have its lease.
async fn crash_isolated_leader(world: &Arc<World>) {
    let node = target(world);
    let blocked_ms = 500 + random_span_ms(world);
    let wait_ms = world.choose(400);
    futures::join!(block_for(world, isolation(world, node), blocked_ms), async {
        crate::world::sleep_ms(wait_ms).await;
        restart_after(world, node, Ending::PowerOff, random_span_ms(world)).await;
    });
}

/// Adds a new node to the cluster.
async fn join(world: &Arc<World>) {
    let Ok(_administering) = world.administration.try_lock() else { return };
    let known = world.members();
    if known.len() < NODES_MAX && world.has_room() {
        nodes::join(world, FIRST_NEW_MACHINE + world.joined()).await;
    }
}

/// Stops a node for about as long as it takes until it counts as dead, and restarts it.
async fn stop_until_dead(world: &Arc<World>, node: NodeId) {
    let dead_after_ms = u64::from(node_dead_after_s(world).unwrap_or_default()) * 1_000;
    let away_ms = (dead_after_ms + world.choose(5_000)).min(AWAY_MS_MAX);
    restart_after(world, node, Ending::PowerOff, away_ms).await;
}

/// Destroys a node with its disk, if other nodes have all acknowledged data. The node is replaced by an empty one, or
/// removed from the cluster once it counts as dead.
async fn lose_a_node(world: &Arc<World>) {
    let Ok(_administering) = world.administration.try_lock() else { return };
    let members = world.members();
    if members.len() < 3 || !world.has_room() || !check::is_replicated(world, SETTLING_SECONDS_MAX).await {
        return;
    }
    let node = world.pick(&members);
    let Some(machine) = lose(world, node).await else { return };
    world.pause(1_000).await;
    let counts_as_dead_soon = node_dead_after_s(world).is_some_and(|limit_s| limit_s <= DEAD_AFTER_S);
    if counts_as_dead_soon && world.chance(60) {
        let is_before = world.chance(50);
        if is_before {
            nodes::join(world, FIRST_NEW_MACHINE + world.joined()).await;
        }
        drain::remove_dead(world, node).await;
        if !is_before {
            nodes::join(world, FIRST_NEW_MACHINE + world.joined()).await;
        }
    } else {
        nodes::join(world, machine).await;
    }
    // The next node may only be lost once the data of this one is replicated again. The checks at the end require that.
    check::is_replicated(world, REPLICATED_SECONDS_MAX).await;
}

/// Destroys a node with its disk and returns the number of its machine. Returns `None` if the node may have the only
/// copy of some data.
async fn lose(world: &World, node: NodeId) -> Option<u32> {
    let place = world.node(node);
    let _busy = place.busy.lock().await;
    // A shard that was placed while a node counted as dead may have fewer replicas at first.
    if !check::is_replicated_now(world) {
        return None;
    }
    world.schedule(&format!("{node} is lost"));
    place.kill();
    place.wipe();
    world.remove_member(node)
}

/// Sets the short time after which nodes count as dead.
pub(super) async fn shorten_dead_timeout(world: &Arc<World>) {
    let set = |router: Arc<Router>| -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let settings = router.balancer_settings().await?;
            let settings = BalancerSettings { node_dead_after_s: DEAD_AFTER_S, ..settings };
            router.change_balancer_settings(settings).await
        })
    };
    while call_router(world, world.pick(&world.members()), TIMEOUT_MS, set).await.is_err() {
        world.pause(200).await;
    }
}

fn node_dead_after_s(world: &World) -> Option<u32> {
    check::catalog(world).map(|catalog| catalog.cluster().balancer.node_dead_after_s)
}
