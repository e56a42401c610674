//! Multi-document transactions of this node's clients.
//!
//! The first statement chooses a snapshot (`read_times`). All statements read it, with the transaction's own writes on top
//! (`cluster::context::transaction`). At the end, the shards commit them, if their documents have not changed since (`query::transaction`).
//! Until then, its writes exist only here, unless they are so many that shards stage them (`large`). The primaries lock its
//! documents, also those that this node's copies have evaluated (`locks`), and ask this node when it has ended (`shard::transactions::open`).
//!
//! Always holds: a transaction runs one statement at a time. One whose statement fails or is cancelled is aborted. After its
//! commit was sent, only the shard knows the outcome.

pub(crate) mod dependencies;
mod internal;
mod large;
mod locks;
mod losses;
mod registry;
mod renames;
mod repeats;
mod settled;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::versions::Feature;
use base::{Code, CollectionId, Error, MonoTime, Namespace, Result, SessionId, Timestamp, UserId};
use bson::Document;
use cluster::command::{CursorId, ReadPreference};
use cluster::context::read_time::{Cutoff, ReadAt, ReadTime, TransactionStatement};
use cluster::context::transaction::{Locking, WriteBuffer};
use cluster::far_nodes::FarNodes;
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use cluster::retry::{Retries, aborts_transaction, ends_command, is_refusal, is_stale};
use cluster::{Cluster, OperationContext};
use document::value::DocWriter;
use document::{DocBuf, HashRange, Value};
use futures::FutureExt;
use futures::future::join_all;
use query::staged::Owner;
use query::transaction::{Decision, ShardAddress, TransactionId, TransactionStep};
use replica::bugs::Bug;
use shard::client::settle::{CommitClient, ShardFate};
use shard::client::unexpected;

use self::registry::{CloseCursor, Phase, Running, TransactionRegistry};
use self::settled::Settled;
use crate::dispatch::Dispatcher;
use crate::read_times::{Purpose, ReadTimes};

pub(crate) use internal::{InternalTransaction, Outcome};
pub use registry::{OpenTransaction, TransactionMetrics};
pub(crate) use repeats::Repeats;

/// Why a transaction is not known to be committed.
enum NotCommitted {
    /// It has written nothing, and never will.
    Aborted(Error),
    /// Only its anchor knows whether it is committed.
    Unknown(Error),
}

/// The context of a read at a chosen time, or of a statement in a transaction.
pub struct Chosen {
    pub(crate) cx: OperationContext,
    pub(crate) running: Option<Running>,
}

impl std::ops::Deref for Chosen {
    type Target = OperationContext;

    fn deref(&self) -> &OperationContext {
        &self.cx
    }
}

impl Chosen {
    /// Lets a write wait for a lock, if it begins its transaction and has one document. It then holds no lock that could close a cycle, unless it has stood in line, and the wait is short.
    fn allow_lock_wait(&self, write: &Operation) {
        let is_for_one = match write {
            Operation::Write(command) => matches!(&command.statements[..], [only] if !only.is_multi()),
            _ => true,
        };
        if is_for_one && self.running.as_ref().is_some_and(|running| running.is_first) {
            self.cx.at.writes().inspect(|writes| writes.set_locking(Locking::Wait));
        }
    }

    /// The statement has failed, and keeps its locks for its next attempt, which follows at once.
    fn repeat(mut self) {
        self.running.iter_mut().for_each(|running| running.is_repeated = true);
    }
}

/// The transactions of this node's clients, from their first statement to their outcome.
pub struct Transactions {
    cluster: Arc<Cluster>,
    dispatcher: Arc<Dispatcher>,
    commits: CommitClient,
    read_times: Arc<ReadTimes>,
    registry: Arc<TransactionRegistry>,

    settled: Arc<Settled>,
}

impl Transactions {
    /// No transactions. Those to come close their cursors with `close_cursor` when they end.
    pub fn new(
        cluster: Arc<Cluster>,
        dispatcher: Arc<Dispatcher>,
        read_times: Arc<ReadTimes>,
        close_cursor: CloseCursor,
    ) -> Transactions {
        let registry = Arc::new(TransactionRegistry::new(close_cursor, cluster.memory.reservation()));
        let running = Arc::downgrade(&registry);
        assert!(cluster.transactions.running.set(running).is_ok(), "a node has one coordinator");

        Transactions {
            cluster,
            commits: dispatcher.commits(),
            dispatcher,
            read_times,
            registry,
            settled: Arc::default(),
        }
    }

