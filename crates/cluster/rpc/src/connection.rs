//! TCP connections between nodes, with or without TLS, as the gRPC library needs them.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use hyper_util::rt::TokioIo;
use tls::{Expected, Peer, starts_tls};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tonic::Status;
use tonic::codegen::{Service, http::Uri};
use tonic::transport::{Channel, Endpoint};

use crate::security::{Caller, Security};
use crate::task_group::TaskGroup;

/// How long the first bytes and the handshake of a connection may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of handshakes at the same time.
const HANDSHAKES_MAX: usize = 256;
/// Maximum number of those with one machine. It leaves room for the others if a stranger opens connections and sends nothing.
const HANDSHAKES_PER_MACHINE_MAX: usize = 64;
/// The delay after a failed accept, usually because there are no file descriptors left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Maximum bytes of an HTTP/2 frame. Each takes a system call, and a keepalive may wait behind one. With its header of 9 bytes, a frame fills
/// nine records of TLS. Two frames have room for a snapshot's usual chunk.
pub(crate) const HTTP_FRAME_BYTES: u32 = 144 * 1024 - 9;

/// Maximum bytes on one stream that were sent and not yet processed by the receiver.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// The same for all streams of a connection.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// How long a connection with entries or snapshots may take to answer a keepalive, which waits behind them on a narrow link.
pub(crate) const BULK_PATIENCE: Duration = Duration::from_secs(10);

/// Whom to connect to, and how.
#[derive(Clone)]
pub(crate) struct Destination {
    /// `host:port`
    pub(crate) address: String,
    pub(crate) security: Arc<Security>,
    /// Who must be there. `None` to connect without TLS.
    pub(crate) expected: Option<Expected>,
    /// Whether to connect without TLS if it fails with TLS: a converted cluster of version 1 has no certificates at first.
    pub(crate) is_plain_allowed: bool,
    /// What carries the connection in place of TCP.
    pub(crate) tunnel: Option<Arc<dyn Tunnel>>,
}

/// Another way to a destination than a TCP connection to its address.
pub(crate) trait Tunnel: Send + Sync {
    /// Opens a stream of bytes to it, within `patience`.
    fn open(self: Arc<Self>, patience: Duration) -> BoxFuture<'static, io::Result<DuplexStream>>;
}

/// A stream of bytes of any kind.
trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// Why there is no connection.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ConnectionFailure {
    pub(crate) reason: String,
    /// Whether nothing listens at the address.
    pub(crate) is_refused: bool,
}

