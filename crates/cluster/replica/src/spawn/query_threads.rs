//! A thread pool for long queries, separate from the threads that serve connections, Raft and health checks.
//!
//! A query is a task whose polls may take any time. Scans and sorts yield about every millisecond, but the evaluation
//! of a single document does not yield. Ready tasks wait in two FIFO queues. Those that have used little time go first, so
//! that many long queries of one client do not delay the short ones of others. The pool has one thread for each core. If
//! all threads are busy with long polls, it starts more, so that the operating system shares the cores among them. All
//! of them have a lower priority than the other threads of the node. Always holds: a ready task is queued once, and only
//! one thread polls it.
//!
//! A thread that waits for the disk does not count, so another one takes its place at once.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::process::{getpriority_process, setpriority_process};
use storage::misses::{self, Scheduler};
use tokio::runtime::Handle;

/// The name by which `PSDB_LOG` selects the messages of this file.
const LOG_TARGET: &str = "replica::query_threads";

/// Limit of the threads. If all of them are busy, further queries wait.
const THREADS_MAX: usize = 64;
/// So many further threads may wait for the disk.
const WAITING_MAX: usize = 64;
/// Added to the `nice` value of the process. With 10, the scheduler gives about nine query threads together as much CPU
/// as one other thread.
const NICE: i32 = 10;
/// A task that has used more time than this is a long one.
const SHORT_TIME: Duration = Duration::from_millis(50);
/// One task in this many is a long one, even if short ones are ready.
const TURNS_FOR_LONG: u64 = 8;
/// Another thread is started if no task was taken from the queue for this long.
const STALL: Duration = Duration::from_millis(20);
/// A thread beyond one for each core ends after it was idle for this long.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The thread pool. When it is dropped, each thread ends after its current poll.
pub(crate) struct QueryThreads {
    shared: Arc<Shared>,
}

struct Shared {
    /// Provides the timers of the tasks.
    runtime: Handle,
    /// The number of cores.
    threads_min: usize,
    /// The `nice` value of the threads.
    priority: i32,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    /// The ready tasks that have used little time.
    short: VecDeque<Arc<Task>>,
    /// The other ready tasks.
    long: VecDeque<Arc<Task>>,
    threads: usize,
    /// The number of threads that wait for a task.
    idle: usize,
    /// The number of threads that wait for the disk.
    waiting: usize,
    /// Wakes those of them that no task has woken yet. The last goes first, because its stack and its heap are still in the CPU's cache.
    sleepers: Vec<Arc<Condvar>>,
    /// The number of tasks taken so far. Shows whether the queue is stalled.
    taken: u64,
    /// Whether [`Shared::watch`] is running.
    is_watched: bool,
    is_closed: bool,
}

impl Queue {
    /// The threads that count towards the limits.
    fn counted(&self) -> usize {
        self.threads - self.waiting.min(WAITING_MAX)
    }

    fn ready(&self) -> usize {
        self.short.len() + self.long.len()
    }

    fn push(&mut self, task: Arc<Task>) {
        let is_short = task.state.lock().used <= SHORT_TIME;
        match is_short {
            true => self.short.push_back(task),
            false => self.long.push_back(task),
        }
    }

    /// The task whose turn it is.
    fn pop(&mut self) -> Option<Arc<Task>> {
        let next = match self.taken % TURNS_FOR_LONG == TURNS_FOR_LONG - 1 {
            true => self.long.pop_front().or_else(|| self.short.pop_front()),
            false => self.short.pop_front().or_else(|| self.long.pop_front()),
        };
        self.taken += u64::from(next.is_some());
        next
    }
}

struct Task {
    shared: Arc<Shared>,
    state: Mutex<TaskState>,
}

#[derive(Default)]
struct TaskState {
    /// `None` while the task is polled, and after it has ended.
    future: Option<BoxFuture<'static, ()>>,
    is_queued: bool,
    /// Whether the task was woken while it was polled.
    is_woken: bool,
    /// The duration of all polls.
    used: Duration,
}

impl QueryThreads {
    /// A pool without threads. They are started when tasks arrive.
    pub(crate) fn new(runtime: Handle) -> QueryThreads {
        let threads_min = std::thread::available_parallelism().map_or(1, usize::from);
        // If the priority cannot be read, setting it fails too, and is logged there.
        let priority = getpriority_process(None).unwrap_or_default() + NICE;
        QueryThreads { shared: Arc::new(Shared { runtime, threads_min, priority, queue: Mutex::default() }) }
    }