    /// Lets a new cursor end with the transaction of the context, if there is one.
    pub(crate) fn add_cursor(&self, cx: &OperationContext, cursor: CursorId) -> Result<()> {
        let Some((session, writes)) = cx.session.zip(cx.at.writes()) else { return Ok(()) };
        self.registry.add_cursor(session, cursor);
        writes.reserve_for_cursor()
    }

    /// Counts an error that aborts a transaction, if it is a write conflict.
    pub(crate) fn count_conflict(&self, error: &Error) {
        self.registry.count_conflict(error);
    }

    /// Forgets old transactions.
    pub fn expire(&self, now: MonoTime) {
        self.registry.expire(now);
    }

    /// Tells the nodes once of each transaction that takes longer than most, so that newer snapshots do not push its own out.
    pub fn announce_lasting(&self) {
        self.read_times.renew(self.registry.take_lasting(self.cluster.clock.monotonic()));
    }

    /// The open transactions of this node's clients.
    pub fn list(&self) -> Vec<OpenTransaction> {
        self.registry.list(self.cluster.clock.monotonic())
    }

    /// What the transactions of this node's clients have done.
    pub fn metrics(&self) -> TransactionMetrics {
        self.registry.metrics(self.cluster.clock.monotonic())
    }

    /// Aborts the open transaction of a session that has gone on to a retryable write.
    pub(crate) fn supersede(&self, session: SessionId, number: i64) {
        self.registry.supersede(session, number);
    }

    /// Aborts the transactions of ended sessions.
    pub fn end_sessions(&self, ended: &dyn Fn(SessionId, Option<UserId>) -> bool) {
        self.registry.end_sessions(ended);
    }

    /// Aborts the transactions that a connection has started, unless their commit was sent.
    pub fn end_connection(&self, closed: u64) {
        self.registry.end_connection(closed);
    }

    /// The context of a read whose time is chosen, or of a statement in a transaction. Fails with `InvalidOptions` (72) for a
    /// time in the future.
    pub async fn at_read_time(&self, cx: &OperationContext) -> Result<Chosen> {
        self.at_read_time_for(cx, None).await
    }

    /// The same for a command about a collection. A transaction that it starts may then do without far nodes.
    async fn at_read_time_for(&self, cx: &OperationContext, namespace: Option<&Namespace>) -> Result<Chosen> {
        if let Cutoff::Wanted(_) = cx.reads.cutoff {
            Box::pin(self.cluster.cutoffs.reach_wanted_time(cx)).await?;
        }
        let at = match &cx.at {
            ReadAt::Transaction(statement) => {
                let chosen = self.enter(cx, *statement, namespace).await?;
                chosen.at.time().into_iter().for_each(|time| cx.offload.note_cutoff(time));
                return Ok(chosen);
            }
            ReadAt::Snapshot(None) => ReadAt::Time(self.read_times.choose(cx, Purpose::Read).await?),
            ReadAt::Snapshot(Some(time)) => {
                self.read_times.await_clock(*time).await;
                ReadAt::Time(self.read_times.named_time(*time)?)
            }
            other => other.clone(),
        };
        at.time().into_iter().for_each(|time| cx.offload.note_cutoff(time));
        Ok(Chosen { cx: OperationContext { at, ..cx.with_cutoff(Cutoff::None) }, running: None })
    }

    /// Runs a read, or a `write` of a transaction, at its time. It is repeated with a newer one as far as `repeats` allows.
    pub(crate) async fn run_at_time<T, F: Future<Output = Result<T>>>(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        (mut repeats, write): (Repeats, Option<&Operation>),
        run: impl Fn(OperationContext) -> F,
    ) -> Result<(Chosen, T)> {
        loop {
            let chosen = self.at_read_time_for(cx, Some(namespace)).await?;
            write.inspect(|write| chosen.allow_lock_wait(write));
            if let (Some(Operation::FindAndModify(_)), Some(owner)) =
                (write, chosen.at.writes().and_then(|writes| writes.owner()))
            {
                // It promises the lock, also of a document that an earlier statement has written.
                chosen.at.writes().inspect(|writes| writes.allow_counters(false));
                self.request_locks(&chosen.cx);
                self.registry.await_locks(owner.id).await;
                if !self.is_open(cx) {
                    return Err(self.registry.abort_error(owner.id));
                }
            }
            match run(chosen.cx.clone()).await.inspect_err(|error| self.note_late_refusal(cx, &chosen, error))
            {
                Ok(reply) => return Ok((chosen, reply)),
                Err(error) if !repeats.allow(cx, &error) => return Err(error),
                Err(error) if write.is_some() => {
                    repeats.pause(&error).await;
                    chosen.repeat();
                }
                Err(_) => {}
            }
        }
    }

