//! The gRPC service of every node for the others: its methods, and the client that calls them.

use base::limits::PEER_MESSAGE_BYTES_MAX;
use futures::Stream;
use tonic::codegen::http;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::codec::{Cbor, Message};
use crate::messages::frame::{Frame, Ping, Pong};
use crate::messages::introduction::{Introduction, KnownAddresses};
use crate::messages::member::{GreetRequest, Greeting, JoinAnswer, JoinRequest, ReplaceRequest};
use crate::messages::relay::Relayed;
use crate::messages::snapshot::{SnapshotAnswer, SnapshotPart};

/// Carries Raft messages and requests from the caller, and replies from the callee. The stream stays open while both
/// nodes run. The first frame of each side contains its hello.
pub(crate) const EXCHANGE: &str = "/psdb.Peer/Exchange";
/// Carries pings. They have a stream of their own, so that large frames do not delay them.
pub(crate) const BEAT: &str = "/psdb.Peer/Beat";
/// Sends a snapshot to a replica on the callee's node.
pub(crate) const INSTALL_SNAPSHOT: &str = "/psdb.Peer/InstallSnapshot";
/// Adds a node to the cluster.
pub(crate) const JOIN: &str = "/psdb.Peer/Join";
/// Adds a node in place of one that cannot use its data directory.
pub(crate) const REPLACE: &str = "/psdb.Peer/Replace";
/// Asks the callee to identify itself.
pub(crate) const GREET: &str = "/psdb.Peer/Greet";
/// Tells the callee where the caller is.
pub(crate) const INTRODUCE: &str = "/psdb.Peer/Introduce";
/// Carries the bytes of a connection between the caller and a third node.
pub(crate) const RELAY: &str = "/psdb.Peer/Relay";

/// The client of the service.
pub(crate) struct PeerClient {
    grpc: tonic::client::Grpc<Channel>,
}

impl PeerClient {
    /// A client on this connection.
    pub(crate) fn new(channel: Channel) -> PeerClient {
        let grpc = tonic::client::Grpc::new(channel)
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
        PeerClient { grpc }
    }

    pub(crate) async fn exchange(
        &mut self,
        frames: impl Stream<Item = Frame> + Send + 'static,
    ) -> Result<Streaming<Frame>, Status> {
        self.stream(EXCHANGE, frames).await
    }

    pub(crate) async fn beat(
        &mut self,
        pings: impl Stream<Item = Ping> + Send + 'static,
    ) -> Result<Streaming<Pong>, Status> {
        self.stream(BEAT, pings).await
    }

    pub(crate) async fn relay(
        &mut self,
        pieces: impl Stream<Item = Relayed> + Send + 'static,
    ) -> Result<Streaming<Relayed>, Status> {
        self.stream(RELAY, pieces).await
    }

    pub(crate) async fn install_snapshot(
        &mut self,
        parts: impl Stream<Item = SnapshotPart> + Send + 'static,
    ) -> Result<SnapshotAnswer, Status> {
        self.ready().await?;
        let (request, path) = (Request::new(parts), path(INSTALL_SNAPSHOT));
        let codec = Cbor { reserved_bytes: SnapshotPart::reserved_bytes, ..Cbor::default() };
        self.grpc.client_streaming(request, path, codec).await.map(Response::into_inner)
    }

    pub(crate) async fn join(&mut self, request: JoinRequest) -> Result<JoinAnswer, Status> {
        self.call(JOIN, request).await
    }

    pub(crate) async fn replace(&mut self, request: ReplaceRequest) -> Result<JoinAnswer, Status> {
        self.call(REPLACE, request).await
    }

    pub(crate) async fn greet(&mut self) -> Result<Greeting, Status> {
        self.call(GREET, GreetRequest {}).await
    }

    pub(crate) async fn introduce(&mut self, introduction: Introduction) -> Result<KnownAddresses, Status> {
        self.call(INTRODUCE, introduction).await
    }

    async fn stream<S: Message, R: Message>(
        &mut self,
        method: &'static str,
        messages: impl Stream<Item = S> + Send + 'static,
    ) -> Result<Streaming<R>, Status> {
        self.ready().await?;
        let request = Request::new(messages);
        self.grpc.streaming(request, path(method), Cbor::default()).await.map(Response::into_inner)
    }

    async fn call<S: Message, R: Message>(&mut self, method: &'static str, message: S) -> Result<R, Status> {
        self.ready().await?;
        let request = Request::new(message);
        self.grpc.unary(request, path(method), Cbor::default()).await.map(Response::into_inner)
    }

    async fn ready(&mut self) -> Result<(), Status> {
        self.grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))
    }
}

fn path(method: &'static str) -> http::uri::PathAndQuery {
    http::uri::PathAndQuery::from_static(method)
}
