//! Transactions on this node's replicas: their writes and their ends.

use std::sync::Arc;

use base::{Code, Error, Interrupt, Result, ShardId};
use bytes::Bytes;
use cluster::OperationContext;
use cluster::context::read_time::{ReadAt, ReadTime};
use cluster::context::transaction::WriteBuffer;
use cluster::resolve::ShardRef;
use document::HashRange;
use futures::FutureExt;
use query::Failure;
use query::change_log::{PendingEvent, TransactionEvents};
use query::encoding::TAG_DOCUMENT;
use query::evaluate::{
    ShardCommand, ShardReply, Statement, StatementResult, TransactionChanges, TransactionCommand, Undecided,
    WriteOp, WriteRequest, conflict, evaluate_apart, sum_outcomes,
};
use query::layered::count_relative_to;
use query::state::ShardState;
use query::transaction::{Decision, DocumentChange, ShardAddress, TransactionId, TransactionStep, version};
use replica::ReadView;
use replica::bugs::Bug;
use storage::{KvBatch, View};

use super::Participant;
use super::open::STATEMENT_WAIT_MAX;
use crate::target::{candidates, candidates_mut, exceeded_step_limit};
use crate::views::undecided::{Footprint, Snapshot};

impl Participant {
    /// Evaluates statements on the transaction's view of the shard, and adds their changes to what it has written. Fails with
    /// `WriteConflict` (112) if a document was changed since the snapshot.
    pub(crate) async fn write_apart(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        request: WriteRequest,
        writes: &WriteBuffer,
    ) -> Result<Vec<StatementResult>> {
        if !writes.only_inserts() {
            check_collection(shard_ref)?;
            self.cluster
                .replicas
                .shard_of(shard_ref)?
                .check_space(|| crate::disk_space::of_request(&request))?;
        }
        let mut request = WriteRequest { session: None, fence: None, ..request };
        let mut results = self.write_part(cx, shard_ref, &request, writes).await?;
        // No retry record tells the shard where a statement continues that has paused.
        if let Some(last) = results.last_mut() {
            let mut statement = last.statement;
            while let Some(position) = last.paused_at {
                self.cluster.threads.yield_and_check_deadline(cx).await?;
                request = rest_of(request, std::mem::take(&mut statement), position);
                let rest = self.write_part(cx, shard_ref, &request, writes).boxed().await?.pop();
                let rest = rest.expect("a shard replies for the first statement");
                last.paused_at = rest.paused_at;
                last.outcome =
                    last.outcome.clone().and_then(|before| Ok(sum_outcomes(before, rest.outcome?)));
            }
        }
        Ok(results)
    }

    /// The same for as much of a request as fits into one entry.
    async fn write_part(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        request: &WriteRequest,
        writes: &WriteBuffer,
    ) -> Result<Vec<StatementResult>> {
        let at = cx.at.chosen().expect("a transaction has a snapshot");

        let named = named_documents(request);
        let mut footprint = match writes.owner() {
            Some(_) => named.map_or(Footprint::OWN, Footprint::Documents),
            None => Footprint::Everything,
        };
        let mut is_limited = cx.offload.is_serving();
        // Nothing is kept of an attempt that is repeated.
        let (snapshot, state, mut batch, mut results) = loop {
            let Snapshot { view: snapshot, state, mut undecided } =
                self.views.snapshot(cx, shard_ref, at, footprint).await?;
            let view = self.views.with_writes(cx, shard_ref, at, (Arc::clone(&snapshot), state)).await?;
            // Beyond its own documents, a statement that inserts nothing can meet prepared ones only in a unique index.
            let has_unique = || view.1.indexes.iter().any(|index| index.spec.options.refuses_duplicates());
            if let Some(undecided) = undecided.as_mut().filter(|_| named.is_some() && !has_unique()) {
                undecided.prepared.clear();
            }
            let request = WriteRequest { epoch: view.1.epoch, ..request.clone() };
            let interrupt = (!is_limited).then(|| cx.interrupt.clone());
            let (batch, results) =
                self.evaluate_writes(cx, shard_ref, &view, undecided.as_deref(), request, interrupt).await?;
            if !is_limited {
                cx.check(self.cluster.clock.monotonic())?;
            }
            if is_limited && results.iter().any(exceeded_step_limit) {
                self.cluster.threads.offload(cx).await;
                is_limited = false;
            } else if undecided.is_some() && results.iter().any(is_locked) {
                footprint = Footprint::Everything;
            } else {
                // While the view shares the earlier changes, adding to them would copy them all.
                break (snapshot, view.1, batch, results);
            }
        };
        if !writes.only_inserts() {
            self.take_documents(cx, shard_ref, snapshot.as_ref(), writes, &batch).await?;
        }
        if writes.is_new(shard_ref.record.id)
            && !writes.only_inserts()
            && !batch.is_empty()
            && writes.changes_of(shard_ref.shard).is_none()
        {
            // No snapshot has the shard's state. Later statements must not read an index that is newer than these changes.
            batch.ops.splice(..0, state.initial_batch().ops);
        }
        if writes.owner().is_some() {
            self.cluster.replicas.step(
                shard_ref.shard,
                count_relative_to(snapshot.as_ref(), &mut batch).map_err(Failure::from),
            )?;
        }
        // Such a transaction writes one document for each insert. The key of a measurement has more than its `_id`.
        let logs_inserts = writes.only_inserts() && shard_ref.record.log.switch.is_on();
        let written = batch.ops.iter().take_while(|_| logs_inserts).map(storage::KvOp::key);
        let inserted = written.filter(|key| key.first() == Some(&TAG_DOCUMENT));
        for (result, key) in results.iter_mut().filter(|result| result.outcome.is_ok()).zip(inserted) {
            result.events.push(PendingEvent::Insert(key.clone()));
        }
        writes.add_batch(address_of(shard_ref), batch)?;
        let mut events = Vec::new();
        for result in &mut results {
            let Some(Statement { stmt_id, .. }) = request.statements.get(result.statement) else { continue };
            events.extend(result.events.drain(..).map(|event| (u64::from(stmt_id.unsigned_abs()), event)));
        }
        if !self.cluster.host.has_bug(Bug::EventsOfNetChanges) {
            writes.add_events(shard_ref.shard, events)?;
        }
        writes.add_moved(results.iter_mut().flat_map(|result| std::mem::take(&mut result.moved)).collect());
        if writes.owner().is_some()
            && self
                .cluster
                .transactions
                .is_over_threshold(shard_ref.record.id, writes.kept_bytes(shard_ref.shard))
        {
            self.stage(cx, shard_ref, writes).boxed().await?;
        }
        Ok(results)
    }

