//! Information about the process and its machine, for commands such as `hostInfo`.
//!
//! `server` implements [`Facts`]; the tests of this crate have a fake.

use std::sync::Arc;

use bson::Document;
use monitoring::history::Effort;
use tracing::Level;

/// Information about the process and its machine.
pub trait Facts: Send + Sync + 'static {
    /// The host name.
    fn host_name(&self) -> String;
    /// Whether the process only reads a copy of a data directory.
    fn is_read_only(&self) -> bool {
        false
    }
    /// The resident and the virtual memory of this process, in bytes.
    fn memory(&self) -> (u64, u64);
    /// How often this process has waited for a page of memory that had to be read from the disk.
    fn page_faults(&self) -> u64;
    /// What this process has asked of the processors and the disk.
    fn effort(&self) -> Effort;
    /// The used and the total bytes of the disk with the data.
    fn disk(&self) -> (u64, u64);
    /// The machine that the process runs on.
    fn machine(&self) -> Machine;
    /// The arguments of the command line.
    fn arguments(&self) -> Vec<String>;
    /// The effective options, for `getCmdLineOpts`.
    fn parsed_options(&self) -> Document;
    /// The options of `psdb start` that protect a new node like this node. A switch is `true`, and a secret value is null.
    fn protecting_options(&self) -> Document {
        Document::new()
    }
    /// The most recent lines of the log, oldest first.
    fn recent_log(&self) -> Vec<String>;
    /// The recent entries of the log after a time that have this level or a more severe one, newest first.
    fn log_entries(&self, level: Level, after_us: i64) -> Vec<Arc<LogEntry>>;
    /// Sets how much is logged: 0 for the configured levels, up to 5 for everything.
    fn set_log_level(&self, level: i32);
    /// The section `psdb` of `serverStatus`: storage and replication.
    fn status(&self) -> Document;
    /// Passes a client's request on to a process that was started as `mongod`.
    fn request(&self, _request: ProcessRequest) {}
}

/// What a client may ask of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessRequest {
    /// To stop cleanly.
    Stop,
    /// To begin a new log file.
    RotateLog,
}

/// The machine that the process runs on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    /// Total memory, in bytes.
    pub memory_bytes: u64,
    /// The number of CPU cores.
    pub cores: usize,
    /// The name of the operating system.
    pub os_name: String,
    /// The version of the kernel.
    pub os_version: String,
}

/// An entry of the log.
#[derive(Debug)]
pub struct LogEntry {
    /// Microseconds since 1970. Each entry of a process has a later time than the one before.
    pub time_us: i64,
    /// How severe it is.
    pub level: Level,
    /// What has happened.
    pub message: String,
    /// The details, as `name=value` with spaces between them.
    pub fields: String,
}
