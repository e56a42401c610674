//! The nodes of a cluster: how the first node creates the cluster, and how others join it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::NodeId;
use catalog::NodeFacts;
use futures::future::BoxFuture;
use router::{FIRST_NODE, Router};

use crate::boot::{NEWER, facts};
use crate::faults;
use crate::rpc::call_router;
use crate::world::World;

/// Timeout of a request to join, in milliseconds.
const JOIN_TIMEOUT_MS: u64 = 10_000;

/// Creates the cluster and adds the first nodes, until it has one of these sizes.
pub(super) async fn form(world: &Arc<World>, sizes: &[u32]) {
    world.add_member(FIRST_NODE, FIRST_NODE.get());
    faults::start(world, FIRST_NODE).await;
    for machine in 2..=world.pick(sizes) {
        join_with(world, machine, facts(machine)).await;
    }
}

/// Adds a node on a machine, possibly in place of a lost one. Returns its id.
pub(super) async fn join(world: &Arc<World>, machine: u32) -> NodeId {
    join_with(world, machine, NodeFacts { versions: NEWER, ..facts(machine) }).await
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
