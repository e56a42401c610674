//! Estimates the round trip to another node. Timeouts between nodes grow with it.
//!
//! A link feeds it with its pings. Always holds: the estimate is the least of the last samples, so one pause of either process
//! does not lengthen a timeout. It outlives a connection.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

const SAMPLES: usize = 3;
/// Timeouts grow no further, so that a dead node is still noticed.
const ESTIMATE_MAX: Duration = Duration::from_secs(2);

/// See the module's comment.
#[derive(Default)]
pub(crate) struct RoundTrip {
    samples: Mutex<VecDeque<Duration>>,
    estimate_ms: AtomicU64,
}

impl RoundTrip {
    pub(crate) fn add(&self, sample: Duration) {
        let mut samples = self.samples.lock();
        samples.push_front(sample);
        samples.truncate(SAMPLES);
        let least = samples.iter().copied().fold(ESTIMATE_MAX, Duration::min);
        self.estimate_ms.store(least.as_millis() as u64, Ordering::Relaxed);
    }

    /// Zero before the first sample.
    pub(crate) fn get(&self) -> Duration {
        self.times(1)
    }

    /// The time for this many round trips.
    pub(crate) fn times(&self, count: u64) -> Duration {
        Duration::from_millis(count * self.estimate_ms.load(Ordering::Relaxed))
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
}
