//! Sends snapshots to other nodes, and receives them.
//!
//! [`crate::Network`] sends the snapshots that leaders offer, and `server` receives them. Each stream has a
//! connection of its own, so that it delays nothing else. The node's scheduler sets its pace.
//! Always holds: a snapshot is installed only if its end has arrived, after as many chunks as were sent. A
//! broken stream is continued by another (`replica::snapshot`), or the leader offers another snapshot.
//!
//! A receiver without a free slot refuses a stream. The sender then probes with streams that have only a start, and so take nothing
//! from the pace. Meanwhile it holds only a slot of that peer, and snapshots to other nodes go on.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::{HybridClock, NodeId};
use bytes::Bytes;
use replica::SnapshotReceiver;
use replica::snapshot::{CHUNK_BYTES, Chunk, NotInstalled, SnapshotOffer, Step, Undelivered};
use storage::Fault;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming};

use crate::clock::{hear, tell};
use crate::connection::{self, Destination};
use crate::context::Context;
use crate::grpc::PeerClient;
use crate::messages::raft_message::RaftMessage;
use crate::messages::snapshot::{SnapshotAnswer, SnapshotPart};
use crate::security::StreamCheck;
use crate::service::Service;
use crate::snapshot_slots::{Class, POLL_INTERVAL, SnapshotSlots};

/// Number of chunks that are read from the store before they can be sent.
const CHUNKS_AHEAD: usize = 1;
/// How long the other node may take for one part. The largest document takes over two minutes at 1 Mbit/s.
const PART_WAIT: Duration = Duration::from_secs(180);
/// How long the other node may take to install a complete snapshot.
const INSTALL_WAIT: Duration = Duration::from_secs(120);
/// Only this text distinguishes a busy receiver of any release from one with a full disk.
const BUSY: &str = "this node is already receiving other snapshots";

type Answer = Result<SnapshotAnswer, Status>;

/// One attempt to send a snapshot to another node.
pub(crate) struct Sender {
    pub(crate) peer: NodeId,
    /// The way to it now. After a broken link, it may have another address or relay.
    pub(crate) destination: Box<dyn Fn() -> Option<Destination> + Send + Sync>,
    /// A snapshot holds one from its first stream to its end.
    pub(crate) peer_slots: Arc<SnapshotSlots>,
    /// Each stream of chunks holds one. They are closed when the network stops.
    pub(crate) slots: Arc<SnapshotSlots>,
    pub(crate) context: Arc<Context>,
    pub(crate) local: Arc<dyn Service>,
}

impl Sender {
    /// Sends a snapshot, and passes the reply of the other node to the replica that offered it.
    pub(crate) async fn send(&self, offer: SnapshotOffer) {
        let (shard, peer) = (offer.header.shard, self.peer);
        let slot = OnceLock::new();
        let delivered = offer
            .deliver(|step| async {
                if slot.get().is_none() {
                    let acquired = self.peer_slots.acquire(&offer).await;
                    slot.get_or_init(|| acquired);
                }
                self.take(&offer, step).await
            })
            .await;
        let has_begun = slot.into_inner().is_some();
        match delivered {
            Ok(message) => {
                self.context.snapshots.sent.fetch_add(1, Ordering::Relaxed);
                tracing::info!(%shard, %peer, "a snapshot has arrived");
                self.local.receive(peer, shard, vec![message]);
            }
            Err(_) if offer.is_cancelled() => {
                tracing::info!(%shard, %peer, "a snapshot is no longer needed");
                let withdrawal = vec![self.start(&offer, true), SnapshotPart::End { chunks: 1 }];
                drop(offer);
                if has_begun {
                    // If this fails, the receiver removes its part when no further stream comes.
                    drop(self.call(withdrawal).await);
                }
            }
            Err(reason) => {
                self.context.snapshots.failed.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(%shard, %peer, reason, "a snapshot could not be sent");
            }
        }
    }

    async fn take(&self, offer: &SnapshotOffer, step: Step) -> Result<raft::eraftpb::Message, Undelivered> {
        let is_first = step == Step::Send(Bytes::new());
        let answer = match step {
            Step::Ask => self.call(vec![self.start(offer, true), SnapshotPart::Ask]).await?,
            Step::Send(after) => loop {
                match self.stream(offer, after.clone()).await? {
                    Err(status) if status.message() == BUSY => self.wait_for_receiver(offer).await?,
                    answer => break answer,
                }
            },
        };
        match answer {
            Ok(SnapshotAnswer::Progress(message)) => {
                message.try_into().map_err(|error: base::Error| failed(&error.message))
            }
            Ok(SnapshotAnswer::Position(key)) => Err(Undelivered::Position(key)),
            Ok(SnapshotAnswer::Damaged) => Err(failed("it was damaged in transit")),
            // The other node is full, and has kept nothing.
            Err(status) if is_first && status.code() == Code::ResourceExhausted => {
                Err(failed(status.message()))
            }
            Err(status) => Err(Undelivered::Interrupted(connection::reason_of(status))),
        }
    }

