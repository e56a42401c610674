//! The admin address: the console, metrics and health checks over HTTP/1.1.
//!
//! [`crate::node`] starts it before the node belongs to a cluster, so that a probe can report what the node is waiting
//! for, and stops it last. To add a page, extend [`respond`].
//!
//! If the node has a certificate for clients, the address accepts connections with and without TLS. Metrics and health checks
//! are served on both, and [`console`] decides for itself.
//!
//! The metrics are atomic counters that the crates update: `wire::metrics`, `replica::HostMetrics` and the statistics of `storage`.
//! A stalled disk blocks at most one thread of this service.
//!
//! Invariants: the service has a thread of its own, so that it answers while everything else is busy. A connection carries one
//! request with a limited head. Its time is limited, except while it runs a command. If there are too many connections, the
//! oldest one without a command is closed, but not before it has had a moment to ask: idle connections that reconnect cannot push
//! a health check out.

mod console;
mod exposition;
mod cluster_health;
mod health;
mod page;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base::limits::{ADMIN_CONNECTION_MS_MAX, ADMIN_CONNECTIONS_MAX, ADMIN_REQUEST_BYTES_MAX};
use futures::FutureExt;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tracing::{debug, warn};

pub(crate) use self::cluster_health::ClusterHealth;
pub(crate) use self::console::ClientPort;
use self::console::Console;
pub(crate) use self::health::{NodeView, Running};
use crate::Failure;

/// Delay before the next try after a failed accept, which is usually caused by a lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a new connection cannot be closed to make room for another one.
const SAFE_TIME: Duration = Duration::from_millis(200);
/// Connections that the system queues. If there are more, it drops them, and their clients try again after a second.
const BACKLOG: i32 = 1024;
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
/// How long a browser may take to read the reply to a command.
const REPLY_TIME: Duration = Duration::from_secs(60);

type HttpResponse = Response<Full<Bytes>>;

/// What all connections share.
struct Site {
    view: Arc<NodeView>,
    console: Console,
}

/// The connection on which a request has arrived.
struct AdminConnection {
    peer: SocketAddr,
    /// The address of this node that the peer uses.
    local: IpAddr,
    is_tls: bool,
    /// Whether it runs a command.
    busy: watch::Sender<bool>,
}

/// An open connection.
struct OpenConnection {
    task: AbortHandle,
    busy: watch::Receiver<bool>,
    safe_until: Instant,
}

/// The limits of the service.
#[derive(Clone, Copy)]
struct Limits {
    connections: usize,
    request_bytes: usize,
    connection_time: Duration,
    safe_time: Duration,
}

/// The running service. Dropping it stops it; [`Admin::stop`] also waits for the end.
pub(crate) struct Admin {
    address: SocketAddr,
    site: Arc<Site>,
    stop: oneshot::Sender<()>,
    /// Its sender is dropped when the thread ends.
    ended: oneshot::Receiver<()>,
}

impl Admin {
    /// Serves the state of `view` on a bound socket.
    pub(crate) fn start(
        listener: TcpListener,
        view: Arc<NodeView>,
        clients: ClientPort,
    ) -> Result<Admin, Failure> {
        let limits = Limits {
            connections: ADMIN_CONNECTIONS_MAX,
            request_bytes: ADMIN_REQUEST_BYTES_MAX,
            connection_time: Duration::from_millis(ADMIN_CONNECTION_MS_MAX),
            safe_time: SAFE_TIME,
        };
        Admin::start_within(listener, Site { view, console: Console::new(clients) }, limits)
    }

