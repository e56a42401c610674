//! Finds out whether a node serves clients.
//!
//! Always holds: the count stops at a limit, so that busy cores only read it and do not contend for its cache line.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::bill::Bill;

/// Clients count as served from this many small operations a second, or from heavy ones that cost as much. The cluster's own operations are fewer.
const SERVED_PER_S: f64 = 50.0;
const COUNT_MAX: u32 = 256;

#[derive(Default)]
pub(super) struct ClientOperations(AtomicU32);

impl ClientOperations {
    #[inline]
    pub(super) fn count(&self, operations: impl FnOnce() -> usize) {
        if self.0.load(Ordering::Relaxed) < COUNT_MAX && Bill::current().is_none() {
            self.0.fetch_add(operations().min(COUNT_MAX as usize) as u32, Ordering::Relaxed);
        }
    }

    /// Whether clients were served in the period since the last call.
    pub(super) fn end_period(&self, period: Duration) -> bool {
        let count = self.0.swap(0, Ordering::Relaxed);
        count >= COUNT_MAX || f64::from(count) >= SERVED_PER_S * period.as_secs_f64()
    }
}
