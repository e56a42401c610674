//! Moves long operations from the threads that serve connections, Raft and health checks to the query threads.
//!
//! An operation starts in the task of its caller, and most operations end there within microseconds. If an operation
//! needs more time, it awaits its [`Offload`]. [`run`] then gives the operation's future to the query threads and
//! waits for the result. Always holds: on the serving threads, the steps between two awaits are limited; an offloaded
//! operation is cancelled if its caller is dropped or its deadline passes.

use std::collections::BTreeSet;
use std::future::{Future, poll_fn};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use base::{CollectionId, Interrupt, InterruptReason, NodeId, ShardId, Timestamp};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use replica::Vouch;
use tokio::sync::oneshot;

use crate::context::plan_statistics::{PlanRecorder, PlanStatistics};

/// The operation has requested to be moved. Zero before that.
const LEAVING: u8 = 1;
/// The operation runs on the query threads.
const OFFLOADED: u8 = 2;

/// Lets an operation request to be moved to the query threads. The default value never moves it.
///
/// All parts of an operation share it, so it also has the statistics of their plans and the time of their newest event, which
/// thus need no allocation of their own.
#[derive(Clone, Debug, Default)]
pub struct Offload {
    shared: Option<Arc<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Zero, [`LEAVING`] or [`OFFLOADED`].
    place: AtomicU8,
    /// Milliseconds until the operation's deadline, at the time of the request. The maximum means no deadline.
    time_left_ms: AtomicU64,
    plans: PlanRecorder,
    /// Zero if it has written none.
    event_time: AtomicU64,
    /// Zero if it has read without a cutoff.
    cutoff: AtomicU64,
    /// For how long it has waited for the locks of open transactions.
    lock_wait_us: AtomicU64,
    /// For how long it has waited for new data, as its client has asked.
    data_wait_us: AtomicU64,
    /// Of the client's cursor that it has opened or continued.
    cursor_account: OnceLock<Arc<Mutex<CursorAccount>>>,
    /// The collections that it has read. The first one needs no allocation.
    first_collection: OnceLock<CollectionId>,
    further_collections: Mutex<BTreeSet<CollectionId>>,
    vouching: OnceLock<Box<Vouching>>,
}

/// An operation of another node that takes a vouch in place of a commit (`docs/decisions/157-two-disks.md`).
#[derive(Debug)]
pub struct Vouching {
    /// That node.
    pub node: NodeId,
    /// The shard of the operation.
    pub shard: ShardId,
    /// The vouch on which its last write depends.
    pub given: Mutex<Option<Vouch>>,
}

/// What statistics remember of a client's cursor between its batches. The router only keeps it for as long as the cursor.
#[derive(Debug, Default)]
pub struct CursorAccount {
    /// The fingerprint of the query that has opened it.
    pub shape: Option<u64>,
    /// Its microseconds, returned documents, examined keys and examined documents so far.
    pub spent: [u64; 4],
}

/// Limit of the steps of a read on the serving threads: about half a millisecond.
const SERVING_STEPS_MAX: u64 = 10_000;

impl Offload {
    /// The step limit for the first slice of a read. `None` on the query threads, which have no limit.
    pub fn steps_allowed(&self) -> Option<u64> {
        self.is_serving().then_some(SERVING_STEPS_MAX)
    }

    /// The plans of the operation so far. `None` if it has none.
    pub fn plan_statistics(&self) -> Option<PlanStatistics> {
        self.shared.as_ref()?.plans.read()
    }

    /// The same without its indexes, which takes neither a lock nor an allocation.
    #[inline]
    pub fn plan_counts(&self) -> PlanStatistics {
        self.shared.as_ref().map(|shared| shared.plans.counts()).unwrap_or_default()
    }

    /// The account of the cursor that the operation has opened or continued.
    #[inline]
    pub fn cursor_account(&self) -> Option<&Arc<Mutex<CursorAccount>>> {
        self.shared.as_ref()?.cursor_account.get()
    }

    /// Notes that the operation opens or continues the cursor with this account.
    pub fn note_cursor(&self, account: &Arc<Mutex<CursorAccount>>) {
        if let Some(shared) = &self.shared {
            shared.cursor_account.get_or_init(|| Arc::clone(account));
        }
    }

    /// Lets the operation's writes to a shard be answered with a vouch for a node.
    pub fn take_vouches(&self, node: NodeId, shard: ShardId) {
        if let Some(shared) = &self.shared {
            shared.vouching.get_or_init(|| Box::new(Vouching { node, shard, given: Mutex::default() }));
        }
    }

    /// `None` unless the operation takes vouches.
    #[inline]
    pub fn vouching(&self) -> Option<&Vouching> {
        self.shared.as_ref()?.vouching.get().map(Box::as_ref)
    }

