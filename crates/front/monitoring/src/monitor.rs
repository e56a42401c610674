//! The records of one node, and its way to those of the others.

use std::sync::Arc;

use base::Clock;
use router::Backend;

use crate::history::History;
use crate::profiler::Profiler;
use crate::usage::Usage;

/// All that a node records about its work.
pub struct Monitor {
    /// The node's router.
    pub backend: Arc<dyn Backend>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Slow operations, and the statistics of shapes and errors.
    pub profiler: Profiler,
    /// The time that was spent on each collection.
    pub usage: Usage,
    /// The past of the metrics.
    pub history: History,
}

impl Monitor {
    /// A monitor without records.
    pub fn new(backend: Arc<dyn Backend>, clock: Arc<dyn Clock>) -> Monitor {
        let (profiler, usage, history) = Default::default();
        Monitor { backend, clock, profiler, usage, history }
    }

    /// The history of the metrics, for [`Monitor::restore_metrics`] after a restart.
    pub fn encode_metrics(&self) -> Vec<u8> {
        self.history.encode(self.clock.monotonic(), self.clock.wall_ms())
    }

    /// Begins the history with that of an earlier process. Call it before the first sample. Returns whether the format is known.
    pub fn restore_metrics(&self, saved: &[u8]) -> bool {
        self.history.restore(self.clock.monotonic(), self.clock.wall_ms(), saved).is_some()
    }
}
