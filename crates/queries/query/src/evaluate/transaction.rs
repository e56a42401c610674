//! The end of transactions on a shard.
//!
//! A transaction reads a snapshot, with its own writes on top. Its statements are evaluated on that view, outside of the owner
//! loop, and nothing is proposed ([`evaluate_apart`]). At its end, the shard writes all changed documents in one entry, if none
//! of them has another version than in the snapshot. So the first transaction that commits wins. Counters are evaluated again instead (`counters`).
//!
//! Always holds: a transaction has one outcome. It is in the retry record of its session in the only shard, or in the anchor,
//! in the entry that decides it. A shard that has prepared a transaction writes its documents when it knows that outcome, and
//! not before.

use std::borrow::Cow;
use std::sync::Arc;

use base::versions::Feature;
use base::{Code, Epoch, Error, Namespace, Result as Checked, SessionId, Timestamp};
use bytes::Bytes;
use catalog::CollectionOptions;
use document::DocBuf;
use storage::{Fault, KvBatch, Result, View};

use super::configure::with_state;
use super::counters::{self, ParsedCounter, Step};
use super::evaluator::Records;
use super::events::{Events, Origin};
use super::locks::{NO_LOCKS, Undecided};
use super::maintain::Maintainer;
use super::retry_record::RetryRecord;
use super::scratch::Scratch;
use super::write::{check_route, check_serves};
use super::{
    Derived, Evaluation, Evaluator, Outcome, Reader, ShardCommand, ShardReply, Stop, TakenRecords,
    WriteContext, split,
};
use crate::change_log::TransactionEvents;
use crate::encoding::{self, Count};
use crate::index;
use crate::layered::LayeredView;
use crate::staged::Phase;
use crate::state::ShardState;
use crate::transaction::{
    Committed, Decision, DocumentChange, Prepared, PreparedRecord, Retried, RetriedOutcome, RunOutcome,
    ShardAddress, TransactionId, TransactionStep, Waiting, check_size,
};

/// The number of the statement under which the outcome is recorded. The transaction has recorded no others.
const OUTCOME: i32 = 0;
/// The recorded outcome of a transaction that was committed.
const COMMITTED: Outcome = Outcome::Inserted;
/// The recorded outcome of a transaction that was aborted.
const ABORTED: Outcome = Outcome::Deleted { deleted: 0, document: None };
/// Age of a snapshot from which on nothing is committed, in milliseconds. Outcomes are remembered for longer, so a delayed
/// commit cannot contradict one.
const SNAPSHOT_AGE_MS_MAX: i64 = 15 * 60 * 1000;

/// Most bytes that a commit changes. A prepared transaction cannot be refused later, so its entry must be sure to fit.
const CHANGES_BYTES_MAX: usize = 6 * base::limits::ENTRY_BYTES_MAX;

/// A step at the end of a transaction.
#[derive(Clone, Debug)]
pub struct TransactionCommand {
    /// The collection's name, for messages.
    pub namespace: Namespace,
    /// The version of the shard map by which the request was routed.
    pub epoch: Epoch,
    /// The transaction.
    pub id: TransactionId,
    /// The step.
    pub step: TransactionStep,
    /// For `Prepare` and `Commit`: what the transaction has changed here. `None` if the shard has lost the snapshot. Then the
    /// transaction is aborted, unless it was committed before.
    pub changes: Option<TransactionChanges>,

    /// For a `Commit` on several shards: earlier transactions that the anchor forgets in the same entry.
    pub settled: Vec<TransactionId>,
}

/// What a transaction has changed in a shard.
#[derive(Clone, Debug)]
pub struct TransactionChanges {
    /// The time of its snapshot.
    pub since: Timestamp,
    /// The options of the collection, by which its documents were validated.
    pub options: CollectionOptions,
    /// The changed documents.
    pub documents: Arc<Vec<DocumentChange>>,
    /// If the transaction executes a command of its own: how to recognise a retry of it.
    pub retried: Option<Retried>,
    /// The events of its statements.
    pub events: Option<Arc<TransactionEvents>>,
    /// The statements that are evaluated again if their documents have changed.
    pub counters: Vec<ParsedCounter>,
}

/// The error of a transaction that has written a document which was changed since its snapshot.
pub fn conflict() -> Error {
    let message = "Write conflict during plan execution and yielding is disabled. :: Please retry your operation or \
                   multi-document transaction.";
    Error::new(Code::WRITE_CONFLICT, message)
}

