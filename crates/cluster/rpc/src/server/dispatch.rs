//! The server's side of the gRPC service: passes each call to its method of the [`Node`].

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use base::limits::PEER_MESSAGE_BYTES_MAX;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Request, Response, Status};

use super::Node;
use crate::codec::{Cbor, Message};
use crate::grpc::{BEAT, EXCHANGE, GREET, INSTALL_SNAPSHOT, INTRODUCE, JOIN, RELAY, REPLACE};
use crate::messages::frame::{Frame, Ping, Pong};
use crate::messages::introduction::{Introduction, KnownAddresses};
use crate::messages::member::{GreetRequest, Greeting, JoinAnswer, JoinRequest, ReplaceRequest};
use crate::messages::relay::Relayed;
use crate::messages::snapshot::{SnapshotAnswer, SnapshotPart};
use crate::security::Caller;

/// The server of the service on one connection.
pub(crate) struct PeerServer {
    pub(crate) node: Arc<Node>,
    pub(crate) caller: Caller,
}

impl hyper::service::Service<http::Request<Incoming>> for PeerServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn call(&self, request: http::Request<Incoming>) -> Self::Future {
        let (node, caller, request) = (self.node.clone(), self.caller.clone(), request.map(Body::new));
        Box::pin(async move {
            Ok(match request.uri().path() {
                EXCHANGE => {
                    let method = Method(|frames| node.clone().exchange(frames, caller.clone()));
                    let codec = Cbor { reserved_bytes: Frame::reserved_bytes, ..Cbor::default() };
                    serve_with::<Frame, Frame>(codec).streaming(method, request).await
                }
                BEAT => {
                    let method = Method(|pings| node.clone().beat(pings, caller.clone()));
                    serve::<Pong, Ping>().streaming(method, request).await
                }
                RELAY => {
                    let method = Method(|pieces| node.clone().relay(pieces, caller.clone()));
                    serve::<Relayed, Relayed>().streaming(method, request).await
                }
                INSTALL_SNAPSHOT => {
                    let method = Method(|parts| node.clone().install_snapshot(parts, caller.clone()));
                    let codec = Cbor { decode: SnapshotPart::decode_shared, ..Cbor::default() };
                    serve_with::<SnapshotAnswer, _>(codec).client_streaming(method, request).await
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
    serve_with(Cbor::default())
}

fn serve_with<S: Message, R: Message>(codec: Cbor<S, R>) -> tonic::server::Grpc<Cbor<S, R>> {
    tonic::server::Grpc::new(codec)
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
