//! The metrics of the last hours, in a ring in the memory of each node. `server` saves them, so that they outlive a restart.
//!
//! A sample has the counters as they were at one moment, so the rate over any period is the difference of two samples of one
//! process. Latencies are kept as histograms, which can be added up over nodes; percentiles cannot.
//!
//! Always holds: other nodes ask for times by their age, so the wall clocks of two nodes are never compared.

mod saved;

use std::collections::VecDeque;
use std::time::Duration;

use base::MonoTime;
use base::histogram::BOUNDS_US;
use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use parking_lot::Mutex;

use crate::facts::Effort;

/// How often [`crate::WireState::sample_metrics`] must be called.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// How long samples are kept. They take less than 2 MB.
pub(crate) const KEPT: Duration = Duration::from_hours(3);
const SAMPLES_MAX: usize = (KEPT.as_secs() / SAMPLE_INTERVAL.as_secs()) as usize;
/// Most points in an answer.
pub(crate) const POINTS_MAX: u32 = 300;

/// The first of the [`Values`]: gauges, and then counters. The buckets of the latencies follow. Nodes send them to each other,
/// so a change needs a new version of the cluster.
pub(crate) const SERIES: [&str; 6] =
    ["memoryBytes", "diskUsedBytes", "diskTotalBytes", "reads", "writes", "errors"];
const GAUGES: usize = 3;
const VALUES: usize = SERIES.len() + BOUNDS_US.len() + 1;

/// The values at one time. In a sample, counters are totals; in a point, they are rates per second.
pub(crate) type Values = [f64; VALUES];

/// The disk space of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// What its store and its Raft log take.
    pub stored_bytes: u64,
    /// What is left for them.
    pub free_bytes: u64,
}

/// One time of a graph, for one node or several.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Point {
    pub(crate) values: Values,
    /// What all nodes store, and what is free on the fullest one. Nodes of older releases do not report it.
    pub(crate) space: Option<DiskSpace>,
    /// How many cores all nodes keep busy, and the mean time of an fsync on the slowest one. Older releases report neither.
    pub(crate) cpu_cores: Option<f64>,
    pub(crate) fsync_ms: Option<f64>,
}

#[derive(Clone, Copy)]
struct Sample {
    /// See [`timeline`].
    time: Duration,
    /// Whether its process took no later sample.
    is_final: bool,
    values: Values,
    space: DiskSpace,
    /// All zeros if an older release has saved it.
    effort: Effort,
}

/// The samples, oldest first.
#[derive(Default)]
pub(crate) struct History(Mutex<VecDeque<Sample>>);

/// The monotonic clock may begin with the process. The times of samples begin earlier, to leave room for restored ones.
fn timeline(now: MonoTime) -> Duration {
    now.0 + KEPT
}

impl History {
    /// Adds a sample, which replaces the oldest one if the ring is full.
    pub(crate) fn add(&self, now: MonoTime, values: Values, space: DiskSpace, effort: Effort) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(Sample { time: timeline(now), is_final: false, values, space, effort });
    }

    /// Encodes points that are `step` apart, from the one that is `age` old back to the oldest that is known. The point of a
    /// time at which the node did not run has only zeros, which change no sum.
    pub(crate) fn answer(&self, now: MonoTime, age: Duration, step: Duration, count: u32) -> Document {
        let samples = self.0.lock();
        let (mut points, mut spaces, mut efforts) = (Vec::new(), Vec::new(), Vec::new());
        let ends =
            (0..count.min(POINTS_MAX)).map_while(|number| timeline(now).checked_sub(age + step * number));
        for end in ends.take_while(|end| samples.front().is_some_and(|oldest| oldest.time < *end)) {
            let Point { values, space, cpu_cores, fsync_ms } =
                rates(&samples, end.saturating_sub(step), end).unwrap_or_default();
            let space = space.unwrap_or_default();
            efforts.extend(
                [cpu_cores, fsync_ms].into_iter().flat_map(|value| value.unwrap_or(f64::NAN).to_le_bytes()),
            );
            points.extend(values.into_iter().flat_map(f64::to_le_bytes));
            spaces.extend([space.stored_bytes, space.free_bytes].into_iter().flat_map(u64::to_le_bytes));
        }
        let binary = |bytes| Binary { subtype: BinarySubtype::Generic, bytes };
        doc! { "points": binary(points), "space": binary(spaces), "effort": binary(efforts) }
    }
}

