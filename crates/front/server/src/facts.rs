//! Information about the process and its machine, for `serverStatus`, `hostInfo`, the metrics and default settings.
//!
//! It is read from /proc when requested. Unavailable values are zero or empty, never an error.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use bson::{Bson, Document, doc};
use router::Host;
use rustix::process::{Signal, getpid, kill_process};
use storage::DiskBudget;
use storage::group_commit::GroupCommitStatistics;
use wire::{Facts, Machine, ProcessRequest};

use crate::access_options;
use crate::key_source::KeySource;
use crate::logging::RecentLog;
use crate::memory::{machine_memory_bytes, read, status_bytes};
use crate::options::Settings;

/// What is shown instead of a secret.
const HIDDEN: &str = "<hidden>";

/// Information about the running node.
pub(crate) struct ProcessFacts {
    pub(crate) settings: Settings,
    pub(crate) host: Host,
    pub(crate) disk: DiskBudget,
    pub(crate) log_statistics: Box<dyn Fn() -> GroupCommitStatistics + Send + Sync>,
    pub(crate) recent: Arc<RecentLog>,
}

impl Facts for ProcessFacts {
    fn host_name(&self) -> String {
        rustix::system::uname().nodename().to_string_lossy().into_owned()
    }

    fn is_read_only(&self) -> bool {
        self.host.catalog_state().is_some_and(|catalog| catalog.cluster().is_read_only)
    }

    fn memory(&self) -> (u64, u64) {
        (status_bytes("VmRSS:"), status_bytes("VmSize:"))
    }

    fn page_faults(&self) -> u64 {
        stat_field(&read("/proc/self/stat"), 12).unwrap_or(0)
    }

    fn effort(&self) -> monitoring::history::Effort {
        let (ticks, _) = times(&read("/proc/self/stat")).unwrap_or_default();
        let fsyncs = (self.log_statistics)().durations;
        monitoring::history::Effort {
            cpu_us: ticks.saturating_mul(1_000_000) / rustix::param::clock_ticks_per_second(),
            fsyncs: fsyncs.count(),
            fsync_us: fsyncs.sum_ns / 1_000,
        }
    }

    fn disk(&self) -> (u64, u64) {
        self.disk.usage()
    }