    /// Lets the next snapshots wait for far nodes, if a statement may have failed because one has refused its time.
    fn note_late_refusal(&self, cx: &OperationContext, chosen: &Chosen, error: &Error) {
        let was_refused = |at: &Arc<ReadTime>| at.late.is_some() && !at.as_known().silent.is_empty();
        if matches!(error.code, Code::SNAPSHOT_UNAVAILABLE | Code::SNAPSHOT_TOO_OLD)
            && chosen.at.chosen().is_some_and(was_refused)
        {
            let is_repeated = matches!(cx.at, ReadAt::Transaction(TransactionStatement { starts: true, .. }));
            let time = if is_repeated { FarNodes::AFTER_DELAY } else { FarNodes::AFTER_FAILURE };
            self.cluster.far_nodes.await_all(self.cluster.clock.monotonic() + time);
        }
    }

    /// The context of a statement in a transaction. Waits for the statement before it.
    async fn enter(
        &self,
        cx: &OperationContext,
        TransactionStatement { number, starts }: TransactionStatement,
        namespace: Option<&Namespace>,
    ) -> Result<Chosen> {
        let id = TransactionId { session: session_of(cx)?, number };
        let (mut running, at) = match starts {
            true => self.start_transaction(cx, id, namespace).await?,
            false => self.continue_transaction(cx, id).await?,
        };
        running.notes_collections = self.cluster.catalog.copy().pairs().exist();
        let reads = ReadPreference::default();
        let cx = OperationContext { at: ReadAt::Time(at), txn_number: None, reads, ..cx.clone() };
        self.between_statements(&cx).await?;
        Ok(Chosen { cx, running: Some(running) })
    }

    /// The transaction is registered before its snapshot is chosen, so that statements that arrive meanwhile find it and wait.
    async fn start_transaction(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        namespace: Option<&Namespace>,
    ) -> Result<(Running, Arc<ReadTime>)> {
        let running = self.registry.begin(cx, id, self.cluster.clock.monotonic())?;
        if let Some(losses) =
            running.losses.as_ref().filter(|_| self.cluster.catalog.version().has(Feature::Lines))
        {
            let owner = Owner { id, since: self.cluster.clock.tick(), router: self.cluster.node };
            self.registry.note_line(owner);
            self.lock_lost(cx, owner, losses).boxed().await;
        }
        let far = namespace.map(|namespace| self.read_times.bystanders_of(namespace)).unwrap_or_default();
        let chosen = self.read_times.choose(cx, Purpose::Transaction(&far)).await?;
        let shown = TransactionId { session: cx.client_session.unwrap_or(id.session), ..id };
        let owner = Owner { id, since: chosen.time, router: self.cluster.node };
        let writes = Arc::new(WriteBuffer::new(self.cluster.memory.reservation()).of_client(shown, owner));
        writes.allow_counters(running.may_count && self.cluster.catalog.version().has(Feature::Counters));
        self.cluster.own_copies.begin_transaction(&chosen, &writes);
        let at = Arc::new(chosen.with_writes(Some(writes)));
        self.registry.open(id, Arc::clone(&at))?;
        Ok((running, at))
    }

    async fn continue_transaction(
        &self,
        cx: &OperationContext,
        id: TransactionId,
    ) -> Result<(Running, Arc<ReadTime>)> {
        let find = || self.registry.find(id.session, cx.user, id.number, self.cluster.clock.monotonic());
        loop {
            let awaited = find()?.1;
            let statement_lock = Arc::clone(&awaited).lock_owned().await;
            match find()? {
                // The first statement is being repeated.
                (_, current) if !Arc::ptr_eq(&current, &awaited) => {}
                (Phase::Open(at), _) => return Ok((self.registry.run(id, statement_lock), at)),
                (Phase::Committing(_) | Phase::Committed, _) => return Err(committed(id.number)),
                (Phase::Starting | Phase::Aborted, _) => return Err(self.registry.abort_error(id)),
            }
        }
    }

