//! How the threads of the store, its writers and its readers tell each other what has happened.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// What a store shares with its views, which may outlive it.
#[derive(Default)]
pub(super) struct Activity {
    /// Raised after each job, when reads want a compaction, and when the store fails or stops.
    pub(super) changed: Signal,
    /// The bytes of the memtables that only views keep.
    pub(super) pinned_bytes: AtomicU64,
    pub(super) tombstones_skipped: AtomicU64,
    /// Of all keyspaces since the start. A store without large values need not look for the mark of a shard.
    pub(super) largest_value: super::large_values::SizeMark,
}

/// Wakes threads.
#[derive(Default)]
pub(super) struct Signal {
    raised: Mutex<u64>,
    changed: Condvar,
}

impl Signal {
    pub(super) fn raise(&self) {
        *self.raised.lock() += 1;
        self.changed.notify_all();
    }

    /// How often it was raised.
    pub(super) fn count(&self) -> u64 {
        *self.raised.lock()
    }

    /// Waits until it was raised more often than `seen`, and returns how often.
    pub(super) fn wait(&self, seen: u64) -> u64 {
        let mut raised = self.raised.lock();
        self.changed.wait_while(&mut raised, |raised| *raised == seen);
        *raised
    }

    /// The same, but for no longer than `limit`.
    pub(super) fn wait_at_most(&self, seen: u64, limit: Duration) -> u64 {
        let mut raised = self.raised.lock();
        self.changed.wait_while_for(&mut raised, |raised| *raised == seen, limit);
        *raised
    }
}
