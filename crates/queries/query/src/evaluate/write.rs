//! Evaluation of a client's inserts, updates and deletes.
//!
//! Always holds: the current version of every candidate is checked, because candidates were found outside the owner
//! loop and may be stale. A statement sees the changes of earlier statements of its request. A retry of a completed
//! statement returns the recorded outcome and writes nothing.

use std::cell::RefCell;

use base::limits::DOCUMENT_BYTES_MAX;
use base::limits::NESTING_MAX;
use base::versions::Feature;
use base::{Code, Epoch, Error, Namespace, Timestamp};
use bson::Bson;
use bytes::Bytes;
use document::filter::{Filter, Node, Predicate};
use document::update::Update;
use document::validate::{check_id, is_deeper_than};
use document::{DocBuf, EvalContext, Value};
use storage::{Fault, KvBatch};

use super::evaluator::Records;
use super::maintain::Maintainer;
use super::measurement::Suffixes;
use super::prepare::{self, Effect, OWNER_STEPS_MAX, PreparedChanges};
use super::refusal;
use super::retry::{Past, Remembered, sum};
use super::retry_record::RetryRecord;
use super::scratch::Scratch;
use super::validation::ScopedCheck;
use super::{
    Candidates, Derived, Evaluation, Outcome, Reader, ReturnDocument, ShardReply, Statement, StatementResult,
    Stop, Tentative, WriteContext, WriteOp, WriteRequest, split,
};
use crate::encoding::{self, Count, StoredDocument};
use crate::placement_key;
use crate::series::place;
use crate::state::{Origin, ShardState};

pub(super) fn evaluate(
    state: &ShardState,
    records: &Records,
    derived: &Derived<'_>,
    cx: &WriteContext,
    reader: &dyn Reader,
    request: &WriteRequest,
) -> Result<Evaluation, Fault> {
    let routed = check_route(state, &request.namespace, request.epoch);
    let routed = if cx.bug == Some(super::EvaluationBug::EpochNotChecked) { Ok(()) } else { routed };
    if let Err(error) = routed.and_then(|()| check_addresses(state, request)) {
        return Ok(Evaluation::refused(error));
    }
    let mut remembered = match &request.session {
        None => None,
        Some((session, txn)) => match records.load(state, reader, *session, *txn)? {
            Ok(remembered) => Some(remembered),
            Err(error) => return Ok(Evaluation::refused(error)),
        },
    };
    let is_capped = state.options.capped.is_some();
    let remember =
        is_capped || request.statements.len() > 1 || request.statements.iter().any(Statement::is_multi);
    let mut scratch = Scratch::new(reader, remember);
    scratch.unread_tag = remember.then(|| unread_tag(state, request)).flatten();
    scratch.events.begin(state);
    scratch.events.stamp(state, request.stamp.as_ref(), !request.lacks_space);
    // The timestamp differs between the commands of a node, and the hash range between the shards of a collection.
    let eval = EvalContext::new(cx.now, cx.command_timestamp)
        .with_seed(state.hash_range.first ^ cx.apart_on.map_or(0, |node| node.get().into()))
        .with_variables(request.variables.clone())
        .with_budget_of_variables();
    let eval = match &cx.interrupt {
        Some(interrupt) => eval.with_interrupt(interrupt.clone()),
        None => {
            eval.steps.set_limit(Some(OWNER_STEPS_MAX));
            eval
        }
    };
    let mut writer = Writer {
        maintainer: Maintainer {
            state,
            namespace: &request.namespace,
            commit: cx.commit_timestamp,
            unique: Some(derived.new_keys),
            locks: derived.locks,
        },
        eval,
        prepared: request.prepared.as_ref(),
        check: derived.check.for_request(&request.namespace, request.bypasses_validator),
        count: derived.count,
        cx,
        suffixes: &records.suffixes,
        breaks_locks: request.breaks_locks,
        moves_documents: cx.moves_documents,
        moved: RefCell::default(),
    };
    if !is_allowed(records, request) {
        let lost = StatementResult::unchanged(0, Ok(Outcome::LostCandidate));
        return Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Write(vec![lost]))));
    }
    let ids = request.statements.iter().map(|statement| statement.stmt_id);
    if request.session.is_some_and(|command| derived.locks.holds_statement(cx, command, ids)) {
        let locked = StatementResult::unchanged(0, Err(super::locks::busy()));
        return Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Write(vec![locked]))));
    }
    let (results, has_final) = run_all(&mut writer, &mut scratch, request, remembered.as_mut())?;
    let written = match (remembered, request.session) {
        (Some(mut remembered), Some((session, _))) if has_final || !scratch.is_unchanged() => {
            for (key, page) in remembered.own.store(session, cx.commit_timestamp) {
                scratch.put(key, page);
            }
            Some((session, remembered.own, remembered.all_taken))
        }
        _ => None,
    };
    Ok(Evaluation { record: written, ..scratch.finish(state, ShardReply::Write(results)) })
}

