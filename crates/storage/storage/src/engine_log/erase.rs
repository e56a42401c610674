//! Erases the entries of removed replicas from the files of the Raft log (`docs/decisions/108-erasing-removed-replicas.md`).
//!
//! 1. The log begins a new file. All entries of the replicas that were removed until then are in the earlier files.
//! 2. When compactions have left little that is live in the earlier files, that is copied, and they are removed instead of recycled.
//!
//! Invariant: entries after the first step are never copied, so the cost does not grow with the load. Writers wait during the copy,
//! because the engine panics if an entry is replaced meanwhile.

use base::{LogIndex, ReplicaId};
use raft_engine::env::FileSystem;

use super::EngineRaftLog;
use crate::{Purpose, RaftLog, Result};

/// The most bytes of entries that the first attempt copies.
const COPIED_BYTES_MAX: u64 = 4 << 20;
/// Each attempt allows this much more, because a slow follower may need its entries for long.
const COPIED_BYTES_GROWTH: u64 = 1 << 20;
/// The disk space for the values of one replica, or of the node.
const VALUE_BYTES: u64 = 4 << 10;

/// An erasure between its two steps. After a restart, it must begin again.
#[derive(Debug)]
pub struct LogErasure {
    /// The newest file that must go.
    last_file: u64,
    /// The last entry that each replica had in these files.
    ends: Vec<(ReplicaId, LogIndex)>,
    copied_bytes_max: u64,
}

impl<F: FileSystem + 'static> EngineRaftLog<F> {
    /// Begins to erase all replicas that have been cleaned. Fails with `Full` if the disk has no room.
    pub fn begin_erasure(&self) -> Result<LogErasure> {
        let (_space, _writing) =
            (self.budget.reserve(Purpose::Compaction, VALUE_BYTES)?, self.writing.lock());
        let end_of = |replica: ReplicaId| {
            (replica, LogIndex(self.files.engine.last_index(replica.get()).unwrap_or(0)))
        };
        let ends = self.replicas()?.into_iter().map(end_of).collect();
        Ok(LogErasure { last_file: self.files.end_file()?, ends, copied_bytes_max: COPIED_BYTES_MAX })
    }

    /// Returns whether the erasure is complete. Until then, replicas should compact their logs. Fails with `Full` if the disk has no room.
    pub fn finish_erasure(&self, erasure: &mut LogErasure) -> Result<bool> {
        let Some(bytes) = self.bytes_up_to(&erasure.ends, erasure.copied_bytes_max)? else {
            erasure.copied_bytes_max += COPIED_BYTES_GROWTH;
            return Ok(false);
        };
        let bytes = bytes + VALUE_BYTES * (erasure.ends.len() as u64 + 1);
        let (_space, _writing) = (self.budget.reserve(Purpose::Compaction, bytes)?, self.writing.lock());
        self.files.read(|| self.evict_cached_block())?;
        self.files.remove_torn()?;
        self.files.replace_files(Some(erasure.last_file)).map(|()| true)
    }
}
