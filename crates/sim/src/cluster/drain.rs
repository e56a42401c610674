//! Drains nodes of a cluster, and either cancels the drain or removes the node afterwards. Also removes dead nodes.
//!
//! Faults call it. Invariant: a live node is only shut down after the cluster has reported that it has no replicas.

use std::sync::Arc;
use std::time::Duration;

use base::{Clock, Code, NodeId, ReplicaId, Result};
use futures::future::BoxFuture;
use router::{NodeProgress, OperationContext, Router};

use super::check::catalog;
use crate::rpc::{CallFailure, call_router};
use crate::world::World;

/// Timeout of a request, in milliseconds: longer than a router retries.
const TIMEOUT_MS: u64 = 40_000;
/// How long a router may wait for a node to leave its groups, in milliseconds.
const LEAVING_MS_MAX: u64 = 20_000;

/// Drains a node, and either cancels the drain or removes the node.
pub(super) async fn drain(world: &Arc<World>) {
    let Ok(_administering) = world.administration.try_lock() else { return };
    let members = world.members();
    if members.len() < 2 {
        return;
    }
    let node = world.pick(&members);
    let begun = ask(world, members[0], move |router| Box::pin(async move { router.drain_node(node).await }));
    match begun.await {
        // There would be too few other nodes.
        Err(CallFailure::Refused(error)) if error.code == Code::ILLEGAL_OPERATION => return,
        Ok(()) => world.schedule(&format!("{node} is drained")),
        Err(failure) => {
            note(world, &format!("draining {node}"), &failure);
            world.schedule(&format!("{node} may be drained"));
            return cancel(world, node).await;
        }
    }
    if world.chance(40) {
        world.pause(5_000).await;
        return cancel(world, node).await;
    }
    let newest = until_empty(world, node).await;
    // The removal must succeed, unless a new shard has needed the node since, because another one counts as dead.
    let has_new_replica = || {
        catalog(world).is_none_or(|now| now.members_on(node).any(|(_, placed)| Some(placed.replica) > newest))
    };
    remove(world, node, has_new_replica).await;
    let place = world.node(node);
    let _busy = place.busy.lock().await;
    place.kill();
    place.wipe();
    world.remove_member(node);
}

async fn cancel(world: &Arc<World>, node: NodeId) {
    world.schedule(&format!("the drain of {node} is cancelled"));
    loop {
        let work = move |router: Arc<Router>| -> BoxFuture<'static, Result<()>> {
            Box::pin(async move { router.cancel_drain(node).await })
        };
        match ask(world, world.pick(&world.members()), work).await {
            Ok(()) => return,
            Err(failure) => note(world, &format!("cancelling the drain of {node}"), &failure),
        }
        world.pause(200).await;
    }
}

/// Returns the newest replica of the cluster at about the time at which the node was empty.
async fn until_empty(world: &Arc<World>, node: NodeId) -> Option<ReplicaId> {
    loop {
        world.pause(500).await;
        let newest = catalog(world).and_then(|catalog| {
            catalog.nodes().flat_map(|any| catalog.members_on(any.id)).map(|(_, placed)| placed.replica).max()
        });
        let work = move |router: Arc<Router>| -> BoxFuture<'static, Result<NodeProgress>> {
            Box::pin(async move { router.node_progress(node).await })
        };
        match ask(world, world.pick(&world.members()), work).await {
            Ok(progress) if progress.replicas == 0 => return newest,
            Ok(_) => {}
            Err(failure) => note(world, &format!("reading the progress of {node}"), &failure),
        }
    }
}

/// Removes a lost node from the cluster, once it counts as dead and all of its shards have other primaries.
pub(super) async fn remove_dead(world: &Arc<World>, node: NodeId) {
    remove(world, node, || true).await;
}

/// Repeats the request until it succeeds. It may be refused while `may_have_replicas` holds. A node whose drain has ended while it was
/// dead may also return, and must then delete its replicas first.
async fn remove(world: &Arc<World>, node: NodeId, may_have_replicas: impl Fn() -> bool) {
    world.schedule(&format!("{node} is removed"));
    loop {
        let others: Vec<NodeId> = world.members().into_iter().filter(|other| *other != node).collect();
        let asked = world.pick(&others);
        let deadline = world.node(asked).clock.monotonic() + Duration::from_millis(LEAVING_MS_MAX);
        let cx = OperationContext { deadline: Some(deadline), ..OperationContext::default() };
        let work = move |router: Arc<Router>| -> BoxFuture<'static, Result<()>> {
            Box::pin(async move { router.remove_node(&cx, node).await })
        };
        match ask(world, asked, work).await {
            Ok(()) => return,
            Err(CallFailure::Refused(error))
                if error.code == Code::ILLEGAL_OPERATION && may_have_replicas()
                    || error.message.contains("is still deleting replicas") =>
            {
                world.trace(&format!("removing {node} must wait: {error}"));
            }
            Err(failure) => note(world, &format!("removing {node}"), &failure),
        }
        world.pause(500).await;
    }
}

async fn ask<R: Send + 'static>(
    world: &Arc<World>,
    node: NodeId,
    work: impl FnOnce(Arc<Router>) -> BoxFuture<'static, Result<R>>,
) -> std::result::Result<R, CallFailure> {
    call_router(world, node, TIMEOUT_MS, work).await
}

/// Records a failure. An unexpected error is a violation.
fn note(world: &World, what: &str, failure: &CallFailure) {
    world.trace(&format!("{what}: {failure:?}"));
    let expected = [
        Code::CONFLICTING_OPERATION_IN_PROGRESS,
        Code::HOST_UNREACHABLE,
        Code::INTERRUPTED_AT_SHUTDOWN,
        Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
        Code::MAX_TIME_MS_EXPIRED,
        Code::NOT_WRITABLE_PRIMARY,
        Code::SHUTDOWN_IN_PROGRESS,
        Code::SOCKET_EXCEPTION,
        Code::STALE_CONFIG,
    ];
    if let CallFailure::Refused(error) = failure
        && !expected.contains(&error.code)
    {
        world.violation(format!("{what} was answered {error}"));
    }
}
