//! The server for other nodes.
//!
//! `server` starts it once, for a node's whole life. Always holds: a stream is served only after its first message
//! has shown that it is meant for this node, and that it comes from the node whose certificate the connection has.

mod dispatch;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use base::limits::PEER_REQUEST_BYTES_MAX;
use base::{HybridClock, NodeId};
use futures::future::BoxFuture;
use futures::{Stream, StreamExt, TryStreamExt};
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tonic::{Status, Streaming};

use self::dispatch::PeerServer;
use crate::clock::{greet, hear};
use crate::connection::{
    BULK_PATIENCE, CONNECTION_WINDOW_BYTES, HTTP_FRAME_BYTES, PeerStream, STREAM_WINDOW_BYTES, accepted,
    dial, innermost,
};
use crate::incoming::{Answers, Incoming, stopping};
use crate::link::ROOM_UNIT_BYTES;
use crate::messages::frame::{Frame, Ping, Pong};
use crate::messages::hello::Identity;
use crate::messages::introduction::{Introduction, KnownAddresses};
use crate::messages::member::{Applicant, Greeting, JoinAnswer, JoinRequest, ReplaceRequest};
use crate::messages::relay::Relayed;
use crate::messages::snapshot::{SnapshotAnswer, SnapshotPart};
use crate::pieces;
use crate::presence::Presence;
use crate::security::{Caller, Security, StreamCheck};
use crate::service::Service;
use crate::snapshot_slots::SnapshotSlots;
use crate::task_group::TaskGroup;
use crate::{introduction, relay, snapshot};

/// How long the first message of a stream may take.
const HELLO_WAIT: Duration = Duration::from_secs(5);
/// How long connections may take to end when the node stops.
const STOP_WAIT: Duration = Duration::from_secs(2);
/// The interval of keepalives. A connection whose other end has disappeared is closed.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// Maximum number of concurrent streams on one connection.
const STREAMS_MAX: u32 = 64;

/// Serves other nodes on `listener` until `stop` resolves. Answers [`crate::greet`] and [`crate::join`] at once, also
/// while the node belongs to no cluster, and everything else as soon as `identity` has a value.
pub fn serve(
    listener: TcpListener,
    identity: watch::Receiver<Option<Identity>>,
    clock: Arc<HybridClock>,
    presence: Arc<Presence>,
    security: Arc<Security>,
    service: Arc<dyn Service>,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (stopping, stopped) = watch::channel(false);
        let node = Node {
            identity,
            clock,
            presence,
            security: security.clone(),
            service,
            stopped,
            rooms: Mutex::default(),
            snapshots: SnapshotSlots::new(),
        };
        // Each connection has a receiver until it ends.
        let (node, connections) = (Arc::new(node), watch::Sender::new(()));
        accepted(listener, security)
            .take_until(stop)
            .for_each(|stream| {
                serve_connection(node.clone(), stream, connections.subscribe());
                std::future::ready(())
            })
            .await;
        stopping.send_replace(true);
        // Connections that are still open then end with the process.
        let _ = tokio::time::timeout(STOP_WAIT, connections.closed()).await;
    })
}