    /// Notes that the operation reads a collection.
    pub fn note_collection(&self, collection: CollectionId) {
        if let Some(shared) = &self.shared
            && *shared.first_collection.get_or_init(|| collection) != collection
        {
            shared.further_collections.lock().insert(collection);
        }
    }

    /// The collections that the operation has read so far.
    pub fn collections(&self) -> BTreeSet<CollectionId> {
        let Some(shared) = &self.shared else { return BTreeSet::new() };
        shared.further_collections.lock().iter().chain(shared.first_collection.get()).copied().collect()
    }

    /// For how long a change stream or a tailable cursor has waited for new data. `None` for other operations.
    #[inline]
    pub fn data_wait(&self) -> Option<Duration> {
        Some(self.shared.as_ref()?.data_wait_us.load(Ordering::Relaxed))
            .filter(|waited| *waited > 0)
            .map(Duration::from_micros)
    }

    /// Adds the time of `wait` to [`Offload::data_wait`].
    pub async fn await_data<T>(&self, wait: impl Future<Output = T>) -> T {
        let began = tokio::time::Instant::now();
        let outcome = wait.await;
        if let Some(shared) = &self.shared {
            shared.data_wait_us.fetch_add(began.elapsed().as_micros() as u64, Ordering::Relaxed);
        }
        outcome
    }

    /// Adds to the statistics of the operation's plans. The default value has none.
    pub fn record(&self, add: impl FnOnce(&PlanRecorder)) {
        if let Some(shared) = &self.shared {
            add(&shared.plans);
        }
    }

    /// The time of the newest event that the operation has written.
    pub fn event_time(&self) -> Option<Timestamp> {
        Some(self.shared.as_ref()?.event_time.load(Ordering::Relaxed))
            .filter(|time| *time > 0)
            .map(Timestamp::from_u64)
    }

    /// Notes that the operation has written an event with this time.
    pub fn note_event(&self, time: Option<Timestamp>) {
        if let Some((shared, time)) = self.shared.as_ref().zip(time) {
            shared.event_time.fetch_max(time.to_u64(), Ordering::Relaxed);
        }
    }

    /// The time up to which all reads of the operation have every write.
    pub fn cutoff(&self) -> Option<Timestamp> {
        Some(self.shared.as_ref()?.cutoff.load(Ordering::Relaxed))
            .filter(|time| *time > 0)
            .map(Timestamp::from_u64)
    }

    /// Notes that a read of the operation may lack writes after this time.
    pub fn note_cutoff(&self, time: Timestamp) {
        let earliest = |noted: u64| if noted == 0 { time.to_u64() } else { noted.min(time.to_u64()) };
        if let Some(shared) = &self.shared {
            shared.cutoff.update(Ordering::Relaxed, Ordering::Relaxed, earliest);
        }
    }

    /// For how long the operation has waited for the locks of open transactions, on any node.
    pub fn lock_wait(&self) -> Duration {
        Duration::from_micros(self.lock_wait_us().unwrap_or(0))
    }

    /// The same as it goes to another node. `None` if it has not waited.
    pub fn lock_wait_us(&self) -> Option<u64> {
        Some(self.shared.as_ref()?.lock_wait_us.load(Ordering::Relaxed)).filter(|waited| *waited > 0)
    }