    async fn wait_for_receiver(&self, offer: &SnapshotOffer) -> Result<(), Undelivered> {
        loop {
            sleep(POLL_INTERVAL).await;
            if offer.is_outdated() {
                return Err(failed("it has become outdated while the other node was busy"));
            }
            if !self.call(vec![self.start(offer, false)]).await?.is_err_and(|status| status.message() == BUSY)
            {
                return Ok(());
            }
        }
    }

    fn start(&self, offer: &SnapshotOffer, is_question: bool) -> SnapshotPart {
        SnapshotPart::Start {
            hello: Box::new(self.context.identity.hello(self.peer)),
            clock: tell(&self.context.clock),
            header: offer.header.clone(),
            priority: Some(offer.task().priority()),
            is_question: Some(is_question),
        }
    }

    async fn connect(&self) -> Result<PeerClient, Undelivered> {
        let destination =
            (self.destination)().ok_or_else(|| failed("the other node has no address any more"))?;
        let channel =
            connection::connect(destination, self.context.options.dead_after.max(connection::BULK_PATIENCE));
        channel.await.map(PeerClient::new).map_err(Undelivered::Interrupted)
    }

    /// A stream without chunks. It takes no slot here, so calls to a node that is gone do not delay the snapshots that replace its copies.
    async fn call(&self, parts: Vec<SnapshotPart>) -> Result<Answer, Undelivered> {
        let mut client = self.connect().await?;
        let answer = timeout(INSTALL_WAIT, client.install_snapshot(futures::stream::iter(parts))).await;
        answer.map_err(|_| failed("the other node has not answered in time"))
    }

    /// A stream with the chunks after a key.
    async fn stream(&self, offer: &SnapshotOffer, after: Bytes) -> Result<Answer, Undelivered> {
        let _slot = self.slots.acquire(offer).await.ok_or_else(|| failed("this node is stopping"))?;
        if offer.is_outdated() {
            return Err(failed("it has become outdated while it waited for its turn"));
        }
        let mut client = self.connect().await?;
        let (parts, mut outgoing) = mpsc::channel(1);
        let outgoing = futures::stream::poll_fn(move |context| outgoing.poll_recv(context));
        // Both end, or the first failure ends the other one.
        let feed = self.feed(offer, after, parts);
        let mut call = std::pin::pin!(client.install_snapshot(outgoing));
        tokio::select! {
            biased;
            answer = &mut call => Ok(answer),
            fed = feed => {
                fed?;
                timeout(INSTALL_WAIT, call).await.map_err(|_| failed("it was not installed in time"))
            }
        }
    }

    /// Sends the parts, as fast as the pace allows and the other node accepts them. If the stream ends early, its reply has the reason.
    async fn feed(
        &self,
        offer: &SnapshotOffer,
        after: Bytes,
        parts: mpsc::Sender<SnapshotPart>,
    ) -> Result<(), Undelivered> {
        send_part(&parts, self.start(offer, false)).await?;
        let mut chunks = read_ahead(offer, after);
        let mut sent = 0;
        while !parts.is_closed() {
            let read = chunks
                .recv()
                .await
                .ok_or_else(|| Undelivered::Failed("its reader has stopped".to_owned()))?;
            let Some(chunk) = read else { break };
            let chunk = chunk.map_err(|fault| {
                let reason = fault.to_string();
                if !offer.contain(&fault) {
                    self.local.fault(fault);
                }
                Undelivered::Failed(reason)
            })?;
            let bytes = chunk.size_bytes() as u64;
            offer.task().pace_transfer(bytes).await;
            send_part(&parts, SnapshotPart::Chunk(chunk)).await?;
            self.context.snapshots.bytes.fetch_add(bytes, Ordering::Relaxed);
            sent += 1;
        }
        send_part(&parts, SnapshotPart::End { chunks: sent }).await
    }
}

fn failed(reason: &str) -> Undelivered {
    Undelivered::Failed(reason.to_owned())
}

