//! What a transaction's buffer knows of its locks (`docs/decisions/072-locks-for-progress.md`).

use base::ShardId;
use bytes::Bytes;
use replica::bugs::InjectedBug;

use super::WriteBuffer;
use super::message::Locking;

/// Documents that a statement has written on a copy, and that their primary must lock.
pub struct Unlocked {
    /// Their shard.
    pub shard: ShardId,
    /// Their keys.
    pub keys: Vec<Bytes>,
    /// Whether the statement would have been a counter if its document were contended.
    pub is_increment: bool,
}

impl WriteBuffer {
    /// How the current statement locks documents. `None` if it does not.
    pub fn locking(&self) -> Option<Locking> {
        self.state.lock().locking
    }

    /// Says how the current statement locks documents, if the transaction locks any.
    pub fn set_locking(&self, locking: Locking) {
        let mut state = self.state.lock();
        state.locking = state.locking.and(Some(locking));
    }

    /// Notes that the transaction has lost a document in a shard.
    pub fn note_lost(&self, shard: ShardId) {
        self.state.lock().lost = Some(shard);
    }

    /// See [`WriteBuffer::note_lost`].
    pub fn lost(&self) -> Option<ShardId> {
        self.state.lock().lost
    }

    /// Notes documents whose locks the router asks for after the statement.
    pub fn add_unlocked(&self, unlocked: Unlocked) {
        self.state.lock().unlocked.push(unlocked);
    }

    /// The documents that have no locks yet: those of the last statement, and those that it has made ordinary writes.
    pub fn take_unlocked(&self, bug: InjectedBug) -> Vec<Unlocked> {
        let state = &mut *self.state.lock();
        let mut unlocked = std::mem::take(&mut state.unlocked);
        unlocked.extend(state.take_ordinary(bug).into_iter().map(|(shard, key)| Unlocked {
            shard,
            keys: vec![key],
            is_increment: false,
        }));
        unlocked
    }
}