    /// The number of cores that no task uses or waits for.
    pub(crate) fn idle(&self) -> usize {
        let queue = self.shared.queue.lock();
        self.shared.threads_min.saturating_sub(queue.counted() - queue.idle + queue.ready())
    }

    /// Runs a task until it ends.
    pub(crate) fn spawn(&self, future: BoxFuture<'static, ()>) {
        let state = TaskState { future: Some(future), ..TaskState::default() };
        Arc::new(Task { shared: self.shared.clone(), state: Mutex::new(state) }).wake();
    }
}

impl Drop for QueryThreads {
    fn drop(&mut self) {
        let left = {
            let mut queue = self.shared.queue.lock();
            queue.is_closed = true;
            for sleeper in &queue.sleepers {
                sleeper.notify_one();
            }
            (std::mem::take(&mut queue.short), std::mem::take(&mut queue.long))
        };
        drop(left);
    }
}

impl Shared {
    fn push(self: &Arc<Self>, task: Arc<Task>) {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            drop(queue);
            return drop(task);
        }
        queue.push(task);
        self.find_thread(queue);
    }

    /// Wakes or starts a thread for a ready task.
    fn find_thread(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        if let Some(sleeper) = queue.sleepers.pop() {
            drop(queue);
            sleeper.notify_one();
        } else if queue.counted() < self.threads_min {
            self.start_thread(&mut queue);
        } else if !queue.is_watched {
            queue.is_watched = true;
            self.runtime.spawn(self.clone().watch());
        }
    }

    fn start_thread(self: &Arc<Self>, queue: &mut Queue) {
        let shared = self.clone();
        let name = format!("query-{}", queue.threads);
        match std::thread::Builder::new()
            .name(name)
            .stack_size(base::limits::STACK_BYTES)
            .spawn(move || shared.work())
        {
            Ok(_) => queue.threads += 1,
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, threads = queue.threads, "cannot start a thread for queries")
            }
        }
    }

    /// Starts more threads while the queue is stalled.
    async fn watch(self: Arc<Self>) {
        let mut taken = None;
        loop {
            {
                let mut queue = self.queue.lock();
                if queue.ready() == 0 || queue.is_closed {
                    queue.is_watched = false;
                    return;
                }
                if taken.replace(queue.taken) == Some(queue.taken) && queue.counted() < THREADS_MAX {
                    self.start_thread(&mut queue);
                }
            }
            tokio::time::sleep(STALL).await;
        }
    }

    /// The main loop of a thread.
    fn work(self: Arc<Self>) {
        let _timers = self.runtime.enter();
        misses::set_scheduler(self.clone());
        // On other systems this would change the priority of the whole process.
        if cfg!(target_os = "linux")
            && let Err(error) = setpriority_process(None, self.priority)
        {
            tracing::warn!(target: LOG_TARGET, %error, "cannot lower the priority of a query thread: long queries may slow down others");
        }
        let (sleeper, mut yielded) = (Arc::default(), None);
        while let Some(task) = self.next(&sleeper, yielded) {
            yielded = task.run();
        }
    }

    /// The next task, or `None` if this thread should end. A task that has yielded wakes no other thread, so it stays on its core if no other is ready.
    fn next(&self, sleeper: &Arc<Condvar>, mut yielded: Option<Arc<Task>>) -> Option<Arc<Task>> {
        let mut queue = self.queue.lock();
        if let Some(task) = yielded.take_if(|_| !queue.is_closed) {
            queue.push(task);
        }
        loop {
            if let Some(task) = queue.pop() {
                return Some(task);
            }
            let is_extra = queue.threads > self.threads_min;
            if !queue.is_closed {
                queue.idle += 1;
                queue.sleepers.push(Arc::clone(sleeper));
                let waited = sleeper.wait_for(&mut queue, IDLE_MAX);
                queue.sleepers.retain(|other| !Arc::ptr_eq(other, sleeper));
                queue.idle -= 1;
                if !waited.timed_out() || !is_extra || queue.ready() > 0 {
                    continue;
                }
            }
            queue.threads -= 1;
            return None;
        }
    }
}

impl Scheduler for Shared {
    fn begin_wait(self: Arc<Self>) {
        let mut queue = self.queue.lock();
        queue.waiting += 1;
        if queue.ready() > 0 {
            self.find_thread(queue);
        }
    }

    fn end_wait(&self) {
        self.queue.lock().waiting -= 1;
    }
}

