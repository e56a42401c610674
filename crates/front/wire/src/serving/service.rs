//! What `server` calls on a [`WireState`] and needs the table of commands: creating it, and recording its metrics.

use std::sync::Arc;

use base::{Clock, Entropy};
use monitoring::history::DiskSpace;
use monitoring::usage::LatencyKind;
use router::Backend;

use crate::command::TABLE;
use crate::node::facts::Facts;
use crate::node::state::{Settings, WireState};

impl WireState {
    /// The state of a node that has just started.
    pub fn new(
        backend: Arc<dyn Backend>,
        facts: Arc<dyn Facts>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        settings: Settings,
    ) -> WireState {
        WireState::with_commands(TABLE.len(), backend, facts, clock, entropy, settings)
    }

    /// Adds the current metrics to the history. Only commands that read or write documents count.
    pub fn sample_metrics(&self, space: DiskSpace) {
        let (reads, writes) = (self.metrics.durations.read.read(), self.metrics.durations.write.read());
        let commands = TABLE.iter().zip(&self.metrics.commands);
        let of_documents =
            commands.filter(|(spec, _)| matches!(spec.latency, LatencyKind::Read | LatencyKind::Write));
        let errors = of_documents.map(|(_, counts)| counts.failed.get()).sum::<u64>()
            + self.metrics.write_errors.get();
        let ((memory, _), (disk_used, disk_total)) = (self.facts.memory(), self.facts.disk());
        let buckets = reads.buckets.iter().zip(writes.buckets).map(|(read, written)| read + written);
        let mut values =
            [memory, disk_used, disk_total, reads.count(), writes.count(), errors].into_iter().chain(buckets);
        let values = std::array::from_fn(|_| values.next().unwrap_or(0) as f64);
        self.monitor.history.add(self.clock.monotonic(), values, space, self.facts.effort());
        self.monitor.profiler.shapes.collect(self.clock.monotonic());
        self.monitor.profiler.errors.collect(self.clock.monotonic());
    }
}
