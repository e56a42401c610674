//! Accepts connections, up to a limit, and spawns a task for each.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, Error};
use futures::future::BoxFuture;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use crate::node::clients::Client;
use crate::node::state::{WireState, stop_requested};
use crate::serving::connection::{CloseReason, Connection};

/// The delay after a failed accept, usually because there are no file descriptors left.
pub(crate) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The most connections beyond the limit that get a message. Others are closed at once.
pub(crate) const REFUSALS_MAX: usize = 32;
/// How long a refused client may take to send its first request.
pub(crate) const REFUSAL_LIMIT: Duration = Duration::from_secs(2);
/// How long running commands may take to finish during shutdown, before they are interrupted.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);
/// How long interrupted commands may take to end.
const INTERRUPT_LIMIT: Duration = Duration::from_secs(2);

/// How often idle sessions are ended.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Finds clients whose machine has vanished, after three minutes. Otherwise they would keep their slots for ever.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(120))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);

/// Serves clients until [`WireState::stop`] is called. Returns when all connections have finished their commands.
pub fn serve(state: Arc<WireState>, listener: TcpListener) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut stopping = state.stopping();
        let refusals = Arc::new(Semaphore::new(REFUSALS_MAX));
        let mut tasks = JoinSet::new();
        let mut session_checks = tokio::time::interval(SESSION_CHECK_INTERVAL);
        loop {
            tokio::select! {
                accepted = listener.accept() => accept(&state, &refusals, &mut tasks, accepted).await,
                Some(ended) = tasks.join_next() => report(ended),
                _ = session_checks.tick() => state.end_idle_sessions(),
                () = stop_requested(&mut stopping) => break,
            }
        }
        drop(listener);
        drain(&state, tasks).await;
    })
}

async fn accept(
    state: &Arc<WireState>,
    refusals: &Arc<Semaphore>,
    tasks: &mut JoinSet<()>,
    accepted: io::Result<(TcpStream, SocketAddr)>,
) {
    let (stream, peer) = match accepted {
        Ok(accepted) => accepted,
        Err(error) => {
            warn!(%error, "cannot accept a connection");
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            return;
        }
    };
    // Fails if the client has disconnected.
    let Ok(server) = stream.local_addr() else { return };
    if !(state.settings.admits)(peer, server) {
        debug!(%peer, "connection not admitted");
        return;
    }
    let Some(client) = state.clients.register(peer, server.ip(), state.settings.connections_max) else {
        state.note_refusal(peer);
        if let Ok(place) = Arc::clone(refusals).try_acquire_owned() {
            let client = Arc::new(Client::new(0, peer, server.ip()));
            tasks.spawn(turn_away(Arc::clone(state), stream, client, place));
        }
        return;
    };
    tasks.spawn(run(Arc::clone(state), client, stream));
}

/// Ends a connection beyond the limit. See [`Connection::turn_away`].
async fn turn_away(
    state: Arc<WireState>,
    stream: TcpStream,
    client: Arc<Client>,
    _place: OwnedSemaphorePermit,
) {
    let message = format!(
        "this node has {} open connections, the maximum: {}",
        state.settings.connections_max,
        state.settings.connections_advice()
    );
    let error = Error::new(Code::HOST_UNREACHABLE, message);
    let refuse = async {
        if let Ok(tls::Accepted { stream, .. }) = secure(&state, stream).await {
            let mut connection = Connection::new(Arc::clone(&state), client, stream);
            // The client may have left already.
            let _ = connection.turn_away(&error).await;
        }
    };
    // A client that does not ask within this time gets no answer.
    let _ = tokio::time::timeout(REFUSAL_LIMIT, refuse).await;
}

