//! Recognises retries of writes that were already executed.
//!
//! The retry record of a session has its latest transaction number and the outcome of each statement of this
//! transaction. `retry_record` describes how it is stored. Always holds: the record is in the same batch as the writes
//! that it describes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::limits::SESSION_IDLE_MS_MAX;
use base::{SessionId, ShardId, Timestamp};
use bytes::Bytes;
use storage::{Direction, KeyRange, KvBatch, Result};

use super::configure::with_state;
use super::retry_record::{RetryPage, RetryRecord};
use super::{Evaluation, Outcome, Reader, ShardReply, TakenRecords};
use crate::encoding::{self, RetryKey};
use crate::state::{Origin, ShardState};
use crate::transaction::PreparedRecord;

/// The number of removed pages after which an `ExpireSessions` ends.
const EXPIRE_MAX: usize = 10_000;
/// The number of pages that one `ForgetReplies` reads. The shard's writes wait meanwhile.
const FORGET_MAX: usize = 1_000;

/// How long the decisions of prepared transactions are kept, from the time of their snapshots.
const DECISION_MS_MAX: u64 = 20 * 60 * 1000;

/// Removes the retry records of transactions whose last write was in an entry of the time `until` or an earlier one.
/// When no record from another shard is left, the list of these shards is cleared.
///
/// A target removes nothing while it is receiving documents: it may have only the oldest part of a transaction, and a
/// part that it removed would not be sent again. The copy also deletes the records that its sources have removed.
pub(super) fn expire(state: &ShardState, reader: &dyn Reader, until: Timestamp) -> Result<Evaluation> {
    if !state.receiving.is_empty() {
        let nothing = ShardReply::Expired { sessions: 0, done: true };
        return Ok(with_state(state, state.clone(), KvBatch::default(), nothing));
    }
    let mut expiry = Expiry { until, batch: KvBatch::default(), taken_left: false };
    let (mut session, mut done) = (Vec::new(), true);
    for entry in reader.scan(encoding::retry_range(), Direction::Forward) {
        let (key, value) = entry?;
        let RetryKey { session: id, origin, .. } = encoding::parse_retry_key(&key)?;
        if session.last().is_some_and(|last: &Stored| last.session != id) {
            expiry.take(&mut session);
            if expiry.batch.ops.len() >= EXPIRE_MAX {
                done = false;
                break;
            }
        }
        let RetryPage { txn, time, .. } = RetryPage::decode(&key, &value)?;
        session.push(Stored { session: id, key, txn, time, is_taken: origin.is_some() });
    }
    expiry.take(&mut session);
    let sessions = expiry.batch.ops.len() as u64;
    done &= forget_transactions(reader, until, &mut expiry.batch)?;
    let mut new = state.clone();
    if done && !expiry.taken_left {
        new.origins = Arc::default();
    }
    Ok(with_state(state, new, expiry.batch, ShardReply::Expired { sessions, done }))
}

/// Replaces the outcomes that have a document or an `_id` in the records up to a time.
pub(super) fn forget_replies(
    reader: &dyn Reader,
    until: Timestamp,
    from: Option<Bytes>,
) -> Result<Evaluation> {
    let (all, mut batch, mut rest) = (encoding::retry_range(), KvBatch::default(), None);
    let unread = KeyRange { start: from.unwrap_or(all.start), end: all.end };
    for (position, entry) in reader.scan(unread, Direction::Forward).enumerate() {
        let (key, value) = entry?;
        if position == FORGET_MAX {
            rest = Some(key);
            break;
        }
        let page = RetryPage::decode(&key, &value)?;
        if let Some(value) = (page.time <= until).then(|| page.without_values()).flatten() {
            batch.put(key, value);
        }
    }
    Ok(Evaluation::new(batch, Ok(ShardReply::RepliesForgotten { rest })))
}

