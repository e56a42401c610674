//! Statements that move a document to another shard. Outside of transactions, the shard refuses such a statement, which is then
//! executed as a transaction of its own.
//!
//! An update moves a document if it changes its shard key. So does an upsert whose document has another shard key than its filter.
//! Always holds: every shard that such a transaction has written to records the outcome of the statement, so a retry is recognised.
//! If several shards may have the document, another attempt could choose a document elsewhere. So the transaction then has a ballot,
//! like any such write (`seek`). Each ballot defeats the earlier ones, so a node runs only one attempt at a command's moves at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Code, Error, Namespace, Result, SessionId, ShardId};
use bson::{Bson, doc};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{FindAndModifyCommand, FindAndModifyReply, WriteCommand, WriteReply, WriteStatement};
use cluster::peer::{Operation, OperationReply};
use cluster::retry::{aborts_transaction, ends_command, is_stale};
use document::DocBuf;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use query::transaction::RetriedOutcome;
use shard::client::unexpected;
use tokio::sync::OwnedMutexGuard;

use super::Writes;
use super::reply::{error_of, merge, sort_results, write_reply};
use super::seek::first_update;
use super::statements::Sender;
use crate::conflicts::ConflictRetries;
use crate::route::writes::{Destination, Destinations, destination};
use crate::transactions::{InternalTransaction, Outcome};

/// Whether a statement has failed because it moves a document to another shard.
pub(super) fn moves_document(error: &Error) -> bool {
    error.code == Code::WOULD_CHANGE_OWNING_SHARD
}

/// A lock for each retryable command that is moving a document through this node. An attempt goes on after its client has
/// disconnected, so a client that retries after each timeout can have any number of them.
#[derive(Default)]
pub(super) struct MoveLocks(Mutex<BTreeMap<(SessionId, i64), Weak<MoveLock>>>);

type MoveLock = tokio::sync::Mutex<()>;

/// While a shard has no primary, attempts would otherwise queue up faster than they fail.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(30);

impl MoveLocks {
    /// Waits for the earlier attempts. One of them may still take effect, so the error is one after which drivers retry.
    async fn lock(&self, cx: &OperationContext) -> Result<OwnedMutexGuard<()>> {
        tokio::time::timeout(LOCK_WAIT_MAX, self.of(cx).lock_owned()).await.map_err(|_| {
            Error::new(
                Code::HOST_UNREACHABLE,
                "an earlier attempt at this write is still moving its document",
            )
        })
    }

    fn of(&self, cx: &OperationContext) -> Arc<MoveLock> {
        let Some(command) = cx.session.zip(cx.txn_number) else { return Arc::default() };
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(&command).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(command, Arc::downgrade(&lock));
        lock
    }
}

impl Writes {
    /// Executes the statements of a command that move documents to other shards, and what is left after them. `reply` is that of
    /// the first attempt, in which they have failed.
    pub(super) async fn write_with_moves(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        command: &WriteCommand,
        mut reply: WriteReply,
    ) -> Result<WriteReply> {
        while let Some(position) = reply.write_errors.iter().position(|(_, error)| moves_document(error)) {
            cx.check(self.cluster.clock.monotonic())?;
            let (at, _) = reply.write_errors.remove(position);
            let operation = Operation::Write(command.part(&[at]));
            match self.move_document(cx, record, &operation, command.statement_id(at)).await {
                Ok(done) => merge(&mut reply, write_reply(done)?, &[at]),
                Err(error) if ends_command(&error) => return Err(error),
                Err(error) => reply.add_error(at, error),
            }
            let rest: Vec<usize> = (at + 1..command.statements.len()).collect();
            if command.ordered && reply.write_errors.is_empty() && !rest.is_empty() {
                let done = self.execute_write(cx, Some(Arc::clone(record)), command.part(&rest)).await?;
                merge(&mut reply, done, &rest);
            }
        }
        sort_results(&mut reply);
        Ok(reply)
    }

