//! The hybrid logical clock of a node, from which every timestamp comes.
//!
//! See Kulkarni, Demirbas et al., "Logical Physical Clocks", 2014. The clock follows the wall clock, and increments a
//! counter while the wall clock stands still or has been set back. Every frame between nodes carries the sender's
//! reading, and the receiver advances its clock to that reading before it handles the frame. So an event that another
//! one caused always has a later timestamp, even on another node and with wall clocks that disagree.
//!
//! Each node has one clock. Its readings never decrease, not even over a restart. To ensure that, no reading exceeds a
//! durable upper bound, which `replica` writes some seconds ahead. After a restart, the clock continues from that
//! bound. It does not follow large jumps of the wall clock at once (`clock_filter`).

use std::pin::pin;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thiserror::Error;
use tokio::sync::Notify;

use crate::clock_filter::{ClockFilter, ClockState, DAY_MS, POSSIBLE_MS};
use crate::limits::{CLOCK_AHEAD_MS_MAX, CLUSTER_TIME_AHEAD_MS_MAX};
use crate::{Clock, MonoTime, Timestamp};

/// How far a new bound is ahead of the clock, in milliseconds.
const BOUND_AHEAD_MS: u64 = 5_000;
/// The part of the range below the bound that only the counter may use, in milliseconds. It allows 400 million readings
/// while a new bound is being written; after those, the clock stands still.
const BOUND_RESERVE_MS: u64 = 100;

/// How far [`HybridClock::ahead_by`] is ahead at least: 1/64 of a millisecond, in readings.
const AHEAD_COUNT: u64 = 1 << 16;
/// It passes a promise that is at most this far ahead of the wall clock, in milliseconds, so that routers do not spoil each other's read times.
/// A later one is that of a router on a slow link. If the others passed that too, it could never be far enough ahead, and the clocks would run away.
const NEAR_PROMISE_MS: i64 = 16;
/// How far a client may advance a clock that does not follow its wall clock. Such a clock runs on from there, and loses a little more than
/// this between two bounds.
const CLIENT_LEAD_MS_MAX: i64 = 100;
/// No node follows another one beyond this time, which is a year before timestamps end.
const HEARD_MS_MAX: i64 = POSSIBLE_MS.end + 5 * 365 * DAY_MS;

/// The hybrid logical clock of a node.
pub struct HybridClock {
    clock: Arc<dyn Clock>,
    /// The newest reading.
    last: AtomicU64,
    /// The durable upper bound of all readings.
    bound: AtomicU64,
    filter: Mutex<ClockFilter>,
    /// The physical time less the wall clock, at the filter's last step.
    offset_ms: AtomicI64,
    /// The latest reading that [`HybridClock::greet`] has accepted, in milliseconds.
    greeted_ms: AtomicI64,
    /// The highest reading received from another node that was ahead of this clock.
    received: AtomicU64,
    /// The latest time of [`HybridClock::promise`].
    promised: AtomicU64,
    /// The latest time of [`HybridClock::promise_for_catalog`].
    promised_for_catalog: AtomicU64,
    /// Notified when the bound was raised.
    bound_raised: Notify,
    /// Notified when the clock needs a higher bound before the next regular one.
    bound_requested: Notify,
}

/// The clock of another node is too far ahead to be right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("its clock is {} s ahead", .ahead_ms / 1000)]
pub struct ClockAhead {
    /// How far it is ahead of this node's clock, in milliseconds.
    pub ahead_ms: i64,
}

impl HybridClock {
    /// A hybrid clock that follows the wall clock of `clock`. Its readings are zero until it has a bound.
    pub fn new(clock: Arc<dyn Clock>) -> HybridClock {
        HybridClock {
            filter: Mutex::new(new_filter(clock.as_ref())),
            clock,
            last: AtomicU64::new(0),
            bound: AtomicU64::new(0),
            offset_ms: AtomicI64::new(0),
            greeted_ms: AtomicI64::new(0),
            received: AtomicU64::new(0),
            promised_for_catalog: AtomicU64::new(0),
            promised: AtomicU64::new(0),
            bound_raised: Notify::new(),
            bound_requested: Notify::new(),
        }
    }

