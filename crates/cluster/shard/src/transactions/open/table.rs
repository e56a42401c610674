//! Which open transaction has locked which document, and who waits for it.
//!
//! Each document has one queue, in the order of arrival. Plain writes that follow each other have their turn together, and stay in
//! the queue until they are done. Always holds: the first one in a queue is woken whenever its document has another holder.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{NodeId, Reservation, SessionId, ShardId, Timestamp};
use bytes::Bytes;
use query::staged::Owner;
use query::transaction::TransactionId;
use tokio::sync::Notify;

/// The memory of all locks of a node. Further documents are written without one.
const BYTES_MAX: usize = 24 * 1024 * 1024;
/// The part of it that transactions may fill which have many locks in a shard, so that small ones still get theirs.
const MANY_BYTES_MAX: usize = 16 * 1024 * 1024;
const MANY_LOCKS: usize = 64;
/// The memory of a lock, without the bytes of its key.
const LOCK_BYTES: usize = 320;

/// A document: its shard and its key.
pub(super) type DocumentId = (ShardId, Bytes);
/// A place in a queue. Earlier ones are lower.
pub(super) type QueuePosition = u64;

/// The holder and the wait queue of each locked document.
pub(super) struct LockTable {
    documents: BTreeMap<DocumentId, Lock>,
    /// The keys that each transaction has locked in a shard. It may have lost some of them.
    holders: BTreeMap<(Owner, ShardId), Vec<Bytes>>,
    last_position: QueuePosition,
    memory: Reservation,
}

#[derive(Default)]
struct Lock {
    holder: Option<Owner>,
    /// The queue: plain writes, and statements of transactions.
    writes: BTreeMap<QueuePosition, Arc<Notify>>,
    statements: BTreeMap<QueuePosition, Arc<Notify>>,
}

/// What is ahead of a place in a queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ahead {
    Nothing,
    /// Only plain writes that have their turn.
    Writes,
    /// A transaction that is about to take the lock.
    Statement,
    Holder {
        owner: Owner,
        is_next: bool,
    },
}

impl Lock {
    fn first(&self) -> Option<(&QueuePosition, &Arc<Notify>)> {
        self.writes
            .first_key_value()
            .into_iter()
            .chain(self.statements.first_key_value())
            .min_by_key(|(position, _)| **position)
    }

    /// Wakes those whose turn it is if there is no holder.
    fn wake_next(&self) {
        let statement = self.statements.first_key_value();
        let writes = self.writes.range(..statement.map_or(QueuePosition::MAX, |(position, _)| *position));
        writes.chain(statement).for_each(|(_, wake)| wake.notify_one());
    }
}

impl LockTable {
    pub(super) fn new(memory: Reservation) -> LockTable {
        LockTable { documents: BTreeMap::new(), holders: BTreeMap::new(), last_position: 0, memory }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.documents.is_empty()
    }

