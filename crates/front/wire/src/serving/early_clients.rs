//! Tells clients why a node serves nobody yet, while it waits for the other nodes of its cluster.
//!
//! The first request of a connection gets `NotYetInitialized` (94), and then the connection is closed. Drivers repeat a failed
//! `hello`, and name its error when they give up. Always holds: no request is parsed or executed.

use std::convert::Infallible;
use std::sync::Arc;

use base::{Code, Error};
use futures::future::select_all;
use protocol::message::{HEADER_BYTES, Header, OP_QUERY, encode_op_reply, finish_op_msg};
use protocol::reply::Reply;
use tls::ClientAcceptor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::serving::listener::{ACCEPT_RETRY_DELAY, REFUSAL_LIMIT, REFUSALS_MAX};

/// Answers with the latest `reason`, until the future is dropped. Without one, clients wait in the backlog of their listener.
pub async fn answer_early_clients(
    listeners: &[TcpListener],
    tls: Option<&Arc<ClientAcceptor>>,
    mut reason: watch::Receiver<Option<String>>,
) -> Infallible {
    if reason.wait_for(Option::is_some).await.is_err() {
        return std::future::pending().await;
    }
    let places = Arc::new(tokio::sync::Semaphore::new(REFUSALS_MAX));
    loop {
        let place = Arc::clone(&places).acquire_owned().await;
        let (accepted, ..) = select_all(listeners.iter().map(|listener| Box::pin(listener.accept()))).await;
        let Ok((stream, _)) = accepted else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let error = Error::new(Code::NOT_YET_INITIALIZED, reason.borrow().clone().unwrap_or_default());
        let answered = tokio::time::timeout(REFUSAL_LIMIT, answer(stream, tls.cloned(), error));
        // A task, so that a client which was accepted gets its answer even if the wait ends now.
        tokio::spawn(async move {
            let _ = answered.await;
            drop(place);
        });
    }
}

/// `None` if the client has left, or speaks another protocol.
async fn answer(stream: TcpStream, tls: Option<Arc<ClientAcceptor>>, error: Error) -> Option<()> {
    let mut stream = match tls {
        Some(acceptor) => acceptor.accept(stream).await.ok()?.stream,
        None => tls::Stream::Plain(stream),
    };
    let mut start = [0; HEADER_BYTES];
    stream.read_exact(&mut start).await.ok()?;
    let header = Header::parse(&start).ok()?;
    // Closing a connection with unread bytes would reset it, and the reply could be lost.
    let mut rest = (&mut stream).take((header.length - HEADER_BYTES) as u64);
    tokio::io::copy(&mut rest, &mut tokio::io::sink()).await.ok()?;
    let reply = Reply::from_error(&error, &[]);
    let message = match header.opcode {
        OP_QUERY => encode_op_reply(&reply.into_body(), 1, header.request_id, false),
        _ => finish_op_msg(reply.into_message(), 1, header.request_id, false),
    };
    stream.write_all(&message).await.ok()?;
    stream.shutdown().await.ok()
}