impl ConnectionFailure {
    fn of(error: &(dyn std::error::Error + 'static)) -> ConnectionFailure {
        let is_refused = std::iter::successors(Some(error), |&cause| cause.source())
            .filter_map(|cause| cause.downcast_ref::<io::Error>())
            .any(|cause| cause.kind() == io::ErrorKind::ConnectionRefused);
        ConnectionFailure { reason: innermost(error), is_refused }
    }
}

impl From<String> for ConnectionFailure {
    fn from(reason: String) -> ConnectionFailure {
        ConnectionFailure { reason, is_refused: false }
    }
}

impl Destination {
    /// Connects, and fails with the reason. The handshakes of TCP and of TLS may each take `patience`.
    pub(crate) async fn connect(
        &self,
        endpoint: &Endpoint,
        patience: Duration,
    ) -> Result<Channel, ConnectionFailure> {
        let open = async |expected: Option<Expected>| {
            let endpoint = endpoint.clone().executor(TaskGroup::start());
            let opened = endpoint
                .connect_with_connector(Dialer { to: Destination { expected, ..self.clone() }, patience })
                .await;
            opened.map_err(|error| ConnectionFailure::of(&error))
        };
        match open(self.expected.clone()).await {
            Err(reason) if self.expected.is_some() && self.is_plain_allowed => {
                open(None).await.map_err(|_| reason)
            }
            opened => opened,
        }
    }
}

/// Opens a connection that ends if the other end is silent for too long. Fails with the reason.
pub(crate) async fn connect(to: Destination, patience: Duration) -> Result<Channel, String> {
    to.connect(&kept_alive(endpoint(&to.address)?, patience), patience)
        .await
        .map_err(|failure| failure.reason)
}

/// Ends a connection after its other end has been silent for `patience` to one and a half times that.
pub(crate) fn kept_alive(endpoint: Endpoint, patience: Duration) -> Endpoint {
    endpoint.http2_keep_alive_interval(patience / 2).keep_alive_timeout(patience).keep_alive_while_idle(true)
}

pub(crate) fn endpoint(address: &str) -> Result<Endpoint, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    let endpoint = endpoint.map_err(|error| format!("{address} is not an address: {error}"))?;
    Ok(endpoint
        .max_frame_size(HTTP_FRAME_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
}

/// Why a stream could not be opened: what the other node says, or why its connection has failed.
pub(crate) fn reason_of(status: Status) -> String {
    match std::error::Error::source(&status) {
        Some(cause) => innermost(cause),
        None => status.message().to_owned(),
    }
}

/// The innermost cause of an error. The outer errors do not help an operator.
pub(crate) fn innermost(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

/// Opens connections to one address.
struct Dialer {
    to: Destination,
    patience: Duration,
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Box<dyn Io>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (Destination { address, security, expected, tunnel, .. }, patience) =
            (self.to.clone(), self.patience);
        Box::pin(async move {
            let stream: Box<dyn Io> = match tunnel {
                Some(tunnel) => Box::new(tunnel.open(patience).await?),
                None => Box::new(dial(&address, patience).await?),
            };
            Ok(TokioIo::new(match expected {
                Some(expected) => {
                    Box::new(timeout(patience, security.tls().connect_over(stream, &expected)).await??)
                }
                None => stream,
            }))
        })
    }
}

/// Opens a TCP connection. The lookup of the name and the handshake may each take `patience`.
pub(crate) async fn dial(address: &str, patience: Duration) -> io::Result<TcpStream> {
    let (host, port) = dial::split(address)?;
    let stream = dial::connect(&dial::resolve(host, port, patience).await?, patience).await?;
    configure(&stream).map(|()| stream)
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    // Otherwise megabytes wait in the socket of a narrow link, and keepalives behind them. Some sandboxes lack the option.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(128 << 10);
    stream.set_nodelay(true)
}

/// A connection that was accepted.
pub(crate) struct PeerStream {
    stream: tls::Stream,
    pub(crate) caller: Caller,
    security: Arc<Security>,
}

/// The connections of other nodes after their handshakes. A slow handshake delays no others, and a failed one only ends
/// its own connection.
pub(crate) fn accepted(listener: TcpListener, security: Arc<Security>) -> impl Stream<Item = PeerStream> {
    let state = (listener, security, FuturesUnordered::new(), Machines::default());
    futures::stream::unfold(state, |(listener, security, mut handshakes, mut machines)| async move {
        loop {
            tokio::select! {
                accepted = listener.accept(), if handshakes.len() < HANDSHAKES_MAX => match accepted {
                    Ok((stream, from)) if machines.begin(from.ip()) => {
                        let handshake = PeerStream::accept(stream, security.clone());
                        handshakes.push(async move { (from.ip(), handshake.await) });
                    }
                    Ok((_, from)) => tracing::debug!(%from, "too many connections without a handshake"),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection of another node");
                        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    }
                },
                Some((from, done)) = handshakes.next() => {
                    machines.end(from);
                    match done {
                        Ok(stream) => return Some((stream, (listener, security, handshakes, machines))),
                        Err(error) => tracing::debug!(%error, "a connection to the port for other nodes was refused"),
                    }
                }
            }
        }
    })
}

/// The number of handshakes with each machine. There is no entry for zero.
#[derive(Default)]
struct Machines(HashMap<IpAddr, usize>);

impl Machines {
    /// Counts a new handshake. Returns false if the machine already has too many.
    fn begin(&mut self, address: IpAddr) -> bool {
        let count = self.0.entry(machine_of(address)).or_default();
        let is_allowed = *count < HANDSHAKES_PER_MACHINE_MAX;
        *count += usize::from(is_allowed);
        is_allowed
    }

    fn end(&mut self, address: IpAddr) {
        let machine = machine_of(address);
        if let Some(count) = self.0.get_mut(&machine) {
            *count -= 1;
            if *count == 0 {
                self.0.remove(&machine);
            }
        }
    }
}

/// An address that stands for a machine: one machine usually has all IPv6 addresses of a network with a prefix of 64 bits.
fn machine_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() & !u128::from(u64::MAX)).into()),
        address => address,
    }
}

impl PeerStream {
    async fn accept(stream: TcpStream, security: Arc<Security>) -> io::Result<PeerStream> {
        configure(&stream)?;
        let address = stream.peer_addr().ok().map(|address| address.ip());
        let handshake = async {
            if starts_tls(&stream).await? {
                let note = |cluster_id: &str, node| {
                    if let Some(machine) = address {
                        security.callers().note(cluster_id, node, machine, None);
                    }
                };
                return security.tls().accept_noting(stream, note).await;
            }
            match security.is_tls_only() {
                true => Err(io::Error::other("it does not use TLS")),
                false => Ok((tls::Stream::Plain(stream), Peer::default())),
            }
        };
        let (stream, peer) = timeout(HANDSHAKE_TIMEOUT, handshake).await??;
        let caller = Caller { address, is_plain: !stream.is_tls(), peer };
        Ok(PeerStream { stream, caller, security })
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.caller.is_plain && self.security.is_tls_only() {
            let reason = "all nodes use TLS now";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason)));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_cannot_take_all_handshakes() {
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        let mut machines = Machines::default();
        for last in 0..HANDSHAKES_PER_MACHINE_MAX {
            assert!(machines.begin(address(&format!("2001:db8::{last:x}"))));
        }
        assert!(!machines.begin(address("2001:db8::ffff")));
        assert!(machines.begin(address("2001:db8:0:1::1")));
        assert!(machines.begin(address("10.0.0.1")));
        machines.end(address("2001:db8::1"));
        assert!(machines.begin(address("2001:db8::ffff")));
    }
}
