//! Commands that are executed as transactions of their own, because they write to several shards and must do so together.
//!
//! - An update that changes the shard key of a document moves it to another shard. So does an upsert whose document has another
//!   shard key than its filter.
//! - An ordered insert writes no document behind the first error, on whichever shard that is.
//!
//! Always holds: every shard that such a transaction has written to records the outcome of the command, so a retry is recognised.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Namespace, Result, versions};
use bson::{Bson, doc};
use catalog::CollectionRecord;
use document::DocBuf;
use query::transaction::{Retried, RetriedOutcome, TransactionId};

use super::Coordinator;
use super::spread::{error_of, merge};
use super::transactions::NotCommitted;
use crate::OperationContext;
use crate::cluster::resolve::shard_key;
use crate::cluster::retry::{aborts_transaction, ends_command, is_stale};
use crate::command::{
    FindAndModifyCommand, FindAndModifyReply, ReadPreference, WriteCommand, WriteReply, WriteStatement,
};
use crate::peer::{Operation, OperationReply};
use crate::read_time::{ReadAt, ReadTime};
use crate::shard_client::unexpected;
use crate::transaction::WriteBuffer;

/// Most documents of an ordered insert that are written together, and their bytes.
const TOGETHER_MAX: usize = 20_000;
const TOGETHER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The longest pause before a document is moved again after a conflict, in milliseconds.
const CONFLICT_PAUSE_MS_MAX: u64 = 8;
/// Most of these documents for each shard of the collection. Other writes of a shard wait while it writes its part.
const TOGETHER_PER_SHARD_MAX: usize = 2_000;
/// Most documents that are inserted one by one after they have failed together. A longer run is divided first.
const ONE_BY_ONE_MAX: usize = 32;

