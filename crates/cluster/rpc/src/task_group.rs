//! Runs all tasks of one HTTP/2 connection as one task of the runtime.
//!
//! For each frame, the tasks of a stream and of its connection wake each other and themselves. The runtime takes that for work to
//! share, and wakes another thread, which finds nothing to do. That costs more than sending the frame.
//!
//! Always holds: no wake-up is lost, and a busy group still yields to other tasks.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use tokio::sync::mpsc;

/// How often a group polls its tasks before it yields.
const ROUNDS_MAX: usize = 8;

/// Adds tasks to a group. The connection limits their number. The group ends after its last task and its last handle.
#[derive(Clone)]
pub(crate) struct TaskGroup(mpsc::UnboundedSender<BoxFuture<'static, ()>>);

/// Tells the runtime only of wake-ups between two polls of the group.
#[derive(Default)]
struct GroupWaker {
    is_woken: AtomicBool,
    is_polled: AtomicBool,
    runtime: AtomicWaker,
}

impl Wake for GroupWaker {
    fn wake(self: Arc<Self>) {
        // The group accesses these flags in the opposite order, so one of the two sees the other's change.
        self.is_woken.store(true, SeqCst);
        if !self.is_polled.load(SeqCst) {
            self.runtime.wake();
        }
    }
}

impl TaskGroup {
    /// Starts an empty group on the current runtime.
    pub(crate) fn start() -> TaskGroup {
        let ((handle, mut added), mut tasks) = (mpsc::unbounded_channel(), FuturesUnordered::new());
        let mut poll_tasks = move |context: &mut Context<'_>| {
            let is_closed = loop {
                match added.poll_recv(context) {
                    Poll::Ready(Some(task)) => tasks.push(task),
                    other => break other.is_ready(),
                }
            };
            while tasks.poll_next_unpin(context) == Poll::Ready(Some(())) {}
            is_closed && tasks.is_empty()
        };
        let group = Arc::new(GroupWaker::default());
        let waker = Waker::from(group.clone());
        tokio::spawn(poll_fn(move |context| {
            group.runtime.register(context.waker());
            for _ in 0..ROUNDS_MAX {
                group.is_polled.store(true, SeqCst);
                group.is_woken.store(false, SeqCst);
                if poll_tasks(&mut Context::from_waker(&waker)) {
                    return Poll::Ready(());
                }
                group.is_polled.store(false, SeqCst);
                if !group.is_woken.load(SeqCst) {
                    return Poll::Pending;
                }
            }
            context.waker().wake_by_ref();
            Poll::Pending
        }));
        TaskGroup(handle)
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for TaskGroup {
    fn execute(&self, task: F) {
        // The group is gone only after a panic, or with its runtime. Then so is the connection.
        let _ = self.0.send(Box::pin(task));
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_task_that_always_wakes_itself_starves_nobody_and_the_group_ends() {
        let (group, stop) = (TaskGroup::start(), Arc::new(AtomicBool::new(false)));
        let ((tell, told), stopped) = (oneshot::channel(), stop.clone());
        group.execute(poll_fn(move |context| {
            context.waker().wake_by_ref();
            if stopped.load(SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        }));
        group.execute(async move { tell.send(()).expect("the test waits") });
        drop(group);
        told.await.expect("it runs without a handle");
        stop.store(true, SeqCst);
        tokio::task::yield_now().await;
        assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
    }
}