/// The same for a document that it has only read.
pub fn read_conflict() -> Error {
    let message = "Write conflict: another operation writes a document that this transaction has read. \
                   :: Please retry your operation or multi-document transaction.";
    Error::new(Code::WRITE_CONFLICT, message)
}

/// Evaluates a command on a view that is not the shard's current one, and that has this state. Returns the changes of the view,
/// and the reply. The prepared transactions of `undecided` are missing in the view, and what meets one fails with `LockBusy` (46).
pub fn evaluate_apart(
    cx: &WriteContext,
    view: &Arc<dyn View>,
    state: &ShardState,
    undecided: Option<Undecided<'_>>,
    command: &ShardCommand,
) -> Result<(KvBatch, Checked<ShardReply>)> {
    let mut evaluator = Evaluator::new(state.clone(), view)?;
    if let Some(undecided) = undecided {
        evaluator.respect(undecided)?;
    }
    if let ShardCommand::Reserved(reserved) = command {
        evaluator.adopt(&reserved.reservation);
    }
    let (mut changes, reply) = evaluator.evaluate(cx, view, command)?;
    evaluator.complete(&mut changes);
    // The source of a reshard notes these keys when they are committed.
    changes.ops.retain(|op| op.key().first() != Some(&encoding::TAG_CHANGE));
    Ok((changes, reply))
}

/// Adds what a view lacks: the documents of transactions that were only prepared in it, but `committed` at these times. Returns
/// the new view, and its state without open transactions.
pub fn resolve_apart(
    view: &Arc<dyn View>,
    state: &ShardState,
    committed: &[(Prepared, Timestamp)],
) -> Result<Checked<(Arc<dyn View>, ShardState)>> {
    let (mut resolved, mut scratch, settled) =
        (Arc::clone(view), scratch(state, view), state.without_transactions());
    if committed.is_empty() {
        return Ok(Ok((resolved, settled)));
    }
    for (prepared, commit) in committed {
        if let Some(area) = state.prepared_area(prepared.id) {
            resolved = area.layer.over(resolved, Arc::clone(view), Some(*commit));
            scratch.count(area.counted);
        } else if let Err(error) =
            split(put_prepared(state, &mut scratch, &prepared.changes(view.as_ref())?, *commit))?
        {
            return Ok(Err(error));
        }
    }
    let Evaluation { mut batch, new_state, counted, .. } = scratch.finish(&settled, ShardReply::Done);
    let count = Count::decode(Reader::get(view, encoding::COUNT_KEY)?.as_deref())?;
    batch.put(encoding::COUNT_KEY, count.moved(counted)?.encode());
    let changes = batch.ops.into_iter().map(|op| (op.key().clone(), op.value().cloned()));
    let resolved = Arc::new(LayeredView::new(resolved, Arc::new(changes.collect())));
    Ok(Ok((resolved, new_state.map_or(settled, |new| *new))))
}

/// Fails if the shard does not serve a transaction any more, or has other options than those by which it was validated.
pub(super) fn check_committable(
    state: &ShardState,
    cx: &WriteContext,
    (namespace, epoch): (&Namespace, Epoch),
    (since, options): (Timestamp, &CollectionOptions),
) -> Checked<()> {
    check_route(state, namespace, epoch)?;
    if *options != state.options {
        let message = format!("The options of {namespace} were changed during the transaction. Try again.");
        return Err(Error::new(Code::WRITE_CONFLICT, message));
    }
    check_age(cx, since)
}

fn check_age(cx: &WriteContext, since: Timestamp) -> Checked<()> {
    if cx.commit_timestamp.millis() - since.millis() > SNAPSHOT_AGE_MS_MAX {
        return Err(Error::new(
            Code::NO_SUCH_TRANSACTION,
            "The transaction has taken too long and was aborted",
        ));
    }
    Ok(())
}

/// The error of a transaction that has met the write of another one.
pub(super) fn as_conflict(stop: Stop) -> Stop {
    match stop {
        // The value was free in the transaction's view, so another write has taken it since.
        Stop::Duplicate { .. } => conflict().into(),
        Stop::Error(error) if matches!(error.code, Code::LOCK_BUSY | Code::DUPLICATE_KEY) => {
            conflict().into()
        }
        other => other,
    }
}