    /// Notes the total of that after one of its parts has waited. Parts that wait at the same time count once.
    pub fn note_lock_wait(&self, total: Duration) {
        if let Some(shared) = &self.shared {
            shared
                .lock_wait_us
                .fetch_max(u64::try_from(total.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    /// Lets the operation's next write wait for the full time again.
    pub fn forget_lock_wait(&self) {
        self.shared.iter().for_each(|shared| shared.lock_wait_us.store(0, Ordering::Relaxed));
    }

    /// Whether the operation runs on a serving thread and can be moved.
    pub fn is_serving(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.place.load(Ordering::Relaxed) != OFFLOADED)
    }

    /// Requests the move, and resolves on a query thread. Resolves at once if the operation cannot be moved.
    pub async fn leave(&self, time_left_ms: u64) {
        let Some(shared) = &self.shared else { return };
        poll_fn(|context| {
            if shared.place.load(Ordering::Relaxed) == OFFLOADED {
                return Poll::Ready(());
            }
            shared.time_left_ms.store(time_left_ms, Ordering::Relaxed);
            shared.place.store(LEAVING, Ordering::Relaxed);
            // Combinators such as `join_all` poll only the parts that were woken. The next poll must reach this one.
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

/// Cancels an operation whose caller was dropped before it had the outcome. Other operations may share the interrupt,
/// so it must not be raised when this one has ended.
struct InterruptOnDrop {
    interrupt: Interrupt,
    has_outcome: bool,
}

impl Drop for InterruptOnDrop {
    fn drop(&mut self) {
        if !self.has_outcome {
            self.interrupt.raise(InterruptReason::ClientLeft);
        }
    }
}

/// Runs an operation in the caller's task. When the operation requests it, `spawn` moves the rest to the query
/// threads. `interrupt` belongs to the operation. Returns `None` if the operation panicked on a query thread.
pub async fn run<T, F>(
    spawn: impl FnOnce(BoxFuture<'static, ()>),
    interrupt: Interrupt,
    operation: impl FnOnce(Offload) -> F,
) -> Option<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let shared = Arc::new(Shared::default());
    let mut operation: BoxFuture<'static, T> =
        Box::pin(operation(Offload { shared: Some(Arc::clone(&shared)) }));
    let served = poll_fn(|context| match operation.as_mut().poll(context) {
        Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
        Poll::Pending if shared.place.load(Ordering::Relaxed) == LEAVING => Poll::Ready(None),
        Poll::Pending => Poll::Pending,
    });
    if let Some(outcome) = served.await {
        return Some(outcome);
    }
    shared.place.store(OFFLOADED, Ordering::Relaxed);
    let (tell, mut told) = oneshot::channel();
    let mut watched = InterruptOnDrop { interrupt, has_outcome: false };
    spawn(Box::pin(async move {
        // The caller may have been dropped.
        let _ = tell.send(operation.await);
    }));
    let outcome = match shared.time_left_ms.load(Ordering::Relaxed) {
        u64::MAX => told.await,
        time_left_ms => tokio::select! {
            biased;
            outcome = &mut told => outcome,
            () = tokio::time::sleep(Duration::from_millis(time_left_ms)) => {
                watched.interrupt.raise(InterruptReason::DeadlinePassed);
                told.await
            }
        },
    };
    watched.has_outcome = true;
    outcome.ok()
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    fn spawn(task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }

    fn refuse(_: BoxFuture<'static, ()>) {
        panic!("a short operation must not be moved");
    }

    #[tokio::test]
    async fn a_short_operation_is_not_moved() {
        let short = |offload: Offload| async move {
            tokio::task::yield_now().await;
            offload.is_serving()
        };
        assert_eq!(run(refuse, Interrupt::new(), short).await, Some(true));
    }

    #[tokio::test]
    async fn all_parts_of_a_joined_operation_continue_after_the_move() {
        let long = |offload: Offload| async move {
            // With this many parts, `join_all` polls only those that were woken.
            let parts = (0..100).map(|number| {
                let offload = offload.clone();
                async move {
                    offload.leave(u64::MAX).await;
                    (number, offload.is_serving())
                }
            });
            join_all(parts).await
        };
        let parts = run(spawn, Interrupt::new(), long).await.expect("it does not panic");
        assert_eq!(parts, (0..100).map(|number| (number, false)).collect::<Vec<_>>());
    }

    #[tokio::test(start_paused = true)]
    async fn a_moved_operation_is_cancelled_at_its_deadline_and_when_its_caller_is_dropped() {
        let interrupt = Interrupt::new();
        let long = |offload: Offload| {
            let interrupt = interrupt.clone();
            async move {
                offload.leave(1_000).await;
                interrupt.raised().await
            }
        };
        assert_eq!(run(spawn, interrupt.clone(), long).await, Some(InterruptReason::DeadlinePassed));

        let interrupt = Interrupt::new();
        let for_ever = |offload: Offload| async move {
            offload.leave(u64::MAX).await;
            std::future::pending::<()>().await;
        };
        let waited = tokio::time::timeout(Duration::from_secs(1), run(spawn, interrupt.clone(), for_ever));
        assert!(waited.await.is_err());
        assert_eq!(interrupt.reason(), Some(InterruptReason::ClientLeft));
    }

    #[tokio::test]
    async fn an_operation_that_ends_does_not_cancel_others_of_the_same_request() {
        let interrupt = Interrupt::new();
        let long = |offload: Offload| async move { offload.leave(u64::MAX).await };
        assert_eq!(run(spawn, interrupt.clone(), long).await, Some(()));
        assert_eq!(interrupt.reason(), None);
    }

    #[tokio::test]
    async fn a_panic_on_a_query_thread_ends_the_call() {
        let broken = |offload: Offload| async move {
            offload.leave(u64::MAX).await;
            panic!("on purpose");
        };
        assert_eq!(run::<(), _>(spawn, Interrupt::new(), broken).await, None);
    }
}
