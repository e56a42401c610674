//! Simulates the connection of a client to a node. There are delays, and an answer may never arrive.
//!
//! The request runs as a task of the node's process, so it is paused and stopped with the process.

use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use futures::future::BoxFuture;
use router::Host;
use router::Router;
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