/// Does nothing if the stream has ended.
async fn send_part(parts: &mpsc::Sender<SnapshotPart>, part: SnapshotPart) -> Result<(), Undelivered> {
    let sent = timeout(PART_WAIT, parts.send(part)).await;
    sent.map(drop).map_err(|_| Undelivered::Interrupted("the other node accepts no more data".to_owned()))
}

/// Reads the chunks of a snapshot ahead, on a thread that may block. Ends when they are no longer needed.
/// `None` follows the last chunk, so that a reader that has panicked does not seem complete.
fn read_ahead(offer: &SnapshotOffer, after: Bytes) -> mpsc::Receiver<Option<storage::Result<Chunk>>> {
    let (chunks, taken) = mpsc::channel(CHUNKS_AHEAD);
    let read = offer.chunks(after, CHUNK_BYTES);
    tokio::task::spawn_blocking(move || {
        for chunk in read.map(Some).chain([None]) {
            let last = matches!(chunk, Some(Err(_)));
            if chunks.blocking_send(chunk).is_err() || last {
                break;
            }
        }
    });
    taken
}

/// Receives a snapshot for this node and installs it.
pub(crate) async fn receive(
    start: SnapshotPart,
    mut parts: Streaming<SnapshotPart>,
    slots: &SnapshotSlots,
    check: StreamCheck<'_>,
    clock: &HybridClock,
    service: &dyn Service,
) -> Result<SnapshotAnswer, Status> {
    let SnapshotPart::Start { hello, clock: told, header, priority, is_question } = start else {
        return Err(Status::invalid_argument("a snapshot must begin with its start"));
    };
    let (from, _) = check.hello(Some(*hello))?;
    let class = if is_question == Some(true) { Class::Question } else { Class::of(&header, priority) };
    let _slot = slots.try_acquire(class).ok_or_else(|| Status::resource_exhausted(BUSY))?;
    hear(clock, check.identity.node, from, told, catalog::Catalog::unnamed).await?;
    let installed = match service.begin_snapshot(from, header).await {
        Ok(receiver) => match fill(&mut parts, receiver).await? {
            Ok(receiver) => service.install_snapshot(receiver).await,
            Err(not_installed) => Err(not_installed),
        },
        Err(not_installed) => Err(not_installed),
    };
    answer(installed)
}

/// Passes all chunks to the receiver. The outer error is one of the stream.
async fn fill(
    parts: &mut Streaming<SnapshotPart>,
    mut receiver: SnapshotReceiver,
) -> Result<Result<SnapshotReceiver, NotInstalled>, Status> {
    let mut taken = 0;
    loop {
        match next(parts).await? {
            Some(SnapshotPart::Chunk(chunk)) => {
                if let Err(not_installed) = receiver.add(chunk).await {
                    return Ok(Err(not_installed));
                }
                taken += 1;
            }
            Some(SnapshotPart::Ask) => return Ok(Err(receiver.incomplete().await)),
            Some(SnapshotPart::End { chunks }) if chunks == taken => return Ok(Ok(receiver)),
            Some(SnapshotPart::End { .. }) => return Ok(Err(receiver.abandon().await)),
            Some(SnapshotPart::Start { .. }) | None => {
                return Ok(Err(NotInstalled::Damaged));
            }
        }
    }
}

/// The next part. `None` at the end of the stream.
async fn next(parts: &mut Streaming<SnapshotPart>) -> Result<Option<SnapshotPart>, Status> {
    let part = timeout(PART_WAIT, parts.message()).await;
    part.map_err(|_| Status::deadline_exceeded("the next part of the snapshot is late"))?
}

fn answer(installed: Result<raft::eraftpb::Message, NotInstalled>) -> Result<SnapshotAnswer, Status> {
    let message = match installed {
        Ok(message) => message,
        Err(NotInstalled::NotNeeded(message)) => *message,
        Err(NotInstalled::Damaged) => return Ok(SnapshotAnswer::Damaged),
        Err(NotInstalled::Incomplete(key)) => return Ok(SnapshotAnswer::Position(key)),
        Err(NotInstalled::NoSpace) => {
            return Err(Status::resource_exhausted("its disk has no room for the snapshot"));
        }
        // The host stops this node. The other node does not need to know the reason.
        Err(NotInstalled::Fault(Fault { .. })) => return Err(Status::unavailable("the node is stopping")),
    };
    let message = RaftMessage::try_from(message).map_err(|error| Status::internal(error.message))?;
    Ok(SnapshotAnswer::Progress(message))
}
