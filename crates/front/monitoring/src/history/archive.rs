//! The last week of the metrics of all nodes, also of those that are gone, as this node has collected them (decision 101).
//!
//! A node's metrics are a list of spans of time, each with one point. Old spans are merged, because the graphs that reach back to
//! them have long steps. Nodes are known by their names, so a node that replaces another one continues its graphs.
//!
//! Always holds: the spans of a node ascend and do not overlap, and there are at most [`NODES_MAX`] nodes and [`SPANS_MAX`] spans.

use std::collections::BTreeMap;
use std::time::Duration;

use base::NodeId;

use super::point::{POINTS_MAX, Periods, Point};
use super::{ARCHIVED, COLLECT_INTERVAL, SAMPLE_INTERVAL};

/// Most spans of all nodes together. They take 2.7 MB.
pub(super) const SPANS_MAX: usize = 10_000;
/// Most nodes. At the lowest resolution, a node has fewer than 40 spans.
pub(super) const NODES_MAX: usize = SPANS_MAX / 40;
/// A merged span is at most its age divided by this long. The divisor is smaller if the spans would be too many otherwise.
const AGE_PER_LENGTH: u32 = 200;
/// A shorter distance between two spans comes from rounding, and is no gap.
const GAP_MIN: Duration = Duration::from_secs(1);

/// The point of a period on the [`super::timeline`].
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) begin: Duration,
    pub(super) end: Duration,
    pub(super) point: Point,
}

/// What is known of one node.
pub(super) struct Record {
    pub(super) node: NodeId,
    /// The end of the last period for which it has answered.
    pub(super) answered_until: Duration,
    pub(super) spans: Vec<Span>,
}

/// The records by the names of their nodes.
#[derive(Default)]
pub(super) struct Archive(pub(super) BTreeMap<String, Record>);

impl Record {
    /// Its point for a period. `None` if the node did not run then.
    pub(super) fn point(&self, begin: Duration, end: Duration) -> Option<Point> {
        self.point_of_spans_until(Duration::MAX, begin, end)
    }

    /// The same without the spans that end after `limit`.
    pub(super) fn point_of_spans_until(
        &self,
        limit: Duration,
        begin: Duration,
        end: Duration,
    ) -> Option<Point> {
        let later = self.spans.iter().skip(self.spans.partition_point(|span| span.end <= begin));
        let within = later.take_while(|span| span.begin < end && span.end <= limit);
        Point::mean(within.map(|span| (span.end.min(end).saturating_sub(span.begin.max(begin)), &span.point)))
    }

    fn merge(&mut self, now: Duration, age_per_length: u32) {
        self.spans.dedup_by(|later, earlier| {
            let fits = later.end - earlier.begin <= now.saturating_sub(later.end) / age_per_length;
            if fits {
                let both = [&*earlier, &*later].map(|span| (span.end - span.begin, &span.point));
                earlier.point = Point::mean(both.into_iter()).unwrap_or(later.point);
                earlier.end = later.end;
            }
            fits
        });
    }
}

impl Archive {
    /// The oldest periods before `end` for which a node has not answered yet. A long gap is asked for in parts, of which the later
    /// ones have shorter steps.
    pub(super) fn missing(&self, name: &str, end: Duration) -> Option<Periods> {
        let begin = self.0.get(name).map_or(Duration::ZERO, |record| record.answered_until);
        let begin = begin.max(end.saturating_sub(ARCHIVED));
        let gap = end.checked_sub(begin).filter(|gap| *gap >= GAP_MIN)?;
        let left = if gap > COLLECT_INTERVAL * POINTS_MAX { gap / 10 } else { Duration::ZERO };
        Some(Periods::between(begin, end - left))
    }

    /// Adds a node's points for these periods, newest first.
    pub(super) fn add(&mut self, (name, node): (&str, NodeId), periods: Periods, points: Vec<Option<Point>>) {
        let new = Record { node, answered_until: Duration::ZERO, spans: Vec::new() };
        let record = self.0.entry(name.to_owned()).or_insert(new);
        for ((begin, end), point) in Vec::from_iter(periods.iter().zip(points)).into_iter().rev() {
            let begin = match record.spans.last() {
                Some(last) if begin < last.end + GAP_MIN => last.end,
                // The node may have started just before the end.
                _ => begin.max(end.saturating_sub(SAMPLE_INTERVAL)),
            };
            record.spans.extend(point.filter(|_| begin < end).map(|point| Span { begin, end, point }));
        }
        (record.node, record.answered_until) = (node, record.answered_until.max(periods.end));
    }

    /// Drops what is too old, and merges spans until they are within the budget.
    pub(super) fn compact(&mut self, now: Duration) {
        let oldest = now.saturating_sub(ARCHIVED);
        self.0.retain(|_, record| {
            record.spans.retain(|span| span.end > oldest);
            record.answered_until > oldest
        });
        while self.0.len() > NODES_MAX
            && let Some((name, _)) = self.0.iter().min_by_key(|(_, record)| record.answered_until)
        {
            self.0.remove(&name.clone());
        }
        let mut age_per_length = AGE_PER_LENGTH;
        while age_per_length > 0 {
            self.0.values_mut().for_each(|record| record.merge(now, age_per_length));
            age_per_length = if self.spans() > SPANS_MAX { age_per_length * 9 / 10 } else { 0 };
        }
        self.0.values_mut().for_each(|record| record.spans.shrink_to_fit());
    }

    pub(super) fn spans(&self) -> usize {
        self.0.values().map(|record| record.spans.len()).sum()
    }
}
