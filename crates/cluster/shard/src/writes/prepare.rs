//! Updates and deletes that exceed the step limit of a shard's owner loop.
//!
//! The owner loop stops such a statement after about ten milliseconds, because all writes of the shard wait for it.
//! The statement is then evaluated on a read view, on the query threads, and sent again with the resulting changes.
//! Always holds: if a document was changed in the meantime, the statement is evaluated again for it.

use std::sync::Arc;

use base::limits::ENTRY_BYTES_MAX;
use base::{Code, Error, Result};
use bytes::Bytes;
use document::{DocBuf, EvalContext};
use query::evaluate::{
    Candidates, DocumentCheck, PreparedChange, PreparedChanges, Statement, StatementResult, WriteOp,
};

use super::Writer;
use super::statements::{PutOff, WriteContext};
use crate::target::candidates_mut;
use crate::views::undecided::Footprint;

/// Limit of the bytes of prepared documents in one request.
const PREPARED_BYTES_MAX: usize = ENTRY_BYTES_MAX / 2;

impl Writer {
    /// Executes a statement that exceeded the step limit of the owner loop. What earlier attempts have changed stays
    /// changed, and the shard recognises it.
    pub(crate) async fn send_prepared(
        &self,
        context: &WriteContext<'_>,
        Statement { stmt_id, mut op }: Statement,
    ) -> Result<StatementResult> {
        self.cluster.threads.offload(context.cx).await;
        if let WriteOp::Insert { document } = &op {
            let (conditions, eval) = self.conditions(context).await?;
            let check = conditions.for_request(context.namespace, context.cx.bypasses_validator);
            let prepared = PreparedChanges::of_insert(document, &check, &eval);
            // The shard would record an interruption as the statement's outcome.
            eval.steps.check()?;
            let statements: Arc<[Statement]> = Arc::new([Statement { stmt_id, op }]);
            loop {
                let results =
                    self.send_with(context, Arc::clone(&statements), Some(prepared.clone())).await?;
                let result = results.into_iter().next().expect("a shard replies for the first statement");
                match PutOff::of(&result) {
                    Some(PutOff::Locked) => self.await_locks_of(context).await?,
                    _ => return Ok(result),
                }
            }
        }
        let Candidates { keys, exact, more } = std::mem::take(candidates_mut(&mut op));
        let mut rest = keys.as_slice();
        loop {
            let prepared = self.prepare(context, &op, rest).await?;
            let (part, later) = rest.split_at(prepared.changes.len());
            let more = more || !later.is_empty();
            *candidates_mut(&mut op) = Candidates { keys: part.to_vec(), exact, more };
            if let (false, WriteOp::Update { upsert, .. }) = (later.is_empty(), &mut op) {
                // A document matches, so nothing is inserted.
                *upsert = None;
            }
            let statements = Arc::new([Statement { stmt_id, op: op.clone() }]);
            let results = self.send_with(context, statements, Some(prepared)).await?;
            let result = results.into_iter().next().expect("a shard replies for the first statement");
            match PutOff::of(&result) {
                None => {}
                // A document was changed since it was evaluated.
                Some(PutOff::TooManySteps) => {
                    self.cluster.threads.yield_and_check_deadline(context.cx).await?;
                    continue;
                }
                Some(PutOff::Locked) => {
                    self.await_locks_of(context).await?;
                    continue;
                }
                Some(PutOff::Full) => {
                    context.cx.check(self.cluster.clock.monotonic())?;
                    rest = rest.get(result.paused_at.unwrap_or_default()..).unwrap_or_default();
                    continue;
                }
            }
            if later.is_empty() || result.outcome.is_err() {
                return Ok(result);
            }
            rest = later;
        }
    }

    /// What the documents of the collection must fulfil, and the context to evaluate it.
    async fn conditions(&self, context: &WriteContext<'_>) -> Result<(DocumentCheck, EvalContext)> {
        let shard_ref = context.shard_ref.ok_or_else(gone)?;
        let (_, state) = self.views.view(context.cx, shard_ref, Footprint::OWN).await?.ok_or_else(gone)?;
        let eval = self.cluster.contexts.for_eval(context.cx, context.variables.clone());
        Ok((DocumentCheck::new(&state.options), eval))
    }

    /// Evaluates a statement for its first candidates, as many as fit into one request.
    async fn prepare(
        &self,
        context: &WriteContext<'_>,
        op: &WriteOp,
        keys: &[Bytes],
    ) -> Result<PreparedChanges> {
        let shard_ref = context.shard_ref.ok_or_else(gone)?;
        let (view, state) =
            self.views.view(context.cx, shard_ref, Footprint::Documents(keys)).await?.ok_or_else(gone)?;
        let conditions = DocumentCheck::new(&state.options);
        let check = conditions.for_request(context.namespace, context.cx.bypasses_validator);
        let variables = context.variables.clone().with_collation(op.collation());
        let eval = self.cluster.contexts.for_eval(context.cx, variables);
        let is_multi =
            matches!(op, WriteOp::Update { multi: true, .. } | WriteOp::Delete { multi: true, .. });
        let mut prepared = PreparedChanges::default();
        let (mut bytes, mut matches) = (0, false);
        for key in keys {
            let change = self
                .cluster
                .replicas
                .step(shard_ref.shard, PreparedChange::new(op, key, view.as_ref(), &check, &eval))?;
            matches |= change.as_ref().is_some_and(PreparedChange::matches);
            bytes += change.as_ref().map_or(0, PreparedChange::bytes);
            prepared.changes.push(change);
            if bytes >= PREPARED_BYTES_MAX && is_multi {
                return Ok(prepared);
            }
            if matches && !is_multi {
                break;
            }
            self.cluster.threads.yield_and_check_deadline(context.cx).await?;
        }
        // A single-document statement is sent with all of its candidates.
        prepared.changes.resize(keys.len(), None);
        if let (false, WriteOp::Update { filter, update, upsert: Some(id), .. }) = (matches, op) {
            let valid = |document: DocBuf| check.check(None, document.as_doc(), &eval).map(|()| document);
            prepared.inserted = Some(update.upsert_document(filter, id.clone(), &eval).and_then(valid));
            context.cx.check(self.cluster.clock.monotonic())?;
        }
        Ok(prepared)
    }
}

fn gone() -> Error {
    Error::new(Code::STALE_CONFIG, "the collection was dropped meanwhile")
}
