//! The gRPC service of every node for the others: its methods, for the client and for the server.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use base::limits::PEER_MESSAGE_BYTES_MAX;
use futures::Stream;
use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::codec::{Cbor, Message};
use crate::frame::{Frame, Ping, Pong};
use crate::introduction::{Introduction, KnownAddresses};
use crate::member::{GreetRequest, Greeting, JoinAnswer, JoinRequest, ReplaceRequest};
use crate::security::Caller;
use crate::server::Node;
use crate::snapshot::{SnapshotAnswer, SnapshotPart};

/// Carries Raft messages and requests from the caller, and replies from the callee. The stream stays open while both
/// nodes run. The first frame of each side contains its hello.
const EXCHANGE: &str = "/psdb.Peer/Exchange";
/// Carries pings. They have a stream of their own, so that large frames do not delay them.
const BEAT: &str = "/psdb.Peer/Beat";
/// Sends a snapshot to a replica on the callee's node.
const INSTALL_SNAPSHOT: &str = "/psdb.Peer/InstallSnapshot";
/// Adds a node to the cluster.
const JOIN: &str = "/psdb.Peer/Join";
/// Adds a node in place of one that cannot use its data directory. Since version 4.
const REPLACE: &str = "/psdb.Peer/Replace";
/// Asks the callee to identify itself.
const GREET: &str = "/psdb.Peer/Greet";
/// Tells the callee where the caller is.
const INTRODUCE: &str = "/psdb.Peer/Introduce";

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

    pub(crate) async fn install_snapshot(
        &mut self,
        parts: impl Stream<Item = SnapshotPart> + Send + 'static,
    ) -> Result<SnapshotAnswer, Status> {
        self.ready().await?;
        let (request, path) = (Request::new(parts), path(INSTALL_SNAPSHOT));
        self.grpc.client_streaming(request, path, Cbor::default()).await.map(Response::into_inner)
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

/// The server of the service.
#[derive(Clone)]
pub(crate) struct PeerServer(pub(crate) Arc<Node>);

impl Service<http::Request<Body>> for PeerServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let node = self.0.clone();
        // Without it, the caller counts as one without a certificate.
        let caller = request.extensions().get::<Caller>().cloned().unwrap_or_default();
        Box::pin(async move {
            Ok(match request.uri().path() {
                EXCHANGE => {
                    let method = Method(|frames| node.clone().exchange(frames, caller.clone()));
                    serve::<Frame, Frame>().streaming(method, request).await
                }
                BEAT => {
                    let method = Method(|pings| node.clone().beat(pings, caller.clone()));
                    serve::<Pong, Ping>().streaming(method, request).await
                }
                INSTALL_SNAPSHOT => {
                    let method = Method(|parts| node.clone().install_snapshot(parts, caller.clone()));
                    serve::<SnapshotAnswer, SnapshotPart>().client_streaming(method, request).await
                }
                JOIN => {
                    let method = Method(|request| node.clone().join(request, caller.clone()));
                    serve::<JoinAnswer, JoinRequest>().unary(method, request).await
                }
                REPLACE => {
                    let method = Method(|request| node.clone().replace(request, caller.clone()));
                    serve::<JoinAnswer, ReplaceRequest>().unary(method, request).await
                }
                GREET => {
                    let method = Method(|GreetRequest {}| node.clone().greet());
                    serve::<Greeting, GreetRequest>().unary(method, request).await
                }
                INTRODUCE => {
                    let method = Method(|introduction| node.clone().introduce(introduction, caller.clone()));
                    serve::<KnownAddresses, Introduction>().unary(method, request).await
                }
                other => {
                    Status::unimplemented(format!("this node does not know the method {other}")).into_http()
                }
            })
        })
    }
}

/// A method that sends `S` and receives `R`.
fn serve<S: Message, R: Message>() -> tonic::server::Grpc<Cbor<S, R>> {
    tonic::server::Grpc::new(Cbor::default())
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
}

/// A method of the service.
struct Method<F>(F);

impl<F, R, T, A> Service<Request<R>> for Method<F>
where
    F: FnMut(R) -> A,
    A: Future<Output = Result<T, Status>> + Send + 'static,
{
    type Response = Response<T>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<T>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<R>) -> Self::Future {
        let answer = (self.0)(request.into_inner());
        Box::pin(async { answer.await.map(Response::new) })
    }
}
