//! The CPU of a simulated node, for its scheduler of background work and for the balancer. Equal seeds give equal readings.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use replica::pace::{CpuMeter, CpuUse};

/// What each piece of work costs.
const WORK: Duration = Duration::from_millis(1);
/// The node is saturated for so many samples, and then idle for as many.
const PHASE_SAMPLES: u32 = 10;

#[derive(Default)]
pub(crate) struct SimulatedCpu {
    samples: AtomicU32,
    readings: AtomicU32,
}

impl CpuMeter for SimulatedCpu {
    fn sample(&self) -> CpuUse {
        let idle = f64::from(self.samples.fetch_add(1, Ordering::Relaxed) / PHASE_SAMPLES % 2);
        CpuUse { cores: 1.0, own: 1.0 - idle, idle }
    }

    fn thread_time(&self) -> Duration {
        WORK * self.readings.fetch_add(1, Ordering::Relaxed)
    }
}

/// The CPU that a scenario shows to the balancer: a small quota that is used up, or hardly used.
pub(crate) struct SteadyCpu {
    is_busy: bool,
    readings: AtomicU32,
}

impl SteadyCpu {
    const CORES: f64 = 0.02;

    pub(crate) fn new(is_busy: bool) -> SteadyCpu {
        SteadyCpu { is_busy, readings: AtomicU32::new(0) }
    }
}

impl CpuMeter for SteadyCpu {
    fn sample(&self) -> CpuUse {
        let own = SteadyCpu::CORES * if self.is_busy { 1.0 } else { 0.05 };
        CpuUse { cores: SteadyCpu::CORES, own, idle: SteadyCpu::CORES - own }
    }

    fn thread_time(&self) -> Duration {
        Duration::from_micros(500) * self.readings.fetch_add(1, Ordering::Relaxed)
    }
}
