//! Estimates the round trip to another node. Timeouts between nodes grow with it.
//!
//! A link feeds it with its pings. Always holds: the estimate is the least of the last samples, so one pause of either process
//! does not lengthen a timeout. It outlives a connection.
//!
//! An overloaded node answers some pings at once, and others after its whole queue of tasks. The *peak* describes the late answers. It also
//! ignores one pause, and it ends with the connection, so that a node that has crashed is not waited for.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

const SAMPLES: usize = 3;
/// The peak is the second longest of so many samples, up to a limit.
const PEAK_SAMPLES: usize = 16;
const PEAK_MAX: Duration = Duration::from_millis(500);
/// Timeouts grow no further, so that a dead node is still noticed.
const ESTIMATE_MAX: Duration = Duration::from_secs(2);

/// The recent ping times to one peer, and the estimates derived from them.
#[derive(Default)]
pub(crate) struct RoundTrip {
    samples: Mutex<VecDeque<Duration>>,
    estimate_us: AtomicU64,
    peak_ms: AtomicU64,
}

impl RoundTrip {
    pub(crate) fn add(&self, sample: Duration) {
        let mut samples = self.samples.lock();
        samples.push_front(sample);
        samples.truncate(PEAK_SAMPLES);
        let least = samples.iter().take(SAMPLES).copied().fold(ESTIMATE_MAX, Duration::min);
        self.estimate_us.store(least.as_micros() as u64, Ordering::Relaxed);
        let mut sorted = Vec::from_iter(samples.iter().copied());
        sorted.sort_unstable();
        let peak = sorted.into_iter().nth_back(1).unwrap_or_default().min(PEAK_MAX);
        self.peak_ms.store(peak.as_millis() as u64, Ordering::Relaxed);
    }

    pub(crate) fn peak(&self) -> Duration {
        Duration::from_millis(self.peak_ms.load(Ordering::Relaxed))
    }

    /// The least of the samples behind the peak, if the peak is at most twice as long. Otherwise zero.
    pub(crate) fn steady(&self) -> Duration {
        let least = self.samples.lock().iter().copied().min().unwrap_or_default();
        if self.peak() <= 2 * least { least } else { Duration::ZERO }
    }

    pub(crate) fn forget_peak(&self) {
        self.samples.lock().truncate(SAMPLES);
        self.peak_ms.store(0, Ordering::Relaxed);
    }

    /// Zero before the first sample.
    pub(crate) fn get(&self) -> Duration {
        self.times(1)
    }

    /// The time for this many round trips.
    pub(crate) fn times(&self, count: u64) -> Duration {
        Duration::from_micros(count * self.estimate_us.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_delay_counts_and_a_pause_does_not() {
        let round_trip = RoundTrip::default();
        let estimates = [1, 900, 2, 500, 510, 520, 3].map(|ms| {
            round_trip.add(Duration::from_millis(ms));
            round_trip.get().as_millis()
        });
        assert_eq!(estimates, [1, 1, 1, 2, 2, 500, 3]);
    }

    #[test]
    fn the_round_trip_to_a_far_node_is_steady_and_that_to_a_busy_node_is_not() {
        let steady_ms = |samples_ms: &[u64]| {
            let round_trip = RoundTrip::default();
            samples_ms.iter().for_each(|ms| round_trip.add(Duration::from_millis(*ms)));
            round_trip.steady().as_millis()
        };
        assert_eq!(steady_ms(&[72, 70, 900, 95, 71]), 70);
        assert_eq!(steady_ms(&[30, 140, 45, 90, 35]), 0);
        assert_eq!(steady_ms(&[1, 2, 60, 70, 65]), 0);
    }

    #[test]
    fn repeated_delays_count_for_a_while_and_end_with_the_connection() {
        let round_trip = RoundTrip::default();
        let add = |ms| {
            round_trip.add(Duration::from_millis(ms));
            round_trip.peak().as_millis()
        };
        assert_eq!([1, 900, 2, 300, 2, 800].map(add), [0, 1, 2, 300, 300, 500]);
        assert_eq!([2; 14].map(add)[10..], [500, 300, 300, 2]);
        assert_eq!(add(400), 400);
        round_trip.forget_peak();
        assert_eq!((round_trip.peak().as_millis(), round_trip.get().as_millis()), (0, 2));
    }
}
