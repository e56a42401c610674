//! The servers of a client: which of them are available, and the connection pool of each.
//!
//! A server is available until it fails. A background task then reconnects until the server answers and is available
//! again. Commands wait for a failed server only if no other server is available. Only then, too, do they go to a node that was
//! removed from its cluster, or to one that is avoided: it says that it is impaired, or is late with a check. A command that can be
//! repeated leaves a late server. Other commands wait until the check has failed.
//!
//! A load balancer fails only if a new connection does. A connection that breaks says something only about the node behind it.
//!
//! No lock is held across an await, except for that of a health check, whose result all waiting commands share.

use std::cmp::Reverse;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use document::DocBuf;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::cluster_time::ClusterTime;
use crate::connection_string::{ConnectionString, HostPort};
use crate::error::{ClientError, ServerError};
use crate::message::{Command, WriteSession};
use crate::probe;
use crate::sign_in::{KeyCache, sign_in};
use crate::socket::{NO_ANSWER, ServerDescription, Socket};

/// A check is late after this time, plus twice the time in which the connection was opened.
const CHECK_LATE_AFTER: Duration = Duration::from_secs(1);
/// How much longer than twice the first server the others may take to tell their clusters. A silent one delays the first command so long.
const FIRST_CHECK_TIME: Duration = Duration::from_millis(250);
/// The least time for signing in, which takes several round trips and much CPU time.
const SIGN_IN_TIME_MIN: Duration = Duration::from_secs(2);
/// How long a server may take to answer the `hello` of a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How many consecutive attempts of a check must fail. A single timeout may be caused by a pause of this process.
const CHECK_ATTEMPTS: u32 = 2;
/// The interval between attempts to reconnect doubles from the minimum to the maximum.
const RECOVERY_INTERVAL_MIN: Duration = Duration::from_millis(50);
const RECOVERY_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// All servers of a client.
pub(crate) struct Servers {
    options: ConnectionString,
    /// The keys by which new connections sign in.
    keys: KeyCache,
    servers: Vec<Server>,
    /// Where the next selection starts, so that equally loaded servers take turns.
    next_start: AtomicUsize,
    /// Notified when a failed server is available again.
    recovered: Notify,
    /// Whether a command has ever got a connection.
    has_connected: AtomicBool,
    pub(crate) cluster_time: ClusterTime,
}

struct Server {
    host: HostPort,
    /// Limits the number of connections in use.
    permits: Semaphore,
    state: Mutex<ServerState>,
    /// What the server has said on the newest connection.
    is_removed: AtomicBool,
    /// Whether other servers are preferred, until a background task finds this one well.
    is_avoided: AtomicBool,
    /// When the server last answered a check. Locked during a check.
    last_check: tokio::sync::Mutex<Option<Instant>>,
}

/// The order in which available servers are selected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Preferred,
    Avoided,
    Removed,
}

#[derive(Default)]
struct ServerState {
    idle: Vec<Socket>,
    /// Why the server is not available, if it is not.
    failure: Option<String>,
    /// The cluster on its newest connection, unless it has failed since or serves no data.
    cluster_key: Option<i64>,
}

/// A connection from the pool of a server. It is closed when dropped, unless it is released.
pub(crate) struct PooledConnection<'s> {
    servers: &'s Servers,
    /// The position of the server.
    pub(crate) server: usize,
    pub(crate) socket: Socket,
    _permit: SemaphorePermit<'s>,
}

impl PooledConnection<'_> {
    /// See [`Servers::release`].
    pub(crate) fn release(self) {
        self.servers.release(self.server, self.socket);
    }
}

impl Servers {
    pub(crate) fn new(options: ConnectionString) -> Servers {
        let server = |host: &HostPort| Server {
            host: host.clone(),
            permits: Semaphore::new(options.pool_size),
            state: Mutex::default(),
            is_removed: AtomicBool::new(false),
            is_avoided: AtomicBool::new(false),
            last_check: tokio::sync::Mutex::default(),
        };
        let servers = options.hosts.iter().map(server).collect();
        Servers {
            options,
            keys: KeyCache::default(),
            servers,
            next_start: AtomicUsize::new(0),
            recovered: Notify::new(),
            has_connected: AtomicBool::new(false),
            cluster_time: ClusterTime::default(),
        }
    }

