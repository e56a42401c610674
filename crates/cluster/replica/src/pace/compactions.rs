//! Makes the store's compactions tasks of the scheduler. Each has a thread of its own, so all CPU time of that thread counts.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base::ShardId;
use storage::{CompactionPacer, PacedCompaction};

use super::kind::{Kind, Priority};
use super::scheduler::Scheduler;
use super::task::{Listing, Task};

/// The pacer for the store of the scheduler's node.
pub struct Compactions(pub Arc<Scheduler>);

impl fmt::Debug for Compactions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Compactions")
    }
}

impl CompactionPacer for Compactions {
    fn begin(&self, shard: ShardId, expected_bytes: u64) -> Box<dyn PacedCompaction> {
        let task = self.0.begin(Kind::Compaction, Some(shard));
        task.set_progress(0, expected_bytes);
        Box::new(Running { task, shard, step_began: self.0.thread_time() })
    }
}

struct Running {
    task: Task,
    shard: ShardId,
    step_began: Duration,
}

impl PacedCompaction for Running {
    fn end_step(&mut self, bytes: u64, is_urgent: bool) {
        let Listing { scheduler, id } = &*self.task.0;
        let began = std::mem::replace(&mut self.step_began, scheduler.thread_time());
        self.task.with(|task| task.computed += self.step_began.saturating_sub(began));
        // The tables of a reshard's source are dropped as soon as its copy ends, so that copy goes first.
        let usual = match scheduler.throttles().is_copied(self.shard) {
            true => Priority::Routine,
            false => Priority::Compaction,
        };
        self.task.set_priority(if is_urgent { Priority::Urgent } else { usual });
        self.task.add_progress(bytes);
        scheduler.end_step(*id, bytes);
    }

    fn next_pause(&self) -> Option<Duration> {
        self.task.0.scheduler.next_pause(self.task.0.id)
    }
}
