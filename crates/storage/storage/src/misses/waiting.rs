//! Lets a thread wait for the disk while another one runs its other tasks, as Go's scheduler does for a system call.
//!
//! The waiting task keeps its thread and its stack, so no read has to be resumable or is executed twice.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Handle, RuntimeFlavor};

/// Tokio has at most 512 spare threads, which flushes need too. Without a spare thread, a worker's tasks would wait.
const RUNTIME_WAITS_MAX: usize = 128;

/// The threads of Tokio that are waiting.
static RUNTIME_WAITS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static WAITS: Cell<u64> = const { Cell::new(0) };
    static SCHEDULER: OnceCell<Arc<dyn Scheduler>> = const { OnceCell::new() };
}

/// A pool of threads other than Tokio's, which replaces those that wait for the disk.
pub trait Scheduler {
    /// The calling thread begins to wait.
    fn begin_wait(self: Arc<Self>);

    /// It runs again.
    fn end_wait(&self);
}

/// Ends a wait, also after a panic. `None` stands for Tokio.
struct Waiting(Option<Arc<dyn Scheduler>>);

impl Drop for Waiting {
    fn drop(&mut self) {
        match &self.0 {
            Some(scheduler) => scheduler.end_wait(),
            None => _ = RUNTIME_WAITS.fetch_sub(1, Ordering::Relaxed),
        }
    }
}

/// Names the pool of the calling thread, once.
pub fn set_scheduler(scheduler: Arc<dyn Scheduler>) {
    SCHEDULER.with(|own| assert!(own.set(scheduler).is_ok(), "a thread belongs to one pool"));
}

/// Whether the calling thread belongs to such a pool. Its priority may be low, and the threads that it starts would inherit that.
pub fn has_scheduler() -> bool {
    SCHEDULER.with(|own| own.get().is_some())
}

/// How often the calling thread has waited for the disk. If a read raises it, the next reads will probably miss too.
#[inline]
pub fn waits() -> u64 {
    WAITS.get()
}

/// Whether so many of Tokio's threads are waiting that further reads should begin elsewhere.
#[inline]
pub fn is_crowded() -> bool {
    RUNTIME_WAITS.load(Ordering::Relaxed) >= RUNTIME_WAITS_MAX
}

/// Runs a read that waits so briefly that the thread's other tasks can wait too.
pub(super) fn in_place<T>(read: impl FnOnce() -> T) -> T {
    WAITS.set(WAITS.get() + 1);
    read()
}

/// Runs a read that waits for the disk.
pub fn wait<T>(read: impl FnOnce() -> T) -> T {
    WAITS.set(WAITS.get() + 1);
    if let Some(scheduler) = SCHEDULER.with(|own| own.get().cloned()) {
        scheduler.clone().begin_wait();
        let _waiting = Waiting(Some(scheduler));
        return read();
    }
    if !Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread) {
        return read();
    }
    RUNTIME_WAITS.fetch_add(1, Ordering::Relaxed);
    let _waiting = Waiting(None);
    tokio::task::block_in_place(read)
}
