//! The system's monotonic clock that goes on while the machine is suspended.
//!
//! Leases depend on it. `std::time::Instant` stands still during a suspend, so a leader would wake up with a lease that the other
//! replicas have outlived.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
/// On macOS, this one counts a suspend.
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The time since the machine has started.
pub(super) fn now() -> Duration {
    Duration::try_from(clock_gettime(CLOCK)).expect("a monotonic clock is not negative")
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn it_is_the_clock_that_counts_a_suspend() {
        let boot_time = || Duration::try_from(clock_gettime(ClockId::Boottime)).expect("is not negative");
        assert!([boot_time(), now(), boot_time()].is_sorted());
    }
}
