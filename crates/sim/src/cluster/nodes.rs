//! The nodes of a cluster: how the first node creates the cluster, and how others join it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::NodeId;
use catalog::NodeFacts;
use futures::future::BoxFuture;
use router::{ClusterBackend, FIRST_NODE, Router};

use crate::boot::{NEWER, WITNESS_MACHINE, facts_in};
use crate::faults;
use crate::rpc::call_router;
use crate::world::World;

/// Timeout of a request to join, in milliseconds.
const JOIN_TIMEOUT_MS: u64 = 10_000;
/// The clusters with witnesses: the number of nodes with data, a machine that is only a witness, and a factor other than the default.
const WITNESS_LAYOUTS: [(u32, Option<u32>, Option<u32>); 5] = [
    (3, None, Some(2)),
    (4, None, Some(2)),
    (2, Some(WITNESS_MACHINE), None),
    (2, Some(WITNESS_MACHINE), Some(2)),
    (4, Some(WITNESS_MACHINE), Some(2)),
];

/// Creates the cluster and adds the first nodes, until it has one of these sizes. A run with witnesses has sizes of its own.
pub(super) async fn form(world: &Arc<World>, sizes: &[u32]) {
    world.add_member(FIRST_NODE, FIRST_NODE.get());
    faults::start(world, FIRST_NODE).await;
    let (size, witness, factor) = match world.options.has_witnesses() {
        true => world.pick(&WITNESS_LAYOUTS),
        false => (world.pick(sizes), None, None),
    };
    for machine in (2..=size).chain(witness) {
        join_with(world, machine, facts_in(world, machine)).await;
    }
    if let Some(factor) = factor {
        set_factor(world, factor).await;
    }
}

pub(super) async fn set_factor(world: &Arc<World>, factor: u32) {
    let set = |router: Arc<Router>| -> BoxFuture<'static, _> {
        Box::pin(async move { router.set_replication_factor(factor).await })
    };
    world.schedule(&format!("the replication factor becomes {factor}"));
    while let Err(failure) = call_router(world, world.pick(&world.members()), JOIN_TIMEOUT_MS, set).await {
        world.trace(&format!("the factor is not set: {failure:?}"));
        world.pause(200).await;
    }
}

/// Adds a node on a machine, possibly in place of a lost one. Returns its id.
pub(super) async fn join(world: &Arc<World>, machine: u32) -> NodeId {
    join_with(world, machine, NodeFacts { versions: NEWER, ..facts_in(world, machine) }).await
}

pub(super) async fn join_with(world: &Arc<World>, machine: u32, facts: NodeFacts) -> NodeId {
    let token = format!("token {}", world.choose(u64::MAX));
    let node = loop {
        let asked = world.pick(&world.members());
        let (token, facts) = (token.clone(), facts.clone());
        let join = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.join_node(token, facts).await })
        };
        match call_router(world, asked, JOIN_TIMEOUT_MS, join).await {
            Ok((node, _)) => break node,
            Err(failure) => world.trace(&format!("a node cannot join through {asked}: {failure:?}")),
        }
        world.pause(200).await;
    };
    world.schedule(&format!("{node} joins as n{machine}"));
    world.add_member(node, machine);
    world.node(node).is_upgraded.store(facts.versions == NEWER, Ordering::SeqCst);
    faults::start(world, node).await;
    node
}
