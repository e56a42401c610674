//! The state that all client connections of a node share: the backend, metrics, fail points and the list of
//! connections.
//!
//! `server` creates it, and calls [`WireState::stop`] to shut down. No lock in this module is held across an await.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use access::Authority;
use access::audit::AuditLog;
use access::conversation::ClusterSecret;
use access::throttle::Throttle;
use advice::doctor::password_guesses::PasswordGuesses;
use base::{Clock, Entropy, MemoryBudget, MonoTime, Result, SessionId, Timestamp};
use bson::oid::ObjectId;
use catalog::SettingChange;
use monitoring::Monitor;
use parking_lot::Mutex;
use router::{Backend, ExpiryMetrics, TransactionMetrics};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::node::access_policy::{AccessPolicy, SignInPolicy};
use crate::node::address_claim::{AddressClaim, Claim};
use crate::node::clients::{Client, Clients};
use crate::node::cursor_sessions::CursorSessions;
use crate::node::facts::Facts;
use crate::node::fail_point::FailPoints;
use crate::node::issuer_keys::IssuerKeys;
use crate::node::metrics::{CommandCounts, Metrics};
use crate::node::refusals::Refusals;
use crate::node::replica_set::{OwnNode, ReplicaSet, Topologies, Topology};
use crate::node::settings::Followed;
use crate::node::sightings::Sightings;
use crate::node::turns::Turns;

/// The settings of the wire protocol server.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Most simultaneous connections.
    pub connections_max: usize,
    /// Whether the limit of open files has lowered `connections_max`.
    pub lacks_files: bool,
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
    /// The rules for tokens, passwords and the audit log.
    pub access: AccessPolicy,
    /// The ways in which clients get access.
    pub sign_in: SignInPolicy,
    /// After how many idle minutes a session ends, if the operator has chosen that.
    pub session_timeout_minutes: Option<i32>,
    /// This node. `None` if it only reads a copy of a directory: it must not send clients to the nodes of the original.
    pub node: Option<OwnNode>,
    /// What `$clusterTime` calls this cluster.
    pub cluster_key: i64,
    /// `None` if no other cluster can reach this node.
    pub address_claim: Option<Arc<dyn AddressClaim>>,
    /// Gets the client's and the node's address of a new connection. If it says no, the connection is closed.
    pub admits: fn(SocketAddr, SocketAddr) -> bool,
}

impl Settings {
    /// After how many idle minutes a session ends. Retry records are kept for `SESSION_IDLE_MS_MAX` in any case.
    pub(crate) fn session_minutes(&self) -> i32 {
        self.session_timeout_minutes.unwrap_or((base::limits::SESSION_IDLE_MS_MAX / 60_000) as i32)
    }

    /// What the operator can do about too many connections, as the rest of a sentence.
    pub(crate) fn connections_advice(&self) -> &'static str {
        match self.lacks_files {
            true => {
                "close some, or raise the node's limit of open files (`ulimit -n`, or LimitNOFILE= of a systemd unit)"
            }
            false => "close some, or start the node with a larger --max-connections",
        }
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            connections_max: base::limits::CONNECTIONS_MAX,
            lacks_files: false,
            test_commands: false,
            memory: MemoryBudget::default(),
            tls: None,
            authorization: false,
            cluster_secret: ClusterSecret::default(),
            audit_log: None,
            access: AccessPolicy::default(),
            sign_in: SignInPolicy::default(),
            session_timeout_minutes: None,
            node: None,
            cluster_key: 0,
            address_claim: None,
            admits: |_, _| true,
        }
    }
}

/// A time in which other nodes can serve clients better than this one.
#[derive(Clone, Copy)]
struct Impairment {
    reason: &'static str,
    /// The id of the last connection that was opened before.
    last_connection: u64,
}

/// How far a stop has come (`planned_stop`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    Slow,
    Quiescing,
    Closing,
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
    /// What the node records about its work.
    pub monitor: Monitor,
    /// The settings of the cluster that this node follows.
    pub(crate) followed: Followed,
    pub(crate) clients: Clients,
    pub(crate) refusals: Refusals,
    pub(crate) turns: Turns,
    pub(crate) cursor_sessions: CursorSessions,
    /// The recent failures to sign in.
    pub(crate) throttle: Throttle,
    /// The keys of each issuer of tokens.
    pub(crate) issuers: BTreeMap<String, Arc<IssuerKeys>>,
    pub(crate) password_guesses: PasswordGuesses,
    /// Identifies this process in `topologyVersion`, and as `serviceId`.
    pub(crate) process_id: ObjectId,
    pub(crate) started: MonoTime,
    /// The wall clock at that moment.
    pub(crate) started_ms: i64,
    pub(crate) sightings: Mutex<Sightings>,
    topologies: Topologies,
    /// See [`WireState::confirm_primary`].
    pub(crate) confirmed_primary: Mutex<Timestamp>,
    impairment: Mutex<Option<Impairment>>,
    phase: watch::Sender<Phase>,
}