    async fn evaluate_writes(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        (view, state): &ReadView<ShardState>,
        undecided: Option<&ShardState>,
        request: WriteRequest,
        interrupt: Option<Interrupt>,
    ) -> Result<(KvBatch, Vec<StatementResult>)> {
        let (context, mut command) =
            (self.context_apart(shard_ref.shard, interrupt), ShardCommand::Write(request));
        loop {
            let evaluated = {
                let changes_of =
                    &|prepared: &_| self.views.prepared_changes(shard_ref.shard, view.as_ref(), prepared);
                let undecided = undecided.map(|state| Undecided { state, changes_of });
                evaluate_apart(&context, view, state, undecided, &command)
            };
            let (batch, reply) =
                self.cluster.replicas.step(shard_ref.shard, evaluated.map_err(Failure::from))?;
            let mut reserved = match reply? {
                ShardReply::Write(results) => return Ok((batch, results)),
                ShardReply::Reserved(reserved) => reserved,
                other => unreachable!("a shard replied to a write with {other:?}"),
            };
            cx.check(self.cluster.clock.monotonic())?;
            let snapshot = cx.at.chosen().expect("a transaction has a snapshot").with_writes(None);
            let (at, shard) = (ReadAt::Time(Arc::new(snapshot)), self.cluster.replicas.shard_of(shard_ref)?);
            self.find_taken(cx, at, &shard, &mut reserved).boxed().await?;
            command = ShardCommand::Reserved(reserved);
        }
    }

    pub(crate) fn context_apart(
        &self,
        shard: ShardId,
        interrupt: Option<Interrupt>,
    ) -> query::evaluate::WriteContext {
        let time = self.cluster.clock.tick();
        query::evaluate::WriteContext {
            shard,
            now: bson::DateTime::from_millis(self.cluster.clock.wall_ms()),
            commit_timestamp: time,
            command_timestamp: time,
            bug: cluster::shard_machine::evaluation_bug(|bug| self.cluster.host.has_bug(bug)),
            interrupt,
            moves_documents: true,
            apart_on: Some(self.cluster.node),
            cluster_version: self.cluster.catalog.version(),
        }
    }

