//! The recent work of a collection: whether it would divide among more shards, and whether the primaries stay together for it
//! (`docs/decisions/074-gathered-primaries.md`).
//!
//! Invariants: work that gathers a collection never spreads it. Each spreading doubles the time until the next gathering, so work
//! that keeps changing causes ever fewer elections.

use std::time::Duration;

/// Fewer scattered operations a second do not pay for the elections.
const RATE_MIN: u64 = 40;
/// How long work must scatter before the first gathering, and at most before later ones. A burst is not worth the
/// elections and the builds of the key directory.
const DELAY_MIN: Duration = Duration::from_secs(15);
const DELAY_MAX: Duration = Duration::from_secs(600);
/// After this time without enough scattered work, a collection is like any other.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
/// For this long after a gathering, the primaries of a collection are evened out on their own.
const SPREADING_TIME: Duration = Duration::from_secs(30);
/// A scattered operation costs as much as a targeted one for this many of its shards.
const SHARDS_PER_OPERATION: u64 = 4;
/// A slice costs as much as this many targeted operations.
const OPERATIONS_PER_SLICE: u64 = 8;
/// The most CPU seconds that a scattered operation repeats in each shard. The rest of its time goes to documents, and divides.
const SEEK_S_MAX: f64 = 500e-6;
/// A collection with fewer operations a second has no clients.
const SERVED_MIN: f64 = 0.1;

/// The work of a collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Operations that ask all shards, however many there are.
    pub scattered: u64,
    /// Operations whose shard follows from the shard key or from a unique key.
    pub targeted: u64,
    /// Slices of long scans, each of about a thousand documents.
    pub slices: u64,
    /// Targeted operations with the same key as the sample before them. Their share is the sum of the squares of the keys' shares.
    pub same_keys: u64,
    /// Scattered operations with the same filter as the sample before them.
    pub same_filters: u64,
}

impl Work {
    /// Combines each figure with that of other work.
    #[must_use]
    pub fn zip(self, other: Work, combine: impl Fn(u64, u64) -> u64) -> Work {
        Work {
            scattered: combine(self.scattered, other.scattered),
            targeted: combine(self.targeted, other.targeted),
            slices: combine(self.slices, other.slices),
            same_keys: combine(self.same_keys, other.same_keys),
            same_filters: combine(self.same_filters, other.same_filters),
        }
    }

    /// In targeted operations.
    fn load(self, shards: u64) -> u64 {
        let scattered = self.scattered.saturating_mul(shards.div_ceil(SHARDS_PER_OPERATION));
        scattered
            .saturating_add(self.targeted)
            .saturating_add(self.slices.saturating_mul(OPERATIONS_PER_SLICE))
    }
}

/// The means of the [`Work`] of a second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Mix {
    scattered: f64,
    targeted: f64,
    slices: f64,
    same_keys: f64,
    same_filters: f64,
}

impl Mix {
    pub(super) fn add(&mut self, rate: Work, weight: f64) {
        let blend = |mean: &mut f64, now: u64| *mean += (now as f64 - *mean) * weight;
        blend(&mut self.scattered, rate.scattered);
        blend(&mut self.targeted, rate.targeted);
        blend(&mut self.slices, rate.slices);
        blend(&mut self.same_keys, rate.same_keys);
        blend(&mut self.same_filters, rate.same_filters);
    }

    /// In targeted operations. It is never zero.
    fn total(&self) -> f64 {
        (self.scattered + self.targeted + self.slices * OPERATIONS_PER_SLICE as f64).max(SERVED_MIN)
    }

    pub(super) fn has_clients(&self) -> bool {
        self.total() > SERVED_MIN
    }

    /// At most this part of the work goes to the most frequent key.
    pub(super) fn hot_share(&self) -> f64 {
        (self.same_keys * self.targeted).sqrt() / self.total()
    }

    /// At most this part of the scattered operations has the most frequent filter.
    pub(super) fn alike_share(&self) -> f64 {
        (self.same_filters / self.scattered.max(SERVED_MIN)).sqrt()
    }

