//! The clocks and the random numbers of the operating system.

mod uptime;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::{Clock, Entropy, MonoTime};

/// The operating system's clocks.
#[derive(Debug)]
pub struct SystemClock {
    started: Duration,
}

impl Default for SystemClock {
    fn default() -> SystemClock {
        SystemClock { started: uptime::now() }
    }
}

impl Clock for SystemClock {
    fn monotonic(&self) -> MonoTime {
        MonoTime(uptime::now().saturating_sub(self.started))
    }

    fn wall_ms(&self) -> i64 {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
    }
}

/// The wall clock, in milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    SystemClock::default().wall_ms()
}

/// The random numbers of the operating system.
#[derive(Debug, Default)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    fn next_u64(&self) -> u64 {
        getrandom::u64().expect("the operating system provides random numbers")
    }
}