/// See [`Scratch::unread_tag`]. An insert reads index entries only to refuse duplicates, or to remove the oldest document.
fn unread_tag(state: &ShardState, request: &WriteRequest) -> Option<u8> {
    if !request.statements.iter().all(|statement| matches!(statement.op, WriteOp::Insert { .. })) {
        return None;
    }
    if state.has_buckets() {
        return Some(encoding::TAG_LOOSE);
    }
    let reads_entries = state.options.capped.is_some()
        || state.indexes.iter().any(|index| index.spec.options.refuses_duplicates());
    (!reads_entries).then_some(encoding::TAG_INDEX)
}

/// Fails as stale if the shard does not serve clients.
pub(super) fn check_serves(state: &ShardState) -> base::Result<()> {
    if state.serves() {
        return Ok(());
    }
    let message = "The shard does not serve clients: it is the source or the target of a reshard";
    Err(Error::new(Code::STALE_CONFIG, message))
}

/// Fails as stale if the shard does not serve clients, or if the request was routed by another version of the shard map.
pub(super) fn check_route(state: &ShardState, namespace: &Namespace, epoch: Epoch) -> base::Result<()> {
    check_serves(state)?;
    if state.epoch != epoch {
        let message = format!(
            "The request was routed by version {} of the shard map of {}, but the shard has version {}",
            epoch.get(),
            namespace,
            state.epoch.get()
        );
        return Err(Error::new(Code::STALE_CONFIG, message));
    }
    Ok(())
}

/// Fails as stale if candidates were found before the shard had buckets. Their keys no longer lead to their measurements.
fn check_addresses(state: &ShardState, request: &WriteRequest) -> base::Result<()> {
    let is_stale = |statement: &Statement| match &statement.op {
        WriteOp::Update { candidates, .. } | WriteOp::Delete { candidates, .. } => {
            candidates.keys.first().is_some_and(|key| !place::is_address(key))
        }
        WriteOp::Insert { .. } => false,
    };
    match state.has_buckets() && request.statements.iter().any(is_stale) {
        true => Err(Error::new(Code::STALE_CONFIG, "The time series was converted during the search")),
        false => Ok(()),
    }
}

/// An update of many documents whose filter matches at most so many in a shard means each of them.
const SINGLED_OUT_MAX: usize = 10;

/// Whether a filter lists the `_id`s or the unique keys of its documents. It then matches no more documents than it has values.
fn names_documents(filter: &Filter, state: &ShardState) -> bool {
    fn lists(node: &Node, field: &str) -> bool {
        match node {
            Node::And(all) => all.iter().any(|node| lists(node, field)),
            Node::Or(all) => all.iter().all(|node| lists(node, field)),
            Node::Field { path, predicate } => {
                let is_value = |value: &Bson| !matches!(value, Bson::Null);
                let is_list = match predicate {
                    Predicate::Eq(value) => is_value(value) || field == "_id",
                    Predicate::In(list) => list.regexes().is_empty() && list.values().iter().all(is_value),
                    _ => false,
                };
                is_list && path.to_string() == field
            }
            _ => false,
        }
    }
    let mut unique = state
        .indexes
        .iter()
        .filter(|index| index.spec.options.unique && index.spec.options.partial_filter.is_none());
    lists(filter.root(), "_id")
        || unique.any(|index| index.spec.key.iter().all(|(path, _)| lists(filter.root(), path)))
}

