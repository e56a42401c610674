//! Counters of a node's replicas, for the metrics page.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters since the process started, and the present size of the kept logs.
#[derive(Debug, Default)]
pub struct HostMetrics {
    /// Raft entries proposed.
    pub entries_proposed: AtomicU64,
    /// Commands evaluated.
    pub commands_evaluated: AtomicU64,
    /// Times that a command left its owner loop to wait for the disk.
    pub commands_deferred: AtomicU64,
    /// Commands in proposed entries. Divided by `entries_proposed`, this is the batching factor.
    pub commands_proposed: AtomicU64,
    /// Bytes of proposed entries.
    pub bytes_proposed: AtomicU64,
    /// Raft entries applied to the store.
    pub entries_applied: AtomicU64,
    /// Atomic batches in which these entries were applied.
    pub batches_applied: AtomicU64,
    /// Batches handed to the log writer.
    pub log_batches: AtomicU64,
    /// Reads that had to wait for the store or for a leader.
    pub reads_delayed: AtomicU64,
    /// Times that a leader let commands wait because too many proposed bytes were not applied.
    pub throttled: AtomicU64,
    /// Times that a replica's Raft log was compacted.
    pub compactions: AtomicU64,
    /// Entries that the Raft logs keep only for absent or lagging replicas.
    pub kept_entries: AtomicU64,
    /// Their bytes.
    pub kept_bytes: AtomicU64,
    /// The node's budget for these entries.
    pub kept_entries_max: AtomicU64,
    /// The node's budget for these bytes.
    pub kept_bytes_max: AtomicU64,
    /// Times that a replica has released a kept log that was longer than usual.
    pub kept_logs_released: AtomicU64,
    /// Terms that a replica of this node has begun to lead.
    pub elections_won: AtomicU64,
    /// Flushes of the store.
    pub flushes: AtomicU64,
    /// Snapshots from other nodes that were installed.
    pub snapshots_installed: AtomicU64,
    /// Raft messages of other nodes that were refused, because no correct replica can have sent them.
    pub messages_refused: AtomicU64,
    /// Replicas that were found damaged.
    pub damages_found: AtomicU64,
    /// Bytes of keys and values that scrubs have checked, also for other nodes.
    pub scrubbed_bytes: AtomicU64,
    /// Complete scrubs of the node.
    pub scrub_passes: AtomicU64,
}

/// Adds to a counter.
pub(crate) fn count(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(amount as u64, Ordering::Relaxed);
}