pub(super) fn evaluate(
    state: &ShardState,
    records: &Records,
    derived: &Derived<'_>,
    cx: &WriteContext,
    reader: &dyn Reader,
    command: &TransactionCommand,
) -> std::result::Result<Evaluation, Fault> {
    let shard = Step { state, records, derived, cx, reader };
    let mut evaluation = match &command.step {
        TransactionStep::Commit(others) => shard.decide(command, Some(others)),
        TransactionStep::Decide => shard.decide(command, None),
        TransactionStep::Prepare(anchor) => shard.prepare(command, *anchor),
        TransactionStep::Resolve(committed) => shard.resolve(command.id, *committed),
        TransactionStep::Forget => {
            let mut new = state.clone();
            new.committed.retain(|known| known.id != command.id);
            Ok(with_state(state, new, KvBatch::default(), ShardReply::Done))
        }
        TransactionStep::Stage | TransactionStep::Finish => {
            unreachable!("they consist of commands for an area")
        }
    }?;
    if let Some(new) = &mut evaluation.new_state {
        new.transactions_apart = true;
        new.committed.retain(|known| !command.settled.contains(&known.id));
    }
    Ok(evaluation)
}

impl Step<'_> {
    fn scratch(&self) -> Scratch<'_> {
        scratch(self.state, self.reader)
    }

    /// Commits the transaction if its changes came with the command or are prepared here, and aborts it otherwise. Does nothing if it was decided
    /// before.
    fn decide(
        &self,
        command: &TransactionCommand,
        others: Option<&Vec<ShardAddress>>,
    ) -> std::result::Result<Evaluation, Fault> {
        let (id, decided) = (command.id, |decision| {
            Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Decided(decision))))
        });
        if let Some(known) = self.state.committed.iter().find(|known| known.id == id) {
            return decided(Decision::Committed(known.time));
        }
        if !self.state.receiving.is_empty() {
            // The outcome may be in a retry record that is not copied yet.
            return Ok(Evaluation::refused(stale()));
        }
        let Ok(mut remembered) = self.records.load(self.state, self.reader, id.session, id.number)? else {
            // The session has begun another transaction. If this one was committed, all shards know that.
            return decided(Decision::Aborted);
        };
        if remembered.outcome_of_one(OUTCOME).is_some() {
            // A shard that was asked without being the anchor has recorded an abort, and may have been merged with the anchor since.
            let is_committed = remembered.outcomes_of_one(OUTCOME).any(|outcome| *outcome == COMMITTED);
            return decided(if is_committed { Decision::Settled } else { Decision::Aborted });
        }
        let mut scratch = self.scratch();
        let staged = self.state.prepared_area(id).and(self.state.prepared.iter().find(|open| open.id == id));
        if let Some((others, prepared)) = others.zip(staged) {
            // The source of a reshard waits for what it has prepared, so only a drop is in the way.
            let serves = if self.state.is_closed() { check_serves(self.state) } else { Ok(()) };
            let time = self.cx.commit_timestamp;
            let ended = serves.and_then(|()| check_age(self.cx, prepared.since));
            let mut new = match ended.and_then(|()| self.end_prepared(&mut scratch, prepared, Some(time))) {
                Ok(new) => new,
                Err(error) => return Ok(Evaluation::refused(error)),
            };
            new.committed.extend((!others.is_empty()).then(|| Committed {
                id,
                time,
                others: others.clone(),
            }));
            scratch.events.origin = Origin::Anchor;
            mark_commit(&mut scratch, self.cx, !others.is_empty(), None);
            let record = self.remember_commit(&mut scratch, id)?;
            let reply = ShardReply::Decided(Decision::Committed(time));
            return Ok(Evaluation { record, ..scratch.finish_with(self.state, new, reply) });
        }
        let commits = others.zip(command.changes.as_ref());
        if let Some((_, changes)) = commits
            && let Err(error) = split(self.try_commit(command, &mut scratch, changes))?
        {
            return Ok(Evaluation::refused(error));
        }
        remembered.own.add(OUTCOME, if commits.is_some() { &COMMITTED } else { &ABORTED });
        for (key, page) in remembered.own.store(id.session, self.cx.commit_timestamp) {
            scratch.put(key, page);
        }
        let own = Some((id.session, remembered.own, remembered.all_taken));
        let retried = commits.and_then(|(_, changes)| changes.retried.as_ref());
        if let Some((others, changes)) = commits {
            let written = changes.documents.iter().filter(|change| change.is_written());
            if written.take(2).count() > usize::from(others.is_empty()) {
                mark_commit(&mut scratch, self.cx, !others.is_empty(), retried);
            }
        }
        let record = match retried {
            // The session of such a transaction is never used again.
            Some(retried) => self.remember(&mut scratch, retried)?,
            None => own,
        };
        let time = self.cx.commit_timestamp;
        let evaluation = match commits {
            Some((others, _)) if !others.is_empty() => {
                let mut new = scratch.state_with_novelties(self.state);
                scratch.events.origin = Origin::Anchor;
                new.committed.push(Committed { id, time, others: others.clone() });
                scratch.finish_with(self.state, new, ShardReply::Decided(Decision::Committed(time)))
            }
            Some(_) if !scratch.events.list.is_empty() => {
                scratch.finish(self.state, ShardReply::Decided(Decision::Committed(time)))
            }
            Some(_) => scratch.finish(self.state, ShardReply::Decided(Decision::Settled)),
            None => scratch.finish(self.state, ShardReply::Decided(Decision::Aborted)),
        };
        Ok(Evaluation { record, ..evaluation })
    }

    /// Writes the transaction's documents, if it can be committed now. Returns the changes as they were written.
    fn try_commit<'c>(
        &self,
        command: &TransactionCommand,
        scratch: &mut Scratch<'_>,
        changes: &'c TransactionChanges,
    ) -> std::result::Result<Cow<'c, TransactionChanges>, Stop> {
        let route = (&command.namespace, command.epoch);
        check_committable(self.state, self.cx, route, (changes.since, &changes.options))?;
        let changes = counters::renew(*self, command, changes)?;
        self.write(command, scratch, &changes)?;
        Ok(changes)
    }

    /// Writes the transaction's documents, if none of them was changed since its snapshot.
    fn write(
        &self,
        command: &TransactionCommand,
        scratch: &mut Scratch<'_>,
        TransactionChanges { documents: changes, events, .. }: &TransactionChanges,
    ) -> std::result::Result<(), Stop> {
        let maintainer = Maintainer {
            state: self.state,
            namespace: &command.namespace,
            commit: self.cx.commit_timestamp,
            unique: Some(self.derived.new_keys),
            locks: self.derived.locks,
        };
        if self.was_executed(command)? {
            // The coordinator then sends the statements without a transaction, and gets their recorded outcomes.
            return Err(conflict().into());
        }
        for change in changes.iter() {
            // Another transaction may write the document, or it was written since the snapshot.
            let (locks, key) = (self.derived.locks, &change.key);
            let (is_free, lost): (_, fn() -> Error) = match change.is_written() {
                true => (split(locks.check_document(self.reader, key))?.is_ok(), conflict),
                false => (split(locks.check_unwritten(self.reader, key))?.is_ok(), read_conflict),
            };
            if !is_free {
                return Err(lost().into());
            }
            if change.version.is_none() && change.document.is_some() {
                // Its insert fails if the document exists.
                continue;
            }
            let stored = scratch.get(&change.key)?;
            let stored = stored.map(|value| encoding::decode_document(&change.key, &value)).transpose()?;
            if stored.map(|stored| stored.commit) != change.version {
                return Err(lost().into());
            }
        }
        scratch.events = self.events(scratch, changes, events.as_deref())?;
        put(&maintainer, scratch, changes).map_err(as_conflict)
    }

    /// The events of changes that are about to be written.
    fn events(
        &self,
        scratch: &Scratch<'_>,
        changes: &[DocumentChange],
        pending: Option<&TransactionEvents>,
    ) -> Result<Events> {
        let mut events = Events::default();
        let has_none = pending.is_none_or(|pending| pending.events.is_empty());
        if has_none && self.cx.bug == Some(super::EvaluationBug::EarlierTransactionSkipped) {
            return Ok(events);
        }
        events.commit((self.state, self.cx.shard), changes, pending, |change| stored(scratch, change))?;
        Ok(events)
    }

    fn prepare(
        &self,
        command: &TransactionCommand,
        anchor: ShardAddress,
    ) -> std::result::Result<Evaluation, Fault> {
        let id = command.id;
        let Some(changes) = &command.changes else {
            let message = "The shard has lost the transaction's snapshot";
            return Ok(Evaluation::refused(Error::new(Code::SNAPSHOT_UNAVAILABLE, message)));
        };
        match PreparedRecord::read(self.reader, changes.since, id)? {
            None => {}
            Some(PreparedRecord::Waiting(..)) => {
                return Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Done)));
            }
            // A delayed duplicate.
            Some(PreparedRecord::Resolved { .. }) => return Ok(Evaluation::refused(conflict())),
        }
        // The checks of a commit. What it would write is discarded.
        let changes = match split(self.try_commit(command, &mut self.scratch(), changes))? {
            Ok(changes) => changes,
            Err(error) => return Ok(Evaluation::refused(error)),
        };
        let events = changes.events.as_deref().cloned();
        let record = PreparedRecord::Waiting(changes.documents.to_vec(), changes.retried.clone(), events);
        let record = match record.encode() {
            Ok(record) => record,
            Err(error) => return Ok(Evaluation::refused(error)),
        };
        let mut batch = KvBatch::default();
        batch.put(encoding::prepared_key(changes.since, id), record);
        let mut new = self.state.clone();
        new.prepared.push(Prepared { id, since: changes.since, anchor, time: self.cx.commit_timestamp });
        Ok(with_state(self.state, new, batch, ShardReply::Done))
    }

    fn resolve(
        &self,
        id: TransactionId,
        committed: Option<Timestamp>,
    ) -> std::result::Result<Evaluation, Fault> {
        let Some(prepared) = self.state.prepared.iter().find(|prepared| prepared.id == id) else {
            let mut new = self.state.clone();
            let unprepared = new.staged.iter_mut().filter(|area| area.owner.id == id && area.is_unprepared());
            unprepared.for_each(|area| area.enter(Phase::Discarded));
            return Ok(with_state(self.state, new, KvBatch::default(), ShardReply::Done));
        };
        let Waiting { changes, retried, events } = prepared.waiting(&|key| self.reader.get(key))?;
        let (mut scratch, mut record) = (self.scratch(), None);
        if let Some(commit) = committed {
            scratch.events = self.events(&scratch, &changes, events.as_ref())?;
            scratch.events.origin = Origin::Other(commit, prepared.anchor.shard);
            if let Err(error) = split(put_prepared(self.state, &mut scratch, &changes, commit))? {
                return Ok(Evaluation::refused(error));
            }
            let writes =
                changes.iter().any(DocumentChange::is_written) || self.state.prepared_area(id).is_some();
            if writes {
                mark_commit(&mut scratch, self.cx, true, retried.as_ref());
            }
            record = match &retried {
                Some(retried) => self.remember(&mut scratch, retried)?,
                None => self.remember_commit(&mut scratch, id)?,
            };
        }
        Ok(match self.end_prepared(&mut scratch, prepared, committed) {
            Ok(new) => Evaluation { record, ..scratch.finish_with(self.state, new, ShardReply::Done) },
            Err(error) => Evaluation::refused(error),
        })
    }

    /// Records the outcome of a prepared transaction, which makes its area a part of the shard. Returns the new state.
    fn end_prepared(
        &self,
        scratch: &mut Scratch<'_>,
        &Prepared { id, since, anchor, .. }: &Prepared,
        committed: Option<Timestamp>,
    ) -> Checked<ShardState> {
        scratch.put(encoding::prepared_key(since, id), PreparedRecord::Resolved { committed }.encode()?);
        let mut new = scratch.state_with_novelties(self.state);
        new.prepared.retain(|prepared| prepared.id != id);
        for area in new.staged.iter_mut().filter(|area| area.owner.id == id && area.phase == Phase::Prepared)
        {
            area.enter(match committed {
                // The log gets all events or none, also if it is switched meanwhile.
                Some(time) if self.state.log_switch.is_on() => Phase::Logging(time, anchor.shard),
                Some(time) => Phase::Copying(time),
                None => Phase::Discarded,
            });
            if committed.is_some() {
                scratch.count(area.counted);
            }
        }
        Ok(new)
    }

    /// Whether the transaction executes a command that another attempt has executed or may execute, or that is no longer its session's latest.
    fn was_executed(&self, command: &TransactionCommand) -> Result<bool> {
        let Some(retried) = command.changes.as_ref().and_then(|changes| changes.retried.as_ref()) else {
            return Ok(false);
        };
        let command = (retried.session, retried.number);
        if self.derived.locks.holds_statement(self.cx, command, retried.statements.iter().copied()) {
            return Ok(true);
        }
        let holds = |fence| self.records.fences.allows(command, retried.statements.iter().copied(), &fence);
        if !retried.all_fences().all(holds) && self.cx.bug != Some(super::EvaluationBug::RunNotFenced) {
            return Ok(true);
        }
        Ok(match self.records.load(self.state, self.reader, retried.session, retried.number)? {
            Ok(remembered) => retried.statements.iter().any(|id| remembered.outcome_of_one(*id).is_some()),
            Err(_) => true,
        })
    }

    /// Records that the anchor has committed a transaction. A client without a recovery token may ask after the anchor was dropped.
    fn remember_commit(
        &self,
        scratch: &mut Scratch<'_>,
        id: TransactionId,
    ) -> Result<Option<(SessionId, RetryRecord, TakenRecords)>> {
        let Ok(remembered) = self.records.load(self.state, self.reader, id.session, id.number)? else {
            return Ok(None);
        };
        // It replaces the abort that this shard has recorded if it was asked before.
        let mut record = RetryRecord::new(id.number);
        record.add(OUTCOME, &COMMITTED);
        for (key, page) in record.store(id.session, self.cx.commit_timestamp) {
            scratch.put(key, page);
        }
        Ok(Some((id.session, record, remembered.all_taken)))
    }

    /// Records the outcome of a command that is executed as a transaction.
    fn remember(
        &self,
        scratch: &mut Scratch<'_>,
        retried: &Retried,
    ) -> Result<Option<(SessionId, RetryRecord, TakenRecords)>> {
        let Ok(mut remembered) =
            self.records.load(self.state, self.reader, retried.session, retried.number)?
        else {
            // The session has sent another command since, so it has the answer to this one.
            return Ok(None);
        };
        add_outcomes(&mut remembered.own, retried);
        for (key, page) in remembered.own.store(retried.session, self.cx.commit_timestamp) {
            scratch.put(key, page);
        }
        Ok(Some((retried.session, remembered.own, remembered.all_taken)))
    }
}

