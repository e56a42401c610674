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

/// A number that the kernel of macOS knows, such as `hw.memsize`. `None` on other systems. Blocks.
pub(crate) fn macos_number(name: &str) -> Option<u64> {
    // The system call would need `unsafe`.
    let asked = cfg!(target_os = "macos")
        .then(|| std::process::Command::new("/usr/sbin/sysctl").args(["-n", name]).output());
    std::str::from_utf8(&asked?.ok()?.stdout).ok()?.trim().parse().ok()
}

/// The random numbers of the operating system.
#[derive(Debug, Default)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    fn next_u64(&self) -> u64 {
        getrandom::u64().expect("the operating system provides random numbers")
    }
}
