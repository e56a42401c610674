//! Replicates the Raft entries that only earlier releases have proposed.

use base::ShardId;
use base::limits::PEER_MESSAGE_BYTES_MAX;
use raft::eraftpb::Message;

use crate::entry::{self, SENDABLE_BYTES_MAX};

/// Compresses an oversized entry that an earlier release has proposed. Returns false if the message must be dropped, because it
/// would break the connection that all shards share.
pub(crate) fn make_sendable(shard: ShardId, message: &mut Message) -> bool {
    for entry in message.entries.iter_mut().filter(|entry| entry.data.len() > SENDABLE_BYTES_MAX) {
        match entry::compress(&entry.data) {
            Some(compressed) => entry.data = compressed.into(),
            None if entry.data.len() < PEER_MESSAGE_BYTES_MAX => {}
            None => {
                tracing::warn!(%shard, bytes = entry.data.len(), "an entry is too large to be sent, even compressed");
                return false;
            }
        }
    }
    true
}
