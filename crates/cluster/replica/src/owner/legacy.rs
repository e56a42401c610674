//! Replicates the Raft entries that only earlier releases have proposed.

use raft::eraftpb::Message;

use super::Owner;
use crate::machine::StateMachine;

impl<M: StateMachine> Owner<M> {
    /// Compresses an oversized entry that an earlier release has proposed. Returns false if the message must be dropped, because it
    /// would break the connection that all shards share.
    pub(super) fn make_sendable(&self, message: &mut Message) -> bool {
        for entry in
            message.entries.iter_mut().filter(|entry| entry.data.len() > crate::entry::SENDABLE_BYTES_MAX)
        {
            match crate::entry::compress(&entry.data) {
                Some(compressed) => entry.data = compressed.into(),
                None if entry.data.len() < base::limits::PEER_MESSAGE_BYTES_MAX => {}
                None => {
                    let (shard, bytes) = (self.shard(), entry.data.len());
                    tracing::warn!(%shard, bytes, "an entry is too large to be sent, even compressed");
                    return false;
                }
            }
        }
        true
    }
}