impl Task {
    /// Polls the task once. Returns it if it is ready again.
    fn run(self: Arc<Self>) -> Option<Arc<Task>> {
        let mut future = {
            let mut state = self.state.lock();
            (state.is_queued, state.is_woken) = (false, false);
            state.future.take()?
        };
        let waker = Waker::from(self.clone());
        let mut context = Context::from_waker(&waker);
        let started = Instant::now();
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut context)));
        // If the task panicked, it is dropped. Its channel closes, and the caller notices.
        if polled.map_or(true, |polled| polled.is_ready()) {
            return None;
        }
        let is_woken = {
            let mut state = self.state.lock();
            state.future = Some(future);
            state.used += started.elapsed();
            state.is_queued = state.is_woken;
            state.is_woken
        };
        is_woken.then_some(self)
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        {
            let mut state = self.state.lock();
            if state.future.is_none() {
                state.is_woken = true;
                return;
            }
            if std::mem::replace(&mut state.is_queued, true) {
                return;
            }
        }
        self.shared.push(self.clone());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn many_tasks_yield_and_use_timers() {
        let threads = QueryThreads::new(Handle::current());
        let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
        for _ in 0..100 {
            let tell = tell.clone();
            threads.spawn(Box::pin(async move {
                for _ in 0..10 {
                    tokio::task::yield_now().await;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
                tell.send(()).expect("the test waits");
            }));
        }
        for _ in 0..100 {
            told.recv().await.expect("every task ends");
        }
    }

    #[tokio::test]
    async fn a_single_task_stays_on_its_thread() {
        let threads = QueryThreads::new(Handle::current());
        let (tell, told) = tokio::sync::oneshot::channel();
        threads.spawn(Box::pin(async move {
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            tell.send(()).expect("the test waits");
        }));
        told.await.expect("it was run");
        assert_eq!(threads.shared.queue.lock().threads, 1);
    }

    #[tokio::test]
    async fn short_tasks_go_first_and_long_ones_have_their_turns() {
        let threads = QueryThreads::new(Handle::current());
        let task = |used| {
            let state = TaskState { used, ..TaskState::default() };
            Arc::new(Task { shared: threads.shared.clone(), state: Mutex::new(state) })
        };
        let mut queue = Queue::default();
        queue.long.extend((0..20).map(|_| task(2 * SHORT_TIME)));
        queue.short.extend((0..20).map(|_| task(Duration::ZERO)));
        let is_long = |task: Arc<Task>| {
            let used = task.state.lock().used;
            used > SHORT_TIME
        };
        let order: Vec<bool> = std::iter::from_fn(|| queue.pop()).map(is_long).collect();
        let long_ones: Vec<usize> =
            order.iter().enumerate().filter(|(_, long)| **long).map(|(at, _)| at).collect();
        assert_eq!(order.len(), 40);
        assert_eq!(long_ones.get(..3), Some(&[7, 15, 22][..]));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_task_runs_although_others_block_all_threads() {
        let threads = QueryThreads::new(Handle::current());
        let (let_go, held) = mpsc::channel::<()>();
        let held = Arc::new(std::sync::Mutex::new(held));
        for _ in 0..2 * threads.shared.threads_min {
            let held = held.clone();
            threads.spawn(Box::pin(async move {
                // Ends when the test drops the sender.
                let _ = held.lock().map(|held| held.recv());
            }));
        }
        let (tell, told) = tokio::sync::oneshot::channel();
        threads.spawn(Box::pin(async move { tell.send(()).expect("the test waits") }));
        told.await.expect("it was run");
        drop(let_go);
    }

    /// The runtime's only thread is blocked, so [`Shared::watch`] cannot start the threads.
    #[tokio::test]
    async fn threads_that_wait_for_the_disk_are_replaced_at_once() {
        let threads = QueryThreads::new(Handle::current());
        let tasks = threads.shared.threads_min + 8;
        let all = Arc::new(std::sync::Barrier::new(tasks + 1));
        for _ in 0..tasks {
            let all = all.clone();
            threads.spawn(Box::pin(async move { _ = misses::wait(|| all.wait()) }));
        }
        all.wait();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_task_that_panics_does_not_affect_others() {
        let threads = QueryThreads::new(Handle::current());
        let (tell, told) = tokio::sync::oneshot::channel::<()>();
        threads.spawn(Box::pin(async move {
            let _tell = tell;
            panic!("on purpose");
        }));
        assert!(told.await.is_err());
        let (tell, told) = tokio::sync::oneshot::channel();
        threads.spawn(Box::pin(async move { tell.send(()).expect("the test waits") }));
        told.await.expect("it was run");
    }
}
