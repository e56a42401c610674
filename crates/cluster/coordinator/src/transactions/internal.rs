//! Transactions that the coordinator runs for one command of a client, which sees nothing of them.
//!
//! Batches of ordered writes, moves of documents and searches that must miss nothing use them. They are in no registry, take no
//! locks, and need only the nodes of their collection. Always holds: an abort is never the client's error.

use std::sync::Arc;

use base::{Code, Error, Result, ShardId};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::ReadPreference;
use cluster::context::read_time::{ReadAt, ReadTime};
use cluster::context::transaction::WriteBuffer;
use cluster::retry::{aborts_transaction, is_refusal, is_stale};
use futures::FutureExt;
use query::evaluate::Fence;
use query::transaction::{Retried, RetriedOutcome, TransactionId};

use super::{NotCommitted, Transactions};
use crate::read_times::Purpose;

/// A transaction that executes statements of a client's command.
pub struct InternalTransaction<'a> {
    transactions: &'a Transactions,
    /// The context of the client's command.
    command: &'a OperationContext,
    /// The context of the transaction's statements.
    pub cx: OperationContext,
    /// See `Retried::fences`.
    pub(crate) fences: Option<Vec<(ShardId, Fence)>>,
}

/// How an internal transaction has ended.
pub(crate) enum Outcome {
    Committed,
    /// It has written nothing, for this reason. Its statements may succeed in another way.
    Aborted(Error),
}

impl Transactions {
    /// Begins a transaction on a snapshot of a collection. `None` if there is no snapshot right now.
    pub async fn begin_internal<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &CollectionRecord,
    ) -> Result<Option<InternalTransaction<'a>>> {
        match self.read_times.choose(cx, Purpose::Operation(record)).boxed().await {
            Ok(snapshot) => Ok(Some(self.internal(
                cx,
                &snapshot,
                WriteBuffer::new(self.cluster.contexts.memory_of(cx).reservation()),
            ))),
            Err(error) if aborts_transaction(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Begins a transaction that only inserts, and so needs no snapshot.
    pub(crate) fn begin_inserts<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &CollectionRecord,
    ) -> InternalTransaction<'a> {
        let writes = WriteBuffer::of_inserts(record, self.cluster.contexts.memory_of(cx).reservation());
        self.internal(cx, &ReadTime::new(self.cluster.clock.tick(), Vec::new()), writes)
    }

    fn internal<'a>(
        &'a self,
        command: &'a OperationContext,
        time: &ReadTime,
        writes: WriteBuffer,
    ) -> InternalTransaction<'a> {
        let at = ReadAt::Time(Arc::new(time.with_writes(Some(Arc::new(writes)))));
        let cx =
            OperationContext { at, txn_number: None, reads: ReadPreference::default(), ..command.clone() };
        InternalTransaction { transactions: self, command, cx, fences: None }
    }
}

impl InternalTransaction<'_> {
    pub(crate) fn writes(&self) -> &WriteBuffer {
        self.cx.at.writes().expect("a transaction has writes")
    }

    /// Commits it as the execution of these statements of the command, whose retries get `outcome`. Fails if it may have been
    /// committed, or if a shard has been unavailable for as long as a command may wait.
    pub(crate) async fn commit(self, statements: Vec<i32>, outcome: RetriedOutcome) -> Result<Outcome> {
        let (session, number) =
            self.command.retry_identity().expect("the coordinator has given the write an identity");
        self.writes().set_retried(Retried {
            session,
            number,
            statements,
            outcome,
            fences: self.fences.clone(),
        });
        let id =
            TransactionId { session: self.transactions.cluster.ids.next_request().as_session(), number: 0 };
        let at = self.cx.at.chosen().expect("a transaction has a time");
        match self.transactions.commit_shards(&self.cx, id, at).boxed().await {
            Ok(()) => Ok(Outcome::Committed),
            Err(NotCommitted::Aborted(error)) if !is_stale(&error) => Ok(Outcome::Aborted(error)),
            // The command may have been executed, which its error must not deny.
            Err(NotCommitted::Unknown(error)) if is_refusal(&error) => {
                Err(Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, error.message))
            }
            Err(NotCommitted::Aborted(error) | NotCommitted::Unknown(error)) => Err(error),
        }
    }
}
