//! Connections between the routers of different nodes, with the delays and failures of the simulated network.
//!
//! Routers use them. Invariants: a request runs as a task of the other node's process. A request without an answer
//! fails, although it may have been executed. Dropping a request cancels it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, Error, Interrupt, InterruptReason, NodeId, ShardId, Timestamp};
use futures::future::BoxFuture;
use replica::Vouch;
use router::peer::{Operation, Outage, PeerFailure, PeerReply, PeerRequest, Peers};
use tokio::sync::oneshot;

use crate::world::gates::Effect;
use crate::world::process::Process;
use crate::world::{World, sleep_ms};

/// Longest time until a broken connection is detected, in milliseconds.
const DETECTION_MS_MAX: u64 = 800;

/// The connections of one node to the others.
pub(crate) struct PeerConnections {
    pub(crate) world: Arc<World>,
    pub(crate) from: NodeId,
}

impl Peers for PeerConnections {
    fn call(
        &self,
        to: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<PeerReply, PeerFailure>> {
        Box::pin(async move {
            let timeout = timeout.saturating_add(2 * self.round_trip(to));
            let answer = tokio::time::timeout(timeout, self.ask_through_gates(to, request)).await;
            answer.unwrap_or_else(|_| Err(PeerFailure::Unreachable(format!("{to} did not answer in time"))))
        })
    }

    fn round_trip(&self, to: NodeId) -> Duration {
        self.world.network.round_trip(self.from, to)
    }

    fn longest_round_trip(&self) -> Duration {
        self.world.network.longest_round_trip(self.from)
    }

    fn outage(&self, to: NodeId) -> Option<Outage> {
        let duration = self.world.outage(self.from, to)?;
        Some(Outage { reason: format!("there is no connection to {to}"), is_refused: false, duration })
    }

    /// Connections are not simulated, so none is new.
    fn connection_age(&self, to: NodeId) -> Option<Duration> {
        self.world.is_connected(self.from, to)?.then_some(Duration::MAX)
    }

    fn relay(&self, to: NodeId) -> Option<NodeId> {
        self.world.network.relay(self.from, to)
    }
}

fn check_vouch(world: &World, (leader, shard): (NodeId, ShardId), vouch: Vouch, router: NodeId) {
    let Some(replica) = world.node(leader).process().and_then(|process| process.host.shard(shard)) else {
        return;
    };
    let checked = world
        .ledger
        .lock()
        .quorums
        .as_mut()
        .map(|quorums| quorums.check_vouch((shard, replica.replica()), vouch.entry, router));
    if let Some(Err(what)) = checked {
        world.violation(what);
    }
}

/// Whether a router may send the request more than once.
fn may_repeat(request: &PeerRequest) -> bool {
    let continues = |operation: &Operation| matches!(operation, Operation::Continue { .. });
    match request {
        PeerRequest::Operation(remote) => !continues(&remote.operation),
        PeerRequest::Operations(many) => !many.iter().any(|remote| continues(&remote.operation)),
        _ => true,
    }
}

impl PeerConnections {
    async fn ask_through_gates(&self, to: NodeId, request: PeerRequest) -> Result<PeerReply, PeerFailure> {
        let acts = |effect| self.world.gates.act(effect, to, &request);
        while acts(Effect::Hold) {
            sleep_ms(1).await;
        }
        if acts(Effect::Refuse) {
            let error = Error::new(Code::NOT_WRITABLE_PRIMARY, "the shard has no primary");
            return Err(PeerFailure::Refused { error, primary: None });
        }
        if !acts(Effect::LoseRequest) {
            let answer = self.ask(to, request.clone()).await;
            while answer.is_ok() && acts(Effect::HoldAnswer) {
                sleep_ms(1).await;
            }
            if answer.is_err() || !acts(Effect::LoseAnswer) {
                return answer;
            }
        }
        // Long enough for the scenario to react.
        sleep_ms(10).await;
        Err(PeerFailure::Lost(format!("the connection to {to} broke")))
    }

