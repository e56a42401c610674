//! A collection that clients do not use, so that its replicas go to sleep. They must wake when the leader's node fails
//! or when the shard moves.
//!
//! This runs at the end, when all faults are healed. Invariant: a stopped node is restarted.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, NodeId, ShardId};
use bson::doc;
use futures::future::BoxFuture;
use router::command::{FindCommand, ReadSpec};
use router::{OperationContext, ReadBackend, Router, ShardSelector, ShardingBackend};

use super::check;
use super::client::{encode, namespace};
use crate::rpc::{CallFailure, call_router};
use crate::world::World;
use crate::{faults, groups};

/// The name of the collection.
pub(super) const QUIET: &str = "quiet";
/// How long the cluster is idle, in seconds: longer than a group stays awake without a reason.
const QUIET_SECONDS: u64 = 8;
/// How long the cluster may take to replicate everything before that, in seconds. If it takes longer, the check is
/// skipped.
const SETTLING_SECONDS_MAX: u64 = 10;
/// Interval and number of attempts to find the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const LEADER_CHECKS_MAX: usize = 50;
/// Number of attempts to read, each as long as a router retries.
const ATTEMPTS_MAX: u64 = 3;
/// Timeout of each attempt, in milliseconds.
const TIMEOUT_MS: u64 = 40_000;

/// While the group sleeps, moves its primary, or stops the primary's node and reads.
pub(super) async fn check(world: &Arc<World>) {
    if world.members().len() < 3 || !world.chance(30) {
        return;
    }
    if !check::is_replicated(world, SETTLING_SECONDS_MAX).await {
        return;
    }
    tokio::time::sleep(Duration::from_secs(QUIET_SECONDS)).await;
    let Some(leader) = await_leader(world).await else {
        return world.violation("the quiet collection has no leader");
    };
    if world.chance(30) {
        return move_primary(world, leader).await;
    }
    let place = world.node(leader);
    let _busy = place.busy.lock().await;
    world.schedule(&format!("{leader} is stopped while its groups sleep"));
    place.kill();
    let others: Vec<NodeId> = world.members().into_iter().filter(|other| *other != leader).collect();
    let mut is_read = false;
    for _ in 0..ATTEMPTS_MAX {
        is_read = is_read || read(world, world.pick(&others)).await;
    }
    if !is_read {
        world.violation("the quiet collection does not wake after its leader's node was stopped");
    }
    faults::start(world, leader).await;
}

/// Moves the primary to a node, which may be its current one. Sometimes two such requests run at once, for the same or
/// for different nodes. None of them may fail because of another move.
async fn move_primary(world: &Arc<World>, leader: NodeId) {
    let (through, to) = (world.pick(&[leader, world.pick(&world.members())]), world.pick(&world.members()));
    let first = move_quietly(world, leader, through, to);
    if world.chance(50) {
        return first.await;
    }
    let (through, other) = (world.pick(&world.members()), world.pick(&world.members()));
    let second = move_quietly(world, leader, through, world.pick(&[to, other]));
    tokio::join!(first, second);
}

async fn move_quietly(world: &Arc<World>, leader: NodeId, through: NodeId, to: NodeId) {
    let Some(record) = check::catalog(world).and_then(|catalog| catalog.node(to).cloned()) else { return };
    let (shard, name) = (ShardSelector::Hash(0), record.facts.name.clone());
    let work = |router: Arc<Router>| -> BoxFuture<'static, base::Result<()>> {
        let cx = OperationContext::default();
        Box::pin(async move { router.move_shard(&cx, &namespace(QUIET), &shard, &name).await })
    };
    let answer = call_router(world, through, TIMEOUT_MS, work).await;
    let what = format!("the quiet collection moves from {leader} to {to} through {through}: {answer:?}");
    world.trace(&what);
    match answer {
        Ok(()) => {}
        // The node does not accept replicas now.
        Err(CallFailure::Refused(error))
            if error.code == Code::ILLEGAL_OPERATION && !record.takes_replicas() => {}
        Err(_) => world.violation(what),
    }
}

/// The node of the leader. Followers that have missed the last heartbeat of a quiesced leader elect a new one.
async fn await_leader(world: &World) -> Option<NodeId> {
    for _ in 0..LEADER_CHECKS_MAX {
        let found = shard(world).and_then(|shard| groups::leader_node(world, shard));
        if found.is_some() {
            return found;
        }
        tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
    }
    None
}

fn shard(world: &World) -> Option<ShardId> {
    let catalog = check::catalog(world)?;
    let record = catalog.find(&namespace(QUIET))?;
    record.shard_map.shards.first().map(|placement| placement.shard)
}

/// Reads the document of the collection. Returns whether it succeeded.
async fn read(world: &Arc<World>, node: NodeId) -> bool {
    let read = ReadSpec::matching(encode(&doc! { "_id": "first" }));
    let command = FindCommand::new(namespace(QUIET), read);
    let find = |router: Arc<Router>| -> BoxFuture<'static, _> {
        Box::pin(async move {
            let reply = router.find(&OperationContext::default(), command).await?;
            let missing = || base::Error::new(Code::NAMESPACE_NOT_FOUND, "the document is gone");
            reply.batch.first().map(drop).ok_or_else(missing)
        })
    };
    let answer = call_router(world, node, TIMEOUT_MS, find).await;
    world.trace(&format!("the quiet collection through {node}: {answer:?}"));
    answer.is_ok()
}