    fn machine(&self) -> Machine {
        let uname = rustix::system::uname();
        Machine {
            memory_bytes: machine_memory_bytes(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            os_name: uname.sysname().to_string_lossy().into_owned(),
            os_version: uname.release().to_string_lossy().into_owned(),
        }
    }

    fn arguments(&self) -> Vec<String> {
        without_secrets(std::env::args_os().map(|word| word.to_string_lossy().into_owned()))
    }

    fn parsed_options(&self) -> Document {
        let settings = &self.settings;
        let mut options = doc! {
            "net": {
                "bindIp": Vec::from_iter(settings.client_ips().map(|ip| ip.to_string())).join(","),
                "port": i32::from(settings.listen.port()),
                "maxIncomingConnections": long(settings.max_connections as u64),
            },
            "storage": {
                "dbPath": settings.data.display().to_string(),
                "cacheBytes": long(settings.cache_bytes),
                "diskReserveBytes": long(settings.disk_reserve_bytes),
            },
            "security": { "authorization": if settings.auth { "enabled" } else { "disabled" } },
            "setParameter": { "enableTestCommands": settings.test_commands },
        };
        if let Some(name) = settings.labels.get(wire::REPLICA_SET_LABEL) {
            options.insert("replication", doc! { "replSet": name });
        }
        if let Some(path) = &settings.audit_log {
            let path = path.display().to_string();
            options.insert("auditLog", doc! { "destination": "file", "format": "JSON", "path": path });
        }
        options
    }

    fn protecting_options(&self) -> Document {
        let mut options = match &self.settings.key_source {
            None => Document::new(),
            Some(KeySource::File(path)) => doc! { "--encryption-key-file": path.display().to_string() },
            Some(KeySource::Command(_)) => doc! { "--encryption-key-command": Bson::Null },
        };
        if let Some(path) = &self.settings.audit_log {
            options.insert("--audit-log", path.display().to_string());
        }
        options.extend(access_options::in_use(&self.settings.access, self.settings.audit_log.is_some()));
        options
    }

    fn recent_log(&self) -> Vec<String> {
        self.recent.lines()
    }

    fn log_entries(&self, level: tracing::Level, after_us: i64) -> Vec<Arc<wire::LogEntry>> {
        self.recent.entries(level, after_us)
    }

    fn set_log_level(&self, level: i32) {
        self.recent.set_level(level);
    }

    fn request(&self, request: ProcessRequest) {
        let signal = match request {
            ProcessRequest::Stop => Signal::TERM,
            ProcessRequest::RotateLog if self.settings.is_initialising => return,
            ProcessRequest::RotateLog => Signal::USR1,
        };
        kill_process(getpid(), signal).expect("a process may signal itself");
    }

    fn status(&self) -> Document {
        let log = (self.log_statistics)();
        let replicas = self.host.replicas();
        let leaders = replicas.iter().filter(|replica| replica.is_leader).count();
        doc! {
            "version": env!("CARGO_PKG_VERSION"),
            "node": &self.settings.name,
            "replicas": { "total": long(replicas.len() as u64), "leaders": long(leaders as u64) },
            "raftLog": {
                "fsyncs": long(log.fsyncs),
                "batches": long(log.batches),
                "entries": long(log.entries),
                "bytes": long(log.bytes),
                "fsyncMicros": long(log.durations.sum_ns / 1_000),
                "batchesPerFsync": log.batches_per_fsync.iter().map(|count| long(*count)).collect::<Vec<_>>(),
            },
            "replication": self.replication(),
        }
    }
}

impl ProcessFacts {
    fn replication(&self) -> Document {
        use std::sync::atomic::Ordering::Relaxed;
        let metrics = self.host.metrics();
        doc! {
            "entriesProposed": long(metrics.entries_proposed.load(Relaxed)),
            "commandsEvaluated": long(metrics.commands_evaluated.load(Relaxed)),
            "commandsProposed": long(metrics.commands_proposed.load(Relaxed)),
            "bytesProposed": long(metrics.bytes_proposed.load(Relaxed)),
            "entriesApplied": long(metrics.entries_applied.load(Relaxed)),
            "batchesApplied": long(metrics.batches_applied.load(Relaxed)),
            "readsDelayed": long(metrics.reads_delayed.load(Relaxed)),
            "commandsDeferred": long(metrics.commands_deferred.load(Relaxed)),
            "electionsWon": long(metrics.elections_won.load(Relaxed)),
            "throttled": long(metrics.throttled.load(Relaxed)),
            "flushes": long(metrics.flushes.load(Relaxed)),
            "compactions": long(metrics.compactions.load(Relaxed)),
        }
    }
}

/// Replaces the values of options that are secret, such as `--token VALUE` and `--token=VALUE`.
fn without_secrets(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let is_secret = |option: &str| {
        option.starts_with("--")
            && ["token", "password", "secret", "key-command"].iter().any(|end| option.ends_with(end))
    };
    let mut follows_secret = false;
    let shown = arguments.map(|argument| {
        let hidden = std::mem::replace(&mut follows_secret, is_secret(&argument));
        match argument.split_once('=') {
            _ if hidden => HIDDEN.to_owned(),
            Some((option, _)) if is_secret(option) => format!("{option}={HIDDEN}"),
            _ => argument,
        }
    });
    shown.collect()
}

/// Measurements of the process for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct ProcessNumbers {
    /// CPU time used, in seconds.
    pub(crate) cpu_seconds: f64,
    /// Start time in seconds since the epoch.
    pub(crate) start_time_seconds: f64,
    /// Resident memory, in bytes.
    pub(crate) resident_bytes: u64,
    /// Virtual memory, in bytes.
    pub(crate) virtual_bytes: u64,
    /// Open file descriptors, and their limit.
    pub(crate) open_files: u64,
    pub(crate) open_files_max: u64,
}

