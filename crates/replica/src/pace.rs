//! Limits the rate of background copies, so that clients stay fast: snapshots that a node sends, and shards that it
//! copies in a reshard.
//!
//! `rpc` asks before each chunk of a snapshot, and `router` before and after each batch of a shard. A [`Pace`] only
//! says how long to wait. Always holds: while the node serves clients, all copies together get a fixed number of bytes
//! a second. Otherwise they get several times as much.

use std::time::Duration;

use base::MonoTime;
use parking_lot::Mutex;

/// How much faster copies are while no client is served.
const ALONE_TIMES: u64 = 8;
/// The pause after a batch while clients are served, as a multiple of the time that the batch took. On a busy machine,
/// both are longer.
const REST_TIMES: u32 = 4;
/// How long operations are counted before deciding whether clients are served.
const DECISION_INTERVAL: Duration = Duration::from_millis(100);
/// A longer period says nothing about the present, so clients are assumed.
const DECISION_INTERVAL_MAX: Duration = Duration::from_secs(15);
/// Clients count for this long after they were last served. A copy that has stalled them for a moment must not conclude that they are gone.
const CLIENTS_REMEMBERED: Duration = Duration::from_secs(3);
/// Clients count as served from this many operations a second. The cluster's own operations are fewer.
const SERVED_PER_S: u64 = 50;

/// See the module's comment.
#[derive(Debug)]
pub struct Pace {
    bytes_per_second: u64,
    state: Mutex<PaceState>,
}

#[derive(Debug, Default)]
struct PaceState {
    /// When all bytes so far will have been sent at the current rate.
    free_at: Option<MonoTime>,
    /// The count of operations at the last decision, and its time.
    decided: Option<(u64, MonoTime)>,
    /// The last decision that has counted clients.
    served_at: Option<MonoTime>,
    is_alone: bool,
}

impl Pace {
    /// `bytes_per_second` is the rate while clients are served.
    pub fn new(bytes_per_second: u64) -> Pace {
        Pace { bytes_per_second: bytes_per_second.max(1), state: Mutex::default() }
    }

    /// How long to wait before sending these bytes. `operations` is the number of client operations that the node has
    /// served so far.
    pub fn wait(&self, bytes: u64, operations: u64, now: MonoTime) -> Duration {
        let mut state = self.state.lock();
        state.decide(operations, now);
        let times = if state.is_alone { ALONE_TIMES } else { 1 };
        let nanos =
            u128::from(bytes) * 1_000_000_000 / u128::from(self.bytes_per_second.saturating_mul(times));
        let start = state.free_at.map_or(now, |free_at| free_at.max(now));
        state.free_at = Some(start + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)));
        start.since(now)
    }

    /// Whether the node served no clients at the last [`Pace::wait`].
    pub fn is_alone(&self) -> bool {
        self.state.lock().is_alone
    }

    /// How long to pause after a batch that took this time.
    pub fn rest(&self, taken: Duration) -> Duration {
        if self.is_alone() { Duration::ZERO } else { taken.saturating_mul(REST_TIMES) }
    }
}

impl PaceState {
    fn decide(&mut self, operations: u64, now: MonoTime) {
        let Some((before, at)) = self.decided else {
            self.decided = Some((operations, now));
            return;
        };
        let elapsed = now.since(at);
        if elapsed < DECISION_INTERVAL {
            return;
        }
        let served = u128::from(operations.saturating_sub(before)) * 1_000;
        if served >= u128::from(SERVED_PER_S) * elapsed.as_millis() {
            self.served_at = Some(now);
        }
        self.is_alone = elapsed <= DECISION_INTERVAL_MAX
            && self.served_at.is_none_or(|at| now.since(at) >= CLIENTS_REMEMBERED);
        self.decided = Some((operations, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn at_ms(ms: u64) -> MonoTime {
        MonoTime::default() + Duration::from_millis(ms)
    }

    /// Bytes sent in the 100 ms after `from_ms`, with this many operations `before` and `served` in that time.
    fn sent_in_100_ms(pace: &Pace, from_ms: u64, before: u64, served: u64) -> u64 {
        let (mut now, mut sent) = (at_ms(from_ms), 0);
        while now < at_ms(from_ms + 100) {
            let part = now.since(at_ms(from_ms)).as_millis() as u64;
            now = now + pace.wait(MIB / 16, before + served * part / 100, now) + Duration::from_micros(1);
            sent += MIB / 16;
        }
        sent
    }

    #[test]
    fn the_rate_is_limited_while_clients_are_served() {
        let pace = Pace::new(32 * MIB);
        let first = sent_in_100_ms(&pace, 0, 0, 100);
        let second = sent_in_100_ms(&pace, 100, 100, 100);
        assert!(
            (3 * MIB..4 * MIB).contains(&first),
            "before anything is counted, clients are assumed: {first}"
        );
        assert!((3 * MIB..4 * MIB).contains(&second), "{second}");
    }

    #[test]
    fn the_rate_is_several_times_higher_until_clients_are_served() {
        let pace = Pace::new(32 * MIB);
        sent_in_100_ms(&pace, 0, 0, 0);
        let alone = sent_in_100_ms(&pace, 100, 0, 0);
        assert!(alone > 20 * MIB, "{alone}");
        assert_eq!(pace.rest(Duration::from_millis(5)), Duration::ZERO);
        sent_in_100_ms(&pace, 200, 0, 100);
        let beside = sent_in_100_ms(&pace, 300, 100, 100);
        assert!(beside < 4 * MIB, "{beside}");
        assert_eq!(pace.rest(Duration::from_millis(5)), Duration::from_millis(20));
    }

    #[test]
    fn stalled_clients_are_not_gone() {
        let pace = Pace::new(32 * MIB);
        let looks = [(0, 0), (100, 50), (200, 50), (2_000, 60), (3_100, 60)].map(|(ms, operations)| {
            pace.wait(0, operations, at_ms(ms));
            pace.is_alone()
        });
        assert_eq!(looks, [false, false, false, false, true]);
    }

    #[test]
    fn an_idle_night_does_not_hide_the_clients_of_the_morning() {
        let pace = Pace::new(32 * MIB);
        pace.wait(0, 0, at_ms(0));
        pace.wait(0, 0, at_ms(100));
        assert!(pace.is_alone());
        pace.wait(0, 100_000, at_ms(8 * 3_600_000));
        assert!(!pace.is_alone());
    }
}
