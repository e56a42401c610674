//! The decoded state that a leader keeps between evaluations: the shard's state, its counters and the latest retry
//! records. It includes all proposed changes.
//!
//! The state machine of a shard owns it, and loads it when its replica becomes the leader. Always holds: it equals what
//! [`Evaluator::load`] would return for the same reader. There is one exception: changed counters, open transactions, events and change notes are
//! in no batch before [`Evaluator::complete`] adds them. It must therefore be called before the entry with these
//! batches is proposed.

use std::collections::HashMap;
use std::sync::Arc;

use base::{SessionId, ShardId};
use storage::{Direction, KvBatch, Result, misses};

use super::build::Watches;
use super::events::Origin;
use super::locks::{Locks, Undecided};
use super::log_writer::LogWriter;
use super::measurement::Suffixes;
use super::notes::Changed;
use super::probe::Fences;
use super::retry::Remembered;
use super::retry_record::{RetryPage, RetryRecord};
use super::unique::{KeyReservation, NewKeys, Reservations, ReservedCommand};
use super::{
    ConfigChange, Derived, DocumentCheck, Evaluation, Reader, ShardCommand, ShardReply, WriteContext,
    evaluate,
};
use crate::encoding::{self, Count, RetryKey};
use crate::state::ShardState;

/// The maximum number of sessions with decoded retry records. Those of other sessions are read from the store.
const RECORDS_MAX: usize = 4_096;
/// Most memory that those records take for batches and returned documents, unless the latest one alone takes more.
const RECORD_BYTES_MAX: usize = 256 * 1024;

/// Evaluates the write commands of one shard on its leader.
pub struct Evaluator {
    state: ShardState,
    /// Whether the state differs from the stored one.
    state_changed: bool,
    /// The same for only its open transactions.
    transactions_changed: bool,
    count: Count,
    count_changed: bool,
    /// Whether the view lacks a prepared transaction. Then the counters may be below zero, and only their change is used.
    lacks_prepared: bool,
    /// The keys that changed since the last [`Evaluator::complete`], while the shard writes change notes.
    changed: Changed,
    records: Records,
    check: DocumentCheck,
    locks: Locks,
    /// `None` before the first command that needs it.
    log: Option<LogWriter>,
}

/// The state of sessions: decoded retry records of those that wrote recently, ballots, and reserved keys. Also the
/// filters of index builds, and the suffixes for measurements.
#[derive(Default)]
pub(super) struct Records {
    sessions: HashMap<SessionId, Kept, ahash::RandomState>,
    /// The sum of their [`Kept::extra_bytes`].
    extra_bytes: usize,
    pub(super) fences: Fences,
    pub(super) reservations: Reservations,
    pub(super) watches: Watches,
    pub(super) suffixes: Suffixes,
}

/// The latest retry records of a session: the shard's own, and those that were copied from other shards.
#[derive(Clone)]
struct Kept {
    own: Option<RetryRecord>,
    taken: Arc<[(ShardId, RetryRecord)]>,
}

impl Records {
    /// The retry records of a transaction. Fails if the session has a newer transaction.
    pub(super) fn load<'a>(
        &self,
        state: &'a ShardState,
        reader: &dyn Reader,
        session: SessionId,
        txn: i64,
    ) -> Result<base::Result<Remembered<'a>>> {
        let kept = match self.sessions.get(&session) {
            Some(kept) => kept.clone(),
            None => Kept::read(state, reader, session)?,
        };
        Ok(Remembered::new(state, session, txn, kept.own, &kept.taken))
    }

    fn keep(&mut self, session: SessionId, record: RetryRecord, taken: Arc<[(ShardId, RetryRecord)]>) {
        let kept = Kept { own: Some(record), taken };
        let bytes = kept.extra_bytes();
        self.extra_bytes -= self.sessions.remove(&session).map_or(0, |earlier| earlier.extra_bytes());
        if self.sessions.len() >= RECORDS_MAX || self.extra_bytes + bytes > RECORD_BYTES_MAX {
            self.forget_sessions();
        }
        self.extra_bytes += bytes;
        self.sessions.insert(session, kept);
    }

    fn forget_sessions(&mut self) {
        self.sessions.clear();
        self.extra_bytes = 0;
    }
}

impl Kept {
    fn extra_bytes(&self) -> usize {
        self.own.iter().chain(self.taken.iter().map(|(_, record)| record)).map(RetryRecord::extra_bytes).sum()
    }

