//! Transactions that the router runs for one command of a client, which sees nothing of them. They are in no registry.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Result};
use cluster::OperationContext;
use cluster::command::ReadPreference;
use cluster::context::read_time::{ReadAt, ReadTime};
use cluster::context::transaction::WriteBuffer;
use cluster::retry::{aborts_transaction, is_refusal};
use query::transaction::{Retried, RetriedOutcome, TransactionId};

use super::{NotCommitted, Transactions};

/// The longest pause before a document is moved again after a conflict, in milliseconds.
const CONFLICT_PAUSE_MS_MAX: u64 = 8;

/// The context of a command in a transaction of its own, which has this time and these writes.
pub(crate) fn own_context(cx: &OperationContext, time: &ReadTime, writes: WriteBuffer) -> OperationContext {
    let at = ReadAt::Time(Arc::new(time.with_writes(Some(Arc::new(writes)))));
    OperationContext { at, txn_number: None, reads: ReadPreference::default(), ..cx.clone() }
}

impl Transactions {
    pub(crate) async fn pause_after_conflict(&self) {
        tokio::time::sleep(Duration::from_millis(self.cluster.entropy.below(CONFLICT_PAUSE_MS_MAX) + 1))
            .await;
    }

    /// The context of a command in a new transaction of its own.
    pub(crate) fn own_transaction(&self, cx: &OperationContext, snapshot: &ReadTime) -> OperationContext {
        own_context(cx, snapshot, WriteBuffer::new(self.cluster.memory_of(cx).reservation()))
    }

    /// A snapshot for a transaction of a command. `None` if there is none right now, which must not make the command fail.
    pub(crate) async fn snapshot_for_write(&self, cx: &OperationContext) -> Result<Option<Arc<ReadTime>>> {
        match self.read_times.choose(cx).await {
            Err(error) if aborts_transaction(&error) => Ok(None),
            chosen => chosen.map(Some),
        }
    }

    /// Commits the transaction with the context `own`, which has executed these statements of the command with the context `cx`.
    pub(crate) async fn commit_for_command(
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
}
