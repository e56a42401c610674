//! Sends snapshots to other nodes, and receives them.
//!
//! [`crate::Network`] sends the snapshots that leaders offer, and `server` receives them. Each stream has a
//! connection of its own, so that it delays nothing else. The node's scheduler sets its pace.
//! Always holds: a snapshot is installed only if its end has arrived, after as many chunks as were sent. A
//! broken stream is continued by another (`replica::snapshot`), or the leader offers another snapshot.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{HybridClock, NodeId};
use bytes::Bytes;
use replica::SnapshotReceiver;
use replica::pace::Priority;
use replica::snapshot::{CHUNK_BYTES, Chunk, NotInstalled, SnapshotOffer, Step, Undelivered};
use storage::Fault;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

use crate::clock::{hear, tell};
use crate::connection::{self, Destination};
use crate::context::Context;
use crate::grpc::PeerClient;
use crate::messages::raft_message::RaftMessage;
use crate::messages::snapshot::{SnapshotAnswer, SnapshotPart};
use crate::security::StreamCheck;
use crate::service::Service;
use crate::snapshot_slots::SnapshotSlots;

/// Number of chunks that are read from the store before they can be sent.
const CHUNKS_AHEAD: usize = 1;
/// How long the other node may take for one part. The largest document takes over two minutes at 1 Mbit/s.
const PART_WAIT: Duration = Duration::from_secs(180);
/// How long the other node may take to install a complete snapshot.
const INSTALL_WAIT: Duration = Duration::from_secs(120);

/// One attempt to send a snapshot to another node.
pub(crate) struct Sender {
    pub(crate) peer: NodeId,
    /// The way to it now. After a broken link, it may have another address or relay.
    pub(crate) destination: Box<dyn Fn() -> Option<Destination> + Send + Sync>,
    /// They are closed when the network stops.
    pub(crate) slots: Arc<SnapshotSlots>,
    pub(crate) context: Arc<Context>,
    pub(crate) local: Arc<dyn Service>,
}

impl Sender {
    /// Sends a snapshot, and passes the reply of the other node to the replica that offered it.
    pub(crate) async fn send(&self, offer: SnapshotOffer) {
        let (shard, peer) = (offer.header.shard, self.peer);
        match offer.deliver(|step| self.stream(&offer, step)).await {
            Ok(message) => {
                self.context.snapshots.sent.fetch_add(1, Ordering::Relaxed);
                tracing::info!(%shard, %peer, "a snapshot has arrived");
                self.local.receive(peer, shard, vec![message]);
            }
            Err(reason) => {
                self.context.snapshots.failed.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(%shard, %peer, reason, "a snapshot could not be sent");
            }
        }
    }

    async fn stream(&self, offer: &SnapshotOffer, step: Step) -> Result<raft::eraftpb::Message, Undelivered> {
        let failed = |reason: &str| Undelivered::Failed(reason.to_owned());
        // Questions to a node that is gone must not delay the snapshots that replace its copies.
        let _permit = match step {
            Step::Send(_) => Some(
                self.slots
                    .of(offer.task().priority())
                    .acquire()
                    .await
                    .map_err(|_| failed("this node is stopping"))?,
            ),
            Step::Ask => None,
        };
        let destination =
            (self.destination)().ok_or_else(|| failed("the other node has no address any more"))?;
        let channel =
            connection::connect(destination, self.context.options.dead_after.max(connection::BULK_PATIENCE));
        let mut client = PeerClient::new(channel.await.map_err(Undelivered::Interrupted)?);
        let (parts, mut outgoing) = mpsc::channel(1);
        let outgoing = futures::stream::poll_fn(move |context| outgoing.poll_recv(context));
        let is_first = step == Step::Send(Bytes::new());
        // Both end, or the first failure ends the other one.
        let feed = self.feed(offer, step, parts);
        let mut call = std::pin::pin!(client.install_snapshot(outgoing));
        let answer = tokio::select! {
            biased;
            answer = &mut call => answer,
            fed = feed => {
                fed?;
                timeout(INSTALL_WAIT, call).await.map_err(|_| failed("it was not installed in time"))?
            }
        };
        match answer {
            Ok(SnapshotAnswer::Progress(message)) => {
                message.try_into().map_err(|error: base::Error| failed(&error.message))
            }
            Ok(SnapshotAnswer::Position(key)) => Err(Undelivered::Position(key)),
            Ok(SnapshotAnswer::Damaged) => Err(failed("it was damaged in transit")),
            // The other node is busy or full, and has kept nothing.
            Err(status) if is_first && status.code() == Code::ResourceExhausted => {
                Err(failed(status.message()))
            }
            Err(status) => Err(Undelivered::Interrupted(connection::reason_of(status))),
        }
    }

    /// Sends the parts, as fast as the pace allows and the other node accepts them. If the stream ends early, its reply has the reason.
    async fn feed(
        &self,
        offer: &SnapshotOffer,
        step: Step,
        parts: mpsc::Sender<SnapshotPart>,
    ) -> Result<(), Undelivered> {
        let (hello, clock) = (self.context.identity.hello(self.peer), tell(&self.context.clock));
        send_part(
            &parts,
            SnapshotPart::Start {
                hello: Box::new(hello),
                clock,
                header: offer.header.clone(),
                priority: Some(offer.task().priority()),
            },
        )
        .await?;
        let Step::Send(after) = step else { return send_part(&parts, SnapshotPart::Ask).await };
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
            offer.task().pace(bytes).await;
            send_part(&parts, SnapshotPart::Chunk(chunk)).await?;
            self.context.snapshots.bytes.fetch_add(bytes, Ordering::Relaxed);
            sent += 1;
        }
        send_part(&parts, SnapshotPart::End { chunks: sent }).await
    }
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
    let SnapshotPart::Start { hello, clock: told, header, priority } = start else {
        return Err(Status::invalid_argument("a snapshot must begin with its start"));
    };
    let (from, _) = check.hello(Some(*hello))?;
    let busy = |_| Status::resource_exhausted("this node is already receiving other snapshots");
    let _permit = slots.of(priority.unwrap_or(Priority::Growth)).try_acquire().map_err(busy)?;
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
            Some(SnapshotPart::End { .. } | SnapshotPart::Start { .. }) | None => {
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