    fn read(state: &ShardState, reader: &dyn Reader, session: SessionId) -> Result<Kept> {
        let own = RetryRecord::read(reader, session)?;
        if state.origins.is_empty() {
            return Ok(Kept { own, taken: Arc::new([]) });
        }
        let mut taken = Vec::new();
        for pair in reader.scan(encoding::retry_range_of(session), Direction::Forward) {
            let (key, value) = pair?;
            if let RetryKey { page, origin: Some(origin), .. } = encoding::parse_retry_key(&key)? {
                taken.push((origin, RetryRecord::of_page(page, RetryPage::decode(&key, &value)?)));
            }
        }
        Ok(Kept { own, taken: taken.into() })
    }
}

impl Evaluator {
    /// Loads the state from the shard's keyspace. Returns a fault if there is none.
    pub fn load(reader: &dyn Reader) -> Result<Evaluator> {
        Evaluator::new(ShardState::load(|key| reader.get(key))?, reader)
    }

    /// The evaluator of a view whose state is known.
    pub(super) fn new(mut state: ShardState, reader: &dyn Reader) -> Result<Evaluator> {
        let state_changed = state.adopt_sort_keys();
        let count = Count::decode(reader.get(encoding::COUNT_KEY)?.as_deref())?;
        let (changed, records, check) =
            (Changed::default(), Records::default(), DocumentCheck::new(&state.options));
        let mut locks = Locks::default();
        locks.update(&state, &|key| reader.get(key))?;
        Ok(Evaluator {
            state,
            state_changed,
            count,
            count_changed: false,
            transactions_changed: false,
            lacks_prepared: false,
            changed,
            records,
            check,
            locks,
            log: None,
        })
    }

    /// The shard's state, including all proposed changes.
    pub fn state(&self) -> &ShardState {
        &self.state
    }

    /// Refuses what the prepared transactions of another state of the same view keep others from writing.
    pub(super) fn respect(&mut self, undecided: Undecided<'_>) -> Result<()> {
        self.lacks_prepared = true;
        self.locks.update_with(undecided.state, undecided.changes_of)
    }

    /// Accepts the reservation of another evaluator of the same view, which nobody can change.
    pub(super) fn adopt(&mut self, reservation: &Arc<KeyReservation>) {
        self.records.reservations.add(reservation);
    }

    /// For an evaluation that is discarded: lets a command pass the checks for which only the leader has the state.
    pub fn begin_dry_run(&mut self) {
        (self.records.fences.allows_all, self.records.watches.has_all) = (true, true);
    }

    /// Evaluates a command. If the reply is an error, there are no changes. Fails only if the store has a fault.
    pub fn evaluate(
        &mut self,
        cx: &WriteContext,
        reader: &dyn Reader,
        command: &ShardCommand,
    ) -> Result<(KvBatch, base::Result<ShardReply>)> {
        match command {
            ShardCommand::Reserved(reserved) => self.evaluate_with(
                &reserved.reservation.context(cx),
                reader,
                &reserved.command,
                Some(reserved),
            ),
            ShardCommand::TrimLogs(trims) => {
                Ok((self.log(reader)?.trim(reader, trims)?, Ok(ShardReply::Done)))
            }
            _ => self.evaluate_with(cx, reader, command, None),
        }
    }

    /// Whether the last command must be the last one of its entry.
    pub fn ends_entry(&self) -> bool {
        self.log.as_ref().is_some_and(LogWriter::ends_entry)
    }

    fn log(&mut self, reader: &dyn Reader) -> Result<&mut LogWriter> {
        Ok(match &mut self.log {
            Some(log) => log,
            none => none.insert(LogWriter::load(reader)?),
        })
    }