    /// Locks the documents that a transaction writes for the first time. Fails with `WriteConflict` (112) if another one has one of
    /// them, or if one was changed since the snapshot.
    async fn take_documents(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        snapshot: &dyn View,
        writes: &WriteBuffer,
        batch: &KvBatch,
    ) -> Result<()> {
        let written = writes.changes_of(shard_ref.shard);
        let is_new = move |key: &&Bytes| {
            key.first() == Some(&TAG_DOCUMENT)
                && written.as_ref().is_none_or(|written| !written.contains_key(*key))
        };
        let keys = Vec::from_iter(batch.ops.iter().map(storage::KvOp::key).filter(is_new).cloned());
        if keys.is_empty() {
            return Ok(());
        }
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        let locker = writes
            .owner()
            .zip(writes.locking())
            .filter(|_| !self.cluster.host.has_bug(Bug::VersionsNotCompared));
        if let Some((owner, locking)) = locker {
            let contended = self.open.try_lock(owner, shard_ref.shard, &keys);
            if !contended.is_empty() {
                self.open.lock(cx, (owner, locking), shard_ref.shard, contended).boxed().await?;
            }
            if self.open.may_be_written(shard_ref.shard, &keys) {
                // A write that has not seen the lock must fail this statement, which may be repeated, and not the commit.
                replica.write_internal(ShardCommand::Noop).boxed().await?;
            }
        } else if writes.owner().is_none() {
            // The router executes a plain command in this transaction.
            for key in &keys {
                if self.open.may_wait(cx, shard_ref.shard) && self.open.is_locked(shard_ref.shard, key) {
                    self.open.await_permit(cx, shard_ref.shard, key.clone()).boxed().await?;
                }
            }
        }
        if writes.is_new(shard_ref.record.id) {
            return Ok(());
        }
        let mut now = replica.read().await?;
        if let Some((owner, _)) = locker {
            // The previous holder may be committed, although this shard does not know that yet.
            let writers = self.views.later_writers(shard_ref, &now, owner.since, &keys)?;
            if !writers.is_empty() {
                let decided = tokio::time::timeout(
                    STATEMENT_WAIT_MAX,
                    self.views.await_decisions(cx, &replica, &writers),
                );
                decided.boxed().await.unwrap_or(Ok(()))?;
                now = replica.read_internal().await?;
            }
        }
        let (now, _) = self.views.with_committed(now);
        for key in &keys {
            let differs = || Ok::<_, Failure>(version(snapshot, key)? != version(now.as_ref(), key)?);
            if self.cluster.replicas.step(shard_ref.shard, differs())? {
                return Err(conflict());
            }
        }
        Ok(())
    }

    /// Whether a plain command that is executed as a transaction would write a locked document. It cannot wait, because it may have
    /// prepared other shards. After the conflict, its router sends statements that do.
    fn meets_lock(&self, cx: &OperationContext, shard: ShardId, changes: &TransactionChanges) -> bool {
        changes.retried.is_some()
            && self.open.may_wait(cx, shard)
            && changes.documents.iter().any(|change| self.open.is_locked(shard, &change.key))
    }