impl WireState {
    /// The state of a node that has just started, with counters for this many commands.
    pub(crate) fn with_commands(
        commands: usize,
        backend: Arc<dyn Backend>,
        facts: Arc<dyn Facts>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        settings: Settings,
    ) -> WireState {
        let started_ms = clock.wall_ms();
        let [s0, s1, s2, s3] = Timestamp::from_millis(started_ms).seconds.to_be_bytes();
        let [a, b, c, d, e, f, g, h] = entropy.next_u64().to_be_bytes();
        let mut metrics = Metrics::default();
        metrics.commands.resize_with(commands, CommandCounts::default);
        WireState {
            process_id: ObjectId::from_bytes([s0, s1, s2, s3, a, b, c, d, e, f, g, h]),
            started: clock.monotonic(),
            started_ms,
            sightings: Mutex::default(),
            issuers: IssuerKeys::of(&settings.access.providers),
            password_guesses: PasswordGuesses::default(),
            monitor: Monitor::new(backend.clone(), clock.clone()),
            backend,
            facts,
            clock,
            entropy,
            settings,
            metrics,
            fail_points: FailPoints::default(),

            followed: Followed::default(),
            clients: Clients::default(),
            refusals: Refusals::default(),
            turns: Turns::default(),
            cursor_sessions: CursorSessions::default(),
            throttle: Throttle::default(),
            topologies: Topologies::default(),
            confirmed_primary: Mutex::default(),
            impairment: Mutex::default(),
            phase: watch::Sender::new(Phase::Serving),
        }
    }

    /// The metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The number of connections that are running a command.
    pub fn active_connections(&self) -> usize {
        self.clients.active()
    }

    /// Most simultaneous connections.
    pub fn connections_max(&self) -> usize {
        self.settings.connections_max
    }

    /// Counts and logs a connection that is refused because there are too many.
    pub(crate) fn note_refusal(&self, peer: SocketAddr) {
        self.metrics.connections_rejected.add(1);
        if self.refusals.note(self.clock.monotonic()) {
            let (limit, refused) = (self.settings.connections_max, self.metrics.connections_rejected.get());
            let advice = self.settings.connections_advice();
            warn!(%peer, limit, refused, "connection refused: too many connections; {advice}");
        }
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

    /// The work of the queries on this node's replicas.
    pub fn query_metrics(&self) -> router::QueryMetrics {
        self.backend.query_metrics()
    }

    /// This node's part of the key directory.
    pub fn directory_metrics(&self) -> router::DirectoryMetrics {
        self.backend.directory_metrics()
    }

    /// What the transactions of this node's clients have done.
    pub fn transaction_metrics(&self) -> TransactionMetrics {
        self.backend.transaction_metrics()
    }

    /// The audit log, if there is one.
    pub fn audit_log(&self) -> Option<&AuditLog> {
        self.settings.audit_log.as_ref()
    }

    /// Why this node refuses reads and writes that another node would execute, if it does.
    pub fn refusal(&self) -> Option<&'static str> {
        if let Some(claim) = self.open_claim() {
            return Some(claim.reason());
        }
        let audits_data = !self.settings.access.audit_filter.is_empty();
        (audits_data && self.audit_log()?.is_refusing()).then_some("the required audit log cannot be written")
    }

    /// Why the clients at this address may mean another cluster, unless an operator has decided on that.
    pub(crate) fn open_claim(&self) -> Option<Claim> {
        self.settings.address_claim.as_ref()?.open_claim()
    }