    /// A new timestamp, later than all earlier readings.
    pub fn tick(&self) -> Timestamp {
        let (physical, bound) = (self.physical(self.clock.wall_ms()), self.bound.load(Ordering::SeqCst));
        let next = |last: u64| physical.max(last + 1).min(bound.max(last));
        Timestamp::from_u64(next(self.last.update(Ordering::SeqCst, Ordering::SeqCst, next)))
    }

    /// The current reading, which other nodes advance their clocks to. Not earlier than any reading before it.
    pub fn now(&self) -> Timestamp {
        self.now_with_wall_ms().0
    }

    /// As [`HybridClock::now`], with the wall clock at the same moment, in milliseconds.
    pub fn now_with_wall_ms(&self) -> (Timestamp, i64) {
        let wall_ms = self.clock.wall_ms();
        let physical = self.physical(wall_ms);
        let now = self.last.fetch_max(physical, Ordering::SeqCst).max(physical);
        (Timestamp::from_u64(now), wall_ms)
    }

    /// A time that this clock has not reached: about `lead_ms` ahead of the physical time, or a little ahead of this clock and a near promise if
    /// that is later. Repeated calls do not advance the clock.
    pub fn ahead_by(&self, lead_ms: i64) -> Timestamp {
        let (now, physical_ms) = (self.now(), self.physical_ms());
        let promised = Timestamp::from_u64(self.promised.load(Ordering::SeqCst));
        let is_near = promised.millis() <= now.millis().max(physical_ms.saturating_add(NEAR_PROMISE_MS));
        let reached = if is_near { now.max(promised) } else { now };
        let led = Timestamp::from_millis(physical_ms.saturating_add(lead_ms));
        led.max(Timestamp::from_u64(reached.to_u64().saturating_add(AHEAD_COUNT)))
    }

    /// The monotonic clock of the process.
    pub fn monotonic(&self) -> MonoTime {
        self.clock.monotonic()
    }

    /// The wall clock, for dates that users see.
    pub fn wall_ms(&self) -> i64 {
        self.clock.wall_ms()
    }

    /// How far the clock is ahead of the wall clock, in milliseconds.
    pub fn ahead_ms(&self) -> i64 {
        self.now().millis().saturating_sub(self.clock.wall_ms())
    }

    /// How far the clock is ahead of the physical time, in milliseconds.
    pub fn lead_ms(&self) -> i64 {
        self.now().millis().saturating_sub(self.physical_ms())
    }

    /// The wall clock, and the times by which documents and events expire.
    pub fn state(&self) -> ClockState {
        self.step().state
    }

    /// Notes that the wall clocks of other nodes have not jumped with this one.
    pub fn contradict_wall_clock(&self) {
        self.step().contradict();
    }

    /// Follows the wall clock at once if it `is_right`.
    pub fn confirm_wall_clock(&self, is_right: impl FnOnce(i64) -> bool) {
        let mut filter = self.step();
        if is_right(filter.state.wall_ms) {
            filter.confirm();
        }
    }

    /// Takes the first reading of a node that connects. If its wall clock is not ahead, [`HybridClock::hear`] accepts the reading however
    /// far ahead it is: the error is over, and the node has data with such times. `is_older` if it has joined before this one.
    pub fn greet(&self, received: Timestamp, other: ClockState, is_older: bool) {
        let mut filter = self.step();
        if other.wall_ms.saturating_sub(filter.state.wall_ms) <= CLOCK_AHEAD_MS_MAX {
            self.greeted_ms.fetch_max(received.millis(), Ordering::SeqCst);
        }
        if is_older {
            filter.inherit(other);
        }
    }

