//! Where a node's work runs: short tasks, long queries, and work that blocks on the disk.
//!
//! Servers use [`ThreadSpawner`]. The simulator has a spawner with a single thread.

mod query_threads;

use std::sync::mpsc;

use base::ReplicaId;
use futures::future::BoxFuture;

use self::query_threads::QueryThreads;

/// A piece of work that may block on the disk.
pub type Work = Box<dyn FnOnce() + Send>;

/// Runs the work of a node.
pub trait Spawner: Send + Sync + 'static {
    /// Runs a task on the threads that serve connections, Raft and health checks. It must not block, nor compute for
    /// long between two awaits.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// Runs a task that may compute for any time between two awaits. Such tasks can wait long for a thread, so nothing
    /// that other operations depend on may run here.
    fn spawn_query(&self, task: BoxFuture<'static, ()>) {
        self.spawn(task);
    }

    /// The number of further queries that would have a core of their own now.
    fn idle_query_threads(&self) -> usize {
        1
    }

    /// Runs work that may block for long: flushes, creating and dropping keyspaces.
    fn blocking(&self, work: Work);

    /// Runs work that mostly waits for reads of the disk, dozens at a time.
    fn read(&self, work: Work) {
        self.blocking(work);
    }

    /// Runs work that applies committed entries. Work of the same replica runs one after the other, in this order.
    fn apply(&self, replica: ReplicaId, work: Work);
}

/// Runs short tasks on a tokio runtime, and long queries on [`QueryThreads`]. Entries are applied on separate threads,
/// because the store's backpressure blocks them.
pub struct ThreadSpawner {
    runtime: tokio::runtime::Handle,
    queries: QueryThreads,
    apply: Vec<mpsc::Sender<Work>>,
}

impl ThreadSpawner {
    /// Starts `apply_threads` threads, which end when the spawner is dropped.
    pub fn new(runtime: tokio::runtime::Handle, apply_threads: usize) -> std::io::Result<ThreadSpawner> {
        let start = |number: usize| {
            let (sender, receiver) = mpsc::channel::<Work>();
            std::thread::Builder::new()
                .name(format!("apply-{number}"))
                .spawn(move || receiver.into_iter().for_each(|work| work()))?;
            Ok(sender)
        };
        let apply = (0..apply_threads.max(1)).map(start).collect::<std::io::Result<_>>()?;
        Ok(ThreadSpawner { queries: QueryThreads::new(runtime.clone()), runtime, apply })
    }
}

impl Spawner for ThreadSpawner {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.runtime.spawn(task);
    }

    fn spawn_query(&self, task: BoxFuture<'static, ()>) {
        self.queries.spawn(task);
    }

    fn idle_query_threads(&self) -> usize {
        self.queries.idle()
    }

    fn blocking(&self, work: Work) {
        // A new thread would inherit the low priority of a query thread, and may later replace a worker that waits for the disk.
        if storage::misses::has_scheduler() {
            self.runtime.spawn(async { drop(tokio::task::spawn_blocking(work)) });
        } else {
            self.runtime.spawn_blocking(work);
        }
    }

    fn read(&self, work: Work) {
        storage::misses::spawn_read(work);
    }

    fn apply(&self, replica: ReplicaId, work: Work) {
        let threads = self.apply.len() as u64;
        let chosen = usize::try_from(replica.get() % threads).expect("below the number of threads");
        if let Some(thread) = self.apply.get(chosen) {
            // A thread ends early only if the store panicked. Then the work is dropped, and callers that wait for it
            // get an error.
            let _ = thread.send(work);
        }
    }
}