    /// See `router::TransactionBackend::fail_transaction`.
    pub fn fail(&self, cx: &OperationContext) {
        if let (Ok(session), Ok(number)) = (session_of(cx), number_of(cx)) {
            self.registry.abort(session, number);
        }
    }

    /// See `router::TransactionBackend::commit_transaction`.
    pub async fn commit(&self, cx: &OperationContext, token: Option<&Document>) -> Result<()> {
        let (session, number) = (session_of(cx)?, number_of(cx)?);
        let now = self.cluster.clock.monotonic();
        // Held to the end: a repeated commit that did not wait for this one would ask the anchor, and so abort the transaction.
        let _statement_lock;
        let known = match self.registry.find(session, cx.user, number, now) {
            Ok((_, statement_lock)) => {
                _statement_lock = statement_lock.lock_owned().await;
                // Otherwise it could overtake the holder of a lock.
                self.registry.await_locks(TransactionId { session, number }).await;
                self.registry.find(session, cx.user, number, now).map(|(phase, _)| phase)
            }
            Err(error) => Err(error),
        };
        self.registry.note_seen(cx, session);
        let unknown = match known {
            Ok(Phase::Committed) => return Ok(()),
            Ok(Phase::Starting | Phase::Aborted) => {
                return Err(self.registry.abort_error(TransactionId { session, number }));
            }
            Ok(Phase::Open(at)) => {
                let id = TransactionId { session, number };
                self.registry.begin_commit(id, Arc::clone(&at))?;
                self.cluster.own_copies.note_transaction(&at);
                let bug = self.cluster.host.injected_bug();
                let has_counters = at.writes.as_ref().is_some_and(|writes| writes.settle_counters(bug));
                // The commit goes on if its client disconnects. Otherwise a short timeout of a driver would abort the transaction,
                // and others would wait for what it has prepared. The deadline and the limit of attempts still apply.
                let cx = &OperationContext { interrupt: base::Interrupt::new(), ..cx.clone() };
                if has_counters {
                    dependencies::pin_names(&self.cluster, &at).boxed().await;
                }
                return match self.commit_shards(cx, id, &at).await {
                    Ok(()) => {
                        self.registry.enter(id, Phase::Committed);
                        Ok(())
                    }
                    Err(NotCommitted::Aborted(error)) => {
                        self.registry.enter(id, Phase::Aborted);
                        self.registry.count_conflict(&error);
                        if has_counters {
                            self.registry.note_counter_loss(id);
                        }
                        Err(refused(number, error))
                    }
                    Err(NotCommitted::Unknown(error)) => Err(error),
                };
            }
            Ok(Phase::Committing(at)) => {
                let anchor = at.writes.as_ref().and_then(|writes| writes.anchor());
                let anchor = anchor.ok_or_else(|| aborted(number))?;
                return self.ask(cx, TransactionId { session, number }, &anchor).await;
            }
            Err(unknown) => unknown,
        };
        let id = TransactionId { session, number };
        match token.map(read_token) {
            Some(Some(anchor)) => self.ask(cx, id, &anchor).await,
            // It has written nothing.
            Some(None) => Err(unknown),
            // Some drivers keep no token if the cluster looks like a replica set.
            None if self.commits.is_committed_anywhere(cx, id).await? => Ok(()),
            None => Err(if self.has_dropped_record(id) { dropped() } else { unknown }),
        }
    }

    /// Whether a collection may have had an outcome of the transaction when it was dropped. The client must then not run the transaction again.
    fn has_dropped_record(&self, id: TransactionId) -> bool {
        let catalog = self.cluster.catalog.copy();
        catalog.watermarks().collections_with(id.session, id.number, self.cluster.clock.now()).any(
            |collection| {
                catalog
                    .collection(collection)
                    .is_none_or(|record| record.state != catalog::CollectionState::Active)
            },
        )
    }

