//! The documents whose increments are counters, as far as this node has seen (`docs/decisions/159-counters.md`).
//!
//! The node that evaluates a statement decides whether it is a counter. Always holds: all of this only affects
//! who waits and who loses, and it is bounded.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{MonoTime, SessionId, ShardId};
use bytes::Bytes;
use parking_lot::Mutex;
use query::transaction::TransactionId;

/// A document is contended when so many transactions have lost it, and is forgotten after so long without a sign of that.
const LOSERS_MIN: usize = 3;
const REMEMBERED: Duration = Duration::from_secs(2);
/// Most documents that are remembered, and the longest key.
const DOCUMENTS_MAX: usize = 1_024;
const KEY_BYTES_MAX: usize = 1_024;

/// The contended documents of a node.
#[derive(Default)]
pub struct Contended {
    /// Spares most transactions the lock.
    has_any: AtomicBool,
    documents: Mutex<BTreeMap<(ShardId, Bytes), Document>>,
}

#[derive(Default)]
struct Document {
    until: MonoTime,
    /// The transactions that have lost an increment of it, up to [`LOSERS_MIN`].
    losers: Vec<TransactionId>,
    uses: u32,
    last_user: Option<SessionId>,
    /// On the node of the primary: whether a counter has come with its commit.
    has_commits: bool,
    /// Until then, the first statement of a transaction takes the lock, because one without the lock has lost to counters.
    is_locked_until: MonoTime,
}

impl Contended {
    /// Notes that a transaction has lost an increment.
    pub fn note_lost_increment(&self, now: MonoTime, shard: ShardId, key: &Bytes, loser: TransactionId) {
        self.renew(now, shard, key, |document| {
            if document.losers.len() < LOSERS_MIN && !document.losers.contains(&loser) {
                document.losers.push(loser);
            }
        });
    }

    /// How often a document was a counter lately, with this use. `None` if it is not contended, or if a statement that `may_wait` should take its lock.
    pub(super) fn count_use(
        &self,
        now: MonoTime,
        shard: ShardId,
        key: &Bytes,
        session: SessionId,
        may_wait: bool,
    ) -> Option<u32> {
        self.with(now, shard, key, |document| {
            (document.losers.len() >= LOSERS_MIN && !(may_wait && now < document.is_locked_until))
                .then_some(())?;
            if document.last_user.replace(session) != Some(session) {
                document.until = now + REMEMBERED;
            }
            document.uses = document.uses.saturating_add(1);
            Some(document.uses)
        })?
    }

    /// Notes that a counter has come to its primary.
    pub(super) fn note_commit(&self, now: MonoTime, shard: ShardId, key: &Bytes) {
        let mark = |document: &mut Document| {
            document.has_commits = true;
            document.losers.len() >= LOSERS_MIN
        };
        // If this node makes the counters, only several sessions keep the document contended.
        if self.with(now, shard, key, mark) != Some(true) {
            self.renew(now, shard, key, |document| document.has_commits = true);
        }
    }

    /// Notes that a transaction has lost a document that it has written without a lock. Its next attempt may come in any session.
    pub(super) fn note_unlocked_loss(&self, now: MonoTime, shard: ShardId, key: &Bytes) {
        self.with(now, shard, key, |document| {
            if document.has_commits {
                document.is_locked_until = now + REMEMBERED;
            }
        });
    }

    /// Changes what is known of a document, if anything is.
    fn with<T>(
        &self,
        now: MonoTime,
        shard: ShardId,
        key: &Bytes,
        change: impl FnOnce(&mut Document) -> T,
    ) -> Option<T> {
        self.has_any.load(Ordering::Relaxed).then_some(())?;
        let mut documents = self.documents.lock();
        while documents
            .first_entry()
            .filter(|first| first.get().until <= now)
            .map(|first| first.remove())
            .is_some()
        {}
        self.has_any.store(!documents.is_empty(), Ordering::Relaxed);
        documents.get_mut(&(shard, key.clone())).filter(|document| now < document.until).map(change)
    }

    /// The same for a document that is remembered from now on, if there is room.
    fn renew(&self, now: MonoTime, shard: ShardId, key: &Bytes, change: impl FnOnce(&mut Document)) {
        let mut documents = self.documents.lock();
        if documents.get(&(shard, key.clone())).is_none_or(|document| document.until <= now) {
            documents.retain(|_, document| now < document.until);
            if documents.len() >= DOCUMENTS_MAX || key.len() > KEY_BYTES_MAX {
                return;
            }
        }
        self.has_any.store(true, Ordering::Relaxed);
        // The key may be a part of a large buffer.
        let document = documents.entry((shard, Bytes::copy_from_slice(key))).or_default();
        document.until = now + REMEMBERED;
        change(document);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(100);
    static KEY: Bytes = Bytes::from_static(b"key");

    fn at(ms: u64) -> MonoTime {
        MonoTime(Duration::from_millis(ms))
    }

    fn transaction(session: u8) -> TransactionId {
        TransactionId { session: SessionId([session; 16]), number: 1 }
    }

    fn lost_by(sessions: &[u8]) -> Contended {
        let contended = Contended::default();
        sessions
            .iter()
            .for_each(|session| contended.note_lost_increment(at(0), SHARD, &KEY, transaction(*session)));
        contended
    }

    fn counts(contended: &Contended, ms: u64, session: u8, may_wait: bool) -> bool {
        contended.count_use(at(ms), SHARD, &KEY, transaction(session).session, may_wait).is_some()
    }

    #[test]
    fn a_document_is_contended_after_three_losers_and_while_several_sessions_increment_it() {
        assert!(!counts(&lost_by(&[1, 2, 2]), 0, 1, false));
        let contended = lost_by(&[1, 2, 3]);
        let uses = [(1_000, 1), (2_500, 2), (4_000, 2), (4_600, 2)];
        assert_eq!(
            uses.map(|(ms, session)| {
                let is_counter = counts(&contended, ms, session, false);
                contended.note_commit(at(ms), SHARD, &KEY);
                is_counter
            }),
            [true, true, true, false]
        );
    }

    #[test]
    fn first_statements_take_the_lock_for_a_while_after_a_loss_to_counters() {
        let contended = lost_by(&[1, 2, 3]);
        contended.note_unlocked_loss(at(0), SHARD, &KEY);
        assert!(counts(&contended, 0, 1, true), "no counter has been committed");
        contended.note_commit(at(0), SHARD, &KEY);
        contended.note_unlocked_loss(at(0), SHARD, &KEY);
        assert_eq!([true, false].map(|may_wait| counts(&contended, 1_000, 2, may_wait)), [false, true]);
        assert!(counts(&contended, 2_000, 1, true));
    }
}