    /// Why this node sends its clients to other nodes, if it does.
    pub fn impairment(&self) -> Option<&'static str> {
        self.impairment.lock().map(|impairment| impairment.reason)
    }

    /// Whether the node is impaired, and was not yet when this connection was opened.
    pub(crate) fn predates_impairment(&self, client: &Client) -> bool {
        self.impairment.lock().is_some_and(|impairment| client.id <= impairment.last_connection)
    }

    /// Begins, continues or ends sending clients away. Call it several times a second: each call reaches the commands that are running.
    pub fn set_impairment(&self, reason: Option<&'static str>) {
        let before = *self.impairment.lock();
        let last_connection = before.map_or_else(|| self.clients.last_id(), |before| before.last_connection);
        *self.impairment.lock() = reason.map(|reason| Impairment { reason, last_connection });
        if reason.is_some() {
            self.clients.all().iter().for_each(|client| client.impaired.notify_waiters());
        }
        match (before, reason) {
            (None, Some(reason)) => warn!(reason, "sending clients to other nodes"),
            (Some(_), None) => info!("no longer sending clients to other nodes"),
            _ => {}
        }
    }

    /// The caches that `server` must fill with the keys of identity providers.
    pub fn issuer_keys(&self) -> impl Iterator<Item = &Arc<IssuerKeys>> {
        self.issuers.values()
    }

    /// Changes settings of the cluster, and uses them on this node.
    pub(crate) async fn change_settings(&self, changes: Vec<SettingChange>) -> Result<()> {
        self.backend.change_settings(changes).await?;
        self.follow_settings();
        Ok(())
    }

    /// Uses the current settings of the cluster. Call it about once a second.
    pub fn follow_settings(&self) {
        self.followed.follow(self.backend.settings(), self.facts.as_ref(), &self.monitor.profiler);
    }

    /// Whether the cluster looks like a replica set, whose primary is the node of the catalog's leader.
    pub fn is_replica_set(&self) -> bool {
        self.topology().set.is_some()
    }

    /// Raises `electionId` to a time at which this node has proved that it leads the catalog.
    pub fn confirm_primary(&self, time: Timestamp) {
        *self.confirmed_primary.lock() = time;
    }

    /// The same as [`WireState::is_replica_set`] as of the last `hello`, which is cheap to ask.
    pub(crate) fn has_shown_replica_set(&self) -> bool {
        self.topologies.has_set()
    }

    /// Whether the node was started as `mongod`.
    pub(crate) fn is_mongod(&self) -> bool {
        self.settings.node.as_ref().is_some_and(|node| node.is_mongod)
    }

    /// What `hello` says of the cluster now.
    pub(crate) fn topology(&self) -> Topology {
        let Some(own) = &self.settings.node else { return Topology::default() };
        self.topologies.update(|| ReplicaSet::of(own, &self.backend.members(), &self.backend.settings()))
    }

    /// The one source of `replSetGetStatus`, `replSetGetConfig` and `serverStatus.repl`, which monitors join by the members' names.
    pub(crate) fn monitored_set(&self) -> Arc<ReplicaSet> {
        let of_routers = || ReplicaSet::of_routers(self.settings.node.as_ref(), self.backend.members());
        self.topology().set.unwrap_or_else(|| Arc::new(of_routers()))
    }

    /// Closes the cursors of sessions that have been idle for too long.
    pub(crate) fn end_idle_sessions(&self) {
        let idle = self.cursor_sessions.take_idle(self.clock.monotonic(), self.settings.session_minutes());
        if !idle.is_empty() {
            self.backend.end_sessions(&|session, _| idle.contains(&session));
        }
    }

    /// Starts the shutdown: idle connections close immediately, others after their running command.
    pub fn stop(&self) {
        self.enter(Phase::Closing);
    }

    /// Goes on to a later phase of the stop.
    pub(crate) fn enter(&self, next: Phase) {
        self.phase.send_modify(|phase| *phase = next.max(*phase));
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Whether a stop has begun.
    pub fn is_stopping(&self) -> bool {
        self.phase() > Phase::Serving
    }

    /// Receives each phase of the stop.
    pub(crate) fn stopping(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// The authority of a client, whether or not it is checked.
    pub(crate) fn authority(&self, client: &Client) -> Arc<Authority> {
        let (access, signed_in) = (self.backend.access(), client.identity.current());
        let authority = client.authority.current(&access, signed_in, client.peer.ip(), client.server_address);
        // Only the localhost exception gives privileges to a client without a user.
        match authority.users.is_empty()
            && authority.is_known()
            && !self.settings.sign_in.has_localhost_exception
        {
            true => Arc::default(),
            false => authority,
        }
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

/// Waits until connections must close. Returns immediately if they already must.
pub(crate) async fn stop_requested(stopping: &mut watch::Receiver<Phase>) {
    // An error means that the state was dropped, which also ends the node.
    drop(stopping.wait_for(|phase| *phase == Phase::Closing).await);
}