/// Whether a statement has failed because it moves a document to another shard.
pub(super) fn moves_document(error: &Error) -> bool {
    error.code == Code::WOULD_CHANGE_OWNING_SHARD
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
                    .execute_as_transaction(cx, &snapshot, namespace, operation.clone(), vec![statement_id])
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

    /// The context of a command in a new transaction of its own, and the transaction's view.
    pub(super) fn own_transaction(
        &self,
        cx: &OperationContext,
        snapshot: &ReadTime,
    ) -> (OperationContext, Arc<ReadTime>) {
        let writes = Arc::new(WriteBuffer::new(self.cluster.memory.reservation()));
        let at = Arc::new(snapshot.with_writes(Some(writes)));
        let reads = ReadPreference::default();
        (OperationContext { at: ReadAt::Time(Arc::clone(&at)), txn_number: None, reads, ..cx.clone() }, at)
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

    /// Inserts the documents of an ordered command in several shards. Returns false if the command is none.
    pub(super) async fn insert_in_order(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        command: &WriteCommand,
        reply: &mut WriteReply,
    ) -> Result<bool> {
        if !self.may_insert_together(cx, record, command) {
            return Ok(false);
        }
        let length_max = TOGETHER_MAX.min(TOGETHER_PER_SHARD_MAX * record.shard_map.shards.len());
        let (mut start, mut length) = (0, length_max);
        while start < command.statements.len() && reply.write_errors.is_empty() {
            let run: Vec<usize> = (start..end_of_run(command, start, length)).collect();
            let part = command.part(&run);
            let done = match self.insert_together(cx, &part).await? {
                Some(done) => {
                    length = length_max.min(2 * length);
                    done
                }
                None if run.len() > ONE_BY_ONE_MAX => {
                    length = ONE_BY_ONE_MAX.max(run.len() / 4);
                    continue;
                }
                // One of them has failed, or was inserted before. Alone, each has its own result.
                None => {
                    let mut done = WriteReply::default();
                    self.run_statements_in_order(cx, record, &part, &mut done).await?;
                    done
                }
            };
            start += run.len();
            merge(reply, done, &run);
        }
        Ok(true)
    }

    fn may_insert_together(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        command: &WriteCommand,
    ) -> bool {
        let key = shard_key(record);
        let mut positions = command.statements.iter().map(|statement| match statement {
            WriteStatement::Insert(document) => {
                Some(record.shard_map.owner_position(key.hash(document.as_doc()).ok()?))
            }
            WriteStatement::Update(_) | WriteStatement::Delete(_) => None,
        });
        let Some(Some(first)) = positions.next() else { return false };
        let mut is_divided = false;
        for position in positions {
            match position {
                Some(position) => is_divided |= position != first,
                None => return false,
            }
        }
        is_divided
            && cx.at.writes().is_none()
            && record.options.time_series.is_none()
            && self.cluster.catalog_copy().cluster().version >= versions::SNAPSHOT_READS
    }

    /// Inserts documents in a transaction. `None` if one of them cannot be inserted, or if they are too large together. Then
    /// none of them is.
    async fn insert_together(
        &self,
        cx: &OperationContext,
        part: &WriteCommand,
    ) -> Result<Option<WriteReply>> {
        let ids = (0..part.statements.len()).map(|at| part.statement_id(at)).collect();
        let Some(snapshot) = self.snapshot_for_write(cx).await? else { return Ok(None) };
        let operation = Operation::Write(WriteCommand { ordered: false, ..part.clone() });
        match self.execute_as_transaction(cx, &snapshot, &part.namespace, operation, ids).await {
            Ok(Some(OperationReply::Write(done))) if done.write_errors.is_empty() => Ok(Some(done)),
            Ok(Some(OperationReply::Write(_)) | None) => Ok(None),
            Ok(Some(other)) => Err(unexpected(&other)),
            Err(error) if error.code == Code::TRANSACTION_TOO_LARGE => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Executes inserts, or one statement that moves a document, as a transaction. If a statement has failed, nothing is written.
    /// `None` if nothing is written because of a conflict or a failover.
    async fn execute_as_transaction(
        &self,
        cx: &OperationContext,
        snapshot: &ReadTime,
        namespace: &Namespace,
        operation: Operation,
        statements: Vec<i32>,
    ) -> Result<Option<OperationReply>> {
        let id = TransactionId { session: self.cluster.next_request().as_session(), number: 0 };
        let (own, at) = self.own_transaction(cx, snapshot);
        let writes = at.writes.as_ref().expect("a transaction has writes");
        let inserts = matches!(&operation, Operation::Write(command)
            if matches!(command.statements.first(), Some(WriteStatement::Insert(_))));
        if inserts && let Some(record) = self.cluster.catalog_copy().find(namespace) {
            // Inserts need no snapshot of the shards, because the commit checks their keys against the current documents.
            writes.add_new(record.id);
        }
        let executed = async {
            let reply = Box::pin(self.route(&own, namespace, false, None, operation)).await?;
            self.insert_moved(&own, namespace).await?;
            Ok(reply)
        };
        let is_transient = |error: &Error| aborts_transaction(error) || is_stale(error);
        let reply = match executed.await {
            Ok(reply) => reply,
            Err(error) if is_transient(&error) => return Ok(None),
            Err(error) => return Err(error),
        };
        let outcome = match &reply {
            OperationReply::Write(done) if !done.write_errors.is_empty() => return Ok(Some(reply)),
            _ if inserts => RetriedOutcome::Inserted,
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
        let (session, number) = cx.retry_identity().expect("the coordinator has given the write an identity");
        writes.set_retried(Retried { session, number, statements, outcome });
        match self.commit_shards(&own, id, &at).await {
            Ok(()) => Ok(Some(reply)),
            Err(NotCommitted::Aborted(error)) if is_transient(&error) => Ok(None),
            Err(NotCommitted::Aborted(error) | NotCommitted::Unknown(error)) => Err(error),
        }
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

/// The end of the run of statements from `start` on that are written together.
fn end_of_run(command: &WriteCommand, start: usize, length: usize) -> usize {
    let mut bytes = 0;
    let sizes = command.statements.iter().skip(start).take(length).map(|statement| match statement {
        WriteStatement::Insert(document) => document.bytes().len(),
        WriteStatement::Update(_) | WriteStatement::Delete(_) => 0,
    });
    let fit = sizes.take_while(|size| {
        bytes += size;
        bytes <= TOGETHER_BYTES_MAX
    });
    start + fit.count().max(1)
}
