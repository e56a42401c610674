//! What background work calls. A step is any number of [`Task::run`] and [`Task::wait_for`], and ends with [`Task::pace`].
//!
//! Always holds: a task is in the status until its last clone is dropped, or it is hidden.

use std::future::poll_fn;
use std::sync::Arc;

use base::{NodeId, ShardId};
use tokio::time::Instant;

use super::bill::{Bill, transfer_cost, write_cost};
use super::kind::{Kind, Priority};
use super::progress::Counter;
use super::scheduler::{Record, Scheduler, TaskId};

/// One copy, build or other piece of background work.
#[derive(Clone)]
pub struct Task(pub(super) Arc<Listing>);

pub(super) struct Listing {
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) id: TaskId,
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.scheduler.remove(self.id);
    }
}

impl Scheduler {
    /// Begins a task with the usual priority of its kind.
    pub fn begin(self: &Arc<Self>, kind: Kind, shard: Option<ShardId>) -> Task {
        Task(Arc::new(Listing { scheduler: Arc::clone(self), id: self.add(kind, shard) }))
    }

    /// Does one step of a task that may be another node's, and delays the result until this node has paid for it.
    pub async fn serve<F: Future>(self: &Arc<Self>, kind: Kind, work: F) -> F::Output {
        let task = self.begin(kind, None);
        task.hide();
        let result = task.wait_for(work).await;
        task.pace(0).await;
        result
    }
}

impl Task {
    /// Does work on this thread, and counts its CPU time.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let began = self.0.scheduler.thread_time();
        let result = work();
        let taken = self.0.scheduler.thread_time().saturating_sub(began);
        self.with(|task| task.computed += taken);
        result
    }

    /// Waits for work, and counts its CPU time on this thread and in this node's owner loops (`bill`). Its reads and writes do not count as
    /// clients'. What other nodes do is free, unless they [`Scheduler::serve`] it.
    pub fn wait_for<F: Future>(&self, work: F) -> impl Future<Output = F::Output> {
        let bill = Bill::default();
        // The future of an `async fn` would have room for `work` twice.
        let mut work = Box::pin(bill.clone().cover(work));
        async move {
            let result = poll_fn(|context| self.run(|| work.as_mut().poll(context))).await;
            self.with(|task| task.computed += bill.total());
            result
        }
    }

    /// Counts what one replica needs for changes that the task sends to shards on any nodes.
    pub fn add_writes(&self, keys: usize, bytes: usize) {
        self.with(|task| task.computed += write_cost(keys, bytes));
    }

    /// Ends a step that has read or sent so many bytes, and waits until the next one may begin.
    pub async fn pace(&self, bytes: u64) {
        let Listing { scheduler, id } = &*self.0;
        scheduler.end_step(*id, bytes);
        while let Some(pause) = scheduler.next_pause(*id) {
            tokio::time::sleep(pause).await;
        }
    }

    /// The same for bytes that go to another node, or have come from one. It also counts the CPU time of the network.
    pub async fn pace_transfer(&self, bytes: u64) {
        self.with(|task| task.computed += transfer_cost(bytes));
        self.pace(bytes).await;
    }

    /// Says how far the task is, in any unit. The total may be an estimate.
    pub fn set_progress(&self, done: u64, total: u64) {
        let now = Instant::now();
        self.with(|task| {
            let progress = task.progress.get_or_insert_with(|| (Counter::new(done, now), total));
            progress.0.set(done, now);
            progress.1 = total;
        });
    }

    /// Adds to what [`Task::set_progress`] has said, if it was called.
    pub fn add_progress(&self, more: u64) {
        self.with(|task| {
            if let Some((done, _)) = &mut task.progress {
                done.set(done.value + more, Instant::now());
            }
        });
    }

    /// Changes the priority from the next step on. [`Priority::Urgent`] also ends the current pause.
    pub fn set_priority(&self, priority: Priority) {
        self.with(|task| task.own_priority = priority);
    }

    /// Its current priority.
    pub fn priority(&self) -> Priority {
        self.with(|task| task.priority())
    }

    /// Takes a task that has ended out of the status.
    pub(crate) fn hide(&self) {
        self.with(|task| task.is_shown = false);
    }

    pub(crate) fn set_peer(&self, peer: NodeId) {
        self.with(|task| task.peer = Some(peer));
    }

    pub(super) fn with<T>(&self, change: impl FnOnce(&mut Record) -> T) -> T {
        self.0.scheduler.with_task(self.0.id, change)
    }
}
