//! The upkeep of the Raft log on a disk that is nearly full, and on an idle node with witnesses.
//!
//! The engine keeps hundreds of MiB of old files: it purges only above a threshold, and then recycles them. Here all live entries are
//! rewritten and the old files removed. Invariant: a rewrite begins only if the budget has room for all live entries.

use base::{LogIndex, ReplicaId};
use raft_engine::env::FileSystem;

use super::EngineRaftLog;
use crate::{FaultKind, Purpose, RaftLog, Result};

/// Entries are read in pieces of this size to measure them.
const PIECE_BYTES: usize = 1 << 20;
/// About what an entry takes in a file besides its data.
const ENTRY_OVERHEAD_BYTES: u64 = 32;
/// A rewrite must free at least this many times what it writes.
const GAIN_FACTOR: u64 = 4;

impl<F: FileSystem + 'static> EngineRaftLog<F> {
    /// Whether the budget has room for the entries that a purge may rewrite. It can rewrite each twice.
    pub(super) fn has_room_to_purge(&self, used_bytes: u64) -> Result<bool> {
        let room = self.budget.room(Purpose::Compaction) / 2;
        Ok(used_bytes <= room || self.live_bytes(room)?.is_some())
    }

    /// Frees the space of compacted entries, if they are most of the log, and the others have at most `live_bytes_max`.
    pub(super) fn shrink(&self, live_bytes_max: u64) -> Result<()> {
        let stored_bytes = self.files.stored_bytes()?;
        // The two files that are being written have some space allocated in advance.
        if stored_bytes < self.file_bytes / 4 {
            return Ok(());
        }
        let bytes_max =
            (stored_bytes / GAIN_FACTOR).min(live_bytes_max).min(self.budget.room(Purpose::Compaction));
        let space = self
            .live_bytes(bytes_max)?
            .and_then(|bytes| self.budget.reserve(Purpose::Compaction, bytes).ok());
        let _writing = self.writing.lock();
        if space.is_some() { self.files.replace_files(None) } else { self.files.remove_spare_files() }
    }

    /// The size of all entries. `None` if it is above `bytes_max`, or not known.
    pub(super) fn live_bytes(&self, bytes_max: u64) -> Result<Option<u64>> {
        let ends = Vec::from_iter(self.replicas()?.into_iter().map(|replica| (replica, LogIndex(u64::MAX))));
        self.bytes_up_to(&ends, bytes_max)
    }

    /// The same for the entries of these replicas, each up to an index.
    pub(super) fn bytes_up_to(&self, ends: &[(ReplicaId, LogIndex)], bytes_max: u64) -> Result<Option<u64>> {
        let mut bytes = 0;
        for &(replica, end) in ends {
            match self.entry_bytes(replica, end, bytes_max - bytes) {
                Ok(more) if more <= bytes_max - bytes => bytes += more,
                Err(fault) if fault.kind != FaultKind::Corruption => return Err(fault),
                // The entries may have been compacted meanwhile. Damage is reported by the replica or the scrub.
                _ => return Ok(None),
            }
        }
        Ok(Some(bytes))
    }

    /// Stops counting above `bytes_max`.
    pub(super) fn entry_bytes(&self, replica: ReplicaId, end: LogIndex, bytes_max: u64) -> Result<u64> {
        let Some((mut next, last)) = self.bounds(replica)? else { return Ok(0) };
        let (last, mut bytes) = (last.min(end), 0);
        while next <= last && bytes <= bytes_max {
            let entries = self.entries(replica, next, last.next(), PIECE_BYTES)?;
            bytes += entries.iter().map(|entry| entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES).sum::<u64>();
            // A log that was cleaned meanwhile has none.
            next = entries.last().map_or(LogIndex(u64::MAX), |entry| entry.index.next());
        }
        Ok(bytes)
    }
}
