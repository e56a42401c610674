//! Finds out whether a node serves clients.
//!
//! Always holds: the count stops at a limit, so that busy cores only read it and do not contend for its cache line.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Clients count as served from this many operations a second. The cluster's own operations are fewer.
const SERVED_PER_S: f64 = 50.0;
const COUNT_MAX: u32 = 256;

tokio::task_local! {
    static IN_BACKGROUND: ();
}

/// Runs work whose operations are not those of clients.
pub(super) fn uncounted<F: Future>(work: F) -> impl Future<Output = F::Output> {
    IN_BACKGROUND.scope((), work)
}

#[derive(Default)]
pub(super) struct ClientOperations(AtomicU32);

impl ClientOperations {
    pub(super) fn count(&self) {
        if self.0.load(Ordering::Relaxed) < COUNT_MAX && IN_BACKGROUND.try_with(|()| ()).is_err() {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether clients were served in the period since the last call.
    pub(super) fn end_period(&self, period: Duration) -> bool {
        let count = self.0.swap(0, Ordering::Relaxed);
        count >= COUNT_MAX || f64::from(count) >= SERVED_PER_S * period.as_secs_f64()
    }
}
