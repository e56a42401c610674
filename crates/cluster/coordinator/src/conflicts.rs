//! How often the coordinator repeats work that has lost against a concurrent write, and how long it pauses in between.
//!
//! Pauses are random, because two routers that keep in step would defeat each other again. The caller decides what a conflict is, and
//! checks its deadline. Failovers are retried by `cluster::retry`, and a client's snapshot is renewed by `transactions::repeats`.

use std::time::Duration;

use base::MonoTime;
use cluster::Cluster;
use shard::writes::statements::UPSERT_ATTEMPTS_MAX;

/// The longest pause, in milliseconds.
const PAUSE_MS_MAX: u64 = 8;
/// The same for a pause that follows the duration of an attempt.
const LONG_PAUSE_MS_MAX: u64 = 2_000;

/// The attempts at one piece of work. It begins as one of the constants.
pub struct ConflictRetries {
    begun: u32,
    /// `None` if only the deadline ends them.
    attempts_max: Option<u32>,
    attempts_without_pause: u32,
    /// Each further attempt begins with one more pause, up to this number.
    pauses_max: u32,
    /// Whether an attempt defeats all others that run meanwhile. From the third attempt on, a pause may then be as long as an attempt.
    pauses_for_attempt: bool,
    latest_began: Option<MonoTime>,
}

impl ConflictRetries {
    /// The transaction that moves a document to another shard.
    pub(crate) const MOVE: Self = Self { pauses_max: 4, pauses_for_attempt: true, ..Self::up_to(None) };
    /// A search in several shards. A document that several clients want is usually won without a pause.
    pub(crate) const SEARCH: Self = Self { attempts_without_pause: 8, pauses_max: 16, ..Self::up_to(None) };
    /// The shared search and the writes of a batch of statements. Those that are still left are then sought one by one.
    pub(crate) const BATCH: Self = Self::up_to(Some(4));
    /// An upsert for many documents. Its next attempt finds the document that another client has inserted.
    pub(crate) const UPSERT: Self = Self { pauses_max: 0, ..Self::up_to(Some(UPSERT_ATTEMPTS_MAX)) };
    /// The transaction of an undo with a single batch.
    pub const SMALL_UNDO: Self = Self::up_to(Some(30));
    /// The transaction of an undo with several batches.
    pub const LARGE_UNDO: Self = Self::up_to(Some(2));

    const fn up_to(attempts_max: Option<u32>) -> Self {
        Self {
            begun: 0,
            attempts_max,
            attempts_without_pause: 1,
            pauses_max: 1,
            pauses_for_attempt: false,
            latest_began: None,
        }
    }

    /// Whether another attempt may follow a conflict.
    pub fn has_attempts_left(&self) -> bool {
        self.attempts_max.is_none_or(|max| self.begun < max)
    }

    /// Counts an attempt, and waits until it may begin. The first one never waits.
    pub async fn begin_attempt(&mut self, cluster: &Cluster) {
        self.begun = self.begun.saturating_add(1);
        let took = self.latest_began.map(|began| cluster.clock.monotonic().since(began)).unwrap_or_default();
        let longest_ms =
            u64::try_from(took.as_millis()).unwrap_or(u64::MAX).clamp(PAUSE_MS_MAX, LONG_PAUSE_MS_MAX);
        for _ in 0..self.begun.saturating_sub(self.attempts_without_pause).min(self.pauses_max) {
            pause_up_to(cluster, longest_ms).await;
        }
        self.latest_began = (self.pauses_for_attempt && self.begun > 1).then(|| cluster.clock.monotonic());
    }
}

/// Waits for a short, random time.
pub(crate) async fn pause(cluster: &Cluster) {
    pause_up_to(cluster, PAUSE_MS_MAX).await;
}

async fn pause_up_to(cluster: &Cluster, longest_ms: u64) {
    tokio::time::sleep(Duration::from_millis(cluster.entropy.below(longest_ms) + 1)).await;
}