/// Removes the decisions of prepared transactions that no snapshot is old enough for. Returns whether it has removed all.
fn forget_transactions(reader: &dyn Reader, until: Timestamp, batch: &mut KvBatch) -> Result<bool> {
    let kept_ms = i64::try_from(SESSION_IDLE_MS_MAX - DECISION_MS_MAX).expect("half an hour");
    let before = Timestamp::from_millis(until.millis() + kept_ms);
    let mut removed = 0;
    for entry in reader.scan(encoding::prepared_before(before), Direction::Forward) {
        let (key, value) = entry?;
        if removed >= EXPIRE_MAX {
            return Ok(false);
        }
        if let PreparedRecord::Resolved { .. } = PreparedRecord::decode(&key, &value)? {
            batch.delete(key);
            removed += 1;
        }
    }
    Ok(true)
}

/// The transaction number in a stored page of a retry record.
pub(crate) fn retried_number(key: &[u8], value: &[u8]) -> Result<i64> {
    RetryPage::decode(key, value).map(|page| page.txn)
}

/// The time of the entry that has stored a page of a retry record.
pub(crate) fn retried_time(key: &[u8], value: &[u8]) -> Result<Timestamp> {
    RetryPage::decode(key, value).map(|page| page.time)
}

/// The metadata of a stored page of a retry record.
struct Stored {
    session: SessionId,
    key: Bytes,
    txn: i64,
    time: Timestamp,
    is_taken: bool,
}

struct Expiry {
    until: Timestamp,
    batch: KvBatch,
    taken_left: bool,
}

impl Expiry {
    /// Removes the expired records of one session. All pages of a transaction expire together: a command may take
    /// longer than the idle timeout of a session, and if it is retried, its first statements must be recognised too.
    fn take(&mut self, session: &mut Vec<Stored>) {
        let mut newest_times: BTreeMap<i64, Timestamp> = BTreeMap::new();
        for page in session.iter() {
            let newest = newest_times.entry(page.txn).or_insert(page.time);
            *newest = page.time.max(*newest);
        }
        for page in session.drain(..) {
            if newest_times.get(&page.txn).is_some_and(|newest| *newest <= self.until) {
                self.batch.delete(page.key);
            } else {
                self.taken_left |= page.is_taken;
            }
        }
    }
}

/// The retry records of a transaction: the shard's own, and those that were copied from other shards.
pub(super) struct Remembered<'a> {
    pub(super) own: RetryRecord,
    taken: Vec<(&'a Origin, RetryRecord)>,
    /// All copied records of the session, including those of other transactions.
    pub(super) all_taken: TakenRecords,
}

/// The earlier executions of a statement.
#[derive(Default)]
pub(super) struct Past<'a> {
    /// The outcome so far, if it was executed.
    pub(super) outcome: Option<Outcome>,
    /// Whether the statement is complete, so that it is not executed again.
    pub(super) is_complete: bool,
    /// This shard has processed the documents up to this key.
    pub(super) after: Option<Bytes>,
    /// Documents that other shards had processed before they were copied here: all of a shard, or those up to a key.
    pub(super) elsewhere: Vec<(&'a Origin, Option<Bytes>)>,
    /// Whether the statement has matched or inserted a document, here or in one of those shards.
    pub(super) has_matched: bool,
}