    fn start_within(listener: TcpListener, site: Site, limits: Limits) -> Result<Admin, Failure> {
        let address = listener.local_addr().map_err(|error| Failure::Listen(error.to_string()))?;
        let listener = listener.into_std().map_err(|error| Failure::Listen(error.to_string()))?;
        socket2::SockRef::from(&listener)
            .listen(BACKLOG)
            .map_err(|error| Failure::Listen(error.to_string()))?;
        let (stop, stopped) = oneshot::channel();
        let (running, ended) = oneshot::channel();
        let failed = |error: io::Error| Failure::Start(format!("cannot serve the admin address: {error}"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let site = Arc::new(site);
        let served = site.clone();
        let serving = move || {
            let _running = running;
            runtime.block_on(async {
                match TcpListener::from_std(listener) {
                    Ok(listener) => serve(listener, served, limits, stopped).await,
                    Err(error) => warn!(%error, "cannot serve the admin address"),
                }
            });
        };
        std::thread::Builder::new()
            .name("admin".to_owned())
            .stack_size(base::limits::STACK_BYTES)
            .spawn(serving)
            .map_err(failed)?;
        Ok(Admin { address, site, stop, ended })
    }

    /// The address of the service.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL of the console, if it is served on this address.
    pub(crate) fn console_url(&self) -> Option<String> {
        self.site.console.clients.console_url(self.address)
    }

    /// Stops the service. Afterwards it no longer uses the node's engines.
    pub(crate) async fn stop(self) {
        let Admin { site, stop, ended, .. } = self;
        drop(stop);
        // Nothing is ever sent: the thread has ended.
        let _ = ended.await;
        site.view.wait_collected().await;
        site.console.wait_idle().await;
    }
}

/// Accepts connections until the sender of `stopped` is dropped.
async fn serve(listener: TcpListener, site: Arc<Site>, limits: Limits, mut stopped: oneshot::Receiver<()>) {
    let mut tasks = JoinSet::new();
    let mut connections: VecDeque<OpenConnection> = VecDeque::new();
    loop {
        connections.retain(|place| !place.task.is_finished());
        let is_full = connections.len() >= limits.connections;
        let oldest = connections.iter().find(|place| !*place.busy.borrow());
        let safe_until = oldest.filter(|_| is_full).map(|place| place.safe_until);
        // New connections wait in the system's queue meanwhile, in order.
        let accept = async {
            if let Some(until) = safe_until {
                tokio::time::sleep_until(until).await;
            }
            listener.accept().await
        };
        tokio::select! {
            _ = &mut stopped => break,
            accepted = accept => match accepted {
                Ok((stream, _)) => {
                    let now = Instant::now();
                    if is_full
                        && let Some(oldest) = connections.iter().position(|place| !*place.busy.borrow() && place.safe_until <= now)
                        && let Some(place) = connections.remove(oldest)
                    {
                        place.task.abort();
                    }
                    let (busy, watched) = watch::channel(false);
                    let task = tasks.spawn(converse(stream, site.clone(), limits, busy));
                    connections.push_back(OpenConnection { task, busy: watched, safe_until: now + limits.safe_time });
                }
                Err(error) => {
                    warn!(%error, "cannot accept a connection to the admin address");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            // Remove finished tasks from the set.
            Some(_) = tasks.join_next() => {}
        }
    }
    tasks.shutdown().await;
}

/// Serves one connection with one request.
async fn converse(stream: TcpStream, site: Arc<Site>, limits: Limits, busy: watch::Sender<bool>) {
    let overdue = overdue(busy.subscribe(), limits.connection_time);
    tokio::select! {
        ended = exchange(stream, &site, limits, busy) => if let Err(error) = ended {
            debug!(%error, "a connection to the admin address failed");
        },
        () = overdue => debug!("a connection to the admin address timed out"),
    }
}

/// Resolves when a connection has taken too long before or after its command.
async fn overdue(mut busy: watch::Receiver<bool>, limit: Duration) {
    if tokio::time::timeout(limit, busy.changed()).await.is_ok() {
        // Fails only when the connection has ended.
        drop(busy.wait_for(|busy| !busy).await);
        tokio::time::sleep(REPLY_TIME).await;
    }
}

async fn exchange(
    stream: TcpStream,
    site: &Site,
    limits: Limits,
    busy: watch::Sender<bool>,
) -> io::Result<()> {
    let (peer, local) = (stream.peer_addr()?, stream.local_addr()?.ip().to_canonical());
    stream.set_nodelay(true)?;
    let stream = match &site.console.clients.tls {
        Some(acceptor) if tls::starts_tls(&stream).await? => acceptor.accept(stream).await?.stream,
        _ => tls::Stream::Plain(stream),
    };
    let connection = &AdminConnection { peer, local, is_tls: stream.is_tls(), busy };
    let service = service_fn(|request| respond(request, connection, site).map(Ok::<_, Infallible>).boxed());
    http1::Builder::new()
        .keep_alive(false)
        // `overdue` limits the duration of the whole connection.
        .header_read_timeout(None)
        .max_buf_size(limits.request_bytes)
        .serve_connection(TokioIo::new(stream), service)
        .await
        .map_err(io::Error::other)
}

/// The response to a request.
async fn respond(request: Request<Incoming>, connection: &AdminConnection, site: &Site) -> HttpResponse {
    let Site { view, console } = site;
    if request.uri().path().starts_with("/api/") {
        return console.api(request, connection, view).await;
    }
    // HAProxy checks with OPTIONS unless it is told otherwise.
    let is_probe = matches!(request.uri().path(), "/healthz" | "/readyz");
    let allowed = if is_probe { "GET, HEAD, OPTIONS" } else { "GET, HEAD" };
    if !allowed.split(", ").any(|method| method == request.method().as_str()) {
        let mut refusal =
            text(StatusCode::METHOD_NOT_ALLOWED, &format!("the supported methods are {allowed}"));
        refusal.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
        return refusal;
    }
    match request.uri().path() {
        "/metrics" => metrics(view.clone()).await,
        "/healthz" => verdict(view.health()),
        "/readyz" => verdict(view.readiness()),
        path => console.file(path, request.headers(), connection).await,
    }
}

async fn metrics(view: Arc<NodeView>) -> HttpResponse {
    match view.collect().await {
        Ok(page) => response(StatusCode::OK, exposition::CONTENT_TYPE, page.into()),
        Err(reason) => text(StatusCode::INTERNAL_SERVER_ERROR, &reason),
    }
}

fn verdict(said: Result<(), String>) -> HttpResponse {
    match said {
        Ok(()) => text(StatusCode::OK, "ok"),
        Err(reason) => text(StatusCode::SERVICE_UNAVAILABLE, &reason),
    }
}

/// A response with one line of text.
fn text(status: StatusCode, sentence: &str) -> HttpResponse {
    response(status, PLAIN_TEXT, format!("{sentence}\n").into())
}

fn response(status: StatusCode, content_type: &'static str, body: Bytes) -> HttpResponse {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    console::add_security_headers(headers);
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::SystemClock;

    async fn start(connections: usize, connection_time: Duration) -> Admin {
        start_with(connections, connection_time, Duration::from_millis(10)).await
    }

    async fn start_with(connections: usize, connection_time: Duration, safe_time: Duration) -> Admin {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let limits =
            Limits { connections, request_bytes: ADMIN_REQUEST_BYTES_MAX, connection_time, safe_time };
        let view = Arc::new(NodeView::new(Arc::new(SystemClock::default())));
        let clients = ClientPort { address: [127, 0, 0, 1].into(), tls: None, needs_sign_in: false };
        Admin::start_within(listener, Site { view, console: Console::new(clients) }, limits).expect("starts")
    }

    async fn get(admin: &Admin, path: &str) -> String {
        let mut stream = TcpStream::connect(admin.address()).await.expect("connects");
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("sends");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("a whole answer");
        answer
    }

    #[tokio::test]
    async fn a_node_without_a_cluster_is_healthy_and_reports_why_it_is_not_ready() {
        let admin = start(4, Duration::from_secs(60)).await;
        assert!(get(&admin, "/healthz").await.starts_with("HTTP/1.1 200"));
        let answer = get(&admin, "/readyz").await;
        assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("does not belong"), "{answer}");
        let page = get(&admin, "/metrics").await;
        assert!(page.contains("\npsdb_ready 0\n") && page.contains("\npsdb_build_info{"), "{page}");
        admin.stop().await;
    }

    #[tokio::test]
    async fn a_silent_connection_times_out() {
        let admin = start(4, Duration::from_millis(50)).await;
        let mut silent = TcpStream::connect(admin.address()).await.expect("connects");
        assert_eq!(silent.read(&mut [0; 1]).await.ok(), Some(0));
        admin.stop().await;
    }

    #[tokio::test]
    async fn idle_connections_never_delay_a_health_check() {
        let admin = start(8, Duration::from_secs(3_600)).await;
        let mut idle = Vec::new();
        for _ in 0..200 {
            idle.push(TcpStream::connect(admin.address()).await.expect("connects"));
        }
        assert!(get(&admin, "/healthz").await.starts_with("HTTP/1.1 200"));
        let oldest = idle.first_mut().expect("there are many");
        assert_eq!(oldest.read(&mut [0; 1]).await.ok(), Some(0), "it made room for others");
        admin.stop().await;
    }

    #[tokio::test]
    async fn later_connections_do_not_push_out_a_health_check_before_it_has_asked() {
        let hour = Duration::from_secs(3_600);
        let admin = start_with(8, hour, hour).await;
        let mut check = TcpStream::connect(admin.address()).await.expect("connects");
        let mut idle = Vec::new();
        for _ in 0..100 {
            idle.push(TcpStream::connect(admin.address()).await.expect("connects"));
        }
        check.write_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n").await.expect("sends");
        let mut answer = String::new();
        check.read_to_string(&mut answer).await.expect("a whole answer");
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        admin.stop().await;
    }

    #[tokio::test]
    async fn stopping_closes_waiting_connections() {
        let admin = start(4, Duration::from_secs(3_600)).await;
        let mut silent = TcpStream::connect(admin.address()).await.expect("connects");
        assert!(get(&admin, "/healthz").await.starts_with("HTTP/1.1 200"));
        admin.stop().await;
        assert_eq!(silent.read(&mut [0; 1]).await.ok(), Some(0));
    }
}
