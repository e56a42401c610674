//! The writes of transactions on this node's replicas. A statement is evaluated on the snapshot, and nothing is proposed.

use std::sync::Arc;

use base::versions::Feature;
use base::{Code, Error, Interrupt, Result, ShardId, Timestamp};
use bytes::Bytes;
use cluster::OperationContext;
use cluster::context::read_time::ReadAt;
use cluster::context::transaction::WriteBuffer;
use cluster::resolve::ShardRef;
use document::HashRange;
use futures::FutureExt;
use query::Failure;
use query::change_log::PendingEvent;
use query::encoding::{DOCUMENT_HEADER_BYTES, TAG_DOCUMENT};
use query::evaluate::{
    ShardCommand, ShardReply, Statement, StatementResult, Undecided, WriteContext, WriteOp, WriteRequest,
    evaluate_apart, sum_outcomes,
};
use query::layered::count_relative_to;
use query::state::ShardState;
use query::transaction::ShardAddress;
use query::write::UpdateStatement;
use replica::ReadView;
use replica::bugs::Bug;
use storage::KvBatch;

use super::Participant;
use super::locking::Evaluated;
use crate::target::{candidates, candidates_mut, exceeded_step_limit};
use crate::views::undecided::{Footprint, Snapshot, needs_primary};

/// The transaction of a request, and how the request is executed.
#[derive(Clone, Copy)]
struct Execution<'a> {
    writes: &'a WriteBuffer,
    /// The statement, if it is an update and the only one of its command.
    update: Option<&'a UpdateStatement>,
    /// Whether the router's own follower evaluates it.
    is_on_copy: bool,
}

impl Participant {
    /// Evaluates statements on the transaction's view of the shard, and adds their changes to what it has written. Fails with
    /// `WriteConflict` (112) if a document was changed since the snapshot.
    pub(crate) async fn write_apart(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        request: WriteRequest,
        (writes, update): (&WriteBuffer, Option<&UpdateStatement>),
    ) -> Result<Vec<StatementResult>> {
        let is_on_copy = writes.may_use_copy(shard_ref.record.id, shard_ref.shard)
            && !self.cluster.replicas.leads(shard_ref)
            && self.cluster.catalog.version().has(Feature::WritesOnCopies);
        if !writes.only_inserts() {
            check_collection(shard_ref)?;
            let replica = self.cluster.replicas.shard_of(shard_ref)?;
            if !is_on_copy {
                replica.check_space(|| crate::disk_space::of_request(&request))?;
            }
        }
        let writing = Execution { writes, update, is_on_copy };
        let mut request = WriteRequest { session: None, fence: None, ..request };
        let mut results = self.write_part(cx, shard_ref, &request, writing).await?;
        // No retry record tells the shard where a statement continues that has paused.
        if let Some(last) = results.last_mut() {
            let mut statement = last.statement;
            while let Some(position) = last.paused_at {
                self.cluster.threads.yield_and_check_deadline(cx).await?;
                request = rest_of(request, std::mem::take(&mut statement), position);
                let rest = self.write_part(cx, shard_ref, &request, writing).boxed().await?.pop();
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
        Execution { writes, update, is_on_copy }: Execution<'_>,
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
            let context = self.context_apart(shard_ref.shard, (!is_limited).then(|| cx.interrupt.clone()));
            let (batch, results) = self
                .evaluate_writes(
                    cx,
                    shard_ref,
                    (&view, undecided.as_deref()),
                    request,
                    (&context, is_on_copy),
                )
                .await?;
            if is_on_copy && has_timestamp(&batch, context.command_timestamp) {
                // Only one node's clock can make each timestamp of a shard unique.
                return Err(needs_primary(cx));
            }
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
            let evaluated = Evaluated {
                snapshot: snapshot.as_ref(),
                state: &state,
                request,
                batch: &batch,
                results: &results,
                update,
                is_on_copy,
            };
            self.take_documents(cx, shard_ref, writes, evaluated).await?;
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
            if is_on_copy {
                return Err(needs_primary(cx));
            }
            self.stage(cx, shard_ref, writes).boxed().await?;
        }
        Ok(results)
    }

    async fn evaluate_writes(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        ((view, state), undecided): (&ReadView<ShardState>, Option<&ShardState>),
        request: WriteRequest,
        (context, is_on_copy): (&WriteContext, bool),
    ) -> Result<(KvBatch, Vec<StatementResult>)> {
        let mut command = ShardCommand::Write(request);
        loop {
            let evaluated = {
                let changes_of =
                    &|prepared: &_| self.views.prepared_changes(shard_ref.shard, view.as_ref(), prepared);
                let undecided = undecided.map(|state| Undecided { state, changes_of });
                evaluate_apart(context, view, state, undecided, &command)
            };
            let (batch, reply) =
                self.cluster.replicas.step(shard_ref.shard, evaluated.map_err(Failure::from))?;
            let mut reserved = match reply? {
                ShardReply::Write(results) => return Ok((batch, results)),
                ShardReply::Reserved(reserved) if is_on_copy && !reserved.reservation.strays().is_empty() => {
                    return Err(needs_primary(cx));
                }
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

    pub(crate) fn context_apart(&self, shard: ShardId, interrupt: Option<Interrupt>) -> WriteContext {
        let time = self.cluster.clock.tick();
        WriteContext {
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

/// Whether a statement has written a time into a document, as `$currentDate` does.
fn has_timestamp(batch: &KvBatch, time: Timestamp) -> bool {
    let values = batch
        .ops
        .iter()
        .filter(|op| op.key().first() == Some(&TAG_DOCUMENT))
        .filter_map(storage::KvOp::value);
    let mut documents = values.filter_map(|value| value.get(DOCUMENT_HEADER_BYTES..));
    documents.any(|document| memchr::memmem::find(document, &time.to_u64().to_le_bytes()).is_some())
}

fn is_locked(result: &StatementResult) -> bool {
    matches!(&result.outcome, Err(error) if error.code == Code::LOCK_BUSY)
}

/// The name of a shard in transactions.
pub fn address_of(shard_ref: &ShardRef) -> ShardAddress {
    let hashes: HashRange = shard_ref.placement().hashes;
    ShardAddress { collection: shard_ref.record.id, hashes, shard: shard_ref.shard }
}