impl<'a> Remembered<'a> {
    /// Fails with `TransactionTooOld` (225) if the session has a newer transaction.
    pub(super) fn new(
        state: &'a ShardState,
        session: SessionId,
        txn: i64,
        own: Option<RetryRecord>,
        all_taken: &TakenRecords,
    ) -> base::Result<Remembered<'a>> {
        let of_transaction = |record: RetryRecord| record.of_transaction(session, txn);
        let own = own.map(of_transaction).transpose()?.flatten();
        let mut taken = Vec::new();
        for (shard, record) in all_taken.iter() {
            let origin = state.origins.iter().find(|origin| origin.shard == *shard);
            if let (Some(origin), Some(record)) = (origin, of_transaction(record.clone())?) {
                taken.push((origin, record));
            }
        }
        let own = own.unwrap_or_else(|| RetryRecord::new(txn));
        Ok(Remembered { own, taken, all_taken: all_taken.clone() })
    }

    /// The time of the last entry that executed a statement, on whichever shard.
    pub(super) fn time(&self) -> Timestamp {
        self.taken.iter().map(|(_, record)| record.time).fold(self.own.time, Timestamp::max)
    }

    /// The outcome of a statement for one document, on whichever shard it was executed.
    pub(super) fn outcome_of_one(&self, stmt_id: i32) -> Option<&Outcome> {
        self.outcomes_of_one(stmt_id).next()
    }

    /// The same from each record that has one, beginning with the shard's own.
    pub(super) fn outcomes_of_one(&self, stmt_id: i32) -> impl Iterator<Item = &Outcome> {
        let records = std::iter::once(&self.own).chain(self.taken.iter().map(|(_, record)| record));
        records
            .filter(move |record| record.position(stmt_id).is_none())
            .filter_map(move |record| record.outcome(stmt_id))
    }

    /// The earlier executions of a statement.
    pub(super) fn past(&self, state: &ShardState, stmt_id: i32, is_multi: bool) -> Past<'a> {
        if !is_multi {
            let outcome = self.outcome_of_one(stmt_id).cloned();
            return Past { is_complete: outcome.is_some(), outcome, ..Past::default() };
        }
        let own = self.own.outcome(stmt_id).cloned();
        let after = self.own.position(stmt_id).cloned();
        let mut past = Past {
            is_complete: own.is_some() && after.is_none(),
            has_matched: after.is_some(),
            outcome: own,
            after,
            elsewhere: Vec::new(),
        };
        // If the shard has a record of its own, this includes the counts of the copied ones. In the same way, a copied
        // record may include the counts of others.
        let count = past.outcome.is_none();
        let with_outcome = self.taken.iter().filter(|(_, record)| record.outcome(stmt_id).is_some());
        let is_counted =
            |shard: ShardId| with_outcome.clone().any(|(other, _)| other.counted.contains(&shard));
        for (origin, record) in &self.taken {
            let Some(outcome) = record.outcome(stmt_id) else { continue };
            let upto = record.position(stmt_id).cloned();
            let has_all = origin.range.includes(state.hash_range) && origin.shard_key == state.shard_key;
            past.is_complete |= upto.is_none() && has_all;
            past.has_matched |= !matches!(outcome, Outcome::Updated { matched: 0, upserted: None, .. });
            past.elsewhere.push((*origin, upto));
            if count {
                let counts = origin.counts && !is_counted(origin.shard);
                let counted = if counts { outcome.clone() } else { without_counts(outcome) };
                past.outcome = Some(past.outcome.into_iter().fold(counted, sum));
            }
        }
        past
    }
}

/// An outcome of the same kind that counts no documents.
fn without_counts(outcome: &Outcome) -> Outcome {
    match outcome {
        Outcome::Updated { .. } => {
            Outcome::Updated { matched: 0, modified: 0, upserted: None, document: None }
        }
        Outcome::Deleted { .. } => Outcome::Deleted { deleted: 0, document: None },
        other => other.clone(),
    }
}

/// The total outcome of two parts of a statement.
pub fn sum(left: Outcome, right: Outcome) -> Outcome {
    match (left, right) {
        (
            Outcome::Updated { matched, modified, upserted, document },
            Outcome::Updated { matched: more_matched, modified: more_modified, upserted: other, .. },
        ) => Outcome::Updated {
            matched: matched + more_matched,
            modified: modified + more_modified,
            upserted: upserted.or(other),
            document,
        },
        (Outcome::Deleted { deleted, document }, Outcome::Deleted { deleted: more_deleted, .. }) => {
            Outcome::Deleted { deleted: deleted + more_deleted, document }
        }
        (outcome, _) => outcome,
    }
}
