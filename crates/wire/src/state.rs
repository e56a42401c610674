//! The state that all client connections of a node share: the backend, metrics, fail points and the list of
//! connections.
//!
//! `server` creates it, and calls [`WireState::stop`] to shut down. No lock in this module is held across an await.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{
    Clock, Entropy, Interrupt, InterruptReason, MemoryBudget, MonoTime, SessionId, Timestamp, UserId,
};
use bson::oid::ObjectId;
use parking_lot::Mutex;
use tokio::sync::watch;

use router::{Backend, ExpiryMetrics, TransactionMetrics};

use crate::audit::AuditLog;
use crate::authentication::conversation::Conversation;
use crate::authentication::throttle::Throttle;
use crate::authorization::AuthorityCache;
use crate::cursor_sessions::CursorSessions;
use crate::departure::outlives_client;
use crate::facts::Facts;
use crate::fail_point::FailPoints;
use crate::identity::Identity;
use crate::metrics::{CommandCounts, Metrics};
use crate::monitor::history::History;
use crate::monitor::slow_queries::SlowQueries;
use crate::operations::RunningCommand;
use crate::profiler::Profiler;
use crate::settings::Followed;
use crate::usage::Usage;

/// The settings of the wire protocol server.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Most simultaneous connections.
    pub connections_max: usize,
    /// Whether `configureFailPoint` exists. For tests only.
    pub test_commands: bool,
    /// The memory for this node's clients.
    pub memory: MemoryBudget,
    /// TLS with clients. `None` for connections without TLS.
    pub tls: Option<Arc<tls::ClientAcceptor>>,
    /// Whether clients must sign in.
    pub authorization: bool,
    /// A secret that only the nodes of the cluster know.
    pub cluster_secret: ClusterSecret,
    /// The audit log, if there is one.
    pub audit_log: Option<AuditLog>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            connections_max: base::limits::CONNECTIONS_MAX,
            test_commands: false,
            memory: MemoryBudget::default(),
            tls: None,
            authorization: false,
            cluster_secret: ClusterSecret::default(),
            audit_log: None,
        }
    }
}

/// A secret that all nodes of a cluster share, and nobody else knows. The salts of unknown users are derived from it.
#[derive(Clone, Default)]
pub struct ClusterSecret(pub Vec<u8>);

/// Never shows the secret.
impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret")
    }
}

/// The state that all client connections of a node share.
pub struct WireState {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) facts: Arc<dyn Facts>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) settings: Settings,
    pub(crate) metrics: Metrics,
    pub(crate) fail_points: FailPoints,
    pub(crate) profiler: Profiler,
    pub(crate) usage: Usage,
    pub(crate) history: History,
    pub(crate) slow_queries: SlowQueries,
    /// The settings of the cluster that this node follows.
    pub(crate) followed: Followed,
    pub(crate) clients: Clients,
    pub(crate) cursor_sessions: CursorSessions,
    /// The recent failures to sign in.
    pub(crate) throttle: Throttle,
    /// Identifies this process in `topologyVersion`.
    pub(crate) process_id: ObjectId,
    pub(crate) started: MonoTime,
    object_ids: ObjectIds,
    stopping: watch::Sender<bool>,
}

impl WireState {
    /// The state of a node that has just started.
    pub fn new(
        backend: Arc<dyn Backend>,
        facts: Arc<dyn Facts>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        settings: Settings,
    ) -> WireState {
        let object_ids = ObjectIds::new(entropy.as_ref());
        let mut metrics = Metrics::default();
        metrics.commands.resize_with(crate::command::TABLE.len(), CommandCounts::default);
        WireState {
            process_id: object_ids.next(clock.wall_ms()),
            started: clock.monotonic(),
            backend,
            facts,
            clock,
            entropy,
            settings,
            metrics,
            fail_points: FailPoints::default(),
            profiler: Profiler::default(),
            usage: Usage::default(),
            history: History::default(),
            slow_queries: SlowQueries::default(),
            followed: Followed::default(),
            clients: Clients::default(),
            cursor_sessions: CursorSessions::default(),
            throttle: Throttle::default(),
            object_ids,
            stopping: watch::Sender::new(false),
        }
    }

    /// The metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// How often each command ran, sorted by name.
    pub fn command_counts(&self) -> impl Iterator<Item = (&'static str, &CommandCounts)> {
        crate::command::TABLE.iter().map(|spec| spec.name).zip(&self.metrics.commands)
    }