/// Lets reads find out that they may have seen a part of the transaction (`docs/decisions/160-whole-reads.md`).
fn mark_commit(scratch: &mut Scratch<'_>, cx: &WriteContext, is_spanning: bool, retried: Option<&Retried>) {
    let mark = match retried.map(|retried| &retried.outcome) {
        // No client expects the runs of an ordered bulk write to be atomic.
        Some(RetriedOutcome::Inserted | RetriedOutcome::Each(_)) => return,
        Some(RetriedOutcome::Updated(_) | RetriedOutcome::Upserted(..)) => encoding::MOVE_MARK,
        None if is_spanning => encoding::SPANNING_COMMIT_MARK,
        None => encoding::COMMIT_MARK,
    };
    let is_stored = cx.cluster_version.has(Feature::StoredMarks);
    scratch.set(&Bytes::from_static(mark), is_stored.then(|| encoding::encode_record(&[])));
}

fn add_outcomes(record: &mut RetryRecord, retried: &Retried) {
    let outcome = match &retried.outcome {
        RetriedOutcome::Each(parts) => {
            let each = parts.iter().flat_map(|part| &part.outcomes);
            return each.for_each(|(statement, outcome)| record.add(*statement, &outcome.clone().into()));
        }
        RetriedOutcome::Inserted => Outcome::Inserted,
        RetriedOutcome::Updated(document) => {
            Outcome::Updated { matched: 1, modified: 1, upserted: None, document: document.clone() }
        }
        RetriedOutcome::Upserted(id, document) => {
            let upserted = id.as_doc().get("_id").map(|id| id.to_bson());
            Outcome::Updated { matched: 0, modified: 0, upserted, document: document.clone() }
        }
    };
    retried.statements.iter().for_each(|statement| record.add(*statement, &outcome));
}