    /// See `router::TransactionBackend::abort_transaction`.
    pub async fn abort(&self, cx: &OperationContext, token: Option<&Document>) -> Result<()> {
        let (session, number) = (session_of(cx)?, number_of(cx)?);
        let known = self.registry.find(session, cx.user, number, self.cluster.clock.monotonic());
        let anchor = match known {
            Ok((Phase::Starting | Phase::Open(_), _)) => {
                self.registry.abort(session, number);
                return Ok(());
            }
            Ok((Phase::Committed, _)) => return Err(committed(number)),
            Ok((Phase::Aborted, _)) => return Err(aborted(number)),
            Ok((Phase::Committing(at), _)) => at.writes.as_ref().and_then(|writes| writes.anchor()),
            Err(unknown) => Some(token.and_then(read_token).ok_or(unknown)?),
        };
        let Some(anchor) = anchor else { return Ok(()) };
        match self.ask(cx, TransactionId { session, number }, &anchor).await {
            Ok(()) => Err(committed(number)),
            Err(error) if error.code == Code::NO_SUCH_TRANSACTION => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Commits a transaction in all shards that it has written to. The last one is the anchor, unless it has counters. So of
    /// several transactions without counters that write to the same two shards, the first that prepares the first shard wins, and they never refuse each other.
    async fn commit_shards(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        at: &Arc<ReadTime>,
    ) -> std::result::Result<(), NotCommitted> {
        let Some((mut others, anchor)) =
            at.writes.as_ref().and_then(|writes| Some((writes.shards(), writes.anchor()?)))
        else {
            return Ok(());
        };
        others.retain(|shard| *shard != anchor);
        let large = match self.prepare_large(cx, id, anchor, at).await {
            Ok(large) => large,
            Err(error) => {
                self.settle(id, None, large::staged_shards(at), None);
                return Err(NotCommitted::Aborted(error));
            }
        };
        let small = Vec::from_iter(others.iter().filter(|shard| !large.contains(shard)).copied());
        let error = match self.step_all(cx, id, &small, TransactionStep::Prepare(anchor), at).await {
            // The commit was not sent, so the transaction cannot have been committed.
            Err(error) => error,
            Ok(()) => match self.commit_anchor(cx, id, &anchor, &others, at).await {
                Ok(Decision::Aborted) => aborted(id.number),
                Ok(decision) => {
                    if let Decision::Committed(time) = decision {
                        cx.offload.note_event(Some(time));
                        self.settle(id, Some(anchor), others, Some(time));
                    }
                    // It is committed even if this fails. But the client's next transaction would meet its locks.
                    let _ = self.step_all(cx, id, &large, TransactionStep::Finish, at).await;
                    return Ok(());
                }
                // The commit may still be executed. Whoever needs the outcome asks the anchor, and so do the others.
                Err(unknown @ NotCommitted::Unknown(_)) => return Err(unknown),
                Err(NotCommitted::Aborted(error)) => error,
            },
        };
        others.extend(large.contains(&anchor).then_some(anchor));
        self.settle(id, None, others, None);
        Err(NotCommitted::Aborted(error))
    }

    /// Sends a step that decides nothing to several shards at once. Returns the first error when all have answered.
    async fn step_all(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        shards: &[ShardAddress],
        step: TransactionStep,
        at: &Arc<ReadTime>,
    ) -> Result<()> {
        if shards.is_empty() {
            return Ok(());
        }
        let mut found = Vec::new();
        for shard in shards {
            found.extend(self.find_written(id, shard, at).await);
        }
        let first = self.commits.step_together(cx, id, found, &step, Some(at)).boxed().await;
        let left = shards.iter().filter(|shard| !first.contains_key(&shard.shard));
        let later = join_all(left.map(|shard| self.step_shard(cx, id, shard, &step, at))).await;
        first.into_values().chain(later).collect()
    }

    /// Finds a shard that the transaction has written to. Fails with `NoSuchTransaction` (251) if it cannot take these writes any more.
    async fn find_written(&self, id: TransactionId, shard: &ShardAddress, at: &ReadTime) -> Result<ShardRef> {
        match self.commits.find_shard(shard).await? {
            ShardFate::Same(shard)
                if !at.writes.iter().any(|writes| writes.is_outdated_by(&shard.record))
                    && !renames::is_renamed(at, &shard.record) =>
            {
                let is_moved = shard.record.is_restored
                    && renames::is_renamed_by_undo(&self.cluster, shard.record.id, at.time).boxed().await?;
                if is_moved { Err(aborted(id.number)) } else { Ok(shard) }
            }
            _ => Err(aborted(id.number)),
        }
    }

    /// Sends such a step to one shard. Fails with `NoSuchTransaction` (251) if another shard has replaced it.
    async fn step_shard(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        shard: &ShardAddress,
        step: &TransactionStep,
        at: &Arc<ReadTime>,
    ) -> Result<()> {
        let attempt = || async move {
            let shard = self.find_written(id, shard, at).await?;
            self.commits.step_transaction(cx, id, &shard, step.clone(), Some(at)).await.map(drop)
        };
        Retries::of_write().run(&self.cluster.catalog, cx, attempt).await
    }

    /// Lets the anchor commit the transaction. After an attempt that may have been executed, only the anchor's answer counts.
    async fn commit_anchor(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        anchor: &ShardAddress,
        others: &[ShardAddress],
        at: &Arc<ReadTime>,
    ) -> std::result::Result<Decision, NotCommitted> {
        let settled = if others.is_empty() { Vec::new() } else { self.settled.of(anchor.shard) };
        at.writes.iter().for_each(|writes| writes.set_settled(settled.clone()));
        let may_be_executed = &AtomicBool::new(false);
        let attempt = || async move {
            let (shard, step) =
                (self.find_written(id, anchor, at).await?, TransactionStep::Commit(others.to_vec()));
            match self.commits.step_transaction(cx, id, &shard, step, Some(at)).await {
                Err(error) if is_lost(&error) && self.cluster.host.has_bug(Bug::AnswerBeforeCommitRecord) => {
                    Ok(Some(Decision::Settled))
                }
                sent => {
                    sent.inspect_err(|error| _ = may_be_executed.fetch_or(is_lost(error), Ordering::Relaxed))
                }
            }
        };
        let sent = Retries::of_write().run(&self.cluster.catalog, cx, attempt).await;
        let may_be_executed = may_be_executed.load(Ordering::Relaxed);
        let error = match sent {
            Ok(Some(decision)) => {
                if matches!(decision, Decision::Committed(_)) && !may_be_executed {
                    self.settled.note_forgotten(anchor.shard, &settled);
                }
                return Ok(decision);
            }
            Ok(None) => return Err(NotCommitted::Unknown(unexpected(&OperationReply::Reconciled))),
            Err(error) => error,
        };
        if !may_be_executed {
            return Err(NotCommitted::Aborted(error));
        }
        if is_stale(&error) {
            return Err(NotCommitted::Unknown(error));
        }
        cx.check(self.cluster.clock.monotonic()).map_err(NotCommitted::Unknown)?;
        let decision = self.commits.ask_decision(cx, id, anchor).await;
        decision.and_then(|decision| decision.ok_or_else(dropped)).map_err(NotCommitted::Unknown)
    }

    /// Asks the anchor for the outcome of a transaction whose commit may have been sent. Fails with `NoSuchTransaction` (251) if
    /// it is aborted.
    async fn ask(&self, cx: &OperationContext, id: TransactionId, anchor: &ShardAddress) -> Result<()> {
        let phase = match self.commits.ask_decision(cx, id, anchor).await?.ok_or_else(dropped)? {
            Decision::Committed(_) | Decision::Settled => Phase::Committed,
            Decision::Aborted => Phase::Aborted,
        };
        let is_committed = matches!(phase, Phase::Committed);
        self.registry.enter(id, phase);
        if is_committed { Ok(()) } else { Err(aborted(id.number)) }
    }

    /// Tells the other shards the outcome, and then the anchor that they know it. Does not wait. If this node is lost, the nodes of
    /// these shards do the same.
    fn settle(
        &self,
        id: TransactionId,
        anchor: Option<ShardAddress>,
        others: Vec<ShardAddress>,
        committed: Option<Timestamp>,
    ) {
        if others.is_empty() {
            return;
        }
        let (commits, waiting) = (self.commits.clone(), Arc::clone(&self.settled));

        self.cluster.spawner.spawn(Box::pin(async move {
            let settled = async {
                commits.resolve_all(id, &others, committed).await?;
                match anchor {
                    Some(anchor) if waiting.await_commit(anchor.shard, id).await => Ok(()),
                    Some(anchor) => commits.forget(id, &anchor).await,
                    None => Ok(()),
                }
            };
            if let Err(error) = settled.await {
                tracing::debug!(%error, "the end of a transaction is left to its shards");
            }
        }));
    }

    /// The statement has succeeded, so its transaction goes on. It keeps its counters only if the statement `is_accounted` for (`dependencies`).
    pub(crate) fn complete(&self, Chosen { cx, running }: Chosen, is_accounted: bool) {
        if let Some(running) = running {
            cx.at.writes().filter(|_| !is_accounted).inspect(|writes| writes.allow_counters(false));
            self.request_locks(&cx);
            running.complete(&cx);
        }
    }

    /// See `router::TransactionBackend::is_transaction_open`.
    pub fn is_open(&self, cx: &OperationContext) -> bool {
        let now = self.cluster.clock.monotonic();
        let known =
            session_of(cx).and_then(|session| self.registry.find(session, cx.user, number_of(cx)?, now));
        matches!(known, Ok((Phase::Open(_), _)))
    }

    /// See `router::TransactionBackend::committed_namespaces`.
    pub fn committed_namespaces(&self, cx: &OperationContext) -> Result<Vec<Namespace>> {
        let id = TransactionId { session: session_of(cx)?, number: number_of(cx)? };
        let collections = self.registry.written_collections(id).ok_or_else(|| {
            let message = "The transaction is committed on a majority. Only the node that has executed it can wait for more nodes.";
            Error::new(Code::WRITE_CONCERN_FAILED, message)
        })?;
        let catalog = self.cluster.catalog.copy();
        let records = collections.into_iter().filter_map(|collection| catalog.collection(collection));
        Ok(records.map(|record| record.namespace.clone()).collect())
    }

    /// See `router::TransactionBackend::recovery_token`.
    pub fn recovery_token(&self, cx: &OperationContext) -> DocBuf {
        let anchor = session_of(cx).and_then(|session| {
            let phase =
                self.registry.find(session, cx.user, number_of(cx)?, self.cluster.clock.monotonic())?.0;
            Ok(match phase {
                Phase::Open(at) if self.cluster.host.has_bug(Bug::AnchorChangedAtCommit) => {
                    at.writes.as_ref().and_then(|writes| writes.shards().pop())
                }
                Phase::Open(at) | Phase::Committing(at) => {
                    at.writes.as_ref().and_then(|writes| writes.anchor())
                }
                Phase::Starting | Phase::Committed | Phase::Aborted => None,
            })
        });
        let fields =
            anchor.ok().flatten().into_iter().flat_map(|ShardAddress { collection, hashes, shard }| {
                [("collection", collection.get()), ("hash", hashes.first), ("shard", shard.get())]
            });
        DocWriter::of(fields.map(|(name, number)| (name, Value::Int64(number.cast_signed()))))
            .expect("it has only numbers")
    }
}

/// The error of a commit whose outcome nobody knows any more.
fn dropped() -> Error {
    let message = "A collection of the transaction was dropped. Whether the transaction was committed before is unknown.";
    Error::new(Code::QUERY_PLAN_KILLED, message)
}

/// Whether a command after this error may still be executed.
fn is_lost(error: &Error) -> bool {
    ends_command(error) && !is_refusal(error) && !aborts_transaction(error)
}

/// The error of a commit that a shard has refused. One that says that the shard was not there becomes that of an aborted
/// transaction, so that the client repeats the transaction and not the commit.
fn refused(number: i64, error: Error) -> Error {
    if ends_command(&error) && !aborts_transaction(&error) { aborted(number) } else { error }
}

fn read_token(token: &Document) -> Option<ShardAddress> {
    let number = |name| token.get_i64(name).ok().map(i64::cast_unsigned);
    let hash = number("hash")?;
    Some(ShardAddress {
        collection: CollectionId(number("collection")?),
        hashes: HashRange { first: hash, last: hash },
        shard: base::ShardId(number("shard")?),
    })
}

fn session_of(cx: &OperationContext) -> Result<SessionId> {
    cx.session.ok_or_else(|| Error::new(Code::INVALID_OPTIONS, "a transaction needs a session"))
}

fn number_of(cx: &OperationContext) -> Result<i64> {
    match cx.at {
        ReadAt::Transaction(statement) => Ok(statement.number),
        _ => Err(Error::new(Code::INVALID_OPTIONS, "a transaction needs a number")),
    }
}

fn committed(number: i64) -> Error {
    let message = format!("Transaction with {{ txnNumber: {number} }} has been committed.");
    Error::new(Code::TRANSACTION_COMMITTED, message)
}

fn aborted(number: i64) -> Error {
    let message = format!("Transaction with {{ txnNumber: {number} }} has been aborted.");
    Error::new(Code::NO_SUCH_TRANSACTION, message)
}