    /// Advances the clock to a reading of another node. Waits while that reading is above the bound. Fails if the other
    /// node's clock is too far ahead to be right.
    pub async fn hear(&self, received: Timestamp) -> Result<(), ClockAhead> {
        // Compared with this clock, not only with the wall clock: if the wall clocks of all nodes were ahead and have
        // been corrected, all hybrid clocks are still ahead, and the nodes must keep accepting each other.
        let known_ms = self.clock.wall_ms().max(self.greeted_ms.load(Ordering::SeqCst)).min(HEARD_MS_MAX);
        let own_ms = self.newest_ms().max(known_ms);
        let ahead_ms = received.millis().saturating_sub(own_ms);
        if ahead_ms > CLOCK_AHEAD_MS_MAX {
            return Err(ClockAhead { ahead_ms });
        }
        while !self.advance(received) {
            let mut bound_raised = pin!(self.bound_raised.notified());
            bound_raised.as_mut().enable();
            // The bound may have been raised before the notification was enabled.
            if !self.advance(received) {
                bound_raised.await;
            }
        }
        Ok(())
    }

    /// Advances the clock to a cluster time that a client sent, as soon as the bound allows it. Ignores a time that is
    /// too far ahead to come from this cluster.
    pub fn hear_client(&self, received: Timestamp) {
        if received.to_u64() > self.last.load(Ordering::SeqCst) && self.admits_client(received) {
            // If the time is above the bound, `raise_bound` advances the clock to it later.
            self.advance(received);
        }
    }

    /// Whether a client may advance the clock to this time. It is compared with the physical time only, so that clients cannot advance
    /// the clock step by step without a limit.
    pub fn admits_client(&self, time: Timestamp) -> bool {
        let lead_ms = time.millis().saturating_sub(self.physical_ms());
        let follows_wall = self.offset_ms.load(Ordering::Relaxed) == 0;
        lead_ms <= if follows_wall { CLUSTER_TIME_AHEAD_MS_MAX } else { CLIENT_LEAD_MS_MAX }
    }

    /// Promises that the clock has reached a time after the next [`HybridClock::keep_promises`], and after a restart. It does not advance
    /// now. Returns false if the bound does not allow that.
    pub fn promise(&self, time: Timestamp) -> bool {
        let is_allowed = time.to_u64() <= self.limit();
        if is_allowed {
            self.promised.fetch_max(time.to_u64(), Ordering::SeqCst);
        }
        is_allowed
    }

    /// The same for [`HybridClock::keep_catalog_promises`]. Such a time is much farther ahead, so only a change of the catalog should
    /// advance the clock to it.
    pub fn promise_for_catalog(&self, time: Timestamp) -> bool {
        let is_allowed = time.to_u64() <= self.limit();
        if is_allowed {
            self.promised_for_catalog.fetch_max(time.to_u64(), Ordering::SeqCst);
        }
        is_allowed
    }

