//! Locks the documents of a transaction's statements, and finds the increments that need no lock (`docs/decisions/072-locks-for-progress.md`).
//!
//! Always holds: a statement that has got its locks has seen that its documents still have the versions of the snapshot.

use std::time::Duration;

use base::{Code, Result, ShardId, Timestamp};
use bytes::Bytes;
use cluster::context::transaction::{Counter, Locking, Unlocked, WriteBuffer};
use cluster::resolve::ShardRef;
use cluster::{OperationContext, ShardHandle};
use document::Value;
use futures::FutureExt;
use query::Failure;
use query::encoding::{TAG_DOCUMENT, decode_document};
use query::evaluate::{
    Outcome, ShardCommand, Statement, StatementResult, WriteOp, WriteRequest, conflict, may_be_counter,
};
use query::state::ShardState;
use query::transaction::version;
use query::write::{UpdateSpec, UpdateStatement};
use replica::ReadView;
use replica::bugs::Bug;
use storage::{KvBatch, KvOp, View};

use super::Participant;
use super::open::STATEMENT_WAIT_MAX;
use crate::views::undecided::Footprint;

/// Most documents of one statement for which its session waits in line.
const LOST_KEYS_MAX: usize = 16;
/// Most bytes of a counter's statement, which its transaction keeps until the commit.
const COUNTER_BYTES_MAX: usize = 4 * 1024;

/// A statement that was evaluated on a snapshot.
pub(super) struct Evaluated<'a> {
    pub(super) snapshot: &'a dyn View,
    pub(super) state: &'a ShardState,
    pub(super) request: &'a WriteRequest,
    pub(super) batch: &'a KvBatch,
    pub(super) results: &'a [StatementResult],
    /// The statement, if it is an update and the only one of its command.
    pub(super) update: Option<&'a UpdateStatement>,
    /// Whether this node's follower has evaluated it.
    pub(super) is_on_copy: bool,
}

impl Participant {
    /// Lets the documents that a transaction writes for the first time be locked, unless the statement is a counter. Fails with
    /// `WriteConflict` (112) if another transaction has one of them, or if one was changed since the snapshot.
    pub(super) async fn take_documents(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        writes: &WriteBuffer,
        evaluated: Evaluated<'_>,
    ) -> Result<()> {
        let (shard, written) = (shard_ref.shard, writes.changes_of(shard_ref.shard));
        let is_new = move |key: &&Bytes| {
            key.first() == Some(&TAG_DOCUMENT)
                && written.as_ref().is_none_or(|written| !written.contains_key(*key))
        };
        let keys = Vec::from_iter(evaluated.batch.ops.iter().map(KvOp::key).filter(is_new).cloned());
        if keys.is_empty() {
            return Ok(());
        }
        let increment = writes.owner().zip(incremented(&evaluated, &keys)).filter(|_| writes.may_count());
        let now = self.cluster.clock.monotonic();
        if let Some((owner, key)) = increment
            && let Some(uses) = self.contended.count_use(
                now,
                shard,
                key,
                owner.id.session,
                writes.locking() == Some(Locking::Wait),
            )
            && let Some(counter) = counter_of(cx, &evaluated, key, uses)
        {
            writes.add_counter(shard, counter);
            return Ok(());
        }
        if evaluated.is_on_copy {
            if !evaluated.request.statements.iter().all(inserts_object_id) {
                writes.add_unlocked(Unlocked { shard, is_increment: increment.is_some(), keys });
            }
            return Ok(());
        }
        let locked = self.lock(cx, shard_ref, evaluated.snapshot, writes, &keys).await;
        match increment.filter(|_| is_conflict(&locked)) {
            // It is about to be a counter, which a line would hold up.
            Some((owner, key)) => {
                self.contended.note_lost_increment(now, shard, key, owner.id);
                self.losses.forget(owner.id);
            }
            None if is_conflict(&locked) => writes.note_lost(shard),
            None => {}
        }
        locked
    }