/// Whether the attempt still has the highest ballot of the probes for its command. Requests without a fence, such as
/// retries of executed statements, are always allowed.
fn is_allowed(records: &Records, request: &WriteRequest) -> bool {
    let (Some(fence), Some(session)) = (&request.fence, request.session) else { return true };
    // After a tentative miss, the router sends the statement again to have the miss recorded.
    let is_final = request.tentative != Some(Tentative::Miss);
    records.fences.allows(session, request.statements.iter().map(|statement| statement.stmt_id), fence)
        && (is_final || !records.fences.has_missed(request))
}

/// Executes the statements in order. Stops after the first failure of an ordered request, after a statement that
/// exceeds the step limit, because no steps are left for the others, after one that must wait for a transaction, and when the
/// request has changed enough. Also returns whether the retry record has a new outcome that must be kept even without changes.
fn run_all(
    writer: &mut Writer<'_>,
    scratch: &mut Scratch<'_>,
    request: &WriteRequest,
    mut remembered: Option<&mut Remembered<'_>>,
) -> Result<(Vec<StatementResult>, bool), Fault> {
    let (mut results, mut has_final) = (Vec::with_capacity(request.statements.len()), false);
    for (position, statement) in request.statements.iter().enumerate() {
        if position > 0 && scratch.is_full() {
            break;
        }
        let stmt_id = statement.stmt_id;
        let is_multi = statement.is_multi();
        writer.eval.variables.collation = statement.op.collation();
        let past = remembered.as_ref().map(|known| known.past(writer.maintainer.state, stmt_id, is_multi));
        let Past { outcome: recorded, is_complete, after, elsewhere, has_matched } = past.unwrap_or_default();
        // For one document, a recorded outcome is the whole answer. For many, other shards may have further documents, and after a
        // reshard the counts.
        if let Some(hash) = request.placed.get(&stmt_id).filter(|_| is_multi || !is_complete)
            && (!elsewhere.is_empty() || placement_key::is_noted(scratch.reader(), *hash)?)
        {
            results.push(StatementResult::unchanged(position, Err(placement_key::refusal())));
            if request.ordered {
                break;
            }
            continue;
        }
        if let (Some(outcome), true) = (&recorded, is_complete) {
            let time = remembered.as_ref().filter(|_| writer.maintainer.state.log_switch.is_on());
            let time = time.map(|known| known.time());
            let (outcome, failed) = match outcome {
                Outcome::Refused(code) => {
                    (writer.refuse_again(scratch.reader(), &statement.op, *code)?, true)
                }
                outcome => (Ok(outcome.clone()), false),
            };
            results.push(StatementResult {
                repeated: !failed,
                time,
                ..StatementResult::unchanged(position, outcome)
            });
            if failed && request.ordered {
                break;
            }
            continue;
        }
        let can_pause = remembered.is_some() || writer.moves_documents;
        let mut walk = Walk { after, elsewhere, has_matched, reached: None, can_pause, paused_at: None };
        let earlier_events = scratch.events.list.len();
        let outcome = split(writer.run(scratch, &statement.op, &mut walk))?;
        let mut outcome = outcome.map(|outcome| recorded.iter().cloned().fold(outcome, sum));
        let failed = matches!(outcome, Err(_) | Ok(Outcome::LostCandidate));
        let paused_at = walk.paused_at;
        let is_put_off = |error: &Error| matches!(error.code, Code::STEP_LIMIT_EXCEEDED | Code::LOCK_BUSY);
        let is_put_off = outcome.as_ref().is_err_and(is_put_off) || paused_at.is_some();
        if let Some(Remembered { own: record, .. }) = remembered.as_deref_mut() {
            match &outcome {
                _ if !is_multi && !statement.has_more() && refusal::are_recorded(writer.cx) => {
                    if let Some(last) = refusal::final_outcome(request, &statement.op, &outcome) {
                        record.add(stmt_id, &last);
                        has_final = true;
                        if outcome.as_ref().is_err_and(|error| error.code == Code::WOULD_CHANGE_OWNING_SHARD)
                        {
                            outcome = Ok(last);
                        }
                    }
                }
                Ok(Outcome::LostCandidate) => {}
                Ok(outcome) if !statement.has_more() && paused_at.is_none() => record.add(stmt_id, outcome),
                // A retry continues after the last candidate that was processed, even if the next one failed.
                _ => walk.record(stmt_id, recorded, record),
            }
            has_final |= is_multi
                && outcome.as_ref().is_ok_and(|outcome| is_needed_later(request, statement, outcome));
        }
        let moved = writer.moved.take();
        let events = if writer.moves_documents { scratch.events.take() } else { Vec::new() };
        let time = (scratch.events.list.len() > earlier_events).then_some(writer.maintainer.commit);
        results.push(StatementResult {
            statement: position,
            outcome,
            repeated: false,
            paused_at,
            moved,
            events,
            time,
        });
        if failed && request.ordered || is_put_off {
            break;
        }
    }
    Ok((results, has_final))
}

