//! How far a task is, how fast it goes, and when it will end.
//!
//! Always holds: rates are those of the last seconds, so they follow a change of the load or of the settings.

use std::time::Duration;

use base::{NodeId, ShardId};
use tokio::time::Instant;

use super::kind::{Kind, Priority};

/// The rate of an advancing task is the mean over one to two such periods.
const PERIOD: Duration = Duration::from_secs(5);
/// A shorter time gives no rate.
const MEASURED_MIN: Duration = Duration::from_millis(500);

/// A running task, for the status.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskStatus {
    /// What it does.
    pub kind: Kind,
    /// Its current priority.
    pub priority: Priority,
    /// The shard, if it concerns only one.
    pub shard: Option<ShardId>,
    /// The other end of a snapshot.
    pub peer: Option<NodeId>,
    /// The bytes of its steps so far.
    pub bytes: u64,
    /// Their recent rate.
    pub bytes_per_s: Option<u64>,
    /// The part that is done, from 0 to 1.
    pub done: Option<f64>,
    /// What that is a part of, in the unit of the task.
    pub total: Option<u64>,
    /// The time to its end at the recent rate.
    pub time_left: Option<Duration>,
}

/// A number that grows.
pub(super) struct Counter {
    pub(super) value: u64,
    /// Its values at the beginnings of the last two periods.
    marks: [(Instant, u64); 2],
}

impl Counter {
    pub(super) fn new(value: u64, now: Instant) -> Counter {
        Counter { value, marks: [(now, value); 2] }
    }

    /// A smaller value begins the measurement again.
    pub(super) fn set(&mut self, value: u64, now: Instant) {
        if value < self.value {
            self.marks = [(now, value); 2];
        } else if now - self.marks[1].0 >= PERIOD {
            self.marks = [self.marks[1], (now, value)];
        }
        self.value = value;
    }

    pub(super) fn per_s(&self, now: Instant) -> Option<f64> {
        let (since, before) = self.marks[0];
        (now - since >= MEASURED_MIN).then(|| (self.value - before) as f64 / (now - since).as_secs_f64())
    }

    /// `None` while it does not grow.
    pub(super) fn time_to(&self, total: u64, now: Instant) -> Option<Duration> {
        Duration::try_from_secs_f64(total.saturating_sub(self.value) as f64 / self.per_s(now)?).ok()
    }
}
