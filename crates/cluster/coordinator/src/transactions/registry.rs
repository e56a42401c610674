//! The transactions that this node's clients have open, and the outcomes of the latest ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::limits::{LARGE_TRANSACTION_LIFETIME, TRANSACTION_LIFETIME};
use base::{Code, CollectionId, Error, MonoTime, Reservation, Result, SessionId, ShardId, Timestamp, UserId};
use catalog::AccessName;
use cluster::OperationContext;
use cluster::command::CursorId;
use cluster::context::read_time::ReadTime;
use cluster::large_transactions::RunningTransactions;
use cluster::peer::Liveness;
use parking_lot::Mutex;
use query::staged::Owner;
use query::transaction::TransactionId;
use tokio::sync::{OwnedMutexGuard, watch};

use super::losses::LossSeries;
use super::{aborted, committed};

/// Closes a client's cursor, if it is open.
pub(super) type CloseCursor = Box<dyn Fn(CursorId) + Send + Sync>;

/// How long a transaction without statements keeps other transactions from its documents. Then the first one that commits wins.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// The memory that is counted for each session, also after its transaction has ended.
const SESSION_BYTES: usize = 256;
/// The memory that is counted in addition until the transaction ends: what its own reservation does not take from the budget.
/// One connection can open any number of transactions.
const OPEN_BYTES: usize = base::memory::FREE_BYTES;

/// The latest transaction of each session.
pub(super) struct TransactionRegistry {
    sessions: Mutex<BTreeMap<SessionId, Transaction>>,
    started: AtomicU64,
    committed: AtomicU64,
    aborted: AtomicU64,
    conflicts: AtomicU64,
    timed_out: AtomicU64,
    /// The cursors of a transaction end with it.
    close_cursor: CloseCursor,
    /// The memory of `sessions`. It is changed under their lock.
    memory: Reservation,
}

/// What the transactions of this node's clients have done since it started (`serverStatus.transactions`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionMetrics {
    /// Transactions that are open now.
    pub open: u64,
    /// Those of them that are running a statement or their commit.
    pub active: u64,
    /// The time since the oldest of them has begun.
    pub oldest: Duration,
    /// Bytes of their writes.
    pub open_bytes: u64,
    /// Documents that they have written.
    pub open_documents: u64,
    /// Transactions that were started.
    pub started: u64,
    /// Transactions that were committed.
    pub committed: u64,
    /// Transactions that were aborted: by their client, by an error or a conflict, or because they took too long.
    pub aborted: u64,
    /// The aborted transactions that had a write conflict.
    pub conflicts: u64,
    /// The aborted transactions that took too long.
    pub timed_out: u64,
}

/// An open transaction, for `currentOp`.
#[derive(Clone, Debug)]
pub struct OpenTransaction {
    /// Its session, as the client calls it.
    pub session: SessionId,
    /// The same as shards know it.
    pub shard_session: SessionId,
    /// The connection of its first statement.
    pub connection: u64,
    /// The session's user.
    pub user: Option<Arc<AccessName>>,
    /// Its number.
    pub number: i64,
    /// How long it has been open.
    pub age: Duration,
    /// Bytes of its writes.
    pub bytes: u64,
    /// Documents that it has written.
    pub documents: u64,
    /// The shards of these documents.
    pub shards: Vec<ShardId>,
    /// Whether one of its statements is running.
    pub is_running: bool,
    /// Whether its commit was sent.
    pub is_committing: bool,
}