    pub(crate) fn options(&self) -> &ConnectionString {
        &self.options
    }

    /// Returns a connection to the pool of its server, unless its last request has got no reply.
    pub(crate) fn release(&self, server: usize, socket: Socket) {
        let mut state = self.server(server).state.lock();
        if state.failure.is_none() && !socket.lacks_reply() {
            state.idle.push(socket);
        }
    }

    /// A connection to the available server with the fewest running commands. Waits if no server is available.
    pub(crate) async fn connect(self: &Arc<Self>) -> Result<PooledConnection<'_>, ClientError> {
        let deadline = self.deadline();
        loop {
            let recovered = self.recovered.notified();
            let Some(server) = self.select_server() else {
                let has_connected = self.has_connected.load(Ordering::Relaxed);
                let waits = self.options.waits_for_start || has_connected;
                if waits && timeout_at(deadline, recovered).await.is_ok() {
                    continue;
                }
                return Err(if has_connected { self.unreachable() } else { self.never_reached().await });
            };
            let attempt = self.try_connect(server, deadline).await;
            // Also after a refusal, because the users of a removed node are stale.
            let rank = self.server(server).rank();
            if rank > Rank::Preferred
                && self.select_server().is_some_and(|other| self.server(other).rank() < rank)
            {
                continue;
            }
            if let Some(connection) = attempt? {
                if !self.has_connected.load(Ordering::Relaxed) {
                    self.check_others(&connection).boxed().await?;
                }
                self.has_connected.store(true, Ordering::Relaxed);
                return Ok(connection);
            }
        }
    }

    /// A connection to a specific server, even if it is marked as failed.
    pub(crate) async fn connect_to(
        self: &Arc<Self>,
        server: usize,
    ) -> Result<PooledConnection<'_>, ClientError> {
        let connection = self.try_connect(server, self.deadline()).await?;
        connection.ok_or_else(|| self.unreachable())
    }

    /// Returns `None` if the server cannot be reached, and marks it as failed.
    async fn try_connect(
        self: &Arc<Self>,
        position: usize,
        deadline: Instant,
    ) -> Result<Option<PooledConnection<'_>>, ClientError> {
        let server = self.server(position);
        let permit = match server.permits.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                let busy = |_| {
                    let (count, host) = (self.options.pool_size, &server.host);
                    ClientError::Unreachable(format!("all {count} connections to {host} are in use"))
                };
                let acquired = timeout_at(deadline, server.permits.acquire()).await;
                acquired.map_err(busy)?.expect("the semaphore is never closed")
            }
        };
        let opened = match server.idle_socket() {
            Some(socket) => Ok(socket),
            None => self.open(position, self.connect_limit(deadline)).await?,
        };
        match opened {
            Ok(socket) => {
                Ok(Some(PooledConnection { servers: self, server: position, socket, _permit: permit }))
            }
            Err(reason) => {
                self.mark_failed(position, reason);
                Ok(None)
            }
        }
    }

    /// Opens a connection that is signed in, within about `limit`. The inner error says why the server is not available. The
    /// outer one is that of an available server that refuses the user.
    async fn open(
        self: &Arc<Self>,
        position: usize,
        limit: Duration,
    ) -> Result<Result<Socket, String>, ClientError> {
        let (server, began) = (self.server(position), Instant::now());
        let mut socket = match Socket::open(&server.host, &self.options, limit).await {
            Ok(socket) => socket,
            Err(reason) => return Ok(Err(reason)),
        };
        server.is_removed.store(socket.server.is_removed, Ordering::Relaxed);
        if socket.server.is_impaired {
            self.avoid(position);
        }
        self.check_cluster(position, socket.server).await?;
        let signing_in = sign_in(&mut socket, &self.options.sign_in, &self.keys);
        match timeout(limit.saturating_sub(began.elapsed()).max(SIGN_IN_TIME_MIN), signing_in).await {
            Ok(Ok(())) => Ok(Ok(socket)),
            Ok(Err(ClientError::Lost(reason))) => Ok(Err(reason)),
            Ok(Err(refused)) => Err(refused),
            Err(_) => Ok(Err(NO_ANSWER.to_owned())),
        }
    }

    /// Fails if another server belongs to another cluster than the first one in use. A program with one command would never notice that.
    async fn check_others(self: &Arc<Self>, first: &PooledConnection<'_>) -> Result<(), ClientError> {
        let limit = FIRST_CHECK_TIME + 2 * first.socket.opening_time;
        let others = self
            .servers
            .iter()
            .enumerate()
            .filter(|(at, _)| *at != first.server && first.socket.server.cluster_key.is_some());
        let greetings = others.map(|(at, other)| async move {
            Some((at, Socket::open(&other.host, &self.options, limit).await.ok()?.server))
        });
        for (at, described) in join_all(greetings).await.into_iter().flatten() {
            self.check_cluster(at, described).await?;
        }
        Ok(())
    }

    /// Fails if the server belongs to another cluster than one that is in use. Commands would go to both.
    async fn check_cluster(
        self: &Arc<Self>,
        position: usize,
        described: ServerDescription,
    ) -> Result<(), ClientError> {
        let key_of = |described: ServerDescription| described.cluster_key.filter(|_| !described.is_removed);
        let (server, key) = (self.server(position), key_of(described));
        server.state.lock().cluster_key = key;
        let differs = |other: Option<i64>| other.zip(key).is_some_and(|(one, two)| one != two);
        for (at, other) in self.servers.iter().enumerate() {
            if !differs(other.state.lock().cluster_key) {
                continue;
            }
            // The whole cluster may have been replaced since the last connection to that server.
            match Socket::open(&other.host, &self.options, CHECK_TIMEOUT).await {
                Ok(socket) if differs(key_of(socket.server)) => {
                    return Err(ClientError::Invalid(format!(
                        "{} and {} belong to different clusters: list only the nodes of one cluster, which 'psdb node list' shows",
                        other.host, server.host
                    )));
                }
                Ok(socket) => {
                    let mut state = other.state.lock();
                    state.idle.clear();
                    state.cluster_key = key_of(socket.server);
                }
                Err(reason) => self.mark_failed(at, reason),
            }
        }
        Ok(())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.options.server_selection_timeout
    }

    /// Sends a command and waits for the reply, for as long as the server passes its health checks.
    pub(crate) async fn send_command(
        self: &Arc<Self>,
        server: usize,
        socket: &mut Socket,
        command: &Command<'_>,
        session: Option<&WriteSession>,
    ) -> Result<DocBuf, ClientError> {
        match self.send_once(server, socket, command, session).await {
            // The server has not run the command, so any command can be sent again.
            Err(ClientError::Refused(error)) if error.code == base::Code::REAUTHENTICATION_REQUIRED => {
                let renewal = Box::pin(sign_in(socket, &self.options.sign_in, &self.keys));
                let renewed = timeout(self.options.connect_timeout, renewal).await;
                renewed.map_err(|_| ClientError::Lost(NO_ANSWER.to_owned()))??;
                self.send_once(server, socket, command, session).await
            }
            outcome => outcome,
        }
    }

    async fn send_once(
        self: &Arc<Self>,
        server: usize,
        socket: &mut Socket,
        command: &Command<'_>,
        session: Option<&WriteSession>,
    ) -> Result<DocBuf, ClientError> {
        let cluster_time = self.options.gossips_time.then(|| self.cluster_time.field()).flatten();
        let message = command.write(&self.options, &socket.server, session, cluster_time.as_ref())?;
        let reply = match self.options.socket_timeout {
            None => self.exchange(server, socket, message, command.can_move).await,
            Some(limit) => timeout(limit, self.exchange(server, socket, message, command.can_move))
                .await
                .unwrap_or_else(|_| Err(format!("no reply within {} ms", limit.as_millis()))),
        };
        let host = &self.server(server).host;
        let reply = reply.map_err(|reason| ClientError::Lost(format!("{host}: {reason}")))?;
        if self.options.gossips_time {
            self.cluster_time.observe(&reply);
        }
        match ServerError::in_reply(&reply) {
            None => Ok(reply),
            Some(error) => {
                if error.code == base::Code::SHUTDOWN_IN_PROGRESS {
                    self.avoid(server);
                }
                Err(ClientError::Refused(Box::new(error)))
            }
        }
    }

    async fn exchange(
        self: &Arc<Self>,
        server: usize,
        socket: &mut Socket,
        message: Vec<u8>,
        can_move: bool,
    ) -> Result<DocBuf, String> {
        let (node, late_after) = (socket.server, CHECK_LATE_AFTER + 2 * socket.opening_time);
        let mut reply = pin!(socket.exchange(message));
        let outcome = loop {
            // A check would reach any node.
            if self.options.load_balanced {
                break reply.await;
            }
            if let Ok(reply) = timeout(self.options.check_interval, &mut reply).await {
                break reply;
            }
            let checked = tokio::select! {
                biased;
                reply = &mut reply => break reply,
                checked = self.check(server) => checked,
                () = sleep(late_after), if can_move && self.has_alternative(server) => {
                    self.avoid(server);
                    return Err(NO_ANSWER.to_owned());
                }
            };
            if let Err(reason) = checked {
                break Err(reason);
            }
        };
        if let Err(reason) = &outcome {
            self.note_lost(server, node, reason.clone());
        }
        outcome
    }

    /// Checks with `hello` that a server is alive. Marks it as failed if it is not. Concurrent callers share one check.
    async fn check(self: &Arc<Self>, position: usize) -> Result<(), String> {
        let server = self.server(position);
        let requested = Instant::now();
        let mut last_check = server.last_check.lock().await;
        if last_check.is_some_and(|last_check| last_check > requested) {
            return Ok(());
        }
        let failure = server.state.lock().failure.clone();
        if let Some(reason) = failure {
            return Err(reason);
        }
        let mut reason = String::new();
        for _ in 0..CHECK_ATTEMPTS {
            match Socket::open(&server.host, &self.options, CHECK_TIMEOUT).await {
                Ok(_) => {
                    *last_check = Some(Instant::now());
                    return Ok(());
                }
                Err(failure) => reason = failure,
            }
        }
        self.mark_failed(position, reason.clone());
        Err(reason)
    }

    /// Stops using the node at the other end of a connection to a server.
    pub(crate) fn note_lost(self: &Arc<Self>, position: usize, node: ServerDescription, reason: String) {
        if self.options.load_balanced {
            self.server(position).state.lock().idle.retain(|idle| idle.server.service_id != node.service_id);
        } else {
            self.mark_failed(position, reason);
        }
    }

    /// Whether there is a server besides this one that is available and preferred.
    fn has_alternative(&self, position: usize) -> bool {
        let is_good =
            |server: &Server| server.rank() == Rank::Preferred && server.state.lock().failure.is_none();
        self.servers.iter().enumerate().any(|(other, server)| other != position && is_good(server))
    }

    /// Prefers the other servers, if there are any, until this one is well.
    fn avoid(self: &Arc<Self>, position: usize) {
        if self.servers.len() > 1 && !self.server(position).is_avoided.swap(true, Ordering::Relaxed) {
            tokio::spawn(end_avoidance(Arc::downgrade(self), position));
        }
    }

    /// Marks a server as failed, closes its idle connections, and starts the task that reconnects.
    fn mark_failed(self: &Arc<Self>, position: usize, reason: String) {
        let mut state = self.server(position).state.lock();
        state.idle.clear();
        state.cluster_key = None;
        if state.failure.replace(reason).is_none() {
            tokio::spawn(recover(Arc::downgrade(self), position));
        }
    }

    fn server(&self, position: usize) -> &Server {
        self.servers.get(position).expect("positions come from this list")
    }

    /// Of the available servers of the best rank, the one with the fewest running commands. Equally loaded servers take turns.
    fn select_server(&self) -> Option<usize> {
        let count = self.servers.len();
        let first = self.next_start.fetch_add(1, Ordering::Relaxed) % count;
        let positions = (first..count).chain(0..first);
        positions.filter(|position| self.server(*position).state.lock().failure.is_none()).min_by_key(
            |position| {
                let server = self.server(*position);
                (server.rank(), Reverse(server.permits.available_permits()))
            },
        )
    }

    /// How long connecting may take: a share of the remaining time, so that there is time to try the other servers.
    fn connect_limit(&self, deadline: Instant) -> Duration {
        let in_use = self.servers.iter().filter(|server| server.state.lock().failure.is_none()).count();
        // A second connection to a load balancer may reach another node.
        let attempts = in_use.max(1) + usize::from(self.options.load_balanced);
        let share = deadline.duration_since(Instant::now()) / u32::try_from(attempts).unwrap_or(u32::MAX);
        share.min(self.options.connect_timeout)
    }

    fn unreachable(&self) -> ClientError {
        let failure = |server: &Server| format!("{}: {}", server.host, server.failure());
        ClientError::Unreachable(self.servers.iter().map(failure).collect::<Vec<_>>().join("; "))
    }

    /// Like [`Servers::unreachable`], for addresses that may be wrong.
    fn never_reached(&self) -> BoxFuture<'_, ClientError> {
        let failures = self.servers.iter().map(|server| async {
            let reason = probe::explain(&server.host, self.options.tls.is_some(), server.failure()).await;
            format!("{}: {reason}", server.host)
        });
        join_all(failures).map(|failures| ClientError::Unreachable(failures.join("; "))).boxed()
    }
}

