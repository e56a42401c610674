//! Decides when an operation leaves the serving threads for the query threads (`context::offload`).

use base::Result;
use futures::future::BoxFuture;

use super::Cluster;
use crate::OperationContext;

/// Limit of the steps of a read on the serving threads: about half a millisecond.
const SERVING_STEPS_MAX: u64 = 10_000;

/// A slice costs at least as much as so many small operations.
const SLICE_OPERATIONS: usize = 2;

impl Cluster {
    /// Runs a task on the query threads, where it may compute for any time between two awaits.
    pub fn spawn_query(&self, task: BoxFuture<'static, ()>) {
        self.spawner.spawn_query(task);
    }

    /// Runs background work there, and waits for its result. Fails if the node stops.
    pub async fn on_query_threads<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        let (done, told) = tokio::sync::oneshot::channel();
        self.spawn_query(Box::pin(async move { drop(done.send(work.await)) }));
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

    /// The step limit for the first slice of a read. `None` on the query threads, which have no limit.
    pub fn steps_allowed(&self, cx: &OperationContext) -> Option<u64> {
        cx.offload.is_serving().then_some(SERVING_STEPS_MAX)
    }
}
