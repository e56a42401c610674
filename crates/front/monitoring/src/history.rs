//! The history of the metrics. `server` saves it, so that it outlives a restart.
//!
//! Each node has its own samples of the last hours in a ring. A sample has the counters as they were at one moment, so the rate over
//! any period is the difference of two samples of one process. Each node also collects the points of all nodes in its `archive`. That
//! gives the older past, and the past of nodes that cannot answer.
//!
//! Always holds: other nodes ask for times by their age, so the wall clocks of two nodes are never compared.

mod point;
mod archive;
mod saved;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base::{MonoTime, NodeId};
use bson::Document;
use parking_lot::Mutex;
use router::Survey;

use self::archive::Archive;
pub use self::point::DiskSpace;
use self::point::{GAUGES, encode_answer};
pub use self::point::{POINTS_MAX, Periods, Point, SERIES, Values, points_of, quantile_ms};

/// How often a sample must be added.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// How long samples are kept. They take less than 2 MB.
pub const KEPT: Duration = Duration::from_hours(3);
const SAMPLES_MAX: usize = (KEPT.as_secs() / SAMPLE_INTERVAL.as_secs()) as usize;
/// How often a node collects the points of a small cluster, and the step of these points.
pub(crate) const COLLECT_INTERVAL: Duration = Duration::from_secs(10);
/// How long collected points are kept.
pub const ARCHIVED: Duration = Duration::from_hours(7 * 24);

/// What a process has asked of the processors and the disk since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effort {
    /// CPU time, in microseconds.
    pub cpu_us: u64,
    /// The fsyncs of the Raft log.
    pub fsyncs: u64,
    /// Their time, in microseconds.
    pub fsync_us: u64,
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

/// This node's recent samples of metrics, and the archive of all nodes.
#[derive(Default)]
pub struct History {
    /// Oldest first. Whoever needs both locks takes this one first.
    samples: Mutex<VecDeque<Sample>>,
    archive: Mutex<Archive>,
}

/// The monotonic clock may begin with the process. The times of the history begin earlier, to leave room for restored ones.
fn timeline(now: MonoTime) -> Duration {
    now.0 + 2 * ARCHIVED
}

impl History {
    /// Adds a sample, which replaces the oldest one if the ring is full.
    pub fn add(&self, now: MonoTime, values: Values, space: DiskSpace, effort: Effort) {
        let mut samples = self.samples.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(Sample { time: timeline(now), is_final: false, values, space, effort });
    }

    /// The points of this node, back to the oldest that is known.
    pub fn answer(&self, own: NodeId, periods: Periods) -> Document {
        let (samples, archive) = (self.samples.lock(), self.archive.lock());
        let record =
            archive.0.values().filter(|record| record.node == own).max_by_key(|record| record.answered_until);
        encode_answer(periods.iter().map_while(|(begin, end)| {
            if samples.front().is_some_and(|oldest| oldest.time < end) {
                return Some(rates(&samples, begin, end));
            }
            let record =
                record.filter(|record| record.spans.first().is_some_and(|oldest| oldest.begin < end))?;
            Some(record.point(begin, end))
        }))
    }

    /// The sums of the points of all nodes, or those of the `only` one. The archive has what a node's answer lacks: its older past,
    /// and what it had not saved when it was killed. It also has all points of the nodes without an answer.
    pub fn sums(&self, periods: Periods, only: Option<&str>, survey: &Survey) -> Vec<Option<Point>> {
        let (mut sums, mut answered) = (vec![None; periods.count as usize], BTreeMap::new());
        for answer in &survey.answers {
            let points = points_of(&answer.documents);
            answered.insert(&answer.name, Vec::from_iter(points.iter().map(Option::is_some)));
            sums.iter_mut()
                .zip(points)
                .for_each(|(sum, point)| point.into_iter().for_each(|point| point.add_to(sum)));
        }
        for (name, record) in
            self.archive.lock().0.iter().filter(|(name, _)| only.is_none_or(|only| only == *name))
        {
            let mut has_points = answered.get(name).into_iter().flatten().copied();
            let mut gap_end = Duration::MAX;
            for (sum, (begin, end)) in sums.iter_mut().zip(periods.iter()) {
                let archived = match has_points.next() {
                    Some(true) => {
                        gap_end = begin;
                        None
                    }
                    // A span that reaches into the next process would hide a short outage.
                    Some(false) => record.point_of_spans_until(gap_end, begin, end),
                    None => record.point(begin, end),
                };
                archived.into_iter().for_each(|point| point.add_to(sum));
            }
        }
        sums
    }

    /// The nodes in the archive, each with the ages of its first and of its last point.
    pub fn archived_nodes(&self, now: MonoTime) -> Vec<(String, [Duration; 2])> {
        let archive = self.archive.lock();
        let known = archive.0.iter().filter_map(|(name, record)| {
            let times = [record.spans.first()?.begin, record.spans.last()?.end];
            Some((name.clone(), times.map(|time| timeline(now).saturating_sub(time))))
        });
        known.collect()
    }

    /// What the archive lacks of a node before these periods. It may lack more after that was added.
    pub(crate) fn missing_before(&self, name: &str, periods: Periods) -> Option<Periods> {
        self.archive.lock().missing(name, periods.begin())
    }

    /// Adds a node's answer to the archive.
    pub(crate) fn archive(&self, node: (&str, NodeId), periods: Periods, answer: &[Document]) {
        self.archive.lock().add(node, periods, points_of(answer));
    }

    /// Brings the archive back within its budget.
    pub(crate) fn compact(&self, now: MonoTime) {
        self.archive.lock().compact(timeline(now));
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