/// Serves a connection in the background. When the node stops, it accepts no more streams.
fn serve_connection(node: Arc<Node>, stream: PeerStream, open: watch::Receiver<()>) {
    let (tasks, stopped) = (TaskGroup::start(), node.stopped.clone());
    let service = PeerServer { node, caller: stream.caller.clone() };
    let connection = http2::Builder::new(tasks.clone())
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(BULK_PATIENCE)
        .max_frame_size(HTTP_FRAME_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .serve_connection(TokioIo::new(stream), service);
    tasks.execute(async move {
        let mut connection = std::pin::pin!(connection);
        let ended = tokio::select! {
            biased;
            ended = &mut connection => ended,
            () = wait_for_stop(stopped) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(reason = innermost(&error), "a connection of another node has ended");
        }
        drop(open);
    });
}

async fn wait_for_stop(mut stopped: watch::Receiver<bool>) {
    // An error means that `serve` has ended, which is a stop as well.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// The node, as other nodes see it.
pub(crate) struct Node {
    identity: watch::Receiver<Option<Identity>>,
    clock: Arc<HybridClock>,
    presence: Arc<Presence>,
    security: Arc<Security>,
    service: Arc<dyn Service>,
    stopped: watch::Receiver<bool>,
    /// Limits the running requests of each node.
    rooms: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
    /// Limits the snapshots that are received at the same time.
    snapshots: SnapshotSlots,
}

impl Node {
    fn identity(&self) -> Result<Identity, Status> {
        let identity = self.identity.borrow().clone();
        identity.ok_or_else(|| Status::failed_precondition("this node belongs to no cluster yet"))
    }

    fn check(&self, caller: Caller) -> Result<StreamCheck<'_>, Status> {
        StreamCheck::new(self.identity()?, &self.security, caller)
    }

    fn room(&self, from: NodeId) -> Arc<Semaphore> {
        let mut rooms = self.rooms.lock();
        // A node without streams and running requests needs none.
        rooms.retain(|_, room| Arc::strong_count(room) > 1);
        rooms.entry(from).or_insert_with(|| Arc::new(Semaphore::new(ROOM))).clone()
    }
}

/// Twice the limit that a peer applies to itself, because requests that it has given up may still be running here.
const ROOM: usize = 2 * PEER_REQUEST_BYTES_MAX / ROOM_UNIT_BYTES;

/// The first message of a stream.
async fn first<T>(messages: &mut Streaming<T>) -> Result<T, Status> {
    let message = tokio::time::timeout(HELLO_WAIT, messages.message()).await;
    let message = message.map_err(|_| Status::deadline_exceeded("the stream did not begin"))??;
    message.ok_or_else(|| Status::invalid_argument("the stream is empty"))
}

type Answered<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The methods of the service, see `grpc`.
impl Node {
    pub(crate) async fn exchange(
        self: Arc<Node>,
        mut frames: Streaming<Frame>,
        caller: Caller,
    ) -> Result<Answered<Frame>, Status> {
        let check = self.check(caller)?;
        let opening = first(&mut frames).await?;
        let (from, admitted) = check.hello(opening.hello.clone())?;
        let identity = check.identity;
        greet(&self.clock, &opening);
        hear(&self.clock, identity.node, from, opening.clock, |node| admitted.name_of(node)).await?;
        let answers =
            Arc::new(Answers::new(self.security.fence().complete(identity.hello(from)), self.clock.clone()));
        let incoming = Incoming {
            own: identity.node,
            from,
            admitted,
            clock: self.clock.clone(),
            presence: self.presence.clone(),
            service: self.service.clone(),
            room: self.room(from),
            answers: answers.clone(),
            running: Arc::default(),
        };
        let (security, stopped) = (self.security.clone(), self.stopped.clone());
        tokio::spawn(async move {
            tokio::select! {
            biased;
            () = security.removed(from) => {}
            () = incoming.read(frames, stopped) => {}
                       }
        });
        let knows_pieces = pieces::are_known(opening.hello.as_ref());
        Ok(Box::pin(
            answers.frames().map_ok(move |frame| pieces::split(frame, knows_pieces).map(Ok)).try_flatten(),
        ))
    }

    pub(crate) async fn beat(
        self: Arc<Node>,
        mut pings: Streaming<Ping>,
        caller: Caller,
    ) -> Result<Answered<Pong>, Status> {
        let check = self.check(caller)?;
        let (from, admitted) = check.hello(first(&mut pings).await?.hello)?;
        let identity = check.identity;
        let state = (pings, admitted, self.presence.clone(), self.stopped.clone());
        let pongs =
            futures::stream::unfold(state, move |(mut pings, admitted, presence, mut stopped)| async move {
                let ping = tokio::select! {
                    ping = pings.message() => ping.transpose()?,
                    _ = stopped.wait_for(|stopped| *stopped) => Err(stopping()),
                };
                let ping = ping.and_then(|ping| admitted.hear(ping.writes, ping.appended).map(|()| ping));
                let pong = ping
                    .inspect(|_| presence.note(from))
                    .map(|ping| Pong { number: ping.number, boot: identity.boot });
                Some((pong, (pings, admitted, presence, stopped)))
            });
        Ok(Box::pin(pongs))
    }

    /// Connects the caller to a node with which this one has a direct link, and to no other address.
    pub(crate) async fn relay(
        self: Arc<Node>,
        mut pieces: Streaming<Relayed>,
        caller: Caller,
    ) -> Result<Answered<Relayed>, Status> {
        let check = self.check(caller)?;
        let Relayed { hello, to, .. } = first(&mut pieces).await?;
        let (from, _) = check.hello(hello)?;
        let address = to.and_then(|to| self.presence.direct_address(to));
        let address = address.ok_or_else(|| Status::unavailable("the relay has no link to that node"))?;
        let stream =
            dial(&address, HELLO_WAIT).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (security, stopped) = (self.security.clone(), self.stopped.clone());
        let ended = async move {
            tokio::select! {
                () = security.removed(from) => {}
                () = wait_for_stop(stopped) => {}
            }
        };
        let (answers, pass_on) = relay::join(stream);
        pass_on(pieces);
        Ok(Box::pin(answers.take_until(ended).map(Ok)))
    }

    pub(crate) async fn install_snapshot(
        self: Arc<Node>,
        mut parts: Streaming<SnapshotPart>,
        caller: Caller,
    ) -> Result<SnapshotAnswer, Status> {
        let check = self.check(caller)?;
        let start = first(&mut parts).await?;
        let mut stopped = self.stopped.clone();
        let received = snapshot::receive(start, parts, &self.snapshots, check, &self.clock, &*self.service);
        tokio::select! {
            answer = received => answer,
            _ = stopped.wait_for(|stopped| *stopped) => Err(stopping()),
        }
    }

    pub(crate) async fn join(
        self: Arc<Node>,
        request: JoinRequest,
        caller: Caller,
    ) -> Result<JoinAnswer, Status> {
        let applicant = Applicant {
            is_admitted: self.security.tls().admits(&caller.peer),
            is_local: caller.address.is_some_and(|address| address.is_loopback()),
        };
        Ok(match self.service.join(request, applicant).await {
            Ok(reply) => JoinAnswer::Joined(reply),
            Err(error) => JoinAnswer::Refused(error),
        })
    }

    pub(crate) async fn replace(
        self: Arc<Node>,
        ReplaceRequest { former, successor }: ReplaceRequest,
        caller: Caller,
    ) -> Result<JoinAnswer, Status> {
        if !caller.peer.is_called(&tls::node_name(&self.identity()?.cluster_id, former)) {
            return Err(Status::unauthenticated(format!(
                "the certificate is not that of {}",
                self.security.fence().name_of(former)
            )));
        }
        Ok(self.service.replace(former, successor).await.map_or_else(JoinAnswer::Refused, JoinAnswer::Joined))
    }

    pub(crate) async fn introduce(
        self: Arc<Node>,
        introduction: Introduction,
        caller: Caller,
    ) -> Result<KnownAddresses, Status> {
        Ok(introduction::answer(self.identity().ok(), &self.security, introduction, &caller))
    }

    pub(crate) async fn greet(self: Arc<Node>) -> Result<Greeting, Status> {
        Ok(self.service.greet().await)
    }
}
