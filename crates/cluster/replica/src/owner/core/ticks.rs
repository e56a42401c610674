//! When the clock of a replica's group ticks.
//!
//! All groups of a node tick at the same moments. So an idle node wakes up once a tick, not once for each group, and
//! the messages of all groups share frames. Always holds: missed ticks are never caught up. However late some ticks
//! are, any `n` ticks after one take at least `n` times [`TICK_MS`] less [`TICK_SLACK_MS`]. Leases rely on that.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use super::Core;
use crate::group::{HEARTBEAT_TICKS, TICK_MS, TICK_SLACK_MS};

/// After a late tick, the ticks return to the common moments in steps of this many milliseconds. Each step makes one
/// tick longer.
const STEP_MS: u64 = 10;
/// For how many milliseconds after a tick non-urgent messages leave at once.
const DEPARTURE_MS: u64 = 10;
/// How many ticks a replica that stops waits for another one to take over, and for its last proposals to be committed.
const STOPPING_TICKS_MAX: u64 = 20;
/// Each time that this fits into the group's round trip, its timeouts grow by their usual length. So the shortest election timeout
/// is always above three round trips.
const ROUND_TRIP_STEP_MS: u64 = 125;
/// Ticks between two looks at the round trip.
const ROUND_TRIP_TICKS: u64 = 8;

/// The ticks of an owner loop.
#[derive(Default)]
pub(crate) struct TickCounts {
    /// Ticks since the replica was opened.
    now: u64,
    /// Whether the next tick does not count.
    skips_next: bool,
    /// Ticks since the replica was asked to stop.
    stopping: u64,
    /// The longest round trip to another voter.
    round_trip: Duration,
    /// The peak of the round trips to the leader. An overloaded leader sends its heartbeats late, and an election would only pass its
    /// load to a node with cold caches.
    leader_peak: Duration,
}

impl TickCounts {
    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// Whether the round trip to another voter is known to take any time.
    pub(crate) fn has_round_trip(&self) -> bool {
        !self.round_trip.is_zero()
    }

    pub(crate) fn has_waited_to_stop(&self) -> bool {
        self.stopping >= STOPPING_TICKS_MAX * self.timeout_factor()
    }

    /// How many times longer the group's timeouts are than among near nodes.
    pub(crate) fn timeout_factor(&self) -> u64 {
        1 + self.round_trip.as_millis() as u64 / ROUND_TRIP_STEP_MS
    }

    /// The same for the election timeout.
    fn election_factor(&self) -> u64 {
        1 + self.round_trip.max(self.leader_peak).as_millis() as u64 / ROUND_TRIP_STEP_MS
    }
}

impl Core {
    /// Gives the group the node's tick of this number. Returns whether it sends heartbeats, or `None` if the tick does not count.
    pub(crate) fn tick(&mut self, number: u64) -> Option<bool> {
        if std::mem::take(&mut self.ticks.skips_next) {
            return None;
        }
        if self.ticks.now.is_multiple_of(ROUND_TRIP_TICKS) {
            let round_trips = self.members().voters.iter().map(|voter| self.round_trip(*voter));
            self.ticks.round_trip = round_trips.max().unwrap_or_default();
        }
        // A peak that delays elections is looked at in each tick, so that it ends as soon as the leader's connection does.
        if self.ticks.now.is_multiple_of(HEARTBEAT_TICKS) || self.ticks.election_factor() > 1 {
            let (members, transport) = (self.members(), &self.context.options.transport);
            let leader = self.group.other_leader().and_then(|leader| members.nodes.get(&leader));
            self.ticks.leader_peak = leader.map_or(Duration::ZERO, |node| transport.peak_round_trip(*node));
        }
        if !self.ticks.now.is_multiple_of(self.ticks.election_factor()) {
            self.group.postpone_election();
        }
        let sends_heartbeats = self.group.tick();
        // The heartbeats of all groups leave in the same ticks of the node, so that they share frames.
        self.ticks.skips_next = sends_heartbeats && !number.is_multiple_of(HEARTBEAT_TICKS);
        self.ticks.now += 1;
        self.ticks.stopping += u64::from(self.is_stopping());
        Some(sends_heartbeats)
    }
}