impl From<RunOutcome> for Outcome {
    fn from(outcome: RunOutcome) -> Outcome {
        let (matched, modified, upserted) = match outcome {
            RunOutcome::Updated(matched, modified) => (matched.into(), modified.into(), None),
            RunOutcome::Upserted(id) => (0, 0, Some(id)),
            RunOutcome::Deleted(deleted) => {
                return Outcome::Deleted { deleted: deleted.into(), document: None };
            }
        };
        Outcome::Updated { matched, modified, upserted, document: None }
    }
}

/// A transaction changes each document once, so only the checks of unique indexes read what it has written.
fn scratch<'r>(state: &ShardState, reader: &'r dyn Reader) -> Scratch<'r> {
    Scratch::new(reader, state.indexes.iter().any(|index| index.spec.options.refuses_duplicates()))
}

/// Writes the documents of a prepared transaction. The shard has checked everything when it prepared it, and has kept other
/// writers away since.
fn put_prepared(
    state: &ShardState,
    scratch: &mut Scratch<'_>,
    changes: &[DocumentChange],
    commit: Timestamp,
) -> std::result::Result<(), Stop> {
    let namespace = Namespace::new("a", "b").expect("the names are valid");
    put(
        &Maintainer { state, namespace: &namespace, commit, unique: None, locks: &NO_LOCKS },
        scratch,
        changes,
    )
}

