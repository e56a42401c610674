//! Sums by time, for statistics of a chosen period. The further back a period reaches, the coarser its beginning is.
//!
//! Always holds: a timeline has at most about 100 buckets, and only those in which something has happened.

use std::collections::VecDeque;
use std::ops::AddAssign;
use std::time::Duration;

/// How long sums are kept.
pub(crate) const KEPT: Duration = Duration::from_hours(24);
pub(super) const HOUR_S: u64 = 3_600;
/// The width of the buckets in each tier, and how long they are kept, in seconds.
const TIERS: [(u64, u64); 3] = [(5, 60), (60, HOUR_S), (HOUR_S, KEPT.as_secs())];

/// For each tier, the sums by the second at which their bucket ends, oldest first.
#[derive(Default)]
pub(super) struct Timeline<T>([VecDeque<(u64, T)>; TIERS.len()]);

impl<T: AddAssign + Copy + Default + PartialEq> Timeline<T> {
    /// Adds what has just happened, and forgets what is too old.
    pub(super) fn add(&mut self, now_s: u64, amount: T) {
        for (buckets, (width_s, kept_s)) in self.0.iter_mut().zip(TIERS) {
            while buckets.front().is_some_and(|(end_s, _)| end_s + kept_s <= now_s) {
                buckets.pop_front();
            }
            if amount != T::default() {
                add_to(buckets, ((now_s + 1).next_multiple_of(width_s), amount));
            }
        }
    }

    /// Adds all of another timeline, each sum at its own time.
    pub(super) fn absorb(&mut self, other: Timeline<T>) {
        for (buckets, others) in self.0.iter_mut().zip(other.0) {
            others.into_iter().for_each(|bucket| add_to(buckets, bucket));
        }
    }

    /// The sum of the buckets that reach into the last `period_s` seconds.
    pub(super) fn sum(&self, now_s: u64, period_s: u64) -> T {
        let (period_s, mut sum) = (period_s.min(KEPT.as_secs()), T::default());
        let buckets = &self.0[TIERS.partition_point(|(_, kept_s)| *kept_s < period_s)];
        buckets.iter().filter(|(end_s, _)| end_s + period_s > now_s).for_each(|(_, amount)| sum += *amount);
        sum
    }
}

fn add_to<T: AddAssign>(buckets: &mut VecDeque<(u64, T)>, (end_s, amount): (u64, T)) {
    match buckets.binary_search_by_key(&end_s, |(end_s, _)| *end_s) {
        Ok(position) => buckets[position].1 += amount,
        Err(position) => buckets.insert(position, (end_s, amount)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_rounded_up_to_its_tier_also_after_a_merge() {
        let (mut even, mut odd) = (Timeline::default(), Timeline::default());
        let now_s = 2 * KEPT.as_secs() + 1;
        (0..=now_s).for_each(|second| if second % 2 == 0 { &mut even } else { &mut odd }.add(second, 1_u64));
        even.absorb(odd);
        assert_eq!(
            [1, 10, 600, 601, 86_400].map(|period_s| even.sum(now_s, period_s)),
            [2, 12, 602, 602, 86_402]
        );
        assert!(even.0.iter().map(VecDeque::len).sum::<usize>() < 100);
    }
}
