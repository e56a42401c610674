//! Decides when an operation leaves the serving threads for the query threads (`context::offload`).

use std::sync::Arc;

use base::{HybridClock, Result};
use replica::spawn::Spawner;

use super::options::RouterOptions;
use crate::{Host, OperationContext};

/// A slice costs at least as much as so many small operations.
const SLICE_OPERATIONS: usize = 2;

/// Moves long work to the query threads.
pub struct Offloader {
    host: Arc<Host>,
    clock: Arc<HybridClock>,
    spawner: Arc<dyn Spawner>,
}

impl Offloader {
    pub(super) fn new(options: &RouterOptions) -> Offloader {
        Offloader {
            host: Arc::clone(&options.host),
            clock: Arc::clone(options.host.clock()),
            spawner: Arc::clone(&options.spawner),
        }
    }

    /// Runs background work there, and waits for its result. Fails if the node stops.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Result<T> {
        let (done, told) = tokio::sync::oneshot::channel();
        self.spawner.spawn_query(Box::pin(async move { drop(done.send(work.await)) }));
        told.await.map_err(|_| base::Error::new(base::Code::INTERRUPTED_AT_SHUTDOWN, "the node is stopping"))
    }

    /// Moves an operation to the query threads, if it is not there yet.
    pub async fn offload(&self, cx: &OperationContext) {
        if cx.offload.is_serving() {
            let now = self.clock.monotonic();
            let left = cx.deadline.map(|deadline| u64::try_from(deadline.since(now).as_millis()));
            cx.offload.leave(left.map_or(u64::MAX, |left| left.unwrap_or(u64::MAX))).await;
        }
    }

    /// Called between two slices of a long operation. Yields, moves the operation to the query threads if necessary,
    /// and fails if it was cancelled or its deadline has passed.
    pub async fn yield_and_check_deadline(&self, cx: &OperationContext) -> Result<()> {
        self.host.scheduler().count_work(|| SLICE_OPERATIONS);
        if cx.offload.is_serving() {
            self.offload(cx).await;
        } else {
            tokio::task::yield_now().await;
        }
        cx.check(self.clock.monotonic())
    }
}
