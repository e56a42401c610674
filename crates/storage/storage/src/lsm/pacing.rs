//! Lets a long compaction pause for clients, as the [`crate::CompactionPacer`] says.
//!
//! Invariant: no compaction pauses while a keyspace is behind or the disk is short of space. So a pause never makes the `throttle` slow a writer.

use super::Shared;
use super::job::Job;
use super::throttle::FREE_LAYERS_MAX;
use crate::{PacedCompaction, Purpose};

/// A step writes the bytes of so many uncompressed blocks.
const STEP_BLOCKS: u64 = 8;
/// With more layers, a keyspace is behind.
pub(super) const PACED_LAYERS_MAX: usize = FREE_LAYERS_MAX / 2;

pub(super) struct Pacing<'a> {
    shared: &'a Shared,
    compaction: Box<dyn PacedCompaction>,
    /// The size of the current file at the last step.
    file_bytes: u64,
    /// Whether a keyspace is behind, and the count of the store's changes for which that holds.
    behind: Option<(bool, u64)>,
}

impl<'a> Pacing<'a> {
    /// `None` for a job that runs at full speed: short compactions keep the layers few.
    pub(super) fn of(shared: &'a Shared, job: &Job) -> Option<Pacing<'a>> {
        let pacer = shared.options.pacer.get().filter(|_| job.may_pause)?;
        let bytes = job.expected_bytes.unwrap_or_else(|| job.rewritten_bytes());
        (bytes > shared.options.table_bytes).then(|| Pacing {
            shared,
            compaction: pacer.begin(job.keyspace.name.shard, bytes),
            file_bytes: 0,
            behind: None,
        })
    }

    /// Notes the size of the file that is being written, and pauses at the end of a step.
    pub(super) fn advance(&mut self, file_bytes: u64) {
        // A new file has begun if it is smaller.
        self.file_bytes = self.file_bytes.min(file_bytes);
        let written = file_bytes - self.file_bytes;
        if written < STEP_BLOCKS * self.shared.options.block_bytes as u64 {
            return;
        }
        self.file_bytes = file_bytes;
        let is_urgent = self.is_urgent();
        self.compaction.end_step(written, is_urgent);
        while !self.is_urgent()
            && let Some(pause) = self.compaction.next_pause()
        {
            self.shared.stopped.wait_at_most(0, pause);
        }
    }

    fn is_urgent(&mut self) -> bool {
        let (shared, changes) = (self.shared, self.shared.activity.changed.count());
        self.behind.take_if(|(_, seen)| *seen != changes);
        // Another keyspace may be waiting for this thread.
        let look = || (shared.all().iter().any(|keyspace| keyspace.layers_len() > PACED_LAYERS_MAX), changes);
        self.behind.get_or_insert_with(look).0
            || shared.is_stopping()
            || !shared.options.budget.allows(Purpose::Background)
    }
}
