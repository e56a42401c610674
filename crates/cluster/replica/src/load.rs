//! Measures the CPU time of this node and of each of its replicas, for the balancer (`docs/decisions/125-cpu-load.md`).
//!
//! Reading a thread's CPU clock is a system call, so only a sample of the work is timed. Always holds: nothing is measured without a meter,
//! and how often reports are asked for does not change their means.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::ShardId;
use catalog::balance::{CpuReport, NodeCpu, ReplicaCpu};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::pace::{CpuMeter, CpuUse};

/// One of this many pieces of work is timed.
const SAMPLED: u32 = 8;
/// 2^64 divided by the golden ratio. Its multiples fall into step with no cycle of the work.
const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
/// What an operation counts besides its timed work: for its request, its view and its plan.
const OPERATION_S: f64 = 20e-6;
/// A report covers at least this time.
const PERIOD_MIN: Duration = Duration::from_secs(1);
/// A replica with less of the node's cores is left out of a report.
const REPORTED_MIN: f64 = 1e-4;

/// The work of a replica since the last report.
#[derive(Default)]
pub(crate) struct ReplicaTimes {
    owner_ns: AtomicU64,
    reads_ns: AtomicU64,
    /// The number of its operations at that report.
    operations: AtomicU64,
}

impl ReplicaTimes {
    pub(crate) fn add_turn(&self, time: Duration) {
        self.owner_ns.fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }

    pub(crate) fn add_read(&self, time: Duration) {
        self.reads_ns.fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Ends a period. `operations` is their number since the node started.
    pub(crate) fn take(
        &self,
        shard: ShardId,
        is_primary: bool,
        operations: u64,
        period: Duration,
    ) -> ReplicaCpu {
        let [owner, reads] = [&self.owner_ns, &self.reads_ns]
            .map(|ns| Duration::from_nanos(ns.swap(0, Ordering::Relaxed)).div_duration_f64(period));
        let operations = operations.saturating_sub(self.operations.swap(operations, Ordering::Relaxed));
        ReplicaCpu {
            shard,
            is_primary,
            owner,
            total: owner + reads + operations as f64 * OPERATION_S / period.as_secs_f64(),
        }
    }
}

/// Times the work of a node's replicas.
#[derive(Default)]
pub struct LoadMeter {
    meter: OnceLock<Arc<dyn CpuMeter>>,
    phase: AtomicU64,
    /// The end of the last period, and its report. The first period has no beginning, and so no report.
    last: Mutex<Option<(Instant, Option<CpuReport>)>>,
}

/// A piece of work that is being timed. It must end on the same thread.
pub struct Timing(Duration);

impl LoadMeter {
    /// Sets the meter, once. Nobody else may take its samples.
    pub fn measure_with(&self, meter: Arc<dyn CpuMeter>) {
        self.meter.get_or_init(|| meter);
    }

    /// Begins a piece of work. `None` if it is not in the sample.
    #[inline]
    pub fn begin(&self) -> Option<Timing> {
        if self.phase.fetch_add(STEP, Ordering::Relaxed) > u64::MAX / u64::from(SAMPLED) {
            return None;
        }
        Some(Timing(self.meter.get()?.thread_time()))
    }

    /// The time of all the work that this piece stands for.
    pub fn end(&self, Timing(began): Timing) -> Duration {
        self.meter.get().map_or(Duration::ZERO, |meter| meter.thread_time().saturating_sub(began) * SAMPLED)
    }

    /// The report of the last period. `replicas` ends a period of this length for each replica.
    pub(crate) fn report(&self, replicas: impl FnOnce(Duration) -> Vec<ReplicaCpu>) -> Option<CpuReport> {
        let (meter, mut last) = (self.meter.get()?, self.last.lock());
        let period = last.as_ref().map_or(PERIOD_MIN, |(end, _)| end.elapsed());
        if period >= PERIOD_MIN {
            let (CpuUse { cores, own, idle }, mut replicas) = (meter.sample(), replicas(period));
            replicas.retain(|replica| replica.total >= REPORTED_MIN * cores);
            let report = last.as_ref().map(|(_, before)| {
                CpuReport::after(before.as_ref(), period, NodeCpu { cores, own, idle }, replicas)
            });
            *last = Some((Instant::now(), report));
        }
        last.as_ref()?.1.clone()
    }
}