    async fn ask(&self, to: NodeId, request: PeerRequest) -> Result<PeerReply, PeerFailure> {
        let Some(asking) = self.world.node(self.from).process() else {
            return Err(PeerFailure::Unreachable("the node has ended".to_owned()));
        };
        let own = asking.host.clock().clone();
        drop(asking);
        let clock = self.world.tell_clock(self.from, &own);
        self.world.network.sent().calls.fetch_add(1, Ordering::Relaxed);
        if matches!(request, PeerRequest::Loads) {
            self.world.network.sent().polls.fetch_add(1, Ordering::Relaxed);
        }
        if !self.world.transmit(self.from, to).await {
            self.wait_for_detection().await;
            return Err(PeerFailure::Unreachable(format!("the connection to {to} broke")));
        }
        let Some(process) = self.world.node(to).process() else {
            return Err(PeerFailure::Unreachable(format!("{to} does not accept connections")));
        };
        if !self.world.shake_hands(self.from, to) {
            return Err(PeerFailure::Unreachable(format!("{to} refuses this node")));
        }
        let duplicated = may_repeat(&request) && self.world.network.duplicates(&self.world);
        if duplicated {
            // Simulate a retry while the first attempt is still running. The answer to the first attempt is lost.
            drop(self.deliver(&process, clock, request.clone(), Interrupt::default()));
        }
        let wanted = CancelOnDrop(Interrupt::new());
        let answering = self.deliver(&process, clock, request, wanted.0.clone());
        drop(process);
        let answer = tokio::select! {
            biased;
            answer = answering => answer.ok(),
            () = self.is_broken(to) => None,
        };
        match answer {
            // The other copy of the request may have been executed.
            Some((Err(_), _)) if duplicated => {}
            Some((answer, clock)) if self.world.transmit(to, self.from).await => {
                return match own.hear(clock).await {
                    Ok(()) => answer,
                    Err(ahead) => Err(PeerFailure::Unreachable(ahead.to_string())),
                };
            }
            _ => {}
        }
        self.wait_for_detection().await;
        Err(PeerFailure::Lost(format!("the connection to {to} broke")))
    }

    fn deliver(
        &self,
        process: &Process,
        clock: Timestamp,
        request: PeerRequest,
        interrupt: Interrupt,
    ) -> oneshot::Receiver<(Result<PeerReply, PeerFailure>, Timestamp)> {
        let (tell, told) = oneshot::channel();
        let (from, router, own) = (self.from, process.router(), process.host.clock().clone());
        let (world, to) = (self.world.clone(), process.node());
        process.spawn(Box::pin(async move {
            let shards = match &request {
                PeerRequest::Operation(remote) => vec![remote.shard],
                PeerRequest::Operations(many) => many.iter().map(|remote| remote.shard).collect(),
                _ => Vec::new(),
            };
            let answer = match (own.hear(clock).await, router) {
                (Ok(()), Some(router)) => router.serve_peer(from, request, interrupt).await,
                (Ok(()), None) => Err(PeerFailure::Unreachable("the node is starting".to_owned())),
                (Err(ahead), _) => Err(PeerFailure::Unreachable(ahead.to_string())),
            };
            let vouches = match &answer {
                Ok(PeerReply::Operation(executed)) => vec![executed.vouch],
                Ok(PeerReply::Operations(many)) => {
                    many.iter().map(|executed| executed.as_ref().ok()?.vouch).collect()
                }
                _ => Vec::new(),
            };
            for (shard, vouch) in shards.into_iter().zip(vouches) {
                vouch.inspect(|vouch| check_vouch(&world, (to, shard), *vouch, from));
            }
            // The caller may have stopped waiting.
            let _ = tell.send((answer, world.tell_clock(to, &own)));
        }));
        told
    }

    /// Waits until the connection to the other node counts as broken.
    async fn is_broken(&self, to: NodeId) {
        let network = &self.world.network;
        loop {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let is_silent = self.world.node(to).process().is_none_or(|process| process.is_silent());
            if is_silent || network.is_blocked(self.from, to) || network.is_blocked(to, self.from) {
                return;
            }
        }
    }

    /// Waits as long as it takes to detect a broken connection.
    async fn wait_for_detection(&self) {
        self.world.pause(DETECTION_MS_MAX).await;
    }
}

/// Cancels a request when it is dropped.
struct CancelOnDrop(Interrupt);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.raise(InterruptReason::ClientLeft);
    }
}
