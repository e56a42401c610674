//! The metrics of the wire protocol, for `serverStatus` and the metrics endpoint.
//!
//! Connection tasks update them without locks, so a reading is not an atomic snapshot.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use base::DurationHistogram;

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `amount`.
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// The current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// How often one command ran.
#[derive(Debug, Default)]
pub struct CommandCounts {
    /// All runs.
    pub total: Counter,
    /// The runs that returned an error.
    pub failed: Counter,
}

/// The counters in `opcounters`.
#[derive(Debug, Default)]
pub struct OperationCounts {
    /// Documents inserted.
    pub insert: Counter,
    /// `find` commands.
    pub query: Counter,
    /// Update statements.
    pub update: Counter,
    /// Delete statements.
    pub delete: Counter,
    /// `getMore` commands.
    pub get_more: Counter,
    /// All other commands.
    pub command: Counter,
}

/// Documents that clients have read and written.
#[derive(Debug, Default)]
pub struct DocumentCounts {
    /// In the batches of cursors.
    pub returned: Counter,
    /// Inserted, without those of upserts.
    pub inserted: Counter,
    /// Changed by updates.
    pub updated: Counter,
    /// Deleted.
    pub deleted: Counter,
}

/// Latencies of commands, measured from the decoded request to the finished reply.
#[derive(Debug, Default)]
pub struct CommandDurations {
    /// Commands that read documents.
    pub read: DurationHistogram,
    /// Commands that write documents.
    pub write: DurationHistogram,
    /// All other commands, except those that wait for an event.
    pub command: DurationHistogram,
}

/// All counters.
#[derive(Debug, Default)]
pub struct Metrics {
    /// By kind of operation.
    pub operations: OperationCounts,
    /// Documents that clients have read and written.
    pub documents: DocumentCounts,
    /// By command, in the order of the command table.
    pub commands: Vec<CommandCounts>,
    /// Commands that succeeded although one of their statements failed.
    pub write_errors: Counter,
    /// Latencies of commands.
    pub durations: CommandDurations,
    /// Open connections.
    pub connections: AtomicI64,
    /// Connections accepted since the start.
    pub connections_created: Counter,
    /// Connections refused because of the limit.
    pub connections_rejected: Counter,
    /// Wrong proofs of clients that tried to sign in.
    pub sign_in_failures: Counter,
    /// Bytes received.
    pub bytes_in: Counter,
    /// Bytes sent.
    pub bytes_out: Counter,
    /// Messages received.
    pub requests: Counter,
}
