//! Slows the writers of a keyspace whose compactions are behind. Each further layer lowers their rate by a fifth, so the rate settles
//! where the compactions keep up. A pure function of the times that it is given.

use std::time::{Duration, Instant};

/// Writers of a keyspace with more layers are slowed.
pub(super) const FREE_LAYERS_MAX: usize = 24;
/// With more layers they stop. Only compactions that hardly advance let it come to that.
pub(super) const LAYERS_MAX: usize = 64;
const BYTES_PER_S_MAX: f64 = 256e6;
const BYTES_PER_S_MIN: f64 = 1e6;
const FACTOR_PER_LAYER: f64 = 0.8;
/// Shorter pauses are collected, because a thread sleeps too long for them.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Throttle {
    /// When the writes so far would have ended at their rates.
    due: Option<Instant>,
}

impl Throttle {
    /// How long a write waits.
    pub(super) fn pause(&mut self, bytes: usize, layers: usize, now: Instant) -> Option<Duration> {
        let rate = BYTES_PER_S_MAX * FACTOR_PER_LAYER.powi(layers.saturating_sub(FREE_LAYERS_MAX) as i32);
        let owed = self.due.map_or(Duration::ZERO, |due| due.saturating_duration_since(now));
        let pause = PAUSE_MAX.min(owed + Duration::from_secs_f64(bytes as f64 / rate.max(BYTES_PER_S_MIN)));
        self.due = Some(now + pause);
        (pause >= PAUSE_MIN).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_falls_in_small_steps_and_does_not_depend_on_the_size_of_writes() {
        let seconds_for_100_mb = |bytes: usize, layers| {
            let (mut throttle, start) = (Throttle::default(), Instant::now());
            let write = |now, _| now + throttle.pause(bytes, layers, now).unwrap_or_default();
            ((0..100_000_000 / bytes).fold(start, write) - start).as_secs_f64()
        };
        let times =
            Vec::from_iter((FREE_LAYERS_MAX..=LAYERS_MAX).map(|layers| seconds_for_100_mb(500_000, layers)));
        assert!(times.is_sorted_by(|one, two| one <= two && *two < one * 1.3), "{times:?}");
        assert!(times[0] < 0.5 && times.last() == Some(&100.0), "{times:?}");
        assert!((seconds_for_100_mb(2_000, FREE_LAYERS_MAX + 8) - times[8]).abs() < 0.01);
        assert_eq!(Throttle::default().pause(16 << 20, LAYERS_MAX, Instant::now()), Some(PAUSE_MAX));
    }
}
