//! What a starting node is doing, and whether it gets anywhere. Whoever works reports here, and the node's log and health
//! check read it.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// The progress of a start.
#[derive(Debug, Default)]
pub struct Progress {
    task: Mutex<Option<(&'static str, u64)>>,
    /// Steps of the current task, and of all tasks.
    done: AtomicU64,
    steps: AtomicU64,
}

impl Progress {
    /// Begins a task of `total` steps, such as "opening replicas".
    pub fn begin(&self, task: &'static str, total: usize) {
        *self.task.lock() = Some((task, total as u64));
        self.done.store(0, Ordering::Relaxed);
        self.advance();
    }

    /// Counts one step of the task as done.
    pub fn step(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
        self.advance();
    }

    /// Reports work within a long step.
    pub fn advance(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    /// Ends the last task.
    pub fn end(&self) {
        *self.task.lock() = None;
    }

    /// The current task in words, and a number that rises with all work. `None` if there is no task.
    pub fn now(&self) -> Option<(String, u64)> {
        let (task, total) = (*self.task.lock())?;
        let done = self.done.load(Ordering::Relaxed);
        let text = if total > 1 { format!("{task} ({done} of {total})") } else { task.to_owned() };
        Some((text, self.steps.load(Ordering::Relaxed)))
    }
}