    /// The part of the work that each shard repeats, if a primary takes so many cores.
    pub(super) fn scattered_share(&self, primary_cpu: f64) -> f64 {
        self.scattered / self.total().max(primary_cpu / SEEK_S_MAX)
    }
}

/// What the balancer remembers of a collection.
#[derive(Clone, Debug, Default)]
pub struct Gathering {
    gathered_for: Option<Duration>,
    /// For how long its work has suited a gathering without interruption, or has not.
    suited_for: Duration,
    unsuited_for: Duration,
    spreadings: u32,
    /// What is left of the time in which its primaries are spread.
    spreading_left: Duration,
}

impl Gathering {
    /// Notes the work for each second of an interval. A node carries `load_max` targeted operations a second.
    pub fn observe(&mut self, rate: Work, interval: Duration, shards: u64, load_max: u64) {
        let (Work { scattered, targeted, slices, .. }, load) = (rate, rate.load(shards));
        // Long scans are faster on many nodes, and their calls do not matter.
        let suits = scattered >= RATE_MIN.max(targeted / 2).max(slices / 8) && load <= load_max / 2;
        let harms = load > load_max || load >= 2 * RATE_MIN && scattered < (targeted / 8).max(slices / 32);
        (self.suited_for, self.unsuited_for) = match suits {
            true => (self.suited_for + interval, Duration::ZERO),
            false => (Duration::ZERO, self.unsuited_for + interval),
        };
        self.spreading_left =
            self.gathered_for.map_or(self.spreading_left.saturating_sub(interval), |_| SPREADING_TIME);
        match self.gathered_for {
            _ if self.unsuited_for >= FORGOTTEN_AFTER => (self.gathered_for, self.spreadings) = (None, 0),
            Some(_) if harms => {
                (self.gathered_for, self.spreadings) = (None, self.spreadings.saturating_add(1))
            }
            Some(time) => self.gathered_for = Some(time + interval),
            None => {
                let delay = DELAY_MIN.saturating_mul(2_u32.saturating_pow(self.spreadings)).min(DELAY_MAX);
                self.gathered_for = (self.suited_for >= delay).then_some(Duration::ZERO);
            }
        }
    }

    /// Whether a gathering has just ended.
    pub fn is_spreading(&self) -> bool {
        self.gathered_for.is_none() && !self.spreading_left.is_zero()
    }

    /// For how long its primaries have been meant to stay together. `None` if they are not.
    pub fn gathered_for(&self) -> Option<Duration> {
        self.gathered_for
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCATTERED: [u64; 3] = [500, 100, 0];
    const TARGETED: [u64; 3] = [10, 1_000, 0];

    /// Whether the collection is gathered after this many rounds.
    fn after(gathering: &mut Gathering, rounds: u32, [scattered, targeted, slices]: [u64; 3]) -> bool {
        for _ in 0..rounds {
            gathering.observe(
                Work { scattered, targeted, slices, ..Work::default() },
                Duration::from_secs(2),
                12,
                20_000,
            );
        }
        gathering.gathered_for().is_some()
    }

    #[test]
    fn only_light_scattered_work_gathers_and_work_between_the_limits_changes_nothing() {
        let between = [[0, 0, 0], [100, 500, 0], [5_000, 0, 0]].map(|work| (work, true));
        let harmful = [TARGETED, [8_000, 0, 0], [2, 0, 500]].map(|work| (work, false));
        for (work, stays) in between.into_iter().chain(harmful) {
            let gathering = &mut Gathering::default();
            assert!(
                !after(gathering, 10, work)
                    && !after(gathering, 7, SCATTERED)
                    && after(gathering, 1, SCATTERED)
            );
            assert_eq!(after(gathering, 1, work), stays, "{work:?}");
            assert_eq!(gathering.is_spreading(), !stays);
            assert!(!after(gathering, 320, work) && !gathering.is_spreading());
        }
    }

    #[test]
    fn alternating_work_stops_moving_the_primaries() {
        let gathering = &mut Gathering::default();
        let gatherings =
            (0..100).filter(|_| !after(gathering, 15, TARGETED) && after(gathering, 15, SCATTERED));
        assert_eq!(gatherings.count(), 2);
    }
}
