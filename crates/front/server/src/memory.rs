//! The memory of the machine and of this process, as Linux shows it in `/proc`, and how a node divides it.

use std::fs;
use std::sync::LazyLock;

use crate::system::macos_number;

const MIB: u64 = 1 << 20;
/// What a node needs besides its cache and the memory for requests: memtables, Raft entries, messages between nodes, builds of
/// indexes, and what the allocator keeps.
const OTHER_BYTES: u64 = 256 * MIB;
/// The least memory with which the default options work.
const MACHINE_BYTES_MIN: u64 = 512 * MIB;
/// A machine that is sold with 16 GiB shows a little less.
const MACHINE_BYTES_PER_FLUSH_FACTOR: u64 = 15 << 30;
const FLUSH_FACTOR_MAX: u64 = 4;
/// The defaults of a node that is only a witness. It reads nothing but the catalog, and applications do not connect to it.
pub(crate) const WITNESS_CACHE_BYTES: u64 = 16 * MIB;
pub(crate) const WITNESS_REQUEST_MEMORY: u64 = 64 * MIB;

/// The default size of the cache.
pub(crate) fn default_cache_bytes(machine_bytes: u64) -> u64 {
    // On the smallest machines, the fixed needs of a node come first.
    (machine_bytes / 4).min(machine_bytes.saturating_sub(MACHINE_BYTES_MIN)).max(64 * MIB)
}

/// The default memory for clients.
pub(crate) fn default_request_memory(machine_bytes: u64) -> u64 {
    // A large document can take several hundred MiB once it is decoded.
    (machine_bytes / 16).max((machine_bytes / 4).min(512 * MIB)).clamp(128 * MIB, 4096 * MIB)
}

/// The budget for entries that the store has not applied. A leader has each of them twice.
pub(crate) fn unapplied_bytes(machine_bytes: u64) -> u64 {
    (machine_bytes / 16).clamp(32 * MIB, replica::CompactionPolicy::default().unapplied_bytes_max)
        * flush_factor(machine_bytes)
}

/// The limit for all memtables.
pub(crate) fn memtable_bytes(machine_bytes: u64) -> u64 {
    (machine_bytes / 16).clamp(32 * MIB, storage::StoreOptions::default().memtable_bytes_max)
        * flush_factor(machine_bytes)
}

/// How many times larger than the defaults a machine's flushes are. The memtables, the bytes between two flushes and the Raft log that
/// holds these bytes must grow together. The factor is limited because a start after a crash replays these bytes.
pub(crate) fn flush_factor(machine_bytes: u64) -> u64 {
    (machine_bytes / MACHINE_BYTES_PER_FLUSH_FACTOR).clamp(1, FLUSH_FACTOR_MAX)
}

/// How many entries the Raft log may keep for absent replicas. Its index of them gets a sixteenth of the memory.
pub(crate) fn kept_entries_max(machine_bytes: u64) -> u64 {
    /// The size of `ThinEntryIndex` in `raft-engine`.
    const INDEX_BYTES: u64 = 48;
    /// A start reads each entry's record.
    const ENTRIES_MAX: u64 = 16_000_000;
    (machine_bytes / 16 / INDEX_BYTES).min(ENTRIES_MAX)
}

/// The same for the entries that witnesses keep. A node that has nothing else gives their index an eighth of its memory, which can be a
/// quarter just after the index has grown.
pub(crate) fn witness_entries_max(machine_bytes: u64, is_witness_only: bool) -> u64 {
    kept_entries_max(machine_bytes.saturating_mul(if is_witness_only { 2 } else { 1 }))
}

/// The warning for a node that may need more memory than it has, or that has next to none for clients.
pub(crate) fn shortage(machine_bytes: u64, cache_bytes: u64, request_memory: u64) -> Option<String> {
    if request_memory < MIB {
        return Some(format!(
            "this node has only {request_memory} bytes for requests, so it will refuse many: give --request-memory a size such as 256MiB"
        ));
    }
    let needed =
        cache_bytes.saturating_add(request_memory).saturating_add(OTHER_BYTES * flush_factor(machine_bytes));
    let (least, advice) = match machine_bytes < MACHINE_BYTES_MIN {
        true => (MACHINE_BYTES_MIN.max(needed), "give it more"),
        false => (needed, "give it more, or lower --cache-bytes or --request-memory"),
    };
    (machine_bytes < least).then(|| {
        format!(
            "this node has {} MiB of memory and needs at least {} MiB, so the system may kill it under load: {advice}",
            machine_bytes / MIB,
            least.div_ceil(MIB)
        )
    })
}

/// Memory available to this process: that of the machine, or the limit of its control group.
pub(crate) fn machine_memory_bytes() -> u64 {
    // For a later read that fails, and for other systems.
    static FIRST: LazyLock<u64> =
        LazyLock::new(|| total_bytes().or_else(|| macos_number("hw.memsize")).unwrap_or(1 << 30));
    let first = *FIRST;
    let machine = total_bytes().unwrap_or(first);
    machine.min(crate::cgroup::memory_limit("/".as_ref()).unwrap_or(u64::MAX))
}

fn total_bytes() -> Option<u64> {
    kib_line(&read("/proc/meminfo"), "MemTotal:")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_fit_from_the_least_memory_on() {
        for mib in (64..4096).step_by(8).chain([511, 1 << 20]) {
            let bytes = mib * MIB;
            let warning = shortage(bytes, default_cache_bytes(bytes), default_request_memory(bytes));
            assert_eq!(warning.is_some(), mib < 512, "{mib} MiB: {warning:?}");
        }
    }

    #[test]
    fn the_cache_grows_with_a_large_machine() {
        assert_eq!(default_cache_bytes(256 << 30), 64 << 30);
    }

    #[test]
    fn a_size_that_lacks_its_unit_is_named() {
        let warning = shortage(1024 * MIB, 64 * MIB, 256).expect("no request fits");
        assert!(warning.contains("256 bytes") && warning.contains("--request-memory"), "{warning}");
    }

    #[test]
    fn options_that_exceed_the_memory_are_named() {
        let warning = shortage(1024 * MIB, 1024 * MIB, 128 * MIB).expect("the cache alone takes everything");
        assert!(warning.contains("at least 1408 MiB") && warning.contains("--cache-bytes"), "{warning}");
    }
}