struct Transaction {
    number: i64,
    user: Option<UserId>,
    user_name: Option<Arc<AccessName>>,
    client_session: SessionId,
    connection: u64,
    cursors: Vec<CursorId>,
    /// The collections that it has written to, from its commit on.
    written: Vec<CollectionId>,
    /// The collections that its statements have used while the cluster had pairs.
    seen: BTreeSet<CollectionId>,
    begun: MonoTime,
    /// When it was last seen in use.
    used: MonoTime,
    phase: Phase,
    /// Whether its first statement has failed, and the client does not know that yet.
    may_restart: bool,
    /// Whether this router is about to repeat that statement.
    is_repeated: bool,
    /// Whether its first statement has succeeded, so that its snapshot is final.
    has_started: bool,
    /// Whether the nodes were told that its snapshot lasts.
    is_lasting: bool,
    /// It is dropped to wake those who wait for the transaction's locks.
    watched: Option<watch::Sender<()>>,
    /// Each request for locks has a receiver until it is answered.
    locking: Option<watch::Sender<()>>,
    /// Whether a request for locks was refused, which has aborted the transaction.
    is_refused: bool,
    losses: LossSeries,
    /// The time under which it has taken locks before its snapshot.
    in_line_since: Option<Timestamp>,
    /// Held by the statement that runs.
    statement_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Transaction {
    /// Fails unless the session may start the transaction `id` after this one. A transaction starts again only to repeat its
    /// failed first statement with a newer snapshot. Otherwise it would lose writes that were acknowledged.
    fn check_replaceable(&self, TransactionId { session, number }: TransactionId) -> Result<()> {
        if self.number > number {
            let message = format!(
                "Cannot start transaction with {{ txnNumber: {number} }} on session {session:?} because a newer transaction \
                 with txnNumber {} has already started on this session.",
                self.number
            );
            return Err(Error::new(Code::TRANSACTION_TOO_OLD, message));
        }
        match self.phase {
            _ if self.number < number => Ok(()),
            Phase::Aborted if self.may_restart => Ok(()),
            Phase::Aborted => Err(aborted(number)),
            Phase::Committing(_) | Phase::Committed => Err(committed(number)),
            Phase::Starting | Phase::Open(_) => {
                let message = format!(
                    "Transaction with {{ txnNumber: {number} }} has already started. Send its statements one after the other."
                );
                Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message))
            }
        }
    }

    fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Committed | Phase::Aborted)
    }

    /// `None` unless it is open.
    fn describe(&self, shard_session: SessionId, now: MonoTime) -> Option<OpenTransaction> {
        let (Phase::Open(at) | Phase::Committing(at)) = &self.phase else { return None };
        let writes = at.writes.as_ref()?;
        let size = writes.size();
        Some(OpenTransaction {
            session: self.client_session,
            shard_session,
            connection: self.connection,
            user: self.user_name.clone(),
            number: self.number,
            age: now.since(self.begun),
            bytes: size.bytes,
            documents: size.documents,
            shards: writes.shards().iter().map(|address| address.shard).collect(),
            is_running: self.statement_lock.try_lock().is_err(),
            is_committing: matches!(self.phase, Phase::Committing(_)),
        })
    }
}

#[derive(Clone)]
pub(super) enum Phase {
    /// The first statement is choosing the snapshot.
    Starting,
    /// Statements may follow.
    Open(Arc<ReadTime>),
    /// The commit was sent, and its outcome is unknown.
    Committing(Arc<ReadTime>),
    Committed,
    Aborted,
}

/// A statement that runs in a transaction.
pub(crate) struct Running {
    transactions: Arc<TransactionRegistry>,
    session: SessionId,
    number: i64,
    pub(super) is_first: bool,
    /// For a first statement: whether its transaction may have counters.
    pub(super) may_count: bool,
    /// For a first statement: the losses after which it waits in line.
    pub(super) losses: Option<Box<LossSeries>>,
    pub(super) is_repeated: bool,
    pub(super) notes_collections: bool,
    is_complete: bool,
    _statement_lock: OwnedMutexGuard<()>,
}

impl Running {
    /// The statement has succeeded, so its transaction goes on.
    pub(super) fn complete(mut self, cx: &OperationContext) {
        if self.notes_collections
            && let Some(known) = self.transactions.sessions.lock().get_mut(&self.session)
        {
            known.seen.append(&mut cx.offload.collections());
        }
        self.is_complete = true;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.is_complete && !self.is_first {
            return;
        }
        let mut sessions = self.transactions.sessions.lock();
        if let Some(known) = sessions.get_mut(&self.session).filter(|known| known.number == self.number) {
            if self.is_complete {
                (known.has_started, known.watched) = (true, None);
                return;
            }
            let was_open = self.transactions.abort_if_open(known);
            known.may_restart = was_open && self.is_first;
            known.is_repeated = self.is_repeated;
        }
    }
}

