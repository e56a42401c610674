//! The memory of the machine and of this process, as Linux shows it in `/proc`.

use std::fs;

/// Memory available to this process: that of the machine, or the limit of its control group.
pub(crate) fn machine_memory_bytes() -> u64 {
    let machine = kib_line(&read("/proc/meminfo"), "MemTotal:").unwrap_or(1 << 30);
    machine.min(crate::cgroup::memory_limit("/".as_ref()).unwrap_or(u64::MAX))
}

/// A size in the status of this process, such as `VmRSS:`.
pub(crate) fn status_bytes(name: &str) -> u64 {
    kib_line(&read("/proc/self/status"), name).unwrap_or(0)
}

/// Reads the value of a line like `MemTotal:  1024 kB`, in bytes.
pub(crate) fn kib_line(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.starts_with(name))?;
    let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    kib.checked_mul(1024)
}

/// The text of a file. Empty if it cannot be read.
pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}
