//! How much CPU time background work may take beside clients.
//!
//! It may take what it has taken, plus the idle time beyond a reserve. So the allowance also shrinks for work that no task counts, such as
//! that of another node on this machine. Always holds: the allowance and urgent work together have at least the guaranteed share.

use std::time::Duration;

/// This part of the cores stays idle. Queues, and so latencies, grow quickly on a busier machine.
const RESERVE: f64 = 0.25;
/// Other processes cannot reduce the cores that a node counts as its own below this part.
const AVAILABLE_MIN: f64 = 0.25;
/// The weight of a new sample. The kernel counts idle time in coarse ticks.
const SMOOTHING: f64 = 0.5;
/// Urgent work takes from the guaranteed share, but leaves this part of it to the other tasks.
const SHARE_LEFT_MIN: f64 = 0.25;
/// Its steps can be long, so it is averaged over about so many seconds.
const URGENT_MEAN_S: f64 = 2.0;

/// The mean use of the CPU over a period, in cores.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CpuUse {
    /// What the node could use if it were alone: its cores, or the quota of its control group.
    pub cores: f64,
    /// What the node has used.
    pub own: f64,
    /// What nobody has used.
    pub idle: f64,
}

/// Measures CPU time. `server` asks the operating system, and `sim` has a repeatable one.
pub trait CpuMeter: Send + Sync + 'static {
    /// The use since the last call.
    fn sample(&self) -> CpuUse;

    /// The CPU time of the calling thread since a fixed point.
    fn thread_time(&self) -> Duration;
}

/// In cores.
pub(super) struct Allowance {
    /// What other processes leave to the node.
    available: f64,
    /// What clients and the reserve leave to background work. It may be negative.
    left: f64,
    /// What urgent tasks have counted lately.
    urgent: f64,
}

impl Default for Allowance {
    /// Until something is measured, the node counts as one busy core.
    fn default() -> Allowance {
        Allowance { available: 1.0, left: 0.0, urgent: 0.0 }
    }
}

impl Allowance {
    /// Adds a period in which tasks have counted so many cores.
    pub(super) fn update(&mut self, cpu: CpuUse, counted: f64) {
        self.available = (cpu.own + cpu.idle).max(cpu.cores * AVAILABLE_MIN).min(cpu.cores);
        self.left += (counted + cpu.idle - cpu.cores * RESERVE - self.left) * SMOOTHING;
    }

    /// Adds a period in which urgent tasks have counted so many seconds of CPU time.
    pub(super) fn add_urgent(&mut self, period: Duration, cpu_s: f64) {
        self.urgent = (self.urgent * URGENT_MEAN_S + cpu_s) / (URGENT_MEAN_S + period.as_secs_f64());
    }

    /// Forgets what clients have left some time ago.
    pub(super) fn expire(&mut self) {
        self.left = 0.0;
    }

    pub(super) fn cores(&self, share: f64) -> f64 {
        let guaranteed = share * self.available;
        self.left.max(guaranteed - self.urgent).max(guaranteed * SHARE_LEFT_MIN)
    }
}