impl TransactionRegistry {
    pub(super) fn new(close_cursor: CloseCursor, memory: Reservation) -> TransactionRegistry {
        let [started, committed, aborted, conflicts, timed_out] = Default::default();
        let sessions = Mutex::default();
        TransactionRegistry {
            sessions,
            started,
            committed,
            aborted,
            conflicts,
            timed_out,
            close_cursor,
            memory,
        }
    }

    /// Marks a statement as running. Its transaction is aborted if the statement does not succeed.
    pub(super) fn run(self: &Arc<Self>, id: TransactionId, statement_lock: OwnedMutexGuard<()>) -> Running {
        let transactions = Arc::clone(self);
        Running {
            transactions,
            session: id.session,
            number: id.number,
            is_first: false,
            may_count: false,
            losses: None,
            is_repeated: false,
            notes_collections: false,
            is_complete: false,
            _statement_lock: statement_lock,
        }
    }

    /// Starts a transaction, and marks its first statement as running. An earlier transaction of the session is aborted. Fails
    /// with `TransactionTooOld` (225), with `ConflictingOperationInProgress` (117) if it is open already, and with
    /// `ExceededMemoryLimit` (146).
    pub(super) fn begin(
        self: &Arc<Self>,
        cx: &OperationContext,
        id: TransactionId,
        now: MonoTime,
    ) -> Result<Running> {
        let mut sessions = self.sessions.lock();
        match sessions.get_mut(&id.session) {
            Some(known) => {
                known.check_replaceable(id)?;
                self.abort_if_open(known);
            }
            None => self.memory.grow(SESSION_BYTES)?,
        }
        self.memory.grow(OPEN_BYTES)?;
        self.started.fetch_add(1, Ordering::Relaxed);
        let failed = sessions.get(&id.session).filter(|known| !matches!(known.phase, Phase::Committed));
        let repeated = failed.filter(|known| known.number == id.number);
        let goes_on = |known: &&Transaction| {
            known.losses.goes_on(
                known.number,
                known.used.since(known.begun),
                now.since(known.used),
                id.number,
            )
        };
        let losses =
            repeated.or(failed.filter(goes_on)).map(|known| known.losses.clone()).unwrap_or_default();
        let may_count = losses.allows_counters();
        let awaited = (losses.wait().is_some() && repeated.is_none()).then(|| Box::new(losses.clone()));
        let transaction = Transaction {
            number: id.number,
            user: cx.user,
            user_name: cx.user_name.clone(),
            client_session: cx.client_session.unwrap_or(id.session),
            connection: cx.connection,
            cursors: Vec::new(),
            written: Vec::new(),
            seen: BTreeSet::new(),
            begun: now,
            used: now,
            phase: Phase::Starting,
            may_restart: false,
            is_repeated: false,
            has_started: false,
            is_lasting: false,
            watched: None,
            locking: None,
            is_refused: false,
            losses,
            in_line_since: repeated.and_then(|known| known.in_line_since),
            statement_lock: Arc::default(),
        };
        let statement_lock =
            Arc::clone(&transaction.statement_lock).try_lock_owned().expect("the lock is new");
        sessions.insert(id.session, transaction);
        let mut running = self.run(id, statement_lock);
        running.is_first = true;
        running.losses = awaited;
        running.may_count = may_count;
        Ok(running)
    }

    /// Gives a starting transaction its snapshot. Fails with `NoSuchTransaction` (251) if it was aborted meanwhile.
    pub(super) fn open(&self, id: TransactionId, at: Arc<ReadTime>) -> Result<()> {
        self.advance(id, |phase| matches!(phase, Phase::Starting), Phase::Open(at))
    }

    /// From now on, only the shards can abort the transaction. Fails with `NoSuchTransaction` (251) if it was aborted before.
    pub(super) fn begin_commit(&self, id: TransactionId, at: Arc<ReadTime>) -> Result<()> {
        self.advance(id, |phase| !matches!(phase, Phase::Aborted), Phase::Committing(at))
    }

