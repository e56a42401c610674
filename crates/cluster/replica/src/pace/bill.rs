//! What a task's work costs outside of its own code: in the futures that it awaits, and in the owner loops that they send commands to.
//!
//! Evaluation is measured. The Raft log, the store and the network do their part later, on other threads and together with that of
//! clients, so it is estimated. Always holds: time in a queue costs nothing.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// The estimates for logging, applying and flushing a change.
const KEY_NS: u64 = 2_000;
const BYTE_NS: u64 = 6;
/// The estimate for encrypting and sending a byte, or for receiving it.
const TRANSFER_BYTE_NS: u64 = 2;

tokio::task_local! {
    static CURRENT: Bill;
}

/// The CPU time of one call of `Task::wait_for`.
#[derive(Clone, Default)]
pub(crate) struct Bill(Arc<Mutex<Duration>>);

impl Bill {
    /// That of the calling code. `None` unless it works for a task.
    pub(crate) fn current() -> Option<Bill> {
        CURRENT.try_with(Bill::clone).ok()
    }

    pub(super) fn cover<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    pub(crate) fn add(&self, time: Duration) {
        *self.0.lock() += time;
    }

    pub(super) fn total(&self) -> Duration {
        *self.0.lock()
    }
}

/// About the CPU time that a replica needs for so many changed keys and bytes.
pub(crate) fn write_cost(keys: usize, bytes: usize) -> Duration {
    Duration::from_nanos(keys as u64 * KEY_NS + bytes as u64 * BYTE_NS)
}

/// About the CPU time that one end of a connection needs for so many bytes.
pub(super) fn transfer_cost(bytes: u64) -> Duration {
    Duration::from_nanos(bytes * TRANSFER_BYTE_NS)
}
