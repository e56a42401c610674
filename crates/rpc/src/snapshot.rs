//! Sends snapshots to other nodes, and receives them.
//!
//! [`crate::Network`] sends the snapshots that leaders offer, and `server` receives them. Each attempt has a
//! connection of its own, so that it delays nothing else. The node's scheduler sets its pace.
//! Always holds: a snapshot is installed only if its end has arrived, after as many chunks as were sent. A
//! failed attempt is dropped, and the leader offers another snapshot.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{HybridClock, NodeId};
use replica::SnapshotReceiver;
use replica::snapshot::{Chunk, NotInstalled, SnapshotOffer};
use storage::Fault;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use crate::clock::{hear, tell};
use crate::connection;
use crate::context::Context;
use crate::grpc::PeerClient;
use crate::messages::raft_message::RaftMessage;
use crate::messages::snapshot::{SnapshotAnswer, SnapshotPart};
use crate::security::StreamCheck;
use crate::service::Service;

/// Number of chunks that are read from the store before they can be sent.
const CHUNKS_AHEAD: usize = 2;
/// How long the other node may take for one part. The largest document takes over two minutes at 1 Mbit/s.
const PART_WAIT: Duration = Duration::from_secs(180);
/// How long the other node may take to install a complete snapshot.
const INSTALL_WAIT: Duration = Duration::from_secs(120);

/// One attempt to send a snapshot to another node.
pub(crate) struct Sender {
    pub(crate) peer: NodeId,
    pub(crate) address: String,
    /// The node through which the link to it goes.
    pub(crate) relay: Option<NodeId>,
    pub(crate) context: Arc<Context>,
    pub(crate) local: Arc<dyn Service>,
}

impl Sender {
    /// Sends a snapshot, and passes the reply of the other node to the replica that offered it.
    pub(crate) async fn send(&self, offer: SnapshotOffer) {
        let (shard, peer) = (offer.header.shard, self.peer);
        match self.attempt(&offer).await {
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

    async fn attempt(&self, offer: &SnapshotOffer) -> Result<raft::eraftpb::Message, String> {
        let destination = self.context.destination_through(self.relay, self.peer, &self.address);
        let channel =
            connection::connect(destination, self.context.options.dead_after.max(connection::BULK_PATIENCE))
                .await?;
        let mut client = PeerClient::new(channel);
        let (parts, mut outgoing) = mpsc::channel(1);
        let outgoing = futures::stream::poll_fn(move |context| outgoing.poll_recv(context));
        // Both end, or the first failure ends the other one.
        let feed = self.feed(offer, parts);
        let call =
            async { client.install_snapshot(outgoing).await.map_err(|status| status.message().to_owned()) };
        let mut call = std::pin::pin!(call);
        let answer = tokio::select! {
            // The reply of the other node explains more than the end of its stream.
            biased;
            answer = &mut call => answer?,
            fed = feed => {
                fed?;
                timeout(INSTALL_WAIT, call).await.map_err(|_| "it was not installed in time".to_owned())??
            }
        };
        match answer {
            SnapshotAnswer::Progress(message) => {
                message.try_into().map_err(|error: base::Error| error.message)
            }
            SnapshotAnswer::Damaged => Err("it was damaged in transit".to_owned()),
        }
    }

    /// Sends the parts, as fast as the pace allows and the other node accepts them.
    async fn feed(&self, offer: &SnapshotOffer, parts: mpsc::Sender<SnapshotPart>) -> Result<(), String> {
        let (hello, clock) = (self.context.identity.hello(self.peer), tell(&self.context.clock));
        send_part(
            &parts,
            SnapshotPart::Start { hello: Box::new(hello), clock, header: offer.header.clone() },
        )
        .await?;
        let mut chunks = read_ahead(offer);
        let mut sent = 0;
        while let Some(chunk) = chunks.recv().await {
            let chunk = chunk.map_err(|fault| {
                let reason = fault.to_string();
                if !offer.contain(&fault) {
                    self.local.fault(fault);
                }
                reason
            })?;
            let bytes = bytes(&chunk);
            offer.task().pace(bytes as u64).await;
            send_part(&parts, SnapshotPart::Chunk(chunk)).await?;
            self.context.snapshots.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            sent += 1;
        }
        send_part(&parts, SnapshotPart::End { chunks: sent }).await
    }
}

async fn send_part(parts: &mpsc::Sender<SnapshotPart>, part: SnapshotPart) -> Result<(), String> {
    let sent = timeout(PART_WAIT, parts.send(part)).await;
    let sent = sent.map_err(|_| "the other node accepts no more data".to_owned())?;
    sent.map_err(|_| "the stream has ended".to_owned())
}

fn bytes(chunk: &Chunk) -> usize {
    chunk.pairs.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Reads the chunks of a snapshot ahead, on a thread that may block. Ends when they are no longer needed.
fn read_ahead(offer: &SnapshotOffer) -> mpsc::Receiver<storage::Result<Chunk>> {
    let (chunks, taken) = mpsc::channel(CHUNKS_AHEAD);
    let read = offer.chunks(None);
    tokio::task::spawn_blocking(move || {
        for chunk in read {
            let last = chunk.is_err();
            if chunks.blocking_send(chunk).is_err() || last {
                break;
            }
        }
    });
    taken
}

/// Receives a snapshot for this node and installs it.
pub(crate) async fn receive(
    mut parts: Streaming<SnapshotPart>,
    check: StreamCheck<'_>,
    clock: &HybridClock,
    service: &dyn Service,
) -> Result<SnapshotAnswer, Status> {
    let Some(SnapshotPart::Start { hello, clock: told, header }) = next(&mut parts).await? else {
        return Err(Status::invalid_argument("a snapshot must begin with its start"));
    };
    let (from, _) = check.hello(Some(*hello))?;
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
        Err(NotInstalled::NoSpace) => {
            return Err(Status::resource_exhausted("its disk has no room for the snapshot"));
        }
        // The host stops this node. The other node does not need to know the reason.
        Err(NotInstalled::Fault(Fault { .. })) => return Err(Status::unavailable("the node is stopping")),
    };
    let message = RaftMessage::try_from(message).map_err(|error| Status::internal(error.message))?;
    Ok(SnapshotAnswer::Progress(message))
}