    /// Executes `Operation::Lock`. After a conflict, the transaction has no lock in the shard.
    pub(crate) async fn lock_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        keys: &[Bytes],
    ) -> Result<()> {
        let Some((at, writes)) = cx.at.chosen().zip(cx.at.writes()) else { return Ok(()) };
        let snapshot = self.views.snapshot(cx, shard_ref, at, Footprint::Documents(keys)).await?;
        let locked = self.lock(cx, shard_ref, snapshot.view.as_ref(), writes, keys).await;
        if let Some(owner) = writes.owner().filter(|_| is_conflict(&locked)) {
            self.open.end(owner.id, shard_ref.shard);
            let now = self.cluster.clock.monotonic();
            keys.iter().for_each(|key| self.contended.note_unlocked_loss(now, shard_ref.shard, key));
        }
        locked
    }

    /// Locks documents at this node's primary, and compares their versions.
    async fn lock(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        snapshot: &dyn View,
        writes: &WriteBuffer,
        keys: &[Bytes],
    ) -> Result<()> {
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        let locker = writes
            .owner()
            .zip(writes.locking())
            .filter(|_| !self.cluster.host.has_bug(Bug::VersionsNotCompared));
        if let Some((owner, locking)) = locker {
            let contended = self.open.try_lock(owner, shard_ref.shard, keys);
            if !contended.is_empty() {
                let limit = if locking == Locking::NoWait { Duration::ZERO } else { STATEMENT_WAIT_MAX };
                let locked =
                    self.open.lock(cx, (owner, locking, limit), shard_ref.shard, contended).boxed().await;
                // It may have got the first ones.
                let lost = contended.iter().take(LOST_KEYS_MAX).filter(|_| is_conflict(&locked));
                lost.for_each(|key| self.losses.note(owner.id, shard_ref.shard, key));
                locked?;
            }
            // A write that has not seen the lock must fail this statement, which may be repeated, and not the commit.
            self.await_writes(&replica, shard_ref.shard, keys).await?;
        } else if writes.owner().is_none() {
            // The router executes a plain command in this transaction.
            for key in keys {
                if self.open.may_wait(cx, shard_ref.shard) && self.open.is_locked(shard_ref.shard, key) {
                    self.open.await_permit(cx, shard_ref.shard, key.clone()).boxed().await?;
                }
            }
        }
        if writes.is_new(shard_ref.record.id) {
            return Ok(());
        }
        let now = match locker {
            Some((owner, _)) => self.read_after_prepared(cx, shard_ref, owner.since, keys).await?,
            None => replica.read().await?,
        };
        let (now, _) = self.views.with_committed(now);
        for key in keys {
            let differs = || Ok::<_, Failure>(version(snapshot, key)? != version(now.as_ref(), key)?);
            if self.cluster.replicas.step(shard_ref.shard, differs())? {
                writes.owner().inspect(|owner| self.losses.note(owner.id, shard_ref.shard, key));
                return Err(conflict());
            }
        }
        Ok(())
    }

    /// Waits for the writes of these documents that are under way without a lock.
    pub(super) async fn await_writes(
        &self,
        replica: &ShardHandle,
        shard: ShardId,
        keys: &[Bytes],
    ) -> Result<()> {
        if self.open.may_be_written(shard, keys) {
            replica.write_internal(ShardCommand::Noop).boxed().await?;
        }
        Ok(())
    }

    /// The current state, after a short wait for the transactions that have prepared these documents `since` a time. They may be committed already.
    pub(super) async fn read_after_prepared(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        since: Timestamp,
        keys: &[Bytes],
    ) -> Result<ReadView<ShardState>> {
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        let now = replica.read().await?;
        let writers = self.views.blocking_transactions(shard_ref, &now, since, keys)?;
        if writers.is_empty() {
            return Ok(now);
        }
        let decided =
            tokio::time::timeout(STATEMENT_WAIT_MAX, self.views.await_decisions(cx, &replica, &writers));
        decided.boxed().await.unwrap_or(Ok(()))?;
        replica.read_internal().await
    }
}

/// Whether a statement inserts a document that hardly anybody else can name, so that its lock is not worth a call. The commit still checks it.
fn inserts_object_id(statement: &Statement) -> bool {
    matches!(&statement.op, WriteOp::Insert { document } if matches!(document.as_doc().get("_id"), Some(Value::ObjectId(_))))
}

/// Whether a transaction has lost a document.
pub(super) fn is_conflict<T>(outcome: &Result<T>) -> bool {
    outcome.as_ref().is_err_and(|error| error.code == Code::WRITE_CONFLICT)
}

/// The document of a statement that would be a counter if that document were contended. `new` are those that it is the first to write.
fn incremented<'k>(evaluated: &Evaluated<'_>, new: &'k [Bytes]) -> Option<&'k Bytes> {
    let (statement, [key], [result]) = (evaluated.update?, new, evaluated.results) else { return None };
    let UpdateSpec::Document(operators) = &statement.update else { return None };
    let parts = [operators]
        .into_iter()
        .chain(&statement.target.filter)
        .chain(&statement.target.variables)
        .chain(&statement.array_filters);
    (parts.map(|part| part.bytes().len()).sum::<usize>() <= COUNTER_BYTES_MAX).then_some(())?;
    let (target, operators) = (&statement.target, operators.as_doc());
    let is_simple =
        |name| matches!(name, "$inc" | "$set" | "$setOnInsert" | "$currentDate" | "$min" | "$max");
    // Operators at the top of a filter may need a text index, or run a script.
    let has_operator =
        target.filter.iter().flat_map(|filter| filter.as_doc().iter()).any(|(name, _)| name.starts_with('$'));
    let is_increment = operators.get("$inc").is_some() && operators.iter().all(|(name, _)| is_simple(name));
    let is_changed =
        matches!(result.outcome, Ok(Outcome::Updated { modified: 1, .. })) && result.moved.is_empty();
    (is_increment && is_changed && target.limit.is_some() && target.sort.is_none() && !has_operator)
        .then_some(key)
}

fn counter_of(cx: &OperationContext, evaluated: &Evaluated<'_>, key: &Bytes, uses: u32) -> Option<Counter> {
    let WriteOp::Update { update, .. } = &evaluated.request.statements.first()?.op else { return None };
    let statement = evaluated.update.filter(|_| may_be_counter(evaluated.state, update))?.clone();
    let written = decode_document(key, evaluated.batch.last_write(key)??).ok()?.commit;
    Some(Counter { key: key.clone(), statement, bypasses_validator: cx.bypasses_validator, written, uses })
}