    fn advance(&self, id: TransactionId, allows: fn(&Phase) -> bool, next: Phase) -> Result<()> {
        let mut sessions = self.sessions.lock();
        let known =
            sessions.get_mut(&id.session).filter(|known| known.number == id.number && allows(&known.phase));
        self.set_phase(known.ok_or_else(|| aborted(id.number))?, next);
        Ok(())
    }

    /// The transaction with this number. Fails with `NoSuchTransaction` (251) if the session has another one.
    pub(super) fn find(
        &self,
        session: SessionId,
        user: Option<UserId>,
        number: i64,
        now: MonoTime,
    ) -> Result<(Phase, Arc<tokio::sync::Mutex<()>>)> {
        let mut sessions = self.sessions.lock();
        let known = sessions.get_mut(&session);
        let active = known.as_ref().map_or(-1, |known| known.number);
        let Some(known) = known.filter(|known| known.number == number && known.user == user) else {
            let message = format!(
                "Given transaction number {number} does not match any in-progress transactions. The active transaction number is \
                 {active}"
            );
            return Err(Error::new(Code::NO_SUCH_TRANSACTION, message));
        };
        self.abort_if_old(known, now);
        known.used = now;
        Ok((known.phase.clone(), Arc::clone(&known.statement_lock)))
    }

    /// The collections that a committed transaction has written to. `None` if this node does not know it.
    pub(super) fn written_collections(&self, id: TransactionId) -> Option<Vec<CollectionId>> {
        let sessions = self.sessions.lock();
        sessions.get(&id.session).filter(|known| known.number == id.number).map(|known| known.written.clone())
    }

    /// Adds what the session's transaction has seen to the collections of its commit, whose reply waits for their second copies.
    pub(super) fn note_seen(&self, cx: &OperationContext, session: SessionId) {
        let sessions = self.sessions.lock();
        sessions
            .get(&session)
            .iter()
            .flat_map(|known| &known.seen)
            .for_each(|id| cx.offload.note_collection(*id));
    }

