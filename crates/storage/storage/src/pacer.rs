//! How the store lets the node's scheduler pace its compactions. `replica::pace` implements these traits.

use std::fmt::Debug;
use std::time::Duration;

use base::ShardId;

/// Decides how fast compactions run.
pub trait CompactionPacer: Debug + Send + Sync + 'static {
    /// Begins a compaction on this thread, which is expected to write so many bytes.
    fn begin(&self, shard: ShardId, expected_bytes: u64) -> Box<dyn PacedCompaction>;
}

/// A compaction. It ends when this is dropped.
pub trait PacedCompaction {
    /// Ends a step that has written so many bytes. After an urgent step, the compaction will not pause.
    fn end_step(&mut self, bytes: u64, is_urgent: bool);

    /// How long to sleep before asking again. `None` if the next step may begin.
    fn next_pause(&self) -> Option<Duration>;
}