/// Reads the measurements of the process.
pub(crate) fn process_numbers() -> ProcessNumbers {
    let ticks_per_second = rustix::param::clock_ticks_per_second() as f64;
    let (used, started) = times(&read("/proc/self/stat")).unwrap_or_default();
    let open_files = fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64);
    let open_files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    ProcessNumbers {
        cpu_seconds: used as f64 / ticks_per_second,
        start_time_seconds: boot_time_seconds(&read("/proc/stat")) as f64 + started as f64 / ticks_per_second,
        resident_bytes: status_bytes("VmRSS:"),
        virtual_bytes: status_bytes("VmSize:"),
        open_files,
        open_files_max: open_files_max.unwrap_or(u64::MAX),
    }
}

/// Reads `/proc/self/stat`: the CPU time used (user and system), and the start time of the process since the start of
/// the machine, both in clock ticks.
fn times(stat: &str) -> Option<(u64, u64)> {
    let field = |number| stat_field(stat, number);
    Some((field(14)?.saturating_add(field(15)?), field(22)?))
}

/// A field of `/proc/self/stat` after the third one. The first is number 1.
pub(crate) fn stat_field(stat: &str, number: usize) -> Option<u64> {
    // The name in parentheses may contain anything. The third field comes after it.
    let (_, after_name) = stat.rsplit_once(')')?;
    after_name.split_whitespace().nth(number.checked_sub(3)?)?.parse().ok()
}

/// Reads `/proc/stat`: the start time of the machine in seconds since the epoch.
fn boot_time_seconds(stat: &str) -> u64 {
    let found = stat.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse().ok());
    found.unwrap_or(0)
}

/// The part of the cluster's status that describes this process: its version, uptime, memory, free disk space and admin
/// address.
pub(crate) fn process_status(uptime: Duration, disk: &DiskBudget, admin: Option<&str>) -> Document {
    let mut status = doc! {
        "version": env!("CARGO_PKG_VERSION"),
        "pid": i64::from(std::process::id()),
        "uptimeSeconds": long(uptime.as_secs()),
        "residentBytes": long(status_bytes("VmRSS:")),
        "diskFreeBytes": long(disk.free_bytes()),
    };
    if let Some(admin) = admin {
        status.insert("admin", admin);
    }
    status
}

fn long(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::kib_line;

    #[test]
    fn a_line_in_kilobytes_is_read_as_bytes() {
        assert_eq!(kib_line("A: 1 kB\nVmRSS:\t  20 kB\n", "VmRSS:"), Some(20 * 1024));
        assert_eq!(kib_line("A: 1 kB\n", "VmRSS:"), None);
    }
    #[test]
    fn times_are_found_after_any_process_name() {
        let numbers: Vec<String> = (4..=52).map(|field| (field * 100).to_string()).collect();
        let stat = format!("1 (a) b (c) S {}", numbers.join(" "));
        assert_eq!(times(&stat), Some((1_400 + 1_500, 2_200)));
        assert_eq!(times("1 (a) S 1 2"), None);
        assert_eq!(boot_time_seconds("cpu 1 2\nbtime 1700000000\n"), 1_700_000_000);
    }

    #[test]
    fn secrets_on_the_command_line_are_not_shown() {
        let given = ["psdb", "start", "--join-token", "a", "--auth", "--password=b", "--data", "/d=1"];
        let shown =
            ["psdb", "start", "--join-token", HIDDEN, "--auth", "--password=<hidden>", "--data", "/d=1"];
        assert_eq!(without_secrets(given.into_iter().map(str::to_owned)), shown);
    }

    #[test]
    fn this_process_has_memory_and_a_start_time() {
        let numbers = process_numbers();
        assert!(numbers.resident_bytes > 0 && numbers.virtual_bytes >= numbers.resident_bytes, "{numbers:?}");
        assert!(numbers.start_time_seconds > 1.5e9, "{numbers:?}");
        assert!(numbers.open_files > 0 && numbers.open_files_max >= numbers.open_files, "{numbers:?}");
    }
}