    /// The number of connections that are running a command.
    pub fn active_connections(&self) -> usize {
        self.clients.active()
    }

    /// Most simultaneous connections.
    pub fn connections_max(&self) -> usize {
        self.settings.connections_max
    }

    /// The memory for this node's clients.
    pub fn memory(&self) -> MemoryBudget {
        self.settings.memory
    }

    /// The number of open cursors of all connections.
    pub fn open_cursors(&self) -> usize {
        self.backend.open_cursors()
    }

    /// What this node has deleted because of TTL indexes.
    pub fn expiry_metrics(&self) -> ExpiryMetrics {
        self.backend.expiry_metrics()
    }

    /// What the transactions of this node's clients have done.
    pub fn transaction_metrics(&self) -> TransactionMetrics {
        self.backend.transaction_metrics()
    }

    /// The audit log, if there is one.
    pub fn audit_log(&self) -> Option<&AuditLog> {
        self.settings.audit_log.as_ref()
    }

    /// Starts the shutdown: idle connections close immediately, others after their running command.
    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Whether [`WireState::stop`] was called.
    pub fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Receives true when [`WireState::stop`] is called.
    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    /// A new `_id`.
    pub(crate) fn new_object_id(&self) -> ObjectId {
        self.object_ids.next(self.clock.wall_ms())
    }

    /// A new timestamp, later than all earlier ones.
    pub(crate) fn new_timestamp(&self) -> Timestamp {
        self.backend.operation_time()
    }

    /// A new session id: a random UUID.
    pub(crate) fn new_session_id(&self) -> SessionId {
        let random = (u128::from(self.entropy.next_u64()) << 64) | u128::from(self.entropy.next_u64());
        SessionId(uuid::Builder::from_random_bytes(random.to_be_bytes()).into_uuid().into_bytes())
    }
}

/// Waits until the shutdown starts. Returns immediately if it has already started.
pub(crate) async fn stop_requested(stopping: &mut watch::Receiver<bool>) {
    // An error means that the state was dropped, which also ends the node.
    drop(stopping.wait_for(|stopping| *stopping).await);
}

/// Generates object ids from the time in seconds, five random bytes of this process, and a counter.
struct ObjectIds {
    process: [u8; 5],
    counter: AtomicU64,
}

impl ObjectIds {
    fn new(entropy: &dyn Entropy) -> ObjectIds {
        let [a, b, c, d, e, ..] = entropy.next_u64().to_be_bytes();
        ObjectIds { process: [a, b, c, d, e], counter: AtomicU64::new(entropy.next_u64()) }
    }

    fn next(&self, wall_ms: i64) -> ObjectId {
        let [.., s0, s1, s2, s3] = (wall_ms.max(0) / 1000).to_be_bytes();
        let [p0, p1, p2, p3, p4] = self.process;
        let [.., c0, c1, c2] = self.counter.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        ObjectId::from_bytes([s0, s1, s2, s3, p0, p1, p2, p3, p4, c0, c1, c2])
    }
}

/// The state of a client connection that other connections can access.
#[derive(Debug)]
pub(crate) struct Client {
    /// The connection id, starting with 1.
    pub(crate) id: u64,
    /// The client's address.
    pub(crate) peer: SocketAddr,
    /// The address of this server that the client uses.
    pub(crate) server_address: IpAddr,
    /// The client's certificate in DER, if it sent one that a trusted authority signed.
    pub(crate) certificate: Option<Vec<u8>>,
    /// The users who have signed in.
    pub(crate) identity: Identity,
    /// The conversation in which a user is signing in.
    pub(crate) conversation: Mutex<Option<Conversation>>,
    /// `client.application.name` from `hello`.
    pub(crate) application: Mutex<Option<String>>,
    /// What these users may do.
    pub(crate) authority: AuthorityCache,
    /// The running command.
    pub(crate) running: Mutex<Running>,
}

/// The running command of a connection, if any.
#[derive(Debug, Default)]
pub(crate) struct Running {
    /// Its session.
    pub(crate) session: Option<SessionId>,
    /// The command, while one is running.
    pub(crate) command: Option<RunningCommand>,
    /// Cancels the command.
    pub(crate) interrupt: Interrupt,
    /// The number of commands that have started.
    pub(crate) count: u64,
}