/// Whether the outcome of a statement for many documents must be recorded even if it has changed nothing.
fn is_needed_later(request: &WriteRequest, statement: &Statement, outcome: &Outcome) -> bool {
    let has_matched = matches!(outcome, Outcome::Updated { matched: 1.., .. });
    match request.followed.as_ref().and_then(|followed| followed.get(&statement.stmt_id)) {
        // The next request adds its counts to the recorded ones.
        _ if statement.has_more() => has_matched,
        // An upsert that has matched nothing searches again.
        Some(upserts) => has_matched || !upserts,
        None => false,
    }
}

impl Statement {
    fn is_multi(&self) -> bool {
        matches!(self.op, WriteOp::Update { multi: true, .. } | WriteOp::Delete { multi: true, .. })
    }

    /// Whether later requests have more candidates of the statement.
    fn has_more(&self) -> bool {
        match &self.op {
            WriteOp::Update { candidates, .. } | WriteOp::Delete { candidates, .. } => candidates.more,
            WriteOp::Insert { .. } => false,
        }
    }
}

/// The progress of a statement for many documents.
#[derive(Default)]
struct Walk<'a> {
    /// Earlier requests have processed the candidates up to this key.
    after: Option<Bytes>,
    /// Documents that other shards had processed before they were copied here: all of a shard, or those up to a key.
    elsewhere: Vec<(&'a Origin, Option<Bytes>)>,
    /// Whether earlier requests have found a document, here or in one of those shards.
    has_matched: bool,
    /// The last candidate that this request has processed, and the outcome up to there.
    reached: Option<(Bytes, Outcome)>,
    /// Whether the next request can continue the statement: its progress is recorded, or it is in a transaction.
    can_pause: bool,
    /// The position of the first candidate that is left to the next request.
    paused_at: Option<usize>,
}

impl Walk<'_> {
    fn skips(&self, key: &Bytes) -> bool {
        self.after.as_ref().is_some_and(|after| place::is_reached(key, after))
    }

    /// Leaves the candidates from `position` on to the next request if this one has changed enough.
    fn pauses(&mut self, position: usize, scratch: &Scratch<'_>) -> bool {
        if self.can_pause && self.reached.is_some() && scratch.is_full() {
            self.paused_at = Some(position);
        }
        self.paused_at.is_some()
    }

    /// Whether the document was processed by the shard that it was copied from.
    fn has_passed(
        &self,
        reader: &dyn Reader,
        state: &ShardState,
        key: &Bytes,
        document: &DocBuf,
    ) -> Result<bool, Stop> {
        for (origin, reached) in &self.elsewhere {
            if reached.as_ref().is_none_or(|upto| place::is_reached(key, upto))
                && origin.had(reader, &state.shard_key, document.as_doc())?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn record(self, stmt_id: i32, recorded: Option<Outcome>, record: &mut RetryRecord) {
        if let Some((position, outcome)) = self.reached {
            record.add_partial(stmt_id, &recorded.into_iter().fold(outcome, sum), position);
        }
    }
}

/// Evaluates single statements.
struct Writer<'a> {
    maintainer: Maintainer<'a>,
    eval: EvalContext,
    prepared: Option<&'a PreparedChanges>,
    check: ScopedCheck<'a>,
    /// The shard's counters before the request.
    count: Count,
    cx: &'a WriteContext,
    suffixes: &'a Suffixes,
    breaks_locks: bool,
    /// Whether documents may move to other shards, and those that the current statement has moved.
    moves_documents: bool,
    moved: RefCell<Vec<DocBuf>>,
}

