//! The client connections of a node, as other connections see them. No lock in this module is held across an await.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use access::AuthorityCache;
use access::conversation::Conversation;
use access::identity::Identity;
use base::{Interrupt, InterruptReason, MonoTime, Namespace, SessionId, Stamp, UserId};
use bson::Bson;
use bytes::Bytes;
use document::{RawDoc, Value};
use monitoring::profiler::Sender;
use monitoring::summary::shown_user;
use parking_lot::Mutex;
use router::command::CursorId;
use tokio::sync::Notify;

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
    pub(crate) conversation: Mutex<Option<Awaited>>,
    /// The first statement of a transaction, if it was refused because a token had expired.
    pub(crate) refused_start: Mutex<Option<ring::digest::Digest>>,
    /// `client.application.name` from `hello`.
    pub(crate) application: Mutex<Option<String>>,
    /// The counter of the topology in the last reply of a stream of `hello` replies. Its request has the first one.
    pub(crate) streamed_topology: Mutex<Option<i64>>,
    /// The `$clusterTime` of its last accepted command, as a number. 0 before the first (`other_cluster`).
    pub(crate) gossiped: AtomicU64,
    /// The time of another cluster for which it was last refused, and since when.
    pub(crate) refused_gossip: Mutex<Option<(base::Timestamp, MonoTime)>>,
    /// Whether a gap in the transaction numbers of its sessions causes a retry (`other_cluster`).
    pub(crate) has_checked_numbers: AtomicBool,
    /// Whether it has sent such a number.
    pub(crate) has_written: AtomicBool,
    /// Whether its last command has waited for new data.
    pub(crate) is_tailing: AtomicBool,
    /// See [`Client::is_load_balanced`].
    load_balanced: AtomicBool,
    /// What these users may do.
    pub(crate) authority: AuthorityCache,
    /// The running command.
    pub(crate) running: Mutex<Running>,
    /// Notified again and again while the node is impaired (`dismissal`).
    pub(crate) impaired: Notify,
    /// See [`Client::last_work`], in microseconds. 0 if there was none.
    last_work_us: AtomicU64,
}

/// What the next `saslContinue` of a connection must bring.
#[derive(Debug)]
pub(crate) enum Awaited {
    Password(Box<Conversation>),
    Token,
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
    /// Whether it is the first commit of a transaction that has run on this node.
    pub(crate) is_first_commit: bool,
}

/// The command that a connection runs.
#[derive(Debug)]
pub(crate) struct RunningCommand {
    /// Its name.
    pub(crate) name: &'static str,
    /// The command as the client sent it. It is validated.
    pub(crate) body: Bytes,
    pub(crate) started: MonoTime,
    /// Its stamp if an undo can choose it while it runs, with the collection that its pipeline writes to.
    pub(crate) statement: Option<(Stamp, Option<Namespace>)>,
}

impl RunningCommand {
    /// The cursor of a `getMore`.
    pub(crate) fn cursor(&self) -> Option<CursorId> {
        match RawDoc::new(&self.body).iter().next()? {
            ("getMore", Value::Int64(cursor)) => Some(CursorId(cursor)),
            _ => None,
        }
    }
}

impl Client {
    /// An idle connection.
    pub(crate) fn new(id: u64, peer: SocketAddr, server_address: IpAddr) -> Client {
        Client {
            id,
            peer,
            server_address,
            certificate: None,
            refused_start: Mutex::default(),
            identity: Identity::default(),
            authority: AuthorityCache::default(),
            conversation: Mutex::default(),
            application: Mutex::default(),
            streamed_topology: Mutex::default(),
            gossiped: AtomicU64::new(0),
            refused_gossip: Mutex::default(),
            is_tailing: AtomicBool::new(false),
            has_written: AtomicBool::new(false),
            has_checked_numbers: AtomicBool::new(false),
            load_balanced: AtomicBool::new(false),
            running: Mutex::default(),
            impaired: Notify::new(),
            last_work_us: AtomicU64::new(0),
        }
    }

    /// Whether a `hello` has said that the connection comes through a load balancer. The driver then cannot choose this node again, so
    /// the cursors and transactions of the connection end with it (`docs/decisions/094-load-balancers.md`).
    pub(crate) fn is_load_balanced(&self) -> bool {
        self.load_balanced.load(Ordering::Relaxed)
    }

    /// The users who have signed in, each as `{user, db}`.
    pub(crate) fn shown_users(&self) -> Vec<Bson> {
        self.identity.current().users.iter().map(|user| shown_user(&user.name)).collect()
    }

    pub(crate) fn sender(&self) -> Sender {
        let application = self.application.lock().clone();
        Sender { connection: self.id, address: self.peer.ip(), application, users: self.shown_users() }
    }

    /// Notes such a `hello`.
    pub(crate) fn set_load_balanced(&self) {
        self.load_balanced.store(true, Ordering::Relaxed);
    }

    /// When its last read or write has ended. A wait for new data does not count.
    pub(crate) fn last_work(&self) -> Option<MonoTime> {
        let at_us = self.last_work_us.load(Ordering::Relaxed);
        (at_us > 0).then(|| MonoTime(Duration::from_micros(at_us)))
    }

    pub(crate) fn note_work(&self, now: MonoTime) {
        self.last_work_us.store(now.0.as_micros() as u64, Ordering::Relaxed);
    }

    /// Interrupts the running command.
    pub(crate) fn interrupt(&self, reason: InterruptReason) {
        self.running.lock().interrupt.raise(reason);
    }

    /// Records that a command has started.
    pub(crate) fn begin(&self, session: Option<SessionId>, interrupt: &Interrupt, command: RunningCommand) {
        let mut running = self.running.lock();
        let count = running.count + 1;
        *running = Running {
            session,
            command: Some(command),
            interrupt: interrupt.clone(),
            count,
            is_first_commit: false,
        };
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

    /// Removes a connection, and returns it.
    pub(crate) fn remove(&self, id: u64) -> Option<Arc<Client>> {
        self.by_id.lock().remove(&id)
    }

    /// The id of the newest connection.
    pub(crate) fn last_id(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed)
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
    /// `writes` says by its name whether a command may write.
    pub(crate) fn active_by_kind(&self, writes: impl Fn(&str) -> Option<bool>) -> (usize, usize) {
        let (mut readers, mut writers) = (0, 0);
        for client in self.by_id.lock().values() {
            let name = client.running.lock().command.as_ref().map(|command| command.name);
            match name.and_then(&writes) {
                Some(true) => writers += 1,
                Some(false) => readers += 1,
                None => {}
            }
        }
        (readers, writers)
    }

    /// Interrupts the running commands of the sessions that `is_selected` selects by their id and their user, except on
    /// the connection `except`. The commands that `is_spared` selects go on.
    pub(crate) fn interrupt_sessions(
        &self,
        except: u64,
        is_spared: impl Fn(RawDoc<'_>) -> bool,
        is_selected: impl Fn(SessionId, Option<UserId>) -> bool,
    ) {
        let others = self.by_id.lock().values().filter(|client| client.id != except).cloned().collect();
        let others: Vec<Arc<Client>> = others;
        for client in others {
            let session = {
                let running = client.running.lock();
                let goes_on = |command: &RunningCommand| is_spared(RawDoc::new(&command.body));
                running.session.filter(|_| !running.command.as_ref().is_some_and(goes_on))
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
