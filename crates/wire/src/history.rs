//! The metrics of the last hours, in a ring in the memory of each node.
//!
//! A sample has the counters as they were at one moment, so the rate over any period is the difference of two samples. Latencies
//! are kept as histograms, which can be added up over nodes; percentiles cannot.
//!
//! Always holds: other nodes ask for times by their age, so the wall clocks of two nodes are never compared.

use std::collections::VecDeque;
use std::time::Duration;

use base::MonoTime;
use base::histogram::BOUNDS_US;
use parking_lot::Mutex;

/// How often [`crate::WireState::sample_metrics`] must be called.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// How long samples are kept. They take 1 MB.
pub(crate) const KEPT: Duration = Duration::from_hours(3);
const SAMPLES_MAX: usize = (KEPT.as_secs() / SAMPLE_INTERVAL.as_secs()) as usize;
/// Most points in an answer.
pub(crate) const POINTS_MAX: u32 = 300;

/// The first values of a [`Point`]: gauges, and then counters. The buckets of the latencies follow. Nodes send each other points,
/// so a change needs a new version of the cluster.
pub(crate) const SERIES: [&str; 6] =
    ["memoryBytes", "diskUsedBytes", "diskTotalBytes", "reads", "writes", "errors"];
const GAUGES: usize = 3;
const VALUES: usize = SERIES.len() + BOUNDS_US.len() + 1;

/// The values at one time. In a sample, counters are totals; in an answer, they are rates per second.
pub(crate) type Point = [f64; VALUES];

/// The samples, oldest first.
#[derive(Default)]
pub(crate) struct History(Mutex<VecDeque<(MonoTime, Point)>>);

impl History {
    /// Adds a sample, which replaces the oldest one if the ring is full.
    pub(crate) fn add(&self, now: MonoTime, sample: Point) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((now, sample));
    }

    /// Encodes points that are `step` apart, from the one that is `age` old back to the oldest that is known.
    pub(crate) fn points(&self, now: MonoTime, age: Duration, step: Duration, count: u32) -> Vec<u8> {
        let samples = self.0.lock();
        let last_before =
            |age: Duration| samples.partition_point(|(time, _)| now.since(*time) >= age).checked_sub(1);
        let point = |number: u32| {
            let last = last_before(age + step * number)?;
            let first = last_before(age + step * (number + 1)).unwrap_or(0).min(last.checked_sub(1)?);
            let ((began, before), (ended, mut point)) = (samples.get(first)?, *samples.get(last)?);
            let seconds = ended.since(*began).as_secs_f64();
            point
                .iter_mut()
                .zip(before)
                .skip(GAUGES)
                .for_each(|(value, before)| *value = (*value - before) / seconds);
            Some(point)
        };
        (0..count.min(POINTS_MAX)).map_while(point).flatten().flat_map(f64::to_le_bytes).collect()
    }
}

/// Adds the encoded points of a node to those of others.
pub(crate) fn add_points(sums: &mut [Option<Point>], encoded: &[u8]) {
    for (sum, point) in sums.iter_mut().zip(encoded.as_chunks().0.chunks_exact(VALUES)) {
        let values = sum.get_or_insert_default().iter_mut().zip(point);
        values.for_each(|(sum, value)| *sum += f64::from_le_bytes(*value));
    }
}

/// A quantile of the latencies in milliseconds, interpolated within its bucket. `None` if there were no commands.
pub(crate) fn quantile_ms(point: &Point, quantile: f64) -> Option<f64> {
    let buckets = point.get(SERIES.len()..)?;
    let mut rank = Some(quantile * buckets.iter().sum::<f64>()).filter(|rank| *rank > 0.0)?;
    let mut lower = 0.0;
    for (count, upper) in buckets.iter().zip(BOUNDS_US.map(|bound| bound as f64 / 1e3)) {
        if rank <= *count {
            return Some(lower + (upper - lower) * rank / count);
        }
        (rank, lower) = (rank - count, upper);
    }
    Some(lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answer of a node that has run `rate` commands per second in one bucket of latencies.
    fn answer(samples: u32, rate: f64, bucket: usize) -> Vec<u8> {
        let history = History::default();
        for time in (0..=samples).map(|number| SAMPLE_INTERVAL * number) {
            let mut sample = Point::default();
            sample[0] = 7.0;
            sample[GAUGES] = rate * time.as_secs_f64();
            sample[SERIES.len() + bucket] = sample[GAUGES];
            history.add(MonoTime(time), sample);
        }
        assert!(history.0.lock().len() <= SAMPLES_MAX);
        history.points(MonoTime(SAMPLE_INTERVAL * samples), Duration::ZERO, SAMPLE_INTERVAL * 5, 2)
    }

    #[test]
    fn rates_and_latencies_are_those_of_all_nodes_that_ran_at_the_time() {
        let mut sums = [None; 3];
        add_points(&mut sums, &answer(10_000, 98.0, 0));
        add_points(&mut sums, &answer(3, 2.0, 6));
        let [Some(newest), Some(older), None] = sums else { panic!("{sums:?}") };
        assert_eq!((newest[0], newest[GAUGES], older[0], older[GAUGES]), (14.0, 100.0, 7.0, 98.0));
        assert_eq!(quantile_ms(&newest, 0.99), Some(7.5));
        assert_eq!(quantile_ms(&Point::default(), 0.5), None);
    }
}
