//! The threads that read ahead of their callers. They are as many as a disk needs to be busy, start on demand, and end when idle.
//!
//! Only as many are woken at a time as there are cores, and each wakes the next. So on busy cores, a thread that ends a read often
//! finds more work, which saves a switch between threads.
//!
//! Invariants: while work is queued and a thread sleeps, another one is waking.
//! [`map`] ends even if no thread is free, because its caller works too. So work on these threads may call it.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::waiting::has_scheduler;

static CORES: LazyLock<usize> = LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
/// Larger machines have faster disks.
static THREADS_MAX: LazyLock<usize> = LazyLock::new(|| (16 * *CORES).clamp(64, 256));
/// Most threads that help one caller, so that a large request leaves some to others.
const HELPERS_MAX: usize = 31;
const IDLE_MAX: Duration = Duration::from_secs(5);

static POOL: Mutex<Pool> =
    Mutex::new(Pool { queue: VecDeque::new(), sleepers: Vec::new(), waking: 0, threads: 0 });

type Work = Box<dyn FnOnce() + Send>;

struct Pool {
    queue: VecDeque<Work>,
    /// The last one is woken first, so that the others can end.
    sleepers: Vec<Arc<Condvar>>,
    /// Those that were taken from the sleepers, and have not run since.
    waking: usize,
    threads: usize,
}

impl Pool {
    /// The threads that the running and the queued work need.
    fn demand(&self) -> usize {
        self.threads - self.sleepers.len() - self.waking + self.queue.len()
    }
}

/// Whether further work would begin without waiting for other work.
pub fn has_free_read_thread() -> bool {
    POOL.lock().demand() < *THREADS_MAX
}

fn unlock_and_wake(mut pool: MutexGuard<'_, Pool>) {
    if pool.waking < pool.queue.len().min(*CORES)
        && let Some(sleeper) = pool.sleepers.pop()
    {
        pool.waking += 1;
        drop(pool);
        sleeper.notify_one();
    }
}

/// Runs work that mostly waits for reads. The caller limits how much it submits.
pub fn spawn_read(work: Work) {
    let mut pool = POOL.lock();
    pool.queue.push_back(work);
    let lacks_thread = pool.threads < pool.demand().min(*THREADS_MAX);
    unlock_and_wake(pool);
    if lacks_thread {
        match Handle::try_current() {
            Ok(runtime) if has_scheduler() => drop(runtime.spawn(async { start_thread() })),
            _ => start_thread(),
        }
    }
}

fn start_thread() {
    match &mut POOL.lock().threads {
        threads if *threads < *THREADS_MAX => *threads += 1,
        _ => return,
    }
    let builder = std::thread::Builder::new().name("read".into()).stack_size(base::limits::STACK_BYTES);
    if builder.spawn(|| serve(IDLE_MAX)).is_err() {
        // The system has no more threads, and perhaps no other one would take the work.
        serve(Duration::ZERO);
    }
}

fn serve(idle_max: Duration) {
    let (sleeper, mut pool) = (Arc::new(Condvar::new()), POOL.lock());
    loop {
        if let Some(work) = pool.queue.pop_front() {
            unlock_and_wake(pool);
            // The panic is logged, and must not cost the pool a thread.
            let _ = catch_unwind(AssertUnwindSafe(work));
            pool = POOL.lock();
            continue;
        }
        pool.sleepers.push(sleeper.clone());
        let is_idle = sleeper.wait_for(&mut pool, idle_max).timed_out();
        match pool.sleepers.iter().position(|other| Arc::ptr_eq(other, &sleeper)) {
            Some(position) => drop(pool.sleepers.remove(position)),
            None => pool.waking -= 1,
        }
        if is_idle && pool.queue.is_empty() {
            pool.threads -= 1;
            return;
        }
    }
}

/// The items of one call of [`map`].
struct Job<I, O> {
    items: Vec<I>,
    results: Vec<std::thread::Result<O>>,
}

/// Applies `read` to all items in parallel. The results have any order.
pub(super) fn map<I: Send + 'static, O: Send + 'static>(items: Vec<I>, read: fn(I) -> O) -> Vec<O> {
    let count = items.len();
    // A simulation has only one thread.
    if count < 2
        || Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread)
    {
        return items.into_iter().map(read).collect();
    }
    let shared = Arc::new((Mutex::new(Job { items, results: Vec::with_capacity(count) }), Condvar::new()));
    let helped = shared.clone();
    let work = move || {
        let (job, ended) = &*helped;
        for item in std::iter::from_fn(|| job.lock().items.pop()) {
            let result = catch_unwind(AssertUnwindSafe(|| read(item)));
            let mut job = job.lock();
            job.results.push(result);
            if job.results.len() == count {
                ended.notify_one();
            }
        }
    };
    for _ in 0..HELPERS_MAX.min(count - 1) {
        spawn_read(Box::new(work.clone()));
    }
    work();
    let mut job = shared.0.lock();
    shared.1.wait_while(&mut job, |job| job.results.len() < count);
    job.results
        .drain(..)
        .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        .collect()
}