    fn abort_if_old(&self, known: &mut Transaction, now: MonoTime) {
        let (age, is_busy) = (now.since(known.begun), known.statement_lock.try_lock().is_err());
        if is_busy {
            known.used = now;
        }
        // A statement that is running may have staged something, which only its reply tells.
        let is_large = || {
            is_busy
                || matches!(&known.phase, Phase::Open(at) if at.writes.iter().any(|writes| writes.has_staged()))
        };
        let goes_on = age <= TRANSACTION_LIFETIME
            || age <= LARGE_TRANSACTION_LIFETIME
                && now.since(known.used) <= TRANSACTION_LIFETIME
                && is_large();
        if !goes_on && self.abort_if_open(known) {
            self.timed_out.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns whether the transaction was open.
    fn abort_if_open(&self, known: &mut Transaction) -> bool {
        let is_open = matches!(known.phase, Phase::Starting | Phase::Open(_));
        if is_open {
            self.set_phase(known, Phase::Aborted);
        }
        is_open
    }

    /// Makes every change of a phase, so that a transaction ends only once.
    fn set_phase(&self, known: &mut Transaction, phase: Phase) {
        if known.has_ended() {
            return;
        }
        if let Phase::Committing(at) = &phase {
            let shards = at.writes.iter().flat_map(|writes| writes.shards());
            known.written = Vec::from_iter(shards.map(|shard| shard.collection).collect::<BTreeSet<_>>());
        }
        if let (Phase::Open(at), Phase::Aborted) = (&known.phase, &phase)
            && let Some(shard) = at.writes.as_ref().and_then(|writes| writes.lost())
        {
            known.losses.note_document(known.number, shard);
        }
        let counter = match phase {
            Phase::Committed => Some(&self.committed),
            Phase::Aborted => Some(&self.aborted),
            Phase::Starting | Phase::Open(_) | Phase::Committing(_) => None,
        };
        if let Some(counter) = counter {
            counter.fetch_add(1, Ordering::Relaxed);
            self.memory.set_allocated(self.memory.used() - OPEN_BYTES);
            known.watched = None;
        }
        known.phase = phase;
        for cursor in std::mem::take(&mut known.cursors) {
            (self.close_cursor)(cursor);
        }
    }

    pub(super) fn enter(&self, id: TransactionId, phase: Phase) {
        self.with(id, |known| self.set_phase(known, phase));
    }

    fn with<T>(&self, id: TransactionId, change: impl FnOnce(&mut Transaction) -> T) -> Option<T> {
        self.sessions.lock().get_mut(&id.session).filter(|known| known.number == id.number).map(change)
    }

    /// Lets a transaction keep the locks that it takes before its snapshot.
    pub(super) fn note_line(&self, owner: Owner) {
        self.with(owner.id, |known| known.in_line_since = Some(owner.since));
    }

    /// Notes a request for locks, until the result is dropped.
    pub(super) fn begin_locking(&self, id: TransactionId) -> Option<watch::Receiver<()>> {
        self.with(id, |known| known.locking.get_or_insert_default().subscribe())
    }

    /// Waits until all requests for locks are answered.
    pub(super) async fn await_locks(&self, id: TransactionId) {
        if let Some(locking) = self.with(id, |known| known.locking.clone()).flatten() {
            locking.closed().await;
        }
    }

    /// Aborts a transaction that has not got a lock.
    pub(super) fn refuse(&self, id: TransactionId) {
        self.with(id, |known| {
            if self.abort_if_open(known) {
                (known.is_refused, known.may_restart) = (true, false);
                self.conflicts.fetch_add(1, Ordering::Relaxed);
            }
        });
    }

    /// The error of a command in a transaction that was aborted. The first one after a refused lock reports that conflict.
    pub(super) fn abort_error(&self, id: TransactionId) -> Error {
        match self.with(id, |known| std::mem::take(&mut known.is_refused)) {
            Some(true) => query::evaluate::conflict(),
            _ => aborted(id.number),
        }
    }

    /// Notes that a transaction has failed, and that a lock in place of its counters might have saved it.
    pub(super) fn note_counter_loss(&self, id: TransactionId) {
        self.with(id, |known| known.losses.note_counters(id.number));
    }

    /// Closes a cursor when the session's transaction ends.
    pub(super) fn add_cursor(&self, session: SessionId, cursor: CursorId) {
        match self.sessions.lock().get_mut(&session) {
            Some(known) if matches!(known.phase, Phase::Open(_)) => known.cursors.push(cursor),
            _ => (self.close_cursor)(cursor),
        }
    }

    /// Counts an error that aborts a transaction, if it is a write conflict.
    pub(super) fn count_conflict(&self, error: &Error) {
        if error.code == Code::WRITE_CONFLICT {
            self.conflicts.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Aborts a transaction whose commit was not sent.
    pub(super) fn abort(&self, session: SessionId, number: i64) {
        if let Some(known) = self.sessions.lock().get_mut(&session).filter(|known| known.number == number) {
            self.abort_finally(known);
        }
    }

    /// The same for the transactions that a connection has started. They stay known, because their commit may follow on another one.
    pub(super) fn end_connection(&self, closed: u64) {
        let mut sessions = self.sessions.lock();
        for known in sessions.values_mut().filter(|known| known.connection == closed) {
            self.abort_finally(known);
        }
    }

    fn abort_finally(&self, known: &mut Transaction) {
        (known.may_restart, known.watched) = (false, None);
        self.abort_if_open(known);
    }

    /// Aborts the open transaction of a session that has sent a retryable write with a higher number.
    pub(super) fn supersede(&self, session: SessionId, number: i64) {
        if self.started.load(Ordering::Relaxed) == 0 {
            return;
        }
        if let Some(known) = self.sessions.lock().get_mut(&session).filter(|known| known.number < number) {
            self.abort_if_open(known);
        }
    }

    /// Aborts the transactions of ended sessions.
    pub(super) fn end_sessions(&self, ended: &dyn Fn(SessionId, Option<UserId>) -> bool) {
        self.sessions.lock().retain(|session, known| {
            let is_ended = !matches!(known.phase, Phase::Committing(_)) && ended(*session, known.user);
            if is_ended {
                self.abort_if_open(known);
            }
            !is_ended
        });
    }

    /// Aborts transactions that have taken too long, and forgets old ones. The outcomes of those that have written are in the
    /// shards.
    pub(super) fn expire(&self, now: MonoTime) {
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, known| {
            self.abort_if_old(known, now);
            now.since(known.used) <= 2 * TRANSACTION_LIFETIME
        });
        let open = sessions.values().filter(|known| !known.has_ended()).count();
        self.memory.set_allocated(sessions.len() * SESSION_BYTES + open * OPEN_BYTES);
    }

    /// The read times of the open transactions that have become lasting since the last call.
    pub(super) fn take_lasting(&self, now: MonoTime) -> BTreeSet<Timestamp> {
        let lasting = |known: &mut Transaction| match &known.phase {
            Phase::Open(at)
                if !known.is_lasting && now.since(known.begun) >= crate::read_times::FIRST_RENEWAL =>
            {
                known.is_lasting = true;
                Some(at.time)
            }
            _ => None,
        };
        self.sessions.lock().values_mut().filter_map(lasting).collect()
    }

    /// The open transactions.
    pub(super) fn list(&self, now: MonoTime) -> Vec<OpenTransaction> {
        let describe = |(session, known): (&SessionId, &mut Transaction)| {
            self.abort_if_old(known, now);
            known.describe(*session, now)
        };
        self.sessions.lock().iter_mut().filter_map(describe).collect()
    }

    pub(super) fn metrics(&self, now: MonoTime) -> TransactionMetrics {
        let open = self.list(now);
        TransactionMetrics {
            open: open.len() as u64,
            active: open.iter().filter(|open| open.is_running || open.is_committing).count() as u64,
            oldest: open.iter().map(|open| open.age).max().unwrap_or_default(),
            open_bytes: open.iter().map(|open| open.bytes).sum(),
            open_documents: open.iter().map(|open| open.documents).sum(),
            conflicts: self.conflicts.load(Ordering::Relaxed),
            timed_out: self.timed_out.load(Ordering::Relaxed),
            started: self.started.load(Ordering::Relaxed),
            committed: self.committed.load(Ordering::Relaxed),
            aborted: self.aborted.load(Ordering::Relaxed),
        }
    }
}

impl RunningTransactions for TransactionRegistry {
    fn liveness(
        &self,
        Owner { id, since, .. }: Owner,
        now: MonoTime,
    ) -> (Liveness, Option<watch::Receiver<()>>) {
        let mut sessions = self.sessions.lock();
        let Some(known) = sessions.get_mut(&id.session).filter(|known| known.number == id.number) else {
            return (Liveness::Ended, None);
        };
        self.abort_if_old(known, now);
        // A first statement keeps its locks while it is repeated with a newer snapshot.
        let is_own = |at: &ReadTime| at.time == since || known.in_line_since == Some(since);
        let needs_locks = match &known.phase {
            Phase::Starting => true,
            Phase::Open(at) => is_own(at) || !known.has_started,
            Phase::Committing(at) => is_own(at) && known.statement_lock.try_lock().is_err(),
            Phase::Aborted => known.may_restart && known.is_repeated,
            Phase::Committed => false,
        };
        if !needs_locks {
            return (Liveness::Ended, None);
        }
        let liveness = if now.since(known.used) < IDLE_AFTER { Liveness::Active } else { Liveness::Idle };
        (liveness, Some(known.watched.get_or_insert_default().subscribe()))
    }

    fn is_running(&self, Owner { id, since, .. }: Owner, now: MonoTime) -> bool {
        let mut sessions = self.sessions.lock();
        let Some(known) = sessions.get_mut(&id.session).filter(|known| known.number == id.number) else {
            return false;
        };
        self.abort_if_old(known, now);
        // A first statement that is repeated has another snapshot.
        match &known.phase {
            Phase::Open(at) => at.time == since,
            Phase::Committing(at) => at.time == since && known.statement_lock.try_lock().is_err(),
            Phase::Starting | Phase::Committed | Phase::Aborted => false,
        }
    }
}