/// Replaces the documents. It first removes the old versions that lose a unique key, so that documents can swap their values.
fn put(
    maintainer: &Maintainer<'_>,
    scratch: &mut Scratch<'_>,
    changes: &[DocumentChange],
) -> std::result::Result<(), Stop> {
    let indexes: Vec<_> = maintainer.state.indexes.iter().filter(|index| index.is_maintained()).collect();
    let unique = || indexes.iter().map(|index| &index.spec).filter(|spec| spec.options.refuses_duplicates());
    let removes_first = changes.len() > 1 && unique().next().is_some();
    let keeps_keys = |old: &DocBuf, new: &DocBuf| {
        unique().all(|spec| match (index::keys(spec, old.as_doc()), index::keys(spec, new.as_doc())) {
            (Ok(old), Ok(new)) => old.keys == new.keys,
            _ => false,
        })
    };
    let changes = changes.iter().filter(|change| change.is_written());
    if removes_first {
        for change in changes.clone() {
            if let Some(old) = stored(scratch, change)?
                && !change.document.as_ref().is_some_and(|new| keeps_keys(&old, new))
            {
                maintainer.remove(scratch, &change.key, &old)?;
                check_changed(maintainer, scratch)?;
            }
        }
    }
    let (mut new_keys, mut new_bytes) = (0, 0);
    for change in changes {
        match (stored(scratch, change)?, &change.document) {
            (Some(old), Some(new)) => maintainer.replace(scratch, &change.key, &old, new, &indexes)?,
            (Some(old), None) => maintainer.remove(scratch, &change.key, &old)?,
            (None, Some(new)) => {
                let before = scratch.ops().len();
                maintainer.insert(scratch, &change.key, new)?;
                if change.version.is_none() && maintainer.unique.is_some() {
                    // The router of an ordered insert does not count its index entries.
                    let added = &scratch.ops()[before..];
                    new_keys += added.len();
                    new_bytes += added
                        .iter()
                        .map(|op| op.key().len() + op.value().map_or(0, Bytes::len))
                        .sum::<usize>();
                    check_size(new_keys, new_bytes)?;
                }
            }
            (None, None) => {}
        }
        check_changed(maintainer, scratch)?;
    }
    Ok(())
}

/// The router has limited what the statements wrote, but an index may have been added since.
fn check_changed(maintainer: &Maintainer<'_>, scratch: &Scratch<'_>) -> Checked<()> {
    match maintainer.unique.is_some() && scratch.changed_bytes() > CHANGES_BYTES_MAX {
        true => check_size(0, scratch.changed_bytes()),
        false => Ok(()),
    }
}

fn stored(scratch: &Scratch<'_>, change: &DocumentChange) -> Result<Option<DocBuf>> {
    // The document is new.
    if change.version.is_none() {
        return Ok(None);
    }
    let stored = scratch.get(&change.key)?;
    let stored = stored.map(|value| encoding::decode_document(&change.key, &value)).transpose()?;
    Ok(stored.map(|stored| stored.document))
}

fn stale() -> Error {
    let message = "The shard does not have all documents yet, because it is the target of a reshard";
    Error::new(Code::STALE_CONFIG, message)
}
