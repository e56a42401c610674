//! When a leader removes old records, and how every replica knows how old they are.
//!
//! From time to time a replica notes the time of its newest committed entry, together with its monotonic clock. Entry
//! times ascend, so every record with a time up to that one was written before that moment. Followers do the same, so
//! that a new leader can go on at once. Always holds: a record counts as idle only after it has existed for the whole
//! limit by the monotonic clock, even if somebody sets a wall clock forward.

use std::collections::VecDeque;
use std::time::Duration;

use base::limits::SESSION_IDLE_MS_MAX;
use base::{MonoTime, Timestamp};

use super::core::Core;

/// How long a session may be idle.
const IDLE_MAX: Duration = Duration::from_millis(SESSION_IDLE_MS_MAX);
/// The least time between two milestones: a little less than the upkeep interval.
const MILESTONE_INTERVAL: Duration = Duration::from_secs(50);

/// The newest entry times at certain moments.
#[derive(Default)]
pub(crate) struct Milestones(VecDeque<(MonoTime, Timestamp)>);

impl Milestones {
    /// Adds a milestone if the shard is complete. Returns up to which time records are idle.
    pub(crate) fn advance(&mut self, core: &Core, is_complete: bool) -> Option<Timestamp> {
        let (now, time) = (core.clock().monotonic(), core.clock().now());
        if is_complete {
            self.add(now, core.newest_time);
        }
        let idle_until = self.idle_until(now, time);
        core.injected_idle_until().or(idle_until)
    }

    fn add(&mut self, now: MonoTime, committed: Timestamp) {
        if self.0.back().is_none_or(|(at, _)| now.since(*at) >= MILESTONE_INTERVAL) {
            self.0.push_back((now, committed));
        }
    }

    /// Entries up to this time are older than a session may be idle, by the monotonic clock and by the node's clock,
    /// which says `time`. `None` while this replica has not run for that long.
    fn idle_until(&mut self, now: MonoTime, time: Timestamp) -> Option<Timestamp> {
        let is_past = |(at, _): &(MonoTime, Timestamp)| now.since(*at) >= IDLE_MAX;
        while self.0.get(1).is_some_and(is_past) {
            self.0.pop_front();
        }
        let (_, committed) = *self.0.front().filter(|first| is_past(first))?;
        let idle_ms = i64::try_from(SESSION_IDLE_MS_MAX).expect("minutes");
        Some(committed.min(Timestamp::from_millis(time.millis() - idle_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Up to which minute records are idle at the end. The newest entry had these times, a minute apart.
    fn idle_until(times_min: impl IntoIterator<Item = i64>) -> Option<i64> {
        let mut milestones = Milestones::default();
        let mut idle = None;
        for (minute, time_min) in (0..).zip(times_min) {
            let now = MonoTime(Duration::from_secs(minute * 60));
            let time = Timestamp::from_millis(time_min * 60_000);
            milestones.add(now, time);
            idle = milestones.idle_until(now, time);
            assert!(milestones.0.len() <= 32);
        }
        idle.map(|until| until.millis() / 60_000)
    }

    #[test]
    fn only_records_older_than_half_an_hour_are_idle_whatever_the_wall_clock_says() {
        assert_eq!(idle_until(1_000..1_030), None, "the replica has not run for half an hour");
        assert_eq!(idle_until(1_000..1_031), Some(1_000));
        assert_eq!(idle_until(1_000..1_100), Some(1_069));
        let leap = (1_000..1_050).chain(2_000..2_010);
        assert_eq!(idle_until(leap), Some(1_029), "somebody set the wall clock forward");
        let slow = (1_000..1_050).chain([1_049; 10]);
        assert_eq!(
            idle_until(slow),
            Some(1_019),
            "somebody set the wall clock back, and the node's clock only counts up"
        );
    }
}