    /// A step at the end of a transaction. Returns the decision if the step has one.
    pub(crate) async fn end_transaction_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        step: TransactionStep,
    ) -> Result<Option<Decision>> {
        let (session, number) = cx.session.zip(cx.txn_number).ok_or_else(|| {
            Error::new(Code::INVALID_OPTIONS, "a transaction needs a session and a transaction number")
        })?;
        let id = TransactionId { session, number };
        let staging = cx.at.writes().and_then(|writes| writes.staging_of(shard_ref.shard));
        let changes = match (&step, cx.at.chosen()) {
            (TransactionStep::Stage, _) => {
                let writes = cx.at.writes().ok_or_else(query::staged::discarded)?;
                return self.stage(cx, shard_ref, writes).boxed().await.map(|()| None);
            }
            (TransactionStep::Finish, _) => {
                return self.finish_area(cx, shard_ref, id).boxed().await.map(|()| None);
            }
            (TransactionStep::Prepare(anchor), Some(at)) if staging.is_some() => {
                return self.prepare_area(cx, shard_ref, at, *anchor).boxed().await.map(|()| None);
            }
            // The anchor has prepared what it has staged.
            (TransactionStep::Commit(_), _) if staging.is_some() => None,
            (TransactionStep::Commit(_) | TransactionStep::Prepare(_), Some(at)) => {
                self.transaction_changes(cx, shard_ref, at).await?
            }
            _ => None,
        };
        if let Some(changes) = &changes {
            crate::pace::admit_changes(&self.cluster, cx, shard_ref, changes).await;
        }
        let is_prepare = matches!(step, TransactionStep::Prepare(_));
        let is_last = matches!(step, TransactionStep::Commit(_) | TransactionStep::Resolve(_));
        let changes =
            match changes.as_ref().is_some_and(|changes| self.meets_lock(cx, shard_ref.shard, changes)) {
                true if is_prepare => return Err(conflict()),
                // Without its changes, the transaction is aborted, unless an earlier attempt has committed it.
                true => None,
                false => changes,
            };
        let command = TransactionCommand {
            namespace: shard_ref.record.namespace.clone(),
            epoch: shard_ref.since,
            id,
            step,
            changes,

            settled: cx.at.writes().map(|writes| writes.settled()).unwrap_or_default(),
        };
        let shard = self.cluster.replicas.shard_of(shard_ref)?;
        if let Some(changes) = &command.changes {
            shard.check_space(|| crate::disk_space::of_changes(changes))?;
        }
        if self.cluster.host.has_bug(Bug::OutcomesExpireEarly) && command.changes.is_some() {
            shard.write(ShardCommand::ExpireSessions { until: self.cluster.clock.now() }).await?;
        }
        let reply = self.write_unique(cx, &shard, ShardCommand::Transaction(Box::new(command))).await;
        if is_last {
            self.open.end(id, shard_ref.shard);
        }
        match reply? {
            ShardReply::Decided(decision) => Ok(Some(decision)),
            ShardReply::Done => Ok(None),
            other => unreachable!("a shard replied to a step of a transaction with {other:?}"),
        }
    }

    /// The documents that the transaction has changed, with their versions in its snapshot. `None` if the shard has lost its
    /// state at that time.
    async fn transaction_changes(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        at: &ReadTime,
    ) -> Result<Option<TransactionChanges>> {
        let Some(writes) = &at.writes else { return Ok(None) };
        let Some(written) = writes.changes_of(shard_ref.shard) else { return Ok(None) };
        let (snapshot, state) = match self.views.snapshot(cx, shard_ref, at, Footprint::OWN).await {
            Ok(Snapshot { view, state, .. }) => (view, state),
            Err(error) if matches!(error.code, Code::SNAPSHOT_UNAVAILABLE | Code::SNAPSHOT_TOO_OLD) => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let snapshot = match self.cluster.host.has_bug(Bug::VersionsNotCompared) {
            true => self.cluster.replicas.shard_of(shard_ref)?.read().await?.0,
            false => snapshot,
        };
        let documents = written.iter().filter(|(key, _)| key.first() == Some(&TAG_DOCUMENT));
        let documents: storage::Result<Vec<_>> = documents
            .map(|(key, value)| DocumentChange::new(snapshot.as_ref(), key, value.as_ref()))
            .collect();
        let documents =
            Arc::new(self.cluster.replicas.step(shard_ref.shard, documents.map_err(Failure::from))?);
        let since = if self.cluster.host.has_bug(Bug::LatePrepareApplied) {
            self.cluster.clock.tick()
        } else {
            at.time
        };
        let options = self.views.state_with(shard_ref, state, &written)?.options.clone();
        let stamped = |events| Arc::new(TransactionEvents { stamp: cx.stamp.clone(), ..events });
        let events = writes.events_for(&shard_ref.record, shard_ref.shard).map(stamped);
        Ok(Some(TransactionChanges {
            since,
            options,
            documents,
            retried: writes.retried(shard_ref.shard),
            events,
        }))
    }
}

/// The only documents that a request reads, if it is one statement that inserts nothing.
fn named_documents(request: &WriteRequest) -> Option<&[Bytes]> {
    match &request.statements[..] {
        [only] if !matches!(only.op, WriteOp::Update { upsert: Some(_), .. }) => candidates(only),
        _ => None,
    }
}

/// The request for the candidates of one of its statements from this position on.
fn rest_of(mut request: WriteRequest, statement: usize, position: usize) -> WriteRequest {
    let mut statement = request
        .statements
        .get(statement)
        .expect("a shard replies for the statements that it received")
        .clone();
    candidates_mut(&mut statement.op).keys.drain(..position);
    if let WriteOp::Update { upsert, .. } = &mut statement.op {
        // A document has matched.
        *upsert = None;
    }
    request.prepared.iter_mut().for_each(|prepared| drop(prepared.changes.drain(..position)));
    WriteRequest { statements: Arc::new([statement]), ..request }
}

/// Fails with `OperationNotSupportedInTransaction` (263) for collections whose documents depend on each other.
fn check_collection(shard_ref: &ShardRef) -> Result<()> {
    let options = &shard_ref.record.options;
    let reason = if options.time_series.is_some() {
        "Cannot insert into a time-series collection in a multi-document transaction"
    } else if options.capped.is_some() {
        "Writes to capped collections are not allowed in multi-document transactions"
    } else {
        return Ok(());
    };
    let message = format!("{reason}: {}", shard_ref.record.namespace);
    Err(Error::new(Code::OPERATION_NOT_SUPPORTED_IN_TRANSACTION, message))
}

fn is_locked(result: &StatementResult) -> bool {
    matches!(&result.outcome, Err(error) if error.code == Code::LOCK_BUSY)
}

pub(crate) fn address_of(shard_ref: &ShardRef) -> ShardAddress {
    let hashes: HashRange = shard_ref.placement().hashes;
    ShardAddress { collection: shard_ref.record.id, hashes, shard: shard_ref.shard }
}
