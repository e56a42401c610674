//! A node's budget for entries that are in memory because its store has not applied them (`docs/decisions/137-unapplied-entries.md`).
//!
//! A client is answered when its entry is committed, so only this budget slows clients that outrun the store.
//! `owner::leader::admission` and `owner::replication::backlog` enforce it.
//!
//! - The leaders share three quarters. The size of an entry is known only after its evaluation, so a leader needs room, and reserves none.
//! - From one half on, a leader waits for its own entries. The remainder is for leaders that have hardly any, at last in a queue.
//! - Followers get no entries while the committed ones, of any role, exceed the whole budget. So neither role starves the other.
//!
//! Always holds: the queue and the followers wait only for this node's disk. Entries that wait long for a quorum do not count against them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// From so many eighths of the budget on, leaders return their bytes without waiting for a tick.
const PROMPT_EIGHTHS: u64 = 2;
/// From here on, busy leaders wait for their own entries.
const BUSY_EIGHTHS: u64 = 4;
/// From here on, the other leaders join the queue.
const QUEUE_EIGHTHS: u64 = 5;
/// From here on, the queue stands still.
const LEADERS_EIGHTHS: u64 = 6;
/// A leader is busy with more than one of this many parts of the budget.
const BUSY_PARTS: u64 = 2_048;

/// The unapplied entries of a node, in bytes.
pub(crate) struct Backlog {
    bytes_max: u64,
    /// The committed entries that wait for the store.
    pub(crate) committed: AtomicU64,
    /// The entries of leaders, committed or not.
    proposed: AtomicU64,
    /// The proposed entries whose commit is overdue.
    stalled: AtomicU64,
    /// Its one permit belongs to the first leader in the queue.
    queue: Arc<Semaphore>,
    freed: Notify,
}

impl Backlog {
    pub(crate) fn new(bytes_max: u64) -> Backlog {
        let (committed, proposed, stalled, freed) = Default::default();
        Backlog { bytes_max, committed, proposed, stalled, queue: Arc::new(Semaphore::new(1)), freed }
    }

    /// Whether followers ask their leaders to send no entries.
    pub(crate) fn is_full(&self) -> bool {
        self.committed.load(Ordering::Relaxed) > self.bytes_max
    }

    /// Whether followers drop entries. Their request may be lost.
    pub(crate) fn overflows(&self) -> bool {
        self.committed.load(Ordering::Relaxed) > 2 * self.bytes_max
    }

    /// Waits in the queue until there is room. The next leader waits until the permit is dropped.
    pub(crate) async fn admit(&self) -> OwnedSemaphorePermit {
        let permit = self.queue.clone().acquire_owned().await.expect("the queue is never closed");
        while self.advancing() >= self.eighths(LEADERS_EIGHTHS) {
            self.freed.notified().await;
        }
        permit
    }

    fn advancing(&self) -> u64 {
        self.proposed.load(Ordering::SeqCst).saturating_sub(self.stalled.load(Ordering::SeqCst))
    }

    fn eighths(&self, eighths: u64) -> u64 {
        self.bytes_max / 8 * eighths
    }
}

/// The unapplied entries of one leader. They count in the node's backlog until this is dropped.
pub(crate) struct BacklogShare {
    backlog: Arc<Backlog>,
    bytes: u64,
    stalled_bytes: u64,
}

impl BacklogShare {
    pub(crate) fn new(backlog: Arc<Backlog>) -> BacklogShare {
        BacklogShare { backlog, bytes: 0, stalled_bytes: 0 }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.backlog.proposed.fetch_add(bytes, Ordering::SeqCst);
    }

    pub(crate) fn remove(&mut self, bytes: u64) {
        self.bytes -= bytes;
        self.set_stalled(self.stalled_bytes.min(self.bytes));
        if self.backlog.proposed.fetch_sub(bytes, Ordering::SeqCst) >= self.backlog.eighths(LEADERS_EIGHTHS) {
            self.backlog.freed.notify_one();
        }
    }

    /// Sets how many of the bytes are overdue for their commit.
    pub(crate) fn set_stalled(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.stalled_bytes, bytes);
        if bytes != before {
            self.backlog.stalled.fetch_add(bytes.wrapping_sub(before), Ordering::SeqCst);
            self.backlog.freed.notify_one();
        }
    }

    /// Whether a leader without room waits for its own entries, and not in the queue.
    pub(crate) fn is_busy(&self) -> bool {
        self.bytes > self.backlog.bytes_max / BUSY_PARTS
    }

    /// Whether the leader may propose an entry without waiting.
    pub(crate) fn has_room(&self) -> bool {
        let backlog = &self.backlog;
        match self.is_busy() {
            true => backlog.proposed.load(Ordering::Relaxed) < backlog.eighths(BUSY_EIGHTHS),
            false => backlog.advancing() < backlog.eighths(QUEUE_EIGHTHS),
        }
    }

    /// Whether a leader may soon wait for these bytes.
    pub(crate) fn is_wanted(&self) -> bool {
        self.bytes > 0
            && self.backlog.proposed.load(Ordering::Relaxed) >= self.backlog.eighths(PROMPT_EIGHTHS)
    }
}

impl Drop for BacklogShare {
    fn drop(&mut self) {
        self.remove(self.bytes);
    }
}
