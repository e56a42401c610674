//! Simulates the connection of a client to a node. There are delays, and an answer may never arrive.
//!
//! The request runs as a task of the node's process, so it is paused and stopped with the process.

use std::sync::Arc;
use std::time::Duration;

use base::{Namespace, NodeId};
use futures::future::BoxFuture;
use router::command::Scope;
use router::{Changed, Host, OperationContext, Router, WriteBackend};
use tokio::sync::oneshot;

use crate::world::World;
use crate::world::process::Process;

/// Why a request has no result.
#[derive(Debug)]
pub(crate) enum CallFailure {
    /// The node does not accept connections.
    Unreachable,
    /// The process ended or the request timed out, so its outcome is unknown.
    Lost,
    /// The node's error.
    Refused(base::Error),
}

/// Sends a request to a node. `timeout_ms` is the timeout, after which the node may still continue.
pub(crate) async fn call<R: Send + 'static>(
    world: &Arc<World>,
    node: NodeId,
    timeout_ms: Option<u64>,
    work: impl FnOnce(Host) -> BoxFuture<'static, base::Result<R>>,
) -> Result<R, CallFailure> {
    ask(world, node, timeout_ms, |process| Some(work(process.host.clone()))).await
}

/// Sends a request to the router of a node.
pub(crate) async fn call_router<R: Send + 'static>(
    world: &Arc<World>,
    node: NodeId,
    timeout_ms: u64,
    work: impl FnOnce(Arc<Router>) -> BoxFuture<'static, base::Result<R>>,
) -> Result<R, CallFailure> {
    ask(world, node, Some(timeout_ms), |process| process.router().map(work)).await
}

/// Waits for the second copies of pairs, as the server's front does after a majority write to these collections through `node`.
/// Then counts the disks.
pub(crate) async fn acknowledge(
    world: &Arc<World>,
    node: NodeId,
    names: &[Namespace],
    timeout: Duration,
) -> Result<(), CallFailure> {
    let catalog = world.node(node).process().and_then(|process| process.host.catalog());
    let known = catalog.ok_or(CallFailure::Unreachable)?.applied_index();
    let owed = world.ledger.lock().quorums.as_ref().map(|quorums| quorums.owed_by_pairs(names, known));
    let changed =
        Changed { scopes: names.iter().cloned().map(Scope::Collection).collect(), is_definition: false };
    let wait = |router: Arc<Router>| -> BoxFuture<'static, _> {
        Box::pin(async move {
            router.await_second_disk(&OperationContext::default(), &changed, Some(timeout)).await
        })
    };
    call_router(world, node, 2 * timeout.as_millis() as u64, wait).await?;
    let checked =
        world.ledger.lock().quorums.as_mut().zip(owed).map(|(quorums, owed)| quorums.check_pairs(&owed));
    checked.unwrap_or(Ok(())).unwrap_or_else(|what| world.violation(what));
    Ok(())
}

async fn ask<R: Send + 'static>(
    world: &Arc<World>,
    node: NodeId,
    timeout_ms: Option<u64>,
    work: impl FnOnce(&Process) -> Option<BoxFuture<'static, base::Result<R>>>,
) -> Result<R, CallFailure> {
    world.pause(1).await;
    let Some(process) = world.node(node).process() else { return Err(CallFailure::Unreachable) };
    let (tell, told) = oneshot::channel();
    let Some(working) = work(&process) else { return Err(CallFailure::Unreachable) };
    process.spawn(Box::pin(async move {
        // The client may have stopped waiting.
        let _ = tell.send(working.await);
    }));
    drop(process);
    let answer = match timeout_ms {
        Some(ms) => {
            tokio::time::timeout(Duration::from_millis(ms), told).await.map_err(|_| CallFailure::Lost)?
        }
        None => told.await,
    };
    world.pause(1).await;
    answer.map_err(|_| CallFailure::Lost)?.map_err(CallFailure::Refused)
}
