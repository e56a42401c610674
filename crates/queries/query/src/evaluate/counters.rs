//! Evaluates a transaction's increments again, if their documents have changed since its snapshot (`docs/decisions/159-counters.md`).
//!
//! Always holds: the new version and its event are those that the statement would have made in a transaction that begins now, and the
//! statement's reply would have been the same.

use std::borrow::Cow;
use std::sync::Arc;

use base::Timestamp;
use bytes::Bytes;
use document::filter::Filter;
use document::update::Update;
use document::{DocBuf, Variables};

use super::evaluator::Records;
use super::maintain::touches;
use super::transaction::{TransactionChanges, TransactionCommand, conflict};
use super::unique::NewKeys;
use super::{
    Candidates, Derived, Evaluation, Outcome, Reader, ReturnDocument, ShardReply, Statement, StatementResult,
    Stop, WriteContext, WriteOp, WriteRequest, write,
};
use crate::change_log::{Event, PendingEvent};
use crate::encoding;
use crate::state::ShardState;

/// The only statement of a transaction that has written a document.
#[derive(Clone, Debug)]
pub struct ParsedCounter {
    /// The document.
    pub key: Bytes,
    /// The condition that it must meet.
    pub filter: Arc<Filter>,
    /// The change.
    pub update: Arc<Update>,
    /// The command's `let` variables.
    pub variables: Variables,
    /// Whether the document is not validated.
    pub bypasses_validator: bool,
    /// The time of the latest version that it may change.
    pub until: Timestamp,
}

/// Whether an update may be evaluated again. Other shards rely on the unique keys of its first evaluation, and its event on the shard key.
pub fn may_be_counter(state: &ShardState, update: &Update) -> bool {
    let mut unique =
        state.indexes.iter().map(|index| &index.spec).filter(|spec| spec.options.refuses_duplicates());
    !unique.any(|spec| touches(update, spec))
        && !state.shard_key.paths().iter().any(|path| update.touches(path))
}

/// What a step at the end of a transaction is evaluated with.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) state: &'a ShardState,
    pub(super) records: &'a Records,
    pub(super) derived: &'a Derived<'a>,
    pub(super) cx: &'a WriteContext,
    pub(super) reader: &'a dyn Reader,
}

/// The changes of a transaction, with its counters based on their current versions. Fails with `LockBusy` (46) if another transaction has
/// prepared one of them, and with `WriteConflict` (112) if a statement no longer does the same.
pub(super) fn renew<'c>(
    step: Step<'_>,
    command: &TransactionCommand,
    changes: &'c TransactionChanges,
) -> Result<Cow<'c, TransactionChanges>, Stop> {
    let mut renewed = Cow::Borrowed(changes);
    for increment in &changes.counters {
        let key = &increment.key;
        step.derived.locks.check_document(step.reader, key)?;
        let stored = step.reader.get(key)?.ok_or_else(conflict)?;
        let stored = encoding::decode_document(key, &stored)?;
        let at = changes.documents.binary_search_by(|change| change.key.cmp(key)).map_err(|_| conflict())?;
        if changes.documents.get(at).is_some_and(|change| change.version == Some(stored.commit)) {
            continue;
        }
        // An index may have become unique since the statement.
        if stored.commit > increment.until || !may_be_counter(step.state, &increment.update) {
            return Err(conflict().into());
        }
        let TransactionChanges { documents, events, .. } = renewed.to_mut();
        let change = Arc::make_mut(documents).get_mut(at).ok_or_else(conflict)?;
        let named = change.document.as_ref().map(|new| step.state.shard_key.document_key(new.as_raw()));
        let mut pending = events.iter_mut().flat_map(|events| &mut Arc::make_mut(events).events);
        let event = pending.find_map(|(_, event)| match event {
            PendingEvent::Made(event) if event.key == named => Some(event),
            _ => None,
        });
        (change.version, change.document) =
            (Some(stored.commit), Some(evaluate_again(step, command, increment, event)?));
    }
    Ok(renewed)
}

/// The new version of the document. Replaces the statement's event.
fn evaluate_again(
    Step { state, records, derived, cx, reader }: Step<'_>,
    command: &TransactionCommand,
    increment: &ParsedCounter,
    event: Option<&mut Event>,
) -> Result<DocBuf, Stop> {
    let op = WriteOp::Update {
        candidates: Candidates { keys: vec![increment.key.clone()], exact: true, more: false },
        filter: Arc::clone(&increment.filter),
        update: Arc::clone(&increment.update),
        upsert: None,
        multi: false,
        return_document: ReturnDocument::After,
    };
    let request = WriteRequest {
        namespace: command.namespace.clone(),
        epoch: command.epoch,
        session: None,
        statements: Arc::new([Statement { stmt_id: 0, op }]),
        ordered: true,
        fence: None,
        placed: Default::default(),
        followed: None,
        tentative: None,
        failed_move: None,
        variables: increment.variables.clone(),
        prepared: None,
        bypasses_validator: increment.bypasses_validator,
        stamp: event.as_ref().and_then(|event| event.stamp.clone()),
        lacks_space: false,
        breaks_locks: false,
    };
    // The commit writes the document, and checks its new keys.
    let (derived, cx) = (
        Derived { new_keys: &NewKeys::new(None), ..*derived },
        WriteContext { moves_documents: true, ..cx.clone() },
    );
    let Evaluation { reply: Ok(ShardReply::Write(mut results)), .. } =
        write::evaluate(state, records, &derived, &cx, reader, &request)?
    else {
        return Err(conflict().into());
    };
    let StatementResult { outcome, moved, mut events, .. } = results.pop().ok_or_else(conflict)?;
    if let (Some(event), Some(PendingEvent::Made(new))) = (event, events.pop()) {
        *event = new;
    }
    match outcome {
        Ok(Outcome::Updated { modified: 1, document: Some(new), .. }) if moved.is_empty() => Ok(new),
        _ => Err(conflict().into()),
    }
}
