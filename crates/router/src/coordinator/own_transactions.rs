//! Statements that move a document to another shard, each of which is executed as a transaction of its own.
//!
//! An update moves a document if it changes its shard key. So does an upsert whose document has another shard key than its filter.
//! Always holds: every shard that such a transaction has written to records the outcome of the statement, so a retry is recognised.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Namespace, Result, versions};
use bson::{Bson, doc};
use document::DocBuf;
use query::transaction::{Retried, RetriedOutcome, TransactionId};

use super::Coordinator;
use super::spread::{error_of, merge};
use super::transactions::NotCommitted;
use crate::OperationContext;
use crate::cluster::retry::{aborts_transaction, ends_command, is_refusal, is_stale};
use crate::command::{
    FindAndModifyCommand, FindAndModifyReply, ReadPreference, WriteCommand, WriteReply, WriteStatement,
};
use crate::context::read_time::{ReadAt, ReadTime};
use crate::context::transaction::WriteBuffer;
use crate::peer::{Operation, OperationReply};
use crate::shard_client::unexpected;

/// The longest pause before a document is moved again after a conflict, in milliseconds.
const CONFLICT_PAUSE_MS_MAX: u64 = 8;

/// Whether a statement has failed because it moves a document to another shard.
pub(super) fn moves_document(error: &Error) -> bool {
    error.code == Code::WOULD_CHANGE_OWNING_SHARD
}

/// Whether another attempt at a transaction may succeed.
fn is_transient(error: &Error) -> bool {
    aborts_transaction(error) || is_stale(error)
}

/// The context of a command in a transaction of its own, which has this time and these writes.
pub(super) fn own_context(cx: &OperationContext, time: &ReadTime, writes: WriteBuffer) -> OperationContext {
    let at = ReadAt::Time(Arc::new(time.with_writes(Some(Arc::new(writes)))));
    OperationContext { at, txn_number: None, reads: ReadPreference::default(), ..cx.clone() }
}

impl Coordinator {
    /// Executes the statements of a command that move documents to other shards, and what is left after them. `reply` is that of
    /// the first attempt, in which they have failed.
    pub(super) async fn write_with_moves(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        mut reply: WriteReply,
    ) -> Result<WriteReply> {
        while let Some(position) = reply.write_errors.iter().position(|(_, error)| moves_document(error)) {
            cx.check(self.cluster.clock.monotonic())?;
            let (at, _) = reply.write_errors.remove(position);
            let operation = Operation::Write(command.part(&[at]));
            match self.move_document(cx, &command.namespace, &operation, command.statement_id(at)).await {
                Ok(OperationReply::Write(done)) => merge(&mut reply, done, &[at]),
                Ok(other) => return Err(unexpected(&other)),
                Err(error) if ends_command(&error) => return Err(error),
                Err(error) => reply.write_errors.push((at, error)),
            }
            let rest: Vec<usize> = (at + 1..command.statements.len()).collect();
            if command.ordered && reply.write_errors.is_empty() && !rest.is_empty() {
                merge(&mut reply, self.route_write(cx, command.part(&rest)).await?, &rest);
            }
        }
        reply.write_errors.sort_by_key(|(at, _)| *at);
        Ok(reply)
    }