    fn evaluate_with(
        &mut self,
        cx: &WriteContext,
        reader: &dyn Reader,
        command: &ShardCommand,
        reserved: Option<&ReservedCommand>,
    ) -> Result<(KvBatch, base::Result<ShardReply>)> {
        let has_indexes = || {
            !self.state.indexes.is_empty()
                || matches!(
                    command,
                    ShardCommand::Configure(ConfigChange::AddIndex(_) | ConfigChange::BeginIndex(_))
                )
        };
        // Only the owner loop changes the state.
        if cx.apart_on.is_none() && !self.state.has_rich_entries && has_indexes() {
            (self.state.has_rich_entries, self.state_changed) = (true, true);
        }
        let new_keys = NewKeys::new(reserved);
        let derived =
            Derived { count: self.count, check: &self.check, locks: &self.locks, new_keys: &new_keys };
        let Evaluation { mut batch, reply, new_state, counted, record, events } =
            evaluate(&self.state, &mut self.records, &derived, cx, reader, command)?;
        let is_logged = !events.list.is_empty() || events.origin == Origin::Anchor;
        if is_logged {
            self.log(reader)?;
        }
        misses::stop_collecting()?;
        if reply.is_err() {
            return Ok((KvBatch::default(), reply));
        }
        if !new_keys.is_empty() && !self.records.reservations.redeem(&new_keys) {
            let reply = self.records.reservations.reserve(&self.state, cx, command, new_keys);
            let mut batch = KvBatch::default();
            if cx.bug == Some(super::EvaluationBug::ReservationLogged) {
                self.log(reader)?.add(cx, events, &mut batch);
                self.log(reader)?.complete(&mut batch);
            }
            return Ok((batch, Ok(reply)));
        }
        if let ShardCommand::Write(request @ super::WriteRequest { fence: Some(_), .. }) = command {
            self.records.fences.note_reply(request, &reply);
        }
        self.records.watches.note(&batch);
        if self.state.noting.is_some() {
            self.changed.add(&batch, cx.commit_timestamp);
        }
        if is_logged {
            self.log(reader)?.add(cx, events, &mut batch);
        }
        if let Some(state) = new_state {
            // The steps of an entry share one record, which lists all open transactions.
            let is_shared = matches!(command, ShardCommand::Transaction(_))
                && !batch.is_empty()
                && state.keeps_definition(&self.state);
            match is_shared {
                true => self.transactions_changed = true,
                false => state.write_changes(&self.state, &mut batch),
            }
            self.change_state(*state, reader, &batch)?;
        }
        if counted.documents != 0 || counted.bytes != 0 {
            self.count = match self.lacks_prepared {
                true => self.count.wrapping_moved(counted),
                false => self.count.moved(counted)?,
            };
            self.count_changed = true;
        }
        if let Some((session, record, taken)) = record {
            self.records.keep(session, record, taken);
        }
        if matches!(
            command,
            ShardCommand::ExpireSessions { .. }
                | ShardCommand::ForgetReplies { .. }
                | ShardCommand::Receive(_)
        ) {
            self.records.forget_sessions();
        }
        Ok((batch, reply))
    }

    /// Adopts the state after a batch.
    fn change_state(&mut self, state: ShardState, reader: &dyn Reader, batch: &KvBatch) -> Result<()> {
        if state.options != self.state.options {
            self.check = DocumentCheck::new(&state.options);
        }
        if state.indexes != self.state.indexes {
            self.locks = Locks::default();
        }
        self.locks.update(&state, &|key| match batch.last_write(key) {
            Some(value) => Ok(value.cloned()),
            None => reader.get(key),
        })?;
        self.state = state;
        Ok(())
    }

    /// Adds the changed counters and open transactions, the events and the change note to an entry, once for all commands that were evaluated since the
    /// last call.
    pub fn complete(&mut self, batch: &mut KvBatch) {
        if std::mem::take(&mut self.state_changed) {
            self.state.write(batch);
        }
        if std::mem::take(&mut self.transactions_changed) {
            self.state.write_transactions(batch);
        }
        if std::mem::take(&mut self.count_changed) {
            batch.put(encoding::COUNT_KEY, self.count.encode());
        }
        self.log.iter_mut().for_each(|log| log.complete(batch));
        self.changed.complete(batch);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Outcome;
    use super::*;

    #[test]
    fn the_records_of_batches_are_limited_by_their_memory() {
        let sessions_kept = |statements: i32| {
            let (mut records, mut record) = (Records::default(), RetryRecord::new(1));
            // One of twelve shards gets no consecutive statements.
            (0..statements).for_each(|at| record.add(12 * at, &Outcome::Inserted));
            for session in (0..200).chain(0..200) {
                records.keep(SessionId([session; 16]), record.clone(), Arc::new([]));
                assert!(records.extra_bytes <= RECORD_BYTES_MAX || records.sessions.len() == 1);
            }
            records.sessions.len()
        };
        assert_eq!(sessions_kept(1), 200);
        assert!(sessions_kept(100) < 50);
        assert_eq!(sessions_kept(10_000), 1);
    }
}