impl Writer<'_> {
    fn run(&self, scratch: &mut Scratch<'_>, op: &WriteOp, walk: &mut Walk<'_>) -> Result<Outcome, Stop> {
        match op {
            WriteOp::Insert { document } => {
                check_size_for_insert(document)?;
                match self.prepared.and_then(|prepared| prepared.inserted.as_ref()) {
                    Some(validated) => validated.clone().map(drop)?,
                    None => self.check.check(None, document.as_doc(), &self.eval)?,
                }
                self.check_owned(document)?;
                self.insert(scratch, document, false)?;
                Ok(Outcome::Inserted)
            }
            WriteOp::Update { candidates, filter, update, upsert, multi, return_document } => {
                // Earlier requests of this statement have found a document, so nothing is inserted.
                let upsert = upsert.as_ref().filter(|_| !walk.has_matched);
                let walk = multi.then_some(walk);
                let found = self.update(scratch, candidates, filter, update, walk, *return_document)?;
                let Outcome::Updated { matched: 0, .. } = found else { return Ok(found) };
                if candidates.may_be_stale() && (upsert.is_some() || !multi) {
                    return Ok(Outcome::LostCandidate);
                }
                match upsert {
                    Some(id) => self.upsert(scratch, filter, update, id, *multi, *return_document),
                    None => Ok(found),
                }
            }
            WriteOp::Delete { candidates, filter, multi, return_document } => {
                let walk = multi.then_some(walk);
                let found = self.delete(scratch, candidates, filter, walk, *return_document)?;
                match found {
                    Outcome::Deleted { deleted: 0, .. } if candidates.may_be_stale() && !multi => {
                        Ok(Outcome::LostCandidate)
                    }
                    Outcome::Deleted { deleted: 0, .. } => {
                        self.note_missed_delete(scratch, filter);
                        Ok(found)
                    }
                    _ => Ok(found),
                }
            }
        }
    }

    /// The result of a statement whose refusal is recorded. Usually it would fail again, which gives the whole error.
    fn refuse_again(
        &self,
        reader: &dyn Reader,
        op: &WriteOp,
        code: Code,
    ) -> Result<base::Result<Outcome>, Fault> {
        let mut walk = Walk::default();
        let discarded = split(self.run(&mut Scratch::new(reader, false), op, &mut walk))?;
        Ok(discarded.err().filter(|error| error.code == code).map_or(Ok(Outcome::Refused(code)), Err))
    }

    /// Inserts a document, or hands it to the caller if it `leaves` for another shard.
    fn insert(&self, scratch: &mut Scratch<'_>, document: &DocBuf, leaves: bool) -> Result<(), Stop> {
        let id = document.as_doc().get("_id");
        let id = id.ok_or_else(|| Error::new(Code::INVALID_ID_FIELD, "The document has no '_id' value"))?;
        check_id(&id)?;
        let key = self.maintainer.new_key(&id, self.cx, self.suffixes);
        self.maintainer.insert(scratch, &key, document)?;
        if !leaves || self.cx.bug == Some(super::EvaluationBug::LeavingUpsertLogged) {
            scratch.events.insert(self.maintainer.state, document);
        }
        if leaves {
            // It is removed like any document that moves. So this shard takes part in the transaction, and recognises a retry.
            self.moved.borrow_mut().push(document.clone());
            return self.maintainer.remove(scratch, &key, document);
        }
        match self.maintainer.state.options.capped {
            Some(limits) => self.maintainer.remove_oldest(scratch, limits, self.count),
            None => Ok(()),
        }
    }

    fn update(
        &self,
        scratch: &mut Scratch<'_>,
        candidates: &Candidates,
        filter: &Filter,
        update: &Update,
        mut walk: Option<&mut Walk<'_>>,
        return_document: ReturnDocument,
    ) -> Result<Outcome, Stop> {
        let touched = self.maintainer.touched(update);
        let may_change_owner = self.may_change_owner(update);
        let notes_rewrites = scratch.events.are_undoable(self.maintainer.state)
            && self.cx.cluster_version.has(Feature::UnchangedWrites)
            && walk.as_ref().is_none_or(|walk| {
                let are_few =
                    !walk.has_matched && !candidates.more && candidates.keys.len() <= SINGLED_OUT_MAX;
                are_few && !matches!(filter.root(), Node::True)
                    || names_documents(filter, self.maintainer.state)
            });
        let (mut matched, mut modified, mut returned) = (0, 0, None);
        for (position, key) in candidates.keys.iter().enumerate() {
            if walk.as_ref().is_some_and(|walk| walk.skips(key)) {
                continue;
            }
            if walk.as_mut().is_some_and(|walk| walk.pauses(position, scratch)) {
                break;
            }
            self.maintainer.locks.check_document(scratch.reader(), key)?;
            let Some(StoredDocument { document: old, commit }) = read(scratch, key)? else { continue };
            if let Some(walk) = &walk
                && walk.has_passed(scratch.reader(), self.maintainer.state, key, &old)?
            {
                continue;
            }
            let new = match self.prepared_effect(position, commit) {
                Some(effect) => effect.clone()?,
                None => prepare::updated(filter, update, old.as_doc(), &self.check, &self.eval)?,
            };
            let new = match new {
                Effect::None => continue,
                Effect::Matched => None,
                Effect::Changed(new) => Some(new),
            };
            matched += 1;
            let mut is_here = true;
            if let Some(new) = &new {
                check_updated(key, new)?;
                if may_change_owner && walk.is_some() {
                    self.check_keeps_key(&old, new)?;
                }
                if may_change_owner && self.leaves(new, walk.is_some())? {
                    self.maintainer.remove(scratch, key, &old)?;
                    scratch.events.delete(self.maintainer.state, &old);
                    self.moved.borrow_mut().push(new.clone());
                    is_here = false;
                } else {
                    self.maintainer.replace(scratch, key, &old, new, &touched)?;
                    scratch.events.update(self.maintainer.state, &old, new, update);
                }
                modified += 1;
            }
            if notes_rewrites && is_here {
                self.note_rewrite(scratch, key, (&old, new.as_ref()), update)?;
            }
            returned = match return_document {
                ReturnDocument::None => None,
                ReturnDocument::Before => Some(old),
                ReturnDocument::After => Some(new.unwrap_or(old)),
            };
            let Some(walk) = &mut walk else { break };
            let outcome = Outcome::Updated { matched, modified, upserted: None, document: None };
            walk.reached = Some((key.slice_ref(place::document_key(key)), outcome));
        }
        Ok(Outcome::Updated { matched, modified, upserted: None, document: returned })
    }

    /// Lets the history know the fields that an update has written without changing them.
    fn note_rewrite(
        &self,
        scratch: &mut Scratch<'_>,
        key: &[u8],
        (old, new): (&DocBuf, Option<&DocBuf>),
        update: &Update,
    ) -> Result<(), Stop> {
        let paths = update.rewritten_paths(old.as_raw(), new.unwrap_or(old).as_raw());
        if paths.is_empty() {
            return Ok(());
        }
        // A transaction commits events only in the shards that it has written to.
        if new.is_none() && (self.moves_documents || self.breaks_locks) {
            self.maintainer.replace(scratch, key, old, old, &[])?;
        }
        scratch.events.rewrite(self.maintainer.state, old, new.is_some(), paths);
        Ok(())
    }

    /// Lets the history know the `_id` for which a delete has found nothing. A transaction has no document here to commit that with.
    /// A filter with further conditions might not have matched the document either.
    fn note_missed_delete(&self, scratch: &mut Scratch<'_>, filter: &Filter) {
        let conditions = match filter.root() {
            Node::And(all) => &all[..],
            only => std::slice::from_ref(only),
        };
        if scratch.events.are_undoable(self.maintainer.state)
            && self.cx.cluster_version.has(Feature::MissedDeletes)
            && !self.moves_documents
            && let [Node::Field { path, predicate: Predicate::Eq(id) }] = conditions
            && path.to_string() == "_id"
            && let Ok(key) = DocBuf::encode(&bson::doc! { "_id": id.clone() })
        {
            scratch.events.missed_delete(key);
        }
    }

    fn prepared_effect(&self, position: usize, version: Timestamp) -> Option<&base::Result<Effect>> {
        self.prepared?.effect(position, version)
    }

    /// Whether an update may change the shard key of a document.
    fn may_change_owner(&self, update: &Update) -> bool {
        let state = self.maintainer.state;
        !state.owns_everything() && state.shard_key.paths().iter().any(|path| update.touches(path))
    }

    /// Fails with `InvalidOptions` (72) if an update of many documents changes the shard key of one. That it would stay in its shard is
    /// no excuse, since a split changes that.
    fn check_keeps_key(&self, old: &DocBuf, new: &DocBuf) -> base::Result<()> {
        let key = &self.maintainer.state.shard_key;
        if key.hash(old.as_doc())? == key.hash(new.as_doc())? { Ok(()) } else { Err(many_keys_changed()) }
    }

    /// Whether an updated or upserted document belongs to another shard. Fails with `WouldChangeOwningShard` (283) if it cannot be moved.
    fn leaves(&self, document: &DocBuf, is_multi: bool) -> base::Result<bool> {
        let state = self.maintainer.state;
        if state.hash_range.contains(state.shard_key.hash(document.as_doc())?) {
            return Ok(false);
        }
        if is_multi {
            return Err(many_keys_changed());
        }
        if self.moves_documents {
            return Ok(true);
        }
        let fields: Vec<String> = state.shard_key.clone().into();
        let message = format!(
            "The update moves a document of {} to another shard by changing its shard key ({}), which needs a transaction",
            self.maintainer.namespace,
            fields.join(", ")
        );
        Err(Error::new(Code::WOULD_CHANGE_OWNING_SHARD, message))
    }

    /// Fails if a new document belongs to another shard. Under a placement key, it is a stray then.
    fn check_owned(&self, document: &DocBuf) -> base::Result<()> {
        let state = self.maintainer.state;
        if state.owns_everything() || state.shard_key.generation().is_some() {
            return Ok(());
        }
        let hash = state.shard_key.hash(document.as_doc())?;
        if state.hash_range.contains(hash) {
            return Ok(());
        }
        let message = format!(
            "The shard key of the new document belongs to another shard of {}",
            self.maintainer.namespace
        );
        Err(Error::new(Code::ILLEGAL_OPERATION, message))
    }

    fn upsert(
        &self,
        scratch: &mut Scratch<'_>,
        filter: &Filter,
        update: &Update,
        id: &Bson,
        is_multi: bool,
        return_document: ReturnDocument,
    ) -> Result<Outcome, Stop> {
        let document = match self.prepared.and_then(|prepared| prepared.inserted.clone()) {
            Some(document) => document?,
            None => {
                let document = update.upsert_document(filter, id.clone(), &self.eval)?;
                self.check.check(None, document.as_doc(), &self.eval)?;
                document
            }
        };
        check_size_for_update(&document)?;
        let leaves = !self.maintainer.state.owns_everything() && self.leaves(&document, is_multi)?;
        match self.insert(scratch, &document, leaves) {
            Ok(()) => {}
            // A matching document may have been inserted after the candidates were determined.
            Err(Stop::Duplicate { document_key, error }) => {
                let taken = read(scratch, &document_key)?;
                let matches = match &taken {
                    Some(taken) => filter.matches(taken.document.as_doc(), &self.eval),
                    None => Ok(false),
                };
                let matches = match matches {
                    // The client receives the duplicate key error.
                    Err(error) if error.code == Code::STEP_LIMIT_EXCEEDED => false,
                    matches => matches?,
                };
                return if matches { Ok(Outcome::LostCandidate) } else { Err(Stop::Error(error)) };
            }
            Err(stop) => return Err(stop),
        }
        let upserted = document.as_doc().get("_id").map(|id| id.to_bson());
        let document = (return_document == ReturnDocument::After).then_some(document);
        Ok(Outcome::Updated { matched: 0, modified: 0, upserted, document })
    }

    fn delete(
        &self,
        scratch: &mut Scratch<'_>,
        candidates: &Candidates,
        filter: &Filter,
        mut walk: Option<&mut Walk<'_>>,
        return_document: ReturnDocument,
    ) -> Result<Outcome, Stop> {
        let (mut deleted, mut returned) = (0, None);
        for (position, key) in candidates.keys.iter().enumerate() {
            if walk.as_ref().is_some_and(|walk| walk.skips(key)) {
                continue;
            }
            if walk.as_mut().is_some_and(|walk| walk.pauses(position, scratch)) {
                break;
            }
            self.maintainer.locks.check_document(scratch.reader(), key)?;
            let Some(StoredDocument { document: old, commit }) = read(scratch, key)? else { continue };
            if let Some(walk) = &walk
                && walk.has_passed(scratch.reader(), self.maintainer.state, key, &old)?
            {
                continue;
            }
            let effect = match self.prepared_effect(position, commit) {
                Some(effect) => effect.clone()?,
                None => prepare::deleted(filter, old.as_doc(), &self.eval)?,
            };
            if effect == Effect::None {
                continue;
            }
            self.maintainer.remove(scratch, key, &old)?;
            scratch.events.delete(self.maintainer.state, &old);
            deleted += 1;
            returned = (return_document == ReturnDocument::Before).then_some(old);
            let Some(walk) = &mut walk else { break };
            walk.reached = Some((key.clone(), Outcome::Deleted { deleted, document: None }));
        }
        Ok(Outcome::Deleted { deleted, document: returned })
    }
}