impl Client {
    /// An idle connection.
    pub(crate) fn new(id: u64, peer: SocketAddr, server_address: IpAddr) -> Client {
        Client {
            id,
            peer,
            server_address,
            certificate: None,
            identity: Identity::default(),
            authority: AuthorityCache::default(),
            conversation: Mutex::default(),
            application: Mutex::default(),
            running: Mutex::default(),
        }
    }

    /// Interrupts the running command.
    pub(crate) fn interrupt(&self, reason: InterruptReason) {
        self.running.lock().interrupt.raise(reason);
    }

    /// Records that a command has started.
    pub(crate) fn begin(&self, session: Option<SessionId>, interrupt: &Interrupt, command: RunningCommand) {
        let mut running = self.running.lock();
        let count = running.count + 1;
        *running = Running { session, command: Some(command), interrupt: interrupt.clone(), count };
    }

    /// Records that the command has ended.
    pub(crate) fn end(&self) {
        let mut running = self.running.lock();
        *running = Running { count: running.count, ..Running::default() };
    }
}

/// All client connections.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    by_id: Mutex<BTreeMap<u64, Arc<Client>>>,
    last_id: AtomicU64,
}

impl Clients {
    /// Registers a connection. Returns `None` if there are already `limit` connections.
    pub(crate) fn register(
        &self,
        peer: SocketAddr,
        server_address: IpAddr,
        limit: usize,
    ) -> Option<Arc<Client>> {
        let mut by_id = self.by_id.lock();
        if by_id.len() >= limit {
            return None;
        }
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let client = Arc::new(Client::new(id, peer, server_address));
        by_id.insert(id, Arc::clone(&client));
        Some(client)
    }

    /// Sets the certificate of a connection after its handshake.
    pub(crate) fn set_certificate(&self, client: &Client, certificate: Vec<u8>) -> Arc<Client> {
        let certified = Client {
            certificate: Some(certificate),
            ..Client::new(client.id, client.peer, client.server_address)
        };
        let client = Arc::new(certified);
        self.by_id.lock().insert(client.id, Arc::clone(&client));
        client
    }

    /// Removes a connection.
    pub(crate) fn remove(&self, id: u64) {
        self.by_id.lock().remove(&id);
    }

    /// All connections.
    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        self.by_id.lock().values().cloned().collect()
    }

    /// The connection with this id.
    pub(crate) fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.by_id.lock().get(&id).cloned()
    }

    /// The number of connections that are running a command.
    pub(crate) fn active(&self) -> usize {
        self.by_id.lock().values().filter(|client| client.running.lock().command.is_some()).count()
    }

    /// The numbers of connections that are running a command that writes nothing, and of those that may write.
    pub(crate) fn active_by_kind(&self) -> (usize, usize) {
        let (mut readers, mut writers) = (0, 0);
        for client in self.by_id.lock().values() {
            let name = client.running.lock().command.as_ref().map(|command| command.name);
            match name.and_then(crate::command::find) {
                Some(spec) if spec.writes => writers += 1,
                Some(_) => readers += 1,
                None => {}
            }
        }
        (readers, writers)
    }

    /// Interrupts the running commands of the sessions that `is_selected` selects by their id and their user, except on
    /// the connection `except`. If `spares_writes`, commands that outlive their client go on.
    pub(crate) fn interrupt_sessions(
        &self,
        except: u64,
        spares_writes: bool,
        is_selected: impl Fn(SessionId, Option<UserId>) -> bool,
    ) {
        let others = self.by_id.lock().values().filter(|client| client.id != except).cloned().collect();
        let others: Vec<Arc<Client>> = others;
        for client in others {
            let session = {
                let running = client.running.lock();
                let is_write =
                    |command: &RunningCommand| outlives_client(document::RawDoc::new(&command.body));
                running.session.filter(|_| !(spares_writes && running.command.as_ref().is_some_and(is_write)))
            };
            let user = client.identity.current().users.first().map(|user| user.user_id());
            if session.is_some_and(|session| is_selected(session, user)) {
                client.interrupt(InterruptReason::Killed);
            }
        }
    }

    /// Interrupts all running commands because the node is stopping.
    pub(crate) fn interrupt_all(&self) {
        for client in self.by_id.lock().values() {
            client.interrupt(InterruptReason::NodeStops);
        }
    }
}