/// The gauges at the end of a period, and the rates within it. If the node was restarted in it, the last process counts.
fn rates(samples: &VecDeque<Sample>, begin: Duration, end: Duration) -> Option<Point> {
    let last_until = |time: Duration| samples.partition_point(|sample| sample.time <= time).checked_sub(1);
    let last = last_until(end)?;
    let after = samples.get(last).filter(|sample| !sample.is_final || sample.time > begin)?;
    let first = last_until(begin).unwrap_or(0).min(last.checked_sub(1)?);
    let before = samples.range(first..last).rev().take_while(|sample| !sample.is_final).last()?;
    let seconds =
        Some(after.time.saturating_sub(before.time).as_secs_f64()).filter(|seconds| *seconds > 0.0)?;
    let mut values = after.values;
    for (value, before) in values.iter_mut().zip(before.values).skip(GAUGES) {
        *value = (*value - before) / seconds;
    }
    let grown = |of: fn(&Effort) -> u64| of(&after.effort).saturating_sub(of(&before.effort)) as f64;
    let fsyncs = grown(|effort| effort.fsyncs);
    Some(Point {
        values,
        space: Some(after.space),
        cpu_cores: (after.effort != Effort::default()).then(|| grown(|effort| effort.cpu_us) / 1e6 / seconds),
        fsync_ms: (fsyncs > 0.0).then(|| grown(|effort| effort.fsync_us) / 1e3 / fsyncs),
    })
}

/// Adds the points in a node's answer to those of others.
pub(crate) fn add_answer(sums: &mut [Option<Point>], answer: &Document) {
    let words = |name| answer.get_binary_generic(name).map_or(&[][..], |bytes| bytes.as_chunks::<8>().0);
    let mut spaces = words("space").as_chunks::<2>().0.iter();
    let mut efforts = words("effort").as_chunks::<2>().0.iter();
    for (sum, values) in sums.iter_mut().zip(words("points").as_chunks::<VALUES>().0) {
        let (values, space) = (values.map(f64::from_le_bytes), spaces.next());
        let known = |word| Some(f64::from_le_bytes(word)).filter(|value| value.is_finite());
        let [cpu_cores, fsync_ms] = efforts.next().map_or([None; 2], |effort| effort.map(known));
        if values == Values::default() {
            continue;
        }
        let sum = sum.get_or_insert_default();
        sum.values.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
        sum.cpu_cores = sum.cpu_cores.into_iter().chain(cpu_cores).reduce(|all, one| all + one);
        sum.fsync_ms = sum.fsync_ms.into_iter().chain(fsync_ms).reduce(f64::max);
        if let Some([stored_bytes, free_bytes]) = space.map(|space| space.map(u64::from_le_bytes)) {
            let all = sum.space.get_or_insert(DiskSpace { stored_bytes: 0, free_bytes });
            all.stored_bytes = all.stored_bytes.saturating_add(stored_bytes);
            all.free_bytes = all.free_bytes.min(free_bytes);
        }
    }
}

