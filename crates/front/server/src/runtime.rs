//! The runtime of a process that is a node.
//!
//! Invariant: it lasts as long as the process. Queries run on threads of their own and use its timers, which panic after a shutdown.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;

use crate::Failure;
use crate::logging::QUEUE;

/// Tokio uses its spare threads in turn. So after many waits for the disk, as many stay as periodic jobs run within this time.
const SPARE_THREAD_IDLE_MAX: Duration = Duration::from_millis(1_200);

/// Runs the node until it ends. The process must exit afterwards. It does not wait for tasks that are still running or blocked on the
/// disk: whatever was acknowledged is durable.
pub(crate) fn run_until_exit<T>(node: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(base::limits::STACK_BYTES)
        .thread_keep_alive(SPARE_THREAD_IDLE_MAX)
        .build()
        .map_err(|error| Failure::Start(format!("cannot start threads: {error}")))?;
    let ended = runtime.block_on(node);
    std::mem::forget(runtime);
    QUEUE.flush();
    ended
}

/// Starts a task in a box. Tokio would otherwise compile about 200 functions for each type of task.
pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// Runs a check that may block: at once, and with the future again and again. A check that hangs is not repeated meanwhile.
pub(crate) fn repeat_blocking<F: FnMut() + Send + 'static>(
    interval: Duration,
    mut check: F,
) -> BoxFuture<'static, ()> {
    check();
    Box::pin(async move {
        loop {
            tokio::time::sleep(interval).await;
            let checked = tokio::task::spawn_blocking(move || {
                check();
                check
            });
            let Ok(returned) = checked.await else { return };
            check = returned;
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use replica::{Spawner, ThreadSpawner};
    use tokio::runtime::Handle;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_query_that_outlives_its_node_can_use_timers() {
        let (end, ended) = oneshot::channel();
        let (tell, told) = mpsc::channel();
        let mut spawner = None;
        let outcome = run_until_exit(async {
            let started = ThreadSpawner::new(Handle::current(), 1).expect("threads start");
            spawner.insert(started).spawn_query(Box::pin(async move {
                ended.await.expect("the test says when");
                tokio::time::sleep(Duration::from_millis(100)).await;
                tell.send(()).expect("the test waits");
            }));
            Ok(())
        });
        assert!(outcome.is_ok());
        end.send(()).expect("the query waits");
        told.recv().expect("the query has not panicked");
    }
}
