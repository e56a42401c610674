//! The points of graphs: how nodes ask each other for them, send them, and add them up.
//!
//! Latencies are histograms, which can be added up over nodes and over time; percentiles cannot.

use std::time::Duration;

use base::MonoTime;
use base::histogram::BOUNDS_US;
use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use router::ClientRequest;

use super::{COLLECT_INTERVAL, timeline};

/// Most points in an answer.
pub const POINTS_MAX: u32 = 300;

/// The first of the [`Values`]: gauges, and then counters. The buckets of the latencies follow. Nodes send them to each other,
/// so a change needs a new version of the cluster.
pub const SERIES: [&str; 6] = ["memoryBytes", "diskUsedBytes", "diskTotalBytes", "reads", "writes", "errors"];
pub(super) const GAUGES: usize = 3;
pub(super) const VALUES: usize = SERIES.len() + BOUNDS_US.len() + 1;

/// The values at one time. In a sample, counters are totals; in a point, they are rates per second.
pub type Values = [f64; VALUES];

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
pub struct Point {
    /// The value of each series, and the buckets of latencies.
    pub values: Values,
    /// What all nodes store, and what is free on the fullest one.
    pub space: Option<DiskSpace>,
    /// How many cores all nodes keep busy.
    pub cpu_cores: Option<f64>,
    /// The mean time of an fsync on the slowest node.
    pub fsync_ms: Option<f64>,
}

/// Consecutive periods of one length, each of which has a point.
#[derive(Clone, Copy, Debug)]
pub struct Periods {
    /// The end of the newest one on the [`timeline`].
    pub(super) end: Duration,
    step: Duration,
    pub(super) count: u32,
}

impl Periods {
    /// Those of which the newest has ended `age` ago.
    pub fn new(now: MonoTime, age: Duration, step: Duration, count: u32) -> Periods {
        Periods { end: timeline(now).saturating_sub(age), step, count: count.min(POINTS_MAX) }
    }

    /// Those from an earlier time until now.
    pub fn since(earlier: MonoTime, now: MonoTime) -> Periods {
        Periods::between(timeline(earlier), timeline(now))
    }

    pub(super) fn between(begin: Duration, end: Duration) -> Periods {
        let length = end.saturating_sub(begin);
        let count = (length.as_secs() / COLLECT_INTERVAL.as_secs()).clamp(1, POINTS_MAX.into()) as u32;
        Periods { end, step: Duration::from_millis((length / count).as_millis() as u64), count }
    }

    /// The beginning of the oldest one.
    pub(super) fn begin(self) -> Duration {
        self.end.saturating_sub(self.step * self.count)
    }

    /// The beginning and the end of each, newest first.
    pub(super) fn iter(self) -> impl Iterator<Item = (Duration, Duration)> {
        let ends = (0..self.count).map_while(move |number| self.end.checked_sub(self.step * number));
        ends.map(move |end| (end.saturating_sub(self.step), end))
    }

    /// Asks a node for its points.
    pub fn request(self, now: MonoTime) -> ClientRequest {
        let [age_ms, step_ms] = [timeline(now).saturating_sub(self.end), self.step]
            .map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
        ClientRequest::ListHistory { age_ms, step_ms, points: self.count }
    }
}

impl Point {
    /// The point of one node for consecutive periods of these lengths: their mean rates, and the last gauges.
    pub(super) fn mean<'p>(parts: impl Iterator<Item = (Duration, &'p Point)> + Clone) -> Option<Point> {
        let mean = |value: &dyn Fn(&Point) -> Option<f64>| {
            let known =
                parts.clone().filter_map(|(length, point)| Some((length.as_secs_f64(), value(point)?)));
            let (seconds, sum) =
                known.fold((0.0, 0.0), |(all, sum), (seconds, value)| (all + seconds, sum + seconds * value));
            (seconds > 0.0).then(|| sum / seconds)
        };
        let mut point = *parts.clone().last()?.1;
        for (position, value) in point.values.iter_mut().enumerate().skip(GAUGES) {
            *value = mean(&|point| point.values.get(position).copied())?;
        }
        Some(Point {
            cpu_cores: mean(&|point| point.cpu_cores),
            fsync_ms: mean(&|point| point.fsync_ms),
            ..point
        })
    }

    /// Adds it to the point of other nodes.
    pub(super) fn add_to(self, sum: &mut Option<Point>) {
        let sum = sum.get_or_insert_default();
        sum.values.iter_mut().zip(self.values).for_each(|(sum, value)| *sum += value);
        sum.cpu_cores = sum.cpu_cores.into_iter().chain(self.cpu_cores).reduce(|all, one| all + one);
        sum.fsync_ms = sum.fsync_ms.into_iter().chain(self.fsync_ms).reduce(f64::max);
        if let Some(DiskSpace { stored_bytes, free_bytes }) = self.space {
            let all = sum.space.get_or_insert(DiskSpace { stored_bytes: 0, free_bytes });
            all.stored_bytes = all.stored_bytes.saturating_add(stored_bytes);
            all.free_bytes = all.free_bytes.min(free_bytes);
        }
    }
}

/// The answer of a node. The point of a time at which it did not run has only zeros.
pub(super) fn encode_answer(all: impl Iterator<Item = Option<Point>>) -> Document {
    let (mut points, mut spaces, mut efforts) = (Vec::new(), Vec::new(), Vec::new());
    for Point { values, space, cpu_cores, fsync_ms } in all.map(Option::unwrap_or_default) {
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

/// The points in a node's answer, from the newest back to the oldest that it knows.
pub fn points_of(answer: &[Document]) -> Vec<Option<Point>> {
    let words = |name| {
        let bytes = answer.first().and_then(|answer| answer.get_binary_generic(name).ok());
        bytes.map_or(&[][..], |bytes| bytes.as_chunks::<8>().0)
    };
    let mut spaces = words("space").as_chunks::<2>().0.iter();
    let mut efforts = words("effort").as_chunks::<2>().0.iter();
    let decode = |values: &[[u8; 8]; VALUES]| {
        let space = spaces.next().map(|space| space.map(u64::from_le_bytes));
        let space = space.map(|[stored_bytes, free_bytes]| DiskSpace { stored_bytes, free_bytes });
        let known = |word| Some(f64::from_le_bytes(word)).filter(|value| value.is_finite());
        let [cpu_cores, fsync_ms] = efforts.next().map_or([None; 2], |effort| effort.map(known));
        let values = values.map(f64::from_le_bytes);
        (values != Values::default()).then_some(Point { values, space, cpu_cores, fsync_ms })
    };
    words("points").as_chunks::<VALUES>().0.iter().take(POINTS_MAX as usize).map(decode).collect()
}

/// A quantile of the latencies in milliseconds, interpolated within its bucket. `None` if there were no commands.
pub fn quantile_ms(values: &Values, quantile: f64) -> Option<f64> {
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