async fn run(state: Arc<WireState>, client: Arc<Client>, stream: TcpStream) {
    let _open = Open::new(Arc::clone(&state), Arc::clone(&client));
    if let Err(error) = set_options(&stream) {
        debug!(connection = client.id, %error, "cannot set the options of a socket");
    }
    let tls::Accepted { stream, certificate } = match secure(&state, stream).await {
        Ok(accepted) => accepted,
        Err(error)
            if error.kind() == io::ErrorKind::Unsupported && state.refusals.note(state.clock.monotonic()) =>
        {
            warn!(peer = %client.peer, "a client was refused: {error}");
            return;
        }
        Err(error) => {
            debug!(connection = client.id, peer = %client.peer, %error, "no TLS handshake");
            return;
        }
    };
    let client = match certificate {
        Some(certificate) => state.clients.set_certificate(&client, certificate),
        None => client,
    };
    let (tls, certificate) = (stream.is_tls(), client.certificate.is_some());
    if !state.followed.is_quiet() {
        debug!(connection = client.id, peer = %client.peer, tls, certificate, "connection opened");
    }
    let end = Connection::new(Arc::clone(&state), Arc::clone(&client), stream).serve().await;
    match end {
        CloseReason::Orderly | CloseReason::Socket(_) if state.followed.is_quiet() => {}
        CloseReason::Orderly => debug!(connection = client.id, "connection closed"),
        CloseReason::Socket(error) => debug!(connection = client.id, %error, "connection lost"),
        CloseReason::Protocol(reason) => {
            warn!(connection = client.id, peer = %client.peer, reason, "connection closed")
        }
    }
}

fn set_options(stream: &TcpStream) -> io::Result<()> {
    // Each reply is written at once, so Nagle's algorithm would only delay it.
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE)
}

/// Performs the TLS handshake, if this node has TLS.
async fn secure(state: &WireState, stream: TcpStream) -> io::Result<tls::Accepted> {
    let Some(acceptor) = &state.settings.tls else {
        return Ok(tls::Accepted { stream: tls::Stream::Plain(stream), certificate: None });
    };
    let mut stopping = state.stopping();
    tokio::select! {
        accepted = acceptor.accept(stream) => accepted,
        () = stop_requested(&mut stopping) => Err(io::Error::other("the node is stopping")),
    }
}

/// Counts an open connection, and cleans up after it, also if its task panics.
struct Open {
    state: Arc<WireState>,
    client: Arc<Client>,
}

impl Open {
    fn new(state: Arc<WireState>, client: Arc<Client>) -> Open {
        state.metrics.connections.fetch_add(1, Ordering::Relaxed);
        state.metrics.connections_created.add(1);
        Open { state, client }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.state.metrics.connections.fetch_sub(1, Ordering::Relaxed);
        // The registered client is another one if it has a certificate.
        if self.state.clients.remove(self.client.id).is_some_and(|client| client.is_load_balanced()) {
            self.state.backend.end_connection(self.client.id);
        }
    }
}

async fn drain(state: &WireState, mut tasks: JoinSet<()>) {
    info!(connections = tasks.len(), "no longer accepting connections");
    let drained = tokio::time::timeout(DRAIN_LIMIT, join_all(&mut tasks)).await;
    if drained.is_err() {
        warn!(connections = tasks.len(), "interrupting running commands");
        state.clients.interrupt_all();
        let noticed = tokio::time::timeout(INTERRUPT_LIMIT, join_all(&mut tasks)).await;
        if noticed.is_err() {
            warn!(connections = tasks.len(), "aborting commands that did not react to the interrupt");
        }
    }
    tasks.shutdown().await;
}

async fn join_all(tasks: &mut JoinSet<()>) {
    while let Some(ended) = tasks.join_next().await {
        report(ended);
    }
}

fn report(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        warn!(%error, "the task of a connection panicked");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_sockets_of_clients_have_keepalive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let _client = TcpStream::connect(listener.local_addr().expect("is bound")).await.expect("connects");
        let (stream, _) = listener.accept().await.expect("accepts");
        set_options(&stream).expect("sets them");
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().expect("reads"));
        assert_eq!(socket.tcp_keepalive_time().expect("reads"), Duration::from_secs(120));
    }
}
