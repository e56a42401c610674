//! Plain writes to a shard in which open transactions have locked documents (`open_transactions`).
//!
//! A request is executed up to its first locked document, and then waits for that one. Always holds: it is in one queue at a time. So
//! it never keeps a transaction waiting while it waits itself, and needs no moment at which all of its documents are free. Only while it waits for
//! prepared readers, which wait for no lock, does it keep its places in the queues of the documents that they have read.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{Result, ShardId};
use bytes::Bytes;
use cluster::{OperationContext, ShardHandle};
use query::encoding::document_key;
use query::evaluate::{ShardCommand, ShardReply, Statement, WriteOp, WriteRequest};

use super::Writer;
use super::statements::{PutOff, WriteContext};
use crate::target::{candidates, candidates_mut};
use crate::transactions::open::waits::LockWait;
use crate::transactions::open::{Queued, Writing, breaks_locks};

/// A locked document of a request.
pub(crate) struct Locked {
    statement: usize,
    candidate: usize,
    key: Bytes,
}

impl Writer {
    /// Who has met the locks of open transactions at this node's primaries.
    pub fn lock_waits(&self) -> Vec<LockWait> {
        self.participant.open.waits()
    }

    /// Announces a request. Inserts need not be announced, because no stream of them can hit one document.
    #[inline]
    pub(crate) fn begin_write(&self, shard: ShardId, request: &WriteRequest) -> Option<Writing<'_>> {
        let key = match (candidates(request.statements.first()?)?, request.statements.len()) {
            ([only], 1) => Some(only),
            _ => None,
        };
        Some(self.participant.open.begin_write(shard, key))
    }

    /// The first document that a request has to wait for, after the `passed` candidates of its first statement.
    #[inline]
    pub(crate) fn first_locked(
        &self,
        cx: &OperationContext,
        shard: ShardId,
        request: &WriteRequest,
        mut passed: usize,
    ) -> Option<Locked> {
        if !self.participant.open.may_wait(cx, shard) {
            return None;
        }
        request.statements.iter().enumerate().find_map(|(position, statement)| {
            let inserted = inserted_key(statement);
            let keys = candidates(statement).unwrap_or(inserted.as_slice());
            let mut rest = keys.iter().enumerate().skip(std::mem::take(&mut passed));
            let (candidate, key) = rest.find(|(_, key)| self.participant.open.is_locked(shard, key))?;
            Some(Locked { statement: position, candidate, key: key.clone() })
        })
    }

    /// Executes at least the first statement of a request that has a locked document.
    pub(crate) async fn write_after_locks(
        &self,
        context: &WriteContext<'_>,
        shard: &ShardHandle,
        mut request: WriteRequest,
    ) -> Result<ShardReply> {
        let (mut passed, mut turn) = (0, None);
        while let Some(Locked { statement, candidate, key }) =
            self.first_locked(context.cx, shard.shard(), &request, passed)
        {
            if statement > 0 {
                request.statements = request.statements.iter().take(statement).cloned().collect();
                break;
            }
            if let Some(statement) = without_spares(&request, candidate).filter(|_| context.found.is_none()) {
                request.statements = Arc::new([statement]);
                break;
            }
            if let Some(part) = up_to(&request, candidate) {
                let reply = self.write_past_prepared(context, shard, &part).await?;
                let ShardReply::Write(results) = &reply else { return Ok(reply) };
                if results.iter().any(|result| result.outcome.is_err() || result.paused_at.is_some()) {
                    return Ok(reply);
                }
                context.is_begun.store(true, Ordering::Relaxed);
                context.cx.offload.note_event(results.iter().filter_map(|result| result.time).max());
            }
            drop(turn.take());
            (passed, turn) = (
                candidate + 1,
                Some(self.participant.open.await_permit(context.cx, shard.shard(), key).await?),
            );
            request.breaks_locks = breaks_locks(context.cx);
        }
        self.write_past_prepared(context, shard, &request).await
    }

    /// Takes a place in the queue of each document of a statement that prepared transactions have read. So no further reader locks it.
    pub(crate) async fn queue_behind_readers(
        &self,
        context: &WriteContext<'_>,
        statement: &Statement,
    ) -> Result<Vec<Queued<'_>>> {
        let (Some(shard_ref), inserted) = (context.shard_ref, inserted_key(statement)) else {
            return Ok(Vec::new());
        };
        let read = self
            .views
            .read_by_prepared(shard_ref, candidates(statement).unwrap_or(inserted.as_slice()))
            .await?;
        Ok(read.into_iter().map(|key| self.participant.open.reserve_turn(shard_ref.shard, key)).collect())
    }

    /// The router may report a commit before this shard has written it. The write must not lose its turn over that.
    async fn write_past_prepared(
        &self,
        context: &WriteContext<'_>,
        shard: &ShardHandle,
        request: &WriteRequest,
    ) -> Result<ShardReply> {
        loop {
            match self
                .participant
                .write_unique(context.cx, shard, ShardCommand::Write(request.clone()))
                .await?
            {
                ShardReply::Write(results)
                    if matches!(results.first().and_then(PutOff::of), Some(PutOff::Locked)) =>
                {
                    // A statement for many documents may have changed some.
                    context.is_begun.store(true, Ordering::Relaxed);
                    self.await_locks_of(context).await?;
                }
                reply => return Ok(reply),
            }
        }
    }
}

fn inserted_key(statement: &Statement) -> Option<Bytes> {
    let WriteOp::Insert { document } = &statement.op else { return None };
    Some(document_key(&document.as_doc().get("_id")?).into())
}

/// The first statement with only its first candidates, if it needs one document, and searches again when none of them matches.
fn without_spares(request: &WriteRequest, count: usize) -> Option<Statement> {
    let mut statement = request.statements.first().filter(|_| count > 0)?.clone();
    let candidates = candidates_mut(&mut statement.op);
    candidates.keys.truncate(count);
    (!candidates.exact).then_some(statement)
}

/// The request for the first candidates of the first statement, if it is for many documents. The retry record tells the shard where
/// the whole statement continues.
fn up_to(request: &WriteRequest, count: usize) -> Option<WriteRequest> {
    let mut statement =
        request.statements.first().filter(|_| count > 0 && request.session.is_some())?.clone();
    match &mut statement.op {
        WriteOp::Update { multi: true, upsert, .. } => *upsert = None,
        WriteOp::Delete { multi: true, .. } => {}
        _ => return None,
    }
    let candidates = candidates_mut(&mut statement.op);
    candidates.keys.truncate(count);
    candidates.more = true;
    Some(WriteRequest { statements: Arc::new([statement]), ..request.clone() })
}