/// A timer for the ticks of one group.
pub(crate) struct Ticks {
    /// The first tick of the node.
    origin: Instant,
    /// When the next tick is due, in milliseconds since the origin.
    due_ms: u64,
    sleep: Pin<Box<Sleep>>,
}

impl Ticks {
    /// The first tick comes about [`TICK_MS`] from now.
    pub(crate) fn new(origin: Instant) -> Ticks {
        let due_ms = next_ms(now_ms(origin));
        Ticks { origin, due_ms, sleep: Box::pin(sleep_until(origin + Duration::from_millis(due_ms))) }
    }

    /// Waits for the next tick, and returns its approximate number among the ticks of the node. No tick is lost when
    /// the future is dropped.
    pub(crate) async fn tick(&mut self) -> u64 {
        self.sleep.as_mut().await;
        let number = self.due_ms / TICK_MS;
        self.restart();
        number
    }

    /// The next tick comes about [`TICK_MS`] from now.
    pub(crate) fn restart(&mut self) {
        self.due_ms = next_ms(now_ms(self.origin));
        self.sleep.as_mut().reset(self.origin + Duration::from_millis(self.due_ms));
    }
}

/// When non-urgent messages leave a node: together with its next tick, at most [`TICK_MS`] from now. So they wake up
/// neither this node nor others more often.
pub(crate) fn departure(origin: Instant) -> Instant {
    origin + Duration::from_millis(departure_ms(now_ms(origin)))
}

fn departure_ms(now_ms: u64) -> u64 {
    match now_ms % TICK_MS < DEPARTURE_MS {
        true => now_ms,
        false => now_ms.next_multiple_of(TICK_MS),
    }
}

fn now_ms(origin: Instant) -> u64 {
    u64::try_from(origin.elapsed().as_micros().div_ceil(1000))
        .expect("a process runs for less than centuries")
}

/// When the tick after one at `now_ms` is due: the next multiple of [`TICK_MS`] that is neither too early nor much too
/// late, or one step nearer to it.
fn next_ms(now_ms: u64) -> u64 {
    let even = (now_ms + TICK_MS - TICK_SLACK_MS).next_multiple_of(TICK_MS);
    match even <= now_ms + TICK_MS + STEP_MS {
        true => even,
        false => (now_ms + TICK_MS).next_multiple_of(STEP_MS),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn groups_that_begin_at_different_times_tick_together() {
        for start_ms in 0..200 {
            let third = (0..3).fold(start_ms, |now_ms, _| next_ms(now_ms));
            let later = (0..5).fold(third, |now_ms, _| next_ms(now_ms + 1));
            assert_eq!(later % TICK_MS, 0, "a group that begins at {start_ms}");
        }
    }

    #[test]
    fn non_urgent_messages_leave_with_a_tick() {
        let departures: Vec<_> = [100, 109, 110, 149, 150].map(departure_ms).into();
        assert_eq!(departures, [100, 109, 150, 150, 150]);
    }

    proptest! {
        #[test]
        fn late_ticks_are_not_caught_up(
            start_ms in 0..1000_u64, late_ms in proptest::collection::vec(0..120_u64, 1..40),
        ) {
            let mut ticks = vec![start_ms];
            for late_ms in late_ms {
                ticks.push(next_ms(ticks[ticks.len() - 1]) + late_ms);
            }
            for (position, from) in ticks.iter().enumerate() {
                for (count, to) in ticks[position..].iter().enumerate() {
                    prop_assert!(to - from + TICK_SLACK_MS >= count as u64 * TICK_MS);
                }
            }
        }
    }
}
