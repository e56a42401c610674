//! What a transaction needs to run on its router's copies (`docs/decisions/158-transactions-on-the-router.md`).

use base::{CollectionId, LogIndex, ShardId};

use super::{Buffered, WriteBuffer};

impl WriteBuffer {
    /// Whether a copy on this node may execute the transaction's statements in a shard, if it has the snapshot.
    pub fn may_use_copy(&self, collection: CollectionId, shard: ShardId) -> bool {
        let state = self.state.lock();
        let is_staged = state.shards.get(&shard).is_some_and(|writes| writes.content.staging.is_some());
        self.owner.is_some()
            && state.reply.is_none()
            && !is_staged
            && !state.new.contains(&collection)
            && !state.primaries.lock().are_preferred
    }

    /// Sends the transaction's further statements to the primaries.
    pub fn prefer_primaries(&self) {
        self.state.lock().primaries.lock().are_preferred = true;
    }

    /// An index of a shard that no entry of the snapshot follows, if this node follows the shard and knows one.
    pub fn closed_index(&self, shard: ShardId) -> Option<LogIndex> {
        self.state.lock().primaries.lock().closed.get(&shard).copied()
    }

    /// Notes such an index.
    pub fn note_closed(&self, shard: ShardId, index: LogIndex) {
        let state = self.state.lock();
        state
            .primaries
            .lock()
            .closed
            .entry(shard)
            .and_modify(|known| *known = index.min(*known))
            .or_insert(index);
    }

    /// Notes such an index for the reply, if the buffer was received.
    pub fn reply_closed(&self, index: LogIndex) {
        self.state.lock().reply.iter_mut().for_each(|reply| reply.closed = Some(index));
    }

    /// The shards that other nodes lead, as far as the transaction has used them.
    pub fn closed_shards(&self) -> Vec<ShardId> {
        self.state.lock().primaries.lock().closed.keys().copied().collect()
    }

    /// A buffer without changes, with which this node's copies show the bare snapshot.
    pub fn without_changes(&self) -> WriteBuffer {
        let state = Buffered { primaries: self.state.lock().primaries.clone(), ..Buffered::default() };
        WriteBuffer { state: state.into(), inserts_revision: None, owner: self.owner, shown: None }
    }
}