    /// `findAndModify` of a document that moves to another shard.
    pub(super) async fn find_and_modify_with_move(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        command: &FindAndModifyCommand,
    ) -> Result<FindAndModifyReply> {
        match self.move_document(cx, record, &Operation::FindAndModify(command.clone()), 0).await? {
            OperationReply::FindAndModify(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        }
    }

    /// Executes one statement that has failed because it moves a document.
    async fn move_document(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        operation: &Operation,
        statement_id: i32,
    ) -> Result<OperationReply> {
        let cx = &OperationContext { is_first_attempt: false, ..cx.clone() };
        let _only_attempt = tokio::select! {
            biased;
            locked = self.move_locks.lock(cx) => locked?,
            reason = cx.cancelled(&self.cluster.clock) => return Err(reason.error()),
        };
        let mut retries = ConflictRetries::MOVE;
        loop {
            tokio::select! {
                biased;
                () = retries.begin_attempt(&self.cluster) => {}
                reason = cx.cancelled(&self.cluster.clock) => return Err(reason.error()),
            }
            cx.check(self.cluster.clock.monotonic())?;
            let begun = match self.cluster.names.collection(&record.namespace).await? {
                Some(current) => self.transactions.begin_internal(cx, &current).await?.zip(Some(current)),
                None => None,
            };
            // If another attempt at the statement is in the snapshot, this finds its outcome. And the document may have changed, so
            // that it stays.
            let plain = self.continue_in(cx, record, operation.clone()).await;
            if !error_of(&plain).is_some_and(moves_document) {
                return plain;
            }
            if let Some((mut transaction, current)) = begun
                && let Some(asked) =
                    self.exclude_other_attempts(cx, &current, operation.clone(), &mut transaction).await?
            {
                let moved =
                    self.execute_as_transaction(transaction, record, operation.clone(), statement_id, &asked);
                if let Some(moved) = moved.await.transpose() {
                    return self.make_final(cx, record, operation, moved).await;
                }
            }
        }
    }

    /// Gives the transaction of a move the permissions that it needs. Returns the shards that every attempt at the statement asks, or
    /// `None` if the move must begin again.
    async fn exclude_other_attempts(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        mut operation: Operation,
        transaction: &mut InternalTransaction<'_>,
    ) -> Result<Option<Vec<ShardId>>> {
        operation.use_default_collation(record);
        self.dispatcher.order_ties(operation.targets_mut(), record);
        let statement = operation.statements().first().expect("a write has a statement");
        let request = match destination(record, statement)? {
            // All attempts write to this shard, where they conflict.
            Destination::One(shard_ref) => return Ok(Some(vec![shard_ref.shard])),
            Destination::Several(request) => request,
        };
        let asked = request.shards.iter().map(|shard_ref| shard_ref.shard).collect();
        transaction.fences = match self.seeker.permissions(cx, request, &operation).await {
            Err(error) if is_stale(&error) => None,
            permissions => permissions?,
        };
        Ok(transaction.fences.is_some().then_some(asked))
    }

    /// Has the document's shard record that a move has failed. Returns what another attempt has done if that came first.
    async fn make_final(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        operation: &Operation,
        moved: Result<OperationReply>,
    ) -> Result<OperationReply> {
        let is_refused = |error: &&Error| !ends_command(error);
        let Some(code) = error_of(&moved).filter(is_refused).map(|error| error.code) else { return moved };
        let mut operation = operation.clone();
        if let Some(update) = first_update(&mut operation) {
            update.failed_move = Some(code.0);
        }
        let recorded = self.continue_in(cx, record, operation).await;
        if error_of(&recorded).is_some_and(|error| error.code == code || moves_document(error)) {
            moved
        } else {
            recorded
        }
    }

    /// Executes a further step of a command that has begun in `record`. Fails if that was dropped or renamed meanwhile.
    async fn continue_in(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        write: Operation,
    ) -> Result<OperationReply> {
        self.execute(cx, &record.namespace, false, &mut Some(Arc::clone(record)), &write).await
    }

    fn execute_write<'a>(
        &'a self,
        cx: &'a OperationContext,
        mut tried: Option<Arc<CollectionRecord>>,
        command: WriteCommand,
    ) -> BoxFuture<'a, Result<WriteReply>> {
        let namespace = command.namespace.clone();
        Box::pin(async move {
            write_reply(self.execute(cx, &namespace, false, &mut tried, &Operation::Write(command)).await?)
        })
    }

    /// Executes a statement that moves a document as a transaction. If it has failed, nothing is written. `None` if nothing is
    /// written because of a conflict or a failover.
    async fn execute_as_transaction(
        &self,
        transaction: InternalTransaction<'_>,
        record: &Arc<CollectionRecord>,
        operation: Operation,
        statement_id: i32,
        asked: &[ShardId],
    ) -> Result<Option<OperationReply>> {
        let (own, writes) = (&transaction.cx, transaction.writes());
        let executed = async {
            let reply = self.continue_in(own, record, operation).await?;
            self.insert_moved(own, &record.namespace).await?;
            Ok(reply)
        };
        let reply = match executed.await {
            Ok(reply) => reply,
            Err(error) if aborts_transaction(&error) || is_stale(&error) => return Ok(None),
            Err(error) => return Err(error),
        };
        let outcome = match &reply {
            OperationReply::Write(done) if !done.write_errors.is_empty() => return Ok(Some(reply)),
            // In the snapshot, the statement moves nothing.
            _ if writes.shards().len() < 2 => return Ok(None),
            // A reshard has replaced the shards that exclude other attempts.
            _ if !writes.shards().iter().any(|written| asked.contains(&written.shard)) => return Ok(None),
            OperationReply::FindAndModify(done) => {
                self.outcome_of_move(done.upserted.as_ref(), done.value.clone())?
            }
            OperationReply::Write(done) => {
                self.outcome_of_move(done.upserted.first().map(|(_, id)| id), None)?
            }
            other => return Err(unexpected(other)),
        };
        match transaction.commit(vec![statement_id], outcome).await? {
            Outcome::Committed => Ok(Some(reply)),
            Outcome::Aborted(error) if aborts_transaction(&error) => Ok(None),
            Outcome::Aborted(error) => Err(error),
        }
    }

    /// What a retry of a statement that has moved a document is answered with.
    fn outcome_of_move(&self, upserted: Option<&Bson>, returned: Option<DocBuf>) -> Result<RetriedOutcome> {
        let Some(id) = upserted else { return Ok(RetriedOutcome::Updated(returned)) };
        Ok(RetriedOutcome::Upserted(DocBuf::encode(&doc! { "_id": id })?, returned))
    }

    /// Executes the statements of a transaction one by one, so that each finds the documents that earlier ones have moved.
    pub(super) async fn run_with_moves(
        &self,
        sender: Sender<'_>,
        destinations: Destinations<'_>,
        reply: &mut WriteReply,
    ) -> Result<()> {
        let Sender { cx, command, .. } = sender;
        for at in destinations.positions {
            let mut done = WriteReply::default();
            let savepoint = cx
                .at
                .writes()
                .filter(|_| command.tolerance.is_some())
                .map(|writes| (writes, writes.savepoint()));
            sender.run_in_order(Destinations { positions: at..at + 1, ..destinations }, &mut done).await?;
            match self.insert_moved(cx, &command.namespace).await {
                Ok(()) => merge(reply, done, &[]),
                Err(error) if ends_command(&error) => return Err(error),
                Err(error) => {
                    savepoint.into_iter().for_each(|(writes, savepoint)| writes.roll_back(savepoint));
                    reply.add_error(at, error);
                }
            }
            if !reply.write_errors.is_empty() && command.tolerance.is_none() {
                // The transaction is aborted.
                break;
            }
        }
        Ok(())
    }

    /// Inserts the documents that the last statement of a transaction has moved where they belong now.
    pub(super) async fn insert_moved(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()> {
        let moved = cx.at.writes().map(|writes| writes.take_moved()).unwrap_or_default();
        if moved.is_empty() {
            return Ok(());
        }
        let statements = moved.into_iter().map(WriteStatement::Insert).collect();
        let command = WriteCommand::new(namespace.clone(), statements);
        // They were validated as updates, which a validator with the level `moderate` may allow.
        let cx = OperationContext { bypasses_validator: true, keeps_sources: true, ..cx.clone() };
        let reply = self.execute_write(&cx, None, command).await?;
        reply.write_errors.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
    }
}

#[cfg(test)]
mod tests {
    use cluster::retry::is_refusal;
    use futures::future::join_all;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn attempts_behind_a_stuck_one_fail_together_and_leave_the_outcome_open() {
        let (locks, began) = (MoveLocks::default(), Instant::now());
        let command = |number| OperationContext {
            session: Some(SessionId([1; 16])),
            txn_number: Some(number),
            ..OperationContext::default()
        };
        let (cx, next) = (command(1), command(2));
        let stuck = locks.lock(&cx).await.expect("the first attempt");
        locks.lock(&next).await.expect("another command");
        for waited in join_all((0..5).map(|_| locks.lock(&cx))).await {
            let error = waited.expect_err("the first attempt still runs");
            assert!(ends_command(&error) && !is_refusal(&error), "{error}");
            assert!(protocol::reply::is_retryable_write_error(error.code), "{error}");
        }
        assert_eq!(began.elapsed(), LOCK_WAIT_MAX);
        drop(stuck);
        locks.lock(&cx).await.expect("a later attempt");
    }
}