    /// `findAndModify` of a document that moves to another shard.
    pub(super) async fn find_and_modify_with_move(
        &self,
        cx: &OperationContext,
        command: &FindAndModifyCommand,
    ) -> Result<FindAndModifyReply> {
        match self
            .move_document(cx, &command.namespace, &Operation::FindAndModify(command.clone()), 0)
            .await?
        {
            OperationReply::FindAndModify(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        }
    }

    /// Executes one statement that has failed because it moves a document.
    async fn move_document(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        operation: &Operation,
        statement_id: i32,
    ) -> Result<OperationReply> {
        loop {
            cx.check(self.cluster.clock.monotonic())?;
            let snapshot = self.snapshot_for_write(cx).await?;
            // If another attempt at the statement is in the snapshot, this finds its outcome. A later one is a conflict. And the
            // document may have changed, so that it stays.
            let plain = Box::pin(self.route(cx, namespace, false, None, operation.clone())).await;
            if !error_of(&plain).is_some_and(moves_document) {
                return plain;
            }
            if let Some(snapshot) = snapshot
                && let Some(reply) = self
                    .execute_as_transaction(cx, &snapshot, namespace, operation.clone(), statement_id)
                    .await?
            {
                return Ok(reply);
            }
            self.pause_after_conflict().await;
        }
    }

    pub(super) async fn pause_after_conflict(&self) {
        tokio::time::sleep(Duration::from_millis(self.cluster.entropy.below(CONFLICT_PAUSE_MS_MAX) + 1))
            .await;
    }

    /// The context of a command in a new transaction of its own.
    pub(super) fn own_transaction(&self, cx: &OperationContext, snapshot: &ReadTime) -> OperationContext {
        own_context(cx, snapshot, WriteBuffer::new(self.cluster.memory.reservation()))
    }

    /// A snapshot for a transaction of a command. `None` if there is none right now, which must not make the command fail.
    pub(super) async fn snapshot_for_write(&self, cx: &OperationContext) -> Result<Option<Arc<ReadTime>>> {
        match self.choose_time(cx).await {
            Err(error) if aborts_transaction(&error) => Ok(None),
            chosen => chosen.map(Some),
        }
    }

    async fn route_write(&self, cx: &OperationContext, command: WriteCommand) -> Result<WriteReply> {
        let namespace = command.namespace.clone();
        match self.route(cx, &namespace, false, None, Operation::Write(command)).await? {
            OperationReply::Write(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        }
    }

    /// Executes a statement that moves a document as a transaction. If it has failed, nothing is written. `None` if nothing is
    /// written because of a conflict or a failover.
    async fn execute_as_transaction(
        &self,
        cx: &OperationContext,
        snapshot: &ReadTime,
        namespace: &Namespace,
        operation: Operation,
        statement_id: i32,
    ) -> Result<Option<OperationReply>> {
        let own = self.own_transaction(cx, snapshot);
        let writes = own.at.writes().expect("a transaction has writes");
        let executed = async {
            let reply = Box::pin(self.route(&own, namespace, false, None, operation)).await?;
            self.insert_moved(&own, namespace).await?;
            Ok(reply)
        };
        let reply = match executed.await {
            Ok(reply) => reply,
            Err(error) if is_transient(&error) => return Ok(None),
            Err(error) => return Err(error),
        };
        let outcome = match &reply {
            OperationReply::Write(done) if !done.write_errors.is_empty() => return Ok(Some(reply)),
            // In the snapshot, the statement moves nothing.
            _ if writes.shards().len() < 2 => return Ok(None),
            OperationReply::FindAndModify(done) => {
                self.outcome_of_move(done.upserted.as_ref(), done.value.clone())?
            }
            OperationReply::Write(done) => {
                self.outcome_of_move(done.upserted.first().map(|(_, id)| id), None)?
            }
            other => return Err(unexpected(other)),
        };
        match self.commit_for_command(cx, &own, vec![statement_id], outcome).await {
            Ok(()) => Ok(Some(reply)),
            Err(NotCommitted::Aborted(error)) if is_transient(&error) => Ok(None),
            Err(NotCommitted::Aborted(error) | NotCommitted::Unknown(error)) => Err(error),
        }
    }

    /// Commits the transaction with the context `own`, which has executed these statements of the command with the context `cx`.
    pub(super) async fn commit_for_command(
        &self,
        cx: &OperationContext,
        own: &OperationContext,
        statements: Vec<i32>,
        outcome: RetriedOutcome,
    ) -> std::result::Result<(), NotCommitted> {
        let (at, writes) = own.at.chosen().zip(own.at.writes()).expect("a transaction has a time and writes");
        let (session, number) = cx.retry_identity().expect("the coordinator has given the write an identity");
        writes.set_retried(Retried { session, number, statements, outcome });
        let id = TransactionId { session: self.cluster.next_request().as_session(), number: 0 };
        self.commit_shards(own, id, at).await.map_err(|failure| match failure {
            // The command may have been executed, which its error must not deny.
            NotCommitted::Unknown(error) if is_refusal(&error) => {
                NotCommitted::Unknown(Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, error.message))
            }
            failure => failure,
        })
    }

    /// What a retry of a statement that has moved a document is answered with.
    fn outcome_of_move(&self, upserted: Option<&Bson>, returned: Option<DocBuf>) -> Result<RetriedOutcome> {
        let Some(id) = upserted else { return Ok(RetriedOutcome::Updated(returned)) };
        if self.cluster.catalog_copy().cluster().version < versions::MOVED_UPSERTS {
            let message = "An upsert whose document has another shard key than its filter needs all nodes to run this release: \
                           upgrade the others first";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        Ok(RetriedOutcome::Upserted(DocBuf::encode(&doc! { "_id": id })?, returned))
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
        let cx = OperationContext { bypasses_validator: true, ..cx.clone() };
        let reply = Box::pin(self.route_write(&cx, command)).await?;
        reply.write_errors.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
    }
}