/// A quantile of the latencies in milliseconds, interpolated within its bucket. `None` if there were no commands.
pub(crate) fn quantile_ms(values: &Values, quantile: f64) -> Option<f64> {
    let buckets = values.get(SERIES.len()..)?;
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

    const STEP: Duration = Duration::from_secs(10);

    /// Adds the samples of a process that runs `rate` commands per second in one bucket of latencies. Returns the time then.
    fn run(history: &History, samples: u32, rate: f64, bucket: usize) -> MonoTime {
        for time in (0..=samples).map(|number| SAMPLE_INTERVAL * number) {
            let mut values = Values::default();
            values[0] = 7.0;
            values[GAUGES] = rate * time.as_secs_f64();
            values[SERIES.len() + bucket] = values[GAUGES];
            let fsyncs = time.as_secs();
            let effort = Effort { cpu_us: 250_000 * fsyncs, fsyncs, fsync_us: 1_000 * fsyncs * rate as u64 };
            history.add(
                MonoTime(time),
                values,
                DiskSpace { stored_bytes: 5, free_bytes: samples.into() },
                effort,
            );
        }
        assert!(history.0.lock().len() <= SAMPLES_MAX);
        MonoTime(SAMPLE_INTERVAL * samples)
    }

    fn answer(samples: u32, rate: f64, bucket: usize) -> Document {
        let history = History::default();
        history.answer(run(&history, samples, rate, bucket), Duration::ZERO, STEP, 2)
    }

    fn reads(history: &History, now: MonoTime, step: Duration, count: u32) -> Vec<Option<f64>> {
        let mut sums = vec![None; count as usize];
        add_answer(&mut sums, &history.answer(now, Duration::ZERO, step, count));
        sums.iter().map(|point| Some(point.as_ref()?.values[GAUGES])).collect()
    }

    #[test]
    fn rates_and_latencies_are_those_of_all_nodes_that_ran_at_the_time() {
        let mut sums = [None; 3];
        add_answer(&mut sums, &answer(10_000, 98.0, 0));
        add_answer(&mut sums, &answer(3, 2.0, 6));
        let [Some(newest), Some(older), None] = sums else { panic!("{sums:?}") };
        assert_eq!(newest.space, Some(DiskSpace { stored_bytes: 10, free_bytes: 3 }));
        assert_eq!((newest.cpu_cores, newest.fsync_ms), (Some(0.5), Some(98.0)));
        let (newest, older) = (newest.values, older.values);
        assert_eq!((newest[0], newest[GAUGES], older[0], older[GAUGES]), (14.0, 100.0, 7.0, 98.0));
        assert_eq!(quantile_ms(&newest, 0.99), Some(7.5));
        assert_eq!(quantile_ms(&Values::default(), 0.5), None);
    }

    #[test]
    fn the_answer_of_an_older_release_has_no_disk_space() {
        let (mut sums, mut older) = ([None], answer(3, 2.0, 0));
        older.remove("space");
        add_answer(&mut sums, &older);
        assert_eq!(sums[0].map(|point| (point.values[GAUGES], point.space)), Some((2.0, None)));
    }

    #[test]
    fn a_restart_leaves_a_gap_between_the_rates_of_two_processes() {
        let (first, second) = (History::default(), History::default());
        let saved = first.encode(run(&first, 10_000, 98.0, 0), 1_000_000);
        assert!(saved.len() < 200_000, "{} bytes", saved.len());
        second.restore(MonoTime::default(), 1_025_000, &saved).expect("its own format");
        let now = run(&second, 10, 2.0, 0);
        assert_eq!(reads(&second, now, STEP, 6), [Some(2.0), Some(2.0), None, None, Some(98.0), Some(98.0)]);
        let hours = reads(&second, now, Duration::from_mins(1), 175);
        assert!(hours[0] == Some(2.0) && hours[1..].iter().all(|rate| *rate == Some(98.0)), "{hours:?}");
    }

    #[test]
    fn the_samples_of_format_1_are_restored_without_cpu_and_fsyncs() {
        let mut saved = [&[1][..], &0_i64.to_le_bytes()].concat();
        for (age_ms, reads) in [(0, 30.0), (10_000, 0.0)] {
            let mut words = [0; 27];
            (words[0], words[7]) = (age_ms, f64::to_bits(reads));
            saved.extend(words.into_iter().flat_map(u64::to_le_bytes));
        }
        let (history, now, mut sums) = (History::default(), MonoTime::default(), [None]);
        history.restore(now, 0, &saved).expect("a known format");
        add_answer(&mut sums, &history.answer(now, Duration::ZERO, STEP, 1));
        assert_eq!(
            sums[0].map(|point| (point.values[GAUGES], point.cpu_cores, point.fsync_ms)),
            Some((3.0, None, None))
        );
    }

    #[test]
    fn old_samples_and_other_formats_are_not_restored() {
        let history = History::default();
        let saved = history.encode(run(&history, 10, 1.0, 0), 0);
        let restored = |wall_ms: i64, saved: &[u8]| {
            let history = History::default();
            history.restore(MonoTime::default(), wall_ms, saved).map(|()| history.0.lock().len())
        };
        assert_eq!((restored(0, &saved), restored(i64::MIN, &saved)), (Some(11), Some(11)));
        assert_eq!((restored(4 * 3_600_000, &saved), restored(i64::MAX, &saved)), (Some(0), Some(0)));
        assert_eq!(restored(0, &saved[..saved.len() - 1]), None);
        assert_eq!(restored(0, &[&[3], &saved[1..]].concat()), None);
    }
}