impl Candidates {
    /// Whether there were candidates, and documents other than these may match.
    fn may_be_stale(&self) -> bool {
        !self.exact && !self.keys.is_empty()
    }
}

fn read(scratch: &Scratch<'_>, key: &[u8]) -> Result<Option<StoredDocument>, Stop> {
    let Some(value) = scratch.get(key)? else { return Ok(None) };
    Ok(Some(encoding::decode_document(key, &value)?))
}

fn check_size_for_insert(document: &DocBuf) -> base::Result<()> {
    let bytes = document.bytes().len();
    if bytes <= DOCUMENT_BYTES_MAX {
        return Ok(());
    }
    Err(Error::bad_value(format!(
        "object to insert too large. size in bytes: {bytes}, max size: {DOCUMENT_BYTES_MAX}"
    )))
}

/// Checks an updated document: its size and depth, and that its `_id` has not changed.
fn check_updated(document_key: &Bytes, new: &DocBuf) -> base::Result<()> {
    check_size_for_update(new)?;
    let id = new.as_doc().get("_id").unwrap_or(Value::Undefined);
    if document_key.starts_with(&encoding::document_key(&id)) {
        return Ok(());
    }
    let message = format!(
        "After applying the update, the (immutable) field '_id' was found to have been altered to _id: {}",
        document::display::show_value(&id)
    );
    Err(Error::new(Code::IMMUTABLE_FIELD, message))
}

fn check_size_for_update(document: &DocBuf) -> base::Result<()> {
    if document.bytes().len() > DOCUMENT_BYTES_MAX {
        let message = format!("Resulting document after update is larger than {DOCUMENT_BYTES_MAX}");
        return Err(Error::new(Code::UPDATED_TOO_LARGE, message));
    }

    if is_deeper_than(document.as_raw(), NESTING_MAX) {
        let message = format!("The resulting document exceeds {NESTING_MAX} levels of nesting");
        return Err(Error::new(Code::OVERFLOW, message));
    }
    Ok(())
}

fn many_keys_changed() -> Error {
    Error::new(
        Code::INVALID_OPTIONS,
        "Multi-update operations are not allowed when updating the shard key field.",
    )
}