impl Server {
    fn rank(&self) -> Rank {
        match (self.is_removed.load(Ordering::Relaxed), self.is_avoided.load(Ordering::Relaxed)) {
            (true, _) => Rank::Removed,
            (false, true) => Rank::Avoided,
            (false, false) => Rank::Preferred,
        }
    }

    fn failure(&self) -> String {
        self.state.lock().failure.clone().unwrap_or_else(|| "no connection in time".to_owned())
    }

    fn idle_socket(&self) -> Option<Socket> {
        let mut state = self.state.lock();
        // Drops connections that the server has closed in the meantime.
        std::iter::from_fn(|| state.idle.pop()).find(Socket::is_usable)
    }
}

/// Checks an avoided server until it answers and is not impaired, or the client is dropped.
async fn end_avoidance(servers: Weak<Servers>, position: usize) {
    loop {
        sleep(RECOVERY_INTERVAL_MAX).await;
        let Some(servers) = servers.upgrade() else { return };
        let server = servers.server(position);
        let opened = Socket::open(&server.host, &servers.options, CHECK_TIMEOUT).await;
        if opened.is_ok_and(|socket| !socket.server.is_impaired) {
            server.is_avoided.store(false, Ordering::Relaxed);
            return;
        }
    }
}

/// Reconnects to a failed server until it answers, and marks it as available.
async fn recover(servers: Weak<Servers>, position: usize) {
    let mut interval = RECOVERY_INTERVAL_MIN;
    // Ends when the client is dropped.
    while let Some(servers) = servers.upgrade() {
        let server = servers.server(position);
        let idle = match servers.open(position, servers.options.connect_timeout).await {
            Ok(Ok(socket)) => Some(vec![socket]),
            Ok(Err(reason)) => {
                server.state.lock().failure = Some(reason);
                None
            }
            // The next command gets the error.
            Err(_) => Some(Vec::new()),
        };
        if let Some(idle) = idle {
            let mut state = server.state.lock();
            (state.idle, state.failure) = (idle, None);
            drop(state);
            servers.recovered.notify_waiters();
            return;
        }
        drop(servers);
        sleep(interval).await;
        interval = RECOVERY_INTERVAL_MAX.min(interval * 2);
    }
}