    /// Advances the clock to all times that it has promised for the catalog.
    pub fn keep_catalog_promises(&self) {
        self.last.fetch_max(self.promised_for_catalog.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// Advances the clock to all times that it has promised.
    pub fn keep_promises(&self) {
        self.last.fetch_max(self.promised.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// Advances the clock to `received`. Returns false if the bound does not allow that yet.
    fn advance(&self, received: Timestamp) -> bool {
        let received = received.to_u64();
        if received <= self.last.load(Ordering::SeqCst) {
            return true;
        }
        // Must precede the check of the bound: `raise_bound` reads it after it has stored the new bound.
        self.received.fetch_max(received, Ordering::SeqCst);
        if received > self.limit() {
            self.bound_requested.notify_one();
            return false;
        }
        self.last.fetch_max(received, Ordering::SeqCst);
        true
    }

    /// The physical time at this time of the wall clock, limited by the bound.
    fn physical(&self, wall_ms: i64) -> u64 {
        let physical =
            Timestamp::from_millis(wall_ms.wrapping_add(self.offset_ms.load(Ordering::Relaxed))).to_u64();
        if self.is_expected(physical) { physical } else { self.physical_after_jump() }
    }

    /// Whether a physical time is neither above the limit nor far below it.
    fn is_expected(&self, physical: u64) -> bool {
        const BELOW_MAX: u64 = millis(CLOCK_AHEAD_MS_MAX.unsigned_abs() + 2 * BOUND_AHEAD_MS);
        self.limit().checked_sub(physical).is_some_and(|below| below <= BELOW_MAX)
    }

    /// The wall clock was set, the machine was suspended, or the disk is slow.
    #[cold]
    fn physical_after_jump(&self) -> u64 {
        let physical = Timestamp::from_millis(self.step().physical_ms).to_u64();
        let limit = self.limit();
        // The next bound also stores that the wall clock has jumped.
        if physical > limit || self.offset_ms.load(Ordering::Relaxed) < 0 {
            self.bound_requested.notify_one();
        }
        physical.min(limit)
    }

    /// The physical time without that limit.
    fn physical_ms(&self) -> i64 {
        let physical_ms = self.clock.wall_ms().saturating_add(self.offset_ms.load(Ordering::Relaxed));
        if self.is_expected(Timestamp::from_millis(physical_ms).to_u64()) {
            physical_ms
        } else {
            self.step().physical_ms
        }
    }

    fn newest_ms(&self) -> i64 {
        Timestamp::from_u64(self.last.load(Ordering::SeqCst)).millis()
    }

    /// The filter, with the current readings.
    fn step(&self) -> MutexGuard<'_, ClockFilter> {
        let mut filter = self.filter.lock().unwrap_or_else(PoisonError::into_inner);
        let wall_ms = self.clock.wall_ms();
        filter.step(wall_ms, monotonic_ms(self.clock.as_ref()), self.newest_ms());
        self.offset_ms.store(filter.physical_ms.saturating_sub(wall_ms), Ordering::Relaxed);
        filter
    }

    /// The highest reading that the wall clock or another node can cause. Only the counter goes beyond it.
    fn limit(&self) -> u64 {
        self.bound.load(Ordering::SeqCst).saturating_sub(millis(BOUND_RESERVE_MS))
    }

    // The bound.

    /// Continues from the durable bound of the previous process: no reading is below `start`.
    pub fn begin(&self, start: Timestamp, stored: Option<ClockState>) {
        self.last.fetch_max(start.to_u64(), Ordering::SeqCst);
        if start != Timestamp::default() {
            let mut filter = self.step();
            *filter = new_filter(self.clock.as_ref());
            filter.resume(start.millis(), stored);
        }
    }

    /// The next bound to make durable. It is [`BOUND_AHEAD_MS`] ahead of the physical time and of the readings of other
    /// nodes, but only [`BOUND_RESERVE_MS`] ahead of this clock: otherwise each restart would advance the clock by the
    /// larger amount, and a node that restarts repeatedly would drift away from the others.
    pub fn next_bound(&self) -> Timestamp {
        let own = Timestamp::from_millis(self.step().physical_ms).to_u64();
        let physical = own.max(self.received.load(Ordering::SeqCst)).saturating_add(millis(BOUND_AHEAD_MS));
        let logical = self.last.load(Ordering::SeqCst).saturating_add(millis(BOUND_RESERVE_MS));
        // Readings may already be as high as the current bound, even if the wall clock was set back.
        Timestamp::from_u64(physical.max(logical).max(self.bound.load(Ordering::SeqCst)))
    }

    /// Allows readings up to `bound`, which must be durable.
    pub fn raise_bound(&self, bound: Timestamp) {
        self.bound.fetch_max(bound.to_u64(), Ordering::SeqCst);
        let received = self.received.load(Ordering::SeqCst);
        if received <= self.limit() {
            self.last.fetch_max(received, Ordering::SeqCst);
        }
        self.now();
        self.bound_raised.notify_waiters();
    }

    /// Waits until the clock needs a higher bound before the next regular one.
    pub async fn bound_wanted(&self) {
        self.bound_requested.notified().await;
    }
}

impl Clock for HybridClock {
    fn monotonic(&self) -> MonoTime {
        self.monotonic()
    }

    fn wall_ms(&self) -> i64 {
        self.wall_ms()
    }
}

fn new_filter(clock: &dyn Clock) -> ClockFilter {
    ClockFilter::new(clock.wall_ms(), monotonic_ms(clock))
}

fn monotonic_ms(clock: &dyn Clock) -> i64 {
    i64::try_from(clock.monotonic().0.as_millis()).expect("no process runs for millions of years")
}

/// A duration as a difference between two timestamps in their 64-bit form. Slightly too short if the two are in
/// different seconds, because the milliseconds of a second take 1,000 of 1,024 values.
const fn millis(ms: u64) -> u64 {
    Timestamp { seconds: (ms / 1000) as u32, counter: 0 }.to_u64() + ((ms % 1000) << 22)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use proptest::prelude::*;

    use super::*;

    const START_MS: i64 = 1_700_000_000_000;

    struct FakeWallClock(AtomicI64);

    impl Clock for FakeWallClock {
        fn monotonic(&self) -> MonoTime {
            MonoTime::default()
        }

        fn wall_ms(&self) -> i64 {
            self.0.load(Ordering::SeqCst)
        }
    }

    /// The hybrid clock of a node that restarts, with its durable bound.
    struct ClockFixture {
        wall: Arc<FakeWallClock>,
        clock: HybridClock,
        durable_bound: Timestamp,
    }

    impl ClockFixture {
        fn new() -> ClockFixture {
            let wall = Arc::new(FakeWallClock(AtomicI64::new(START_MS)));
            let clock = HybridClock::new(wall.clone());
            let mut node = ClockFixture { clock, wall, durable_bound: Timestamp::default() };
            node.restart();
            node
        }

        fn restart(&mut self) {
            self.clock = HybridClock::new(self.wall.clone());
            self.clock.begin(self.durable_bound, None);
            self.raise_bound();
        }

        fn raise_bound(&mut self) {
            self.durable_bound = self.clock.next_bound();
            self.clock.raise_bound(self.durable_bound);
        }

        fn advance_wall(&self, ms: i64) {
            self.wall.0.fetch_add(ms, Ordering::SeqCst);
        }

        /// The reading of another node whose clock is this far ahead.
        fn reading_ahead(&self, ms: i64) -> Timestamp {
            Timestamp::from_millis(self.clock.now().millis() + ms)
        }
    }

    #[test]
    fn a_promise_advances_the_clock_only_when_it_is_kept_or_by_a_restart() {
        for keep in [|node: &mut ClockFixture| node.clock.keep_promises(), ClockFixture::restart] {
            let mut node = ClockFixture::new();
            let (time, beyond_bound) = (node.reading_ahead(1_000), node.reading_ahead(60_000));
            assert!(node.clock.promise(time) && !node.clock.promise(beyond_bound));
            assert!(node.clock.tick() < time);
            keep(&mut node);
            assert!((time..beyond_bound).contains(&node.clock.now()));
        }
    }

    #[test]
    fn a_time_ahead_passes_only_a_near_promise() {
        for (ahead_ms, is_passed) in [(NEAR_PROMISE_MS, true), (NEAR_PROMISE_MS + 1, false)] {
            let node = ClockFixture::new();
            let time = node.reading_ahead(ahead_ms);
            assert!(node.clock.promise(time));
            assert_eq!(node.clock.ahead_by(1) > time, is_passed);
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        AdvanceWall(i64),
        Tick,
        Now,
        Hear(i64),
        HearClient(i64),
        RaiseBound,
        Restart,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (-4_000_000i64..4_000_000).prop_map(Step::AdvanceWall),
            (0i64..3_000).prop_map(Step::AdvanceWall),
            Just(Step::Tick),
            Just(Step::Now),
            (-1_000i64..700_000).prop_map(Step::Hear),
            (-1_000i64..700_000).prop_map(Step::HearClient),
            Just(Step::RaiseBound),
            Just(Step::Restart),
        ]
    }

    proptest! {
        #[test]
        fn readings_never_decrease_and_never_exceed_the_durable_bound(steps in prop::collection::vec(step(), 1..60)) {
            let mut node = ClockFixture::new();
            let mut highest = Timestamp::default();
            for step in steps {
                match step {
                    Step::AdvanceWall(ms) => node.advance_wall(ms),
                    Step::Tick => prop_assert!(node.clock.tick() > highest),
                    Step::Now => {}
                    Step::Hear(ms) => {
                        let received = node.reading_ahead(ms);
                        let result = node.clock.hear(received).now_or_never();
                        if result.is_none() {
                            node.raise_bound();
                        }
                        prop_assert!(matches!(result, Some(Err(_))) || node.clock.now() >= received);
                    }
                    Step::HearClient(ms) => node.clock.hear_client(node.reading_ahead(ms)),
                    Step::RaiseBound => node.raise_bound(),
                    Step::Restart => node.restart(),
                }
                let now = node.clock.now();
                let bound = node.durable_bound;
                prop_assert!(highest <= now && now <= bound, "{highest} {now} {bound}");
                highest = now;
            }
        }
    }

    #[test]
    fn the_clock_follows_the_wall_clock_and_counts_while_it_stands_still_or_was_set_back() {
        let node = ClockFixture::new();
        let start = Timestamp::from_millis(START_MS).to_u64();
        assert_eq!([node.clock.tick(), node.clock.tick()].map(Timestamp::to_u64), [start + 1, start + 2]);
        node.advance_wall(-3_600_000);
        assert_eq!(node.clock.tick().to_u64(), start + 3);
        assert_eq!(node.clock.ahead_ms(), 3_600_000);
        node.advance_wall(3_601_000);
        assert_eq!(node.clock.tick(), Timestamp::from_millis(START_MS + 1_000));
    }

    #[test]
    fn readings_that_are_too_far_ahead_are_rejected() {
        let node = ClockFixture::new();
        let accepted = node.reading_ahead(CLOCK_AHEAD_MS_MAX);
        let rejected = node.reading_ahead(CLOCK_AHEAD_MS_MAX + 1);
        assert_eq!(node.clock.hear(rejected).now_or_never(), Some(Err(ClockAhead { ahead_ms: 600_001 })));
        node.clock.hear_client(node.reading_ahead(CLUSTER_TIME_AHEAD_MS_MAX + 1));
        node.clock.raise_bound(node.clock.next_bound());
        assert_eq!(node.clock.now(), Timestamp::from_millis(START_MS));
        for _ in 0..3 {
            node.clock.hear_client(node.reading_ahead(CLUSTER_TIME_AHEAD_MS_MAX));
            node.clock.raise_bound(node.clock.next_bound());
        }
        assert_eq!(node.clock.ahead_ms(), CLUSTER_TIME_AHEAD_MS_MAX, "clients cannot advance it further");
        assert_eq!(node.clock.hear(accepted).now_or_never(), None, "it waits for a higher bound");
        node.clock.raise_bound(node.clock.next_bound());
        assert_eq!(node.clock.now(), accepted);
    }

    #[test]
    fn a_reading_far_ahead_is_accepted_from_a_node_whose_wall_clock_is_not() {
        for (days, wall_days, is_accepted) in [(365, 0, true), (365, 365, false), (36_500, 0, false)] {
            let node = ClockFixture::new();
            let received = node.reading_ahead(days * DAY_MS);
            node.clock.greet(
                received,
                ClockState { wall_ms: START_MS + wall_days * DAY_MS, ..node.clock.state() },
                false,
            );
            assert_eq!(node.clock.hear(received).now_or_never().is_none(), is_accepted);
        }
    }

    #[test]
    fn a_jump_is_ignored_and_its_correction_is_followed_before_the_next_bound() {
        let node = ClockFixture::new();
        node.advance_wall(DAY_MS);
        assert_eq!(node.clock.tick().millis(), START_MS);
        node.advance_wall(500 - DAY_MS);
        assert_eq!(node.clock.tick().millis(), START_MS + 500);
    }

    #[test]
    fn a_reading_above_the_bound_requests_a_higher_bound() {
        let mut node = ClockFixture::new();
        assert_eq!(node.clock.bound_wanted().now_or_never(), None);
        assert_eq!(node.clock.hear(node.reading_ahead(6_000)).now_or_never(), None);
        assert_eq!(node.clock.bound_wanted().now_or_never(), Some(()));
        node.raise_bound();
        assert_eq!(node.clock.hear(node.reading_ahead(4_000)).now_or_never(), Some(Ok(())));
    }

    #[test]
    fn repeated_restarts_do_not_advance_the_clock_beyond_the_wall_clock_without_limit() {
        let mut node = ClockFixture::new();
        for _ in 0..10_000 {
            node.advance_wall(200);
            node.restart();
        }
        assert!(node.clock.ahead_ms() <= 5_000, "{} ms", node.clock.ahead_ms());
    }
}
