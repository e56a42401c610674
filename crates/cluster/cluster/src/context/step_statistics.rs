//! The rows and the time of each step of an explained pipeline (`query::execute::Steps`), for shards and for the router.
//!
//! Always holds: the time of a step includes that of the steps before it, because a step pulls its input.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base::{HybridClock, MonoTime};
use document::batch::Flow;
use parking_lot::Mutex;
use query::execute::Observer;

/// What one step has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct StepStatistics {
    /// The rows that it has returned.
    pub rows: u64,
    /// The time that its calls have taken.
    pub time: Duration,
    /// Whether it has returned its last row.
    pub is_done: bool,
}

/// Collects the [`StepStatistics`] of one tree.
pub struct StepRecorder {
    clock: Arc<HybridClock>,
    /// Each with the start of its latest call.
    steps: Mutex<Vec<(StepStatistics, MonoTime)>>,
}

impl StepRecorder {
    /// A recorder without steps.
    pub fn new(clock: &Arc<HybridClock>) -> Arc<StepRecorder> {
        Arc::new(StepRecorder { clock: Arc::clone(clock), steps: Mutex::default() })
    }

    /// The steps, beginning with the leaf.
    pub fn read(&self) -> Vec<StepStatistics> {
        self.steps.lock().iter().map(|(statistics, _)| *statistics).collect()
    }
}

impl Observer for StepRecorder {
    fn reset(&self, step: usize) {
        let mut steps = self.steps.lock();
        steps.resize_with(step, Default::default);
        steps.push(Default::default());
    }

    fn enter(&self, step: usize) {
        if let Some((_, entered)) = self.steps.lock().get_mut(step) {
            *entered = self.clock.monotonic();
        }
    }

    fn leave(&self, step: usize, rows: usize, flow: Flow) {
        if let Some((statistics, entered)) = self.steps.lock().get_mut(step) {
            statistics.rows += rows as u64;
            statistics.time += self.clock.monotonic().since(*entered);
            statistics.is_done = flow == Flow::Done;
        }
    }
}

impl fmt::Debug for StepRecorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.read()).finish()
    }
}