    pub(super) fn has_locks_in(&self, shard: ShardId) -> bool {
        self.documents.range((shard, Bytes::new())..).next().is_some_and(|((found, _), _)| *found == shard)
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = Owner> {
        self.holders.keys().map(|(owner, _)| *owner)
    }

    /// Whether a plain write of the document has to wait.
    pub(super) fn is_locked(&self, document: &DocumentId) -> bool {
        self.documents.get(document).is_some_and(|lock| lock.holder.is_some() || !lock.statements.is_empty())
    }

    /// Whether another transaction than this one has the lock, or anybody waits for it.
    pub(super) fn is_wanted(&self, document: &DocumentId, by_other_than: TransactionId) -> bool {
        let is_wanted = |lock: &Lock| {
            lock.holder.is_some_and(|holder| holder.id != by_other_than) || lock.first().is_some()
        };
        self.documents.get(document).is_some_and(is_wanted)
    }

    /// Locks a document, unless somebody else has it or waits for it. Only a transaction that has `queued` passes those who wait.
    /// Returns whether the transaction may write it.
    pub(super) fn try_lock(&mut self, owner: Owner, document: &DocumentId, queued: bool) -> bool {
        match self.documents.get(document).map(|lock| lock.holder) {
            Some(Some(holder)) if holder == owner => return true,
            // The first statement is being repeated.
            Some(Some(holder)) if holder.id == owner.id && holder.since < owner.since => {}
            Some(holder) if holder.is_some() || !queued => return false,
            _ => {}
        }
        let (shard, key) = document;
        let has_many = self.holders.get(&(owner, *shard)).is_some_and(|keys| keys.len() >= MANY_LOCKS);
        let (bytes, bytes_max) = (LOCK_BYTES + key.len(), if has_many { MANY_BYTES_MAX } else { BYTES_MAX });
        if self.memory.used() + bytes <= bytes_max && self.memory.grow(bytes).is_ok() {
            // The key may be a part of a large buffer.
            let key = Bytes::copy_from_slice(key);
            self.holders.entry((owner, *shard)).or_default().push(key.clone());
            self.documents.entry((*shard, key)).or_default().holder = Some(owner);
        }
        true
    }

    /// Takes one lock from a transaction.
    pub(super) fn unlock(&mut self, owner: Owner, document: &DocumentId) {
        let Some(lock) = self.documents.get_mut(document).filter(|lock| lock.holder == Some(owner)) else {
            return;
        };
        lock.holder = None;
        lock.wake_next();
        if lock.first().is_none() {
            self.documents.remove(document);
        }
    }

    /// Releases the locks of the transactions of a session in the shards that are selected.
    pub(super) fn release(&mut self, session: SessionId, selects: &dyn Fn(Owner, ShardId) -> bool) {
        let released =
            self.holders.extract_if(of_session(session), |(owner, shard), _| selects(*owner, *shard));
        for ((owner, shard), keys) in Vec::from_iter(released) {
            let bytes: usize = keys.iter().map(|key| LOCK_BYTES + key.len()).sum();
            self.memory.set_allocated(self.memory.used() - bytes);
            keys.into_iter().for_each(|key| self.unlock(owner, &(shard, key)));
        }
    }

    pub(super) fn enqueue(
        &mut self,
        document: DocumentId,
        is_statement: bool,
        wake: Arc<Notify>,
    ) -> QueuePosition {
        self.last_position += 1;
        let lock = self.documents.entry(document).or_default();
        if is_statement { &mut lock.statements } else { &mut lock.writes }.insert(self.last_position, wake);
        self.last_position
    }

    pub(super) fn ahead_of(&self, document: &DocumentId, position: QueuePosition) -> Ahead {
        let Some(lock) = self.documents.get(document) else { return Ahead::Nothing };
        let is_next = lock.first().is_some_and(|(first, _)| *first == position);
        match lock.holder {
            Some(owner) => Ahead::Holder { owner, is_next },
            None if lock.statements.range(..position).next().is_some() => Ahead::Statement,
            None if is_next || lock.writes.contains_key(&position) => Ahead::Nothing,
            None => Ahead::Writes,
        }
    }

    pub(super) fn dequeue(&mut self, document: &DocumentId, position: QueuePosition) {
        let Some(lock) = self.documents.get_mut(document) else { return };
        lock.writes.remove(&position);
        if lock.statements.remove(&position).is_some() && lock.holder.is_none() {
            lock.wake_next();
        }
        match lock.first() {
            Some((first, wake)) if *first > position => wake.notify_one(),
            None if lock.holder.is_none() => drop(self.documents.remove(document)),
            _ => {}
        }
    }
}

/// The keys of all transactions of a session, with any shard.
pub(super) fn of_session(session: SessionId) -> std::ops::RangeInclusive<(Owner, ShardId)> {
    let owner = |number, since| Owner {
        id: TransactionId { session, number },
        since: Timestamp::from_u64(since),
        router: NodeId(0),
    };
    (owner(i64::MIN, 0), ShardId(0))..=(owner(i64::MAX, u64::MAX), ShardId(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(session: u8) -> Owner {
        let id = TransactionId { session: SessionId([session; 16]), number: 1 };
        Owner { id, since: Timestamp::from_u64(1), router: NodeId(1) }
    }

    #[test]
    fn a_large_transaction_leaves_room_for_small_ones_and_returns_its_memory() {
        let mut table = LockTable::new(Reservation::default());
        let document = |number: u16| (ShardId(2), Bytes::from(number.to_be_bytes().repeat(4_096)));
        assert!((0..3_000).all(|number| table.try_lock(owner(1), &document(number), false)));
        assert!(table.memory.used() <= MANY_BYTES_MAX && !table.is_locked(&document(2_999)));
        assert!(!table.try_lock(owner(2), &document(0), false));
        assert!(table.try_lock(owner(2), &document(3_000), false) && table.is_locked(&document(3_000)));
        [1, 2].into_iter().for_each(|session| table.release(owner(session).id.session, &|_, _| true));
        assert_eq!((table.is_empty(), table.holders().count(), table.memory.used()), (true, 0, 0));
    }
}
