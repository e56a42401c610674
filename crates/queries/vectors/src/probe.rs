//! Approximate search: scans the lists of all segments in one order, the nearest centroid first.
//!
//! No fixed number of lists suits all data, queries and filters. So the search goes in rounds, each a part longer than all before. After a
//! round it reranks the most promising candidates, which brings the horizon of the ranking closer. It stops when the later half of its
//! scan has added almost nothing near the horizon. At last it reranks the candidates that their errors could still bring within it.
//!
//! Invariant: it drops no row and does not stop while the ranking has fewer than `limit`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use document::EvalContext;
use segments::{Bitmap, Result, Segment};

use crate::codes::{Estimate, Estimator, Reach};
use crate::column::{Column, ColumnReader, Layout};
use crate::kernels::dot;
use crate::lists::{List, Lists, is_in_range};
use crate::quantized::{Quantized, Wide};
use crate::query::{Comparer, Confidence, Query, centered};
use crate::ranking::{HORIZON_ROWS_MIN, Ordered, Ranking};

/// A query near a border of its list has its neighbors in the next few, however long these are.
const LISTS_MIN: usize = 8;
/// Each round extends the scan by this factor.
const GROWTH: f64 = 1.3;
/// A round ends early with so many new candidates.
const ROUND_CANDIDATES_MAX: usize = 1 << 15;
/// With a smaller share of selected rows, it pays to look at the rows of a group before its codes.
const SPARSE_SHARE: f64 = 0.015;
const RERANK_STEPS: usize = 16;

/// What `numCandidates` buys. The constants give a recall of about 0.95 on embeddings of text with ten candidates for each result.
pub(crate) struct Effort {
    limit: usize,
    /// All selected rows.
    rows: f64,
    /// The lists and the selected rows that are scanned at least.
    lists_min: usize,
    rows_min: f64,
    /// The share of the best candidates that the later half of a finished scan may have.
    late_share_max: f64,
    /// How far beyond the horizon an estimate is reranked.
    deviations: f64,
    /// The candidates that are kept between rounds.
    candidates_max: usize,
}

impl Effort {
    pub(crate) fn new(limit: usize, candidates: usize, targets: &[ProbedSegment<'_>]) -> Effort {
        // Each segment has its own nearest lists, whose size grows with the root of its own. So several need a longer scan than one.
        let counts = targets.iter().map(|target| f64::from(target.rows.count()));
        let (rows, roots) = (counts.clone().sum::<f64>(), counts.map(f64::sqrt).sum::<f64>());
        let ratio = candidates as f64 / limit as f64;
        let limit = limit.max(HORIZON_ROWS_MIN);
        let candidates = candidates.max(limit * ratio.min(10.0) as usize);
        Effort {
            limit,
            rows,
            lists_min: (LISTS_MIN as f64 * roots / rows.sqrt()).round() as usize,
            rows_min: (roots / 6.0).max(20.0) * candidates.max(50) as f64,
            late_share_max: (0.4 / ratio).min(0.25),
            deviations: (1.05 * ratio.sqrt().sqrt()).min(5.0),
            candidates_max: 6 * candidates.max(25),
        }
    }
}

/// The lists of one segment, prepared for a query.
pub(crate) struct ProbedSegment<'a> {
    segment: &'a Segment,
    lists: &'a Lists,
    layout: Layout,
    rows: &'a Bitmap,
    /// That of the selected rows among all vectors.
    share: f64,
    reader: ColumnReader<'a>,
    comparer: Comparer<'a>,
    point: Wide,
    estimator: Estimator,
    /// A distance in the lists is `scale` times that of the query, plus `shift`.
    scale: f64,
    shift: f64,
}

impl<'a> ProbedSegment<'a> {
    /// `rows` all match the filter. `None` if the query is out of the range of the codes.
    pub(crate) fn new(
        query: &'a Query,
        segment: &'a Segment,
        column: &'a Column,
        layout: Layout,
        lists: &'a Lists,
        rows: &'a Bitmap,
    ) -> Option<ProbedSegment<'a>> {
        let (stretch, scale, shift) = match query.is_product() {
            true => {
                (lists.length / query.length, 2.0 * lists.length / query.length, lists.length * lists.length)
            }
            false => (1.0, 1.0, 0.0),
        };
        let point = centered(query.point.iter().map(|x| stretch * x).collect(), &column.center);
        (scale.is_normal() && is_in_range(dot(&point, &point))).then(|| ProbedSegment {
            segment,
            lists,
            layout,
            rows,
            share: f64::from(rows.count()) / f64::from(column.count),
            reader: ColumnReader::new(column, layout, segment.file(), 0),
            comparer: Comparer::new(query, &column.center, Confidence::Likely),
            estimator: Estimator::new(&point),
            point: Wide::new(&point),
            scale,
            shift,
        })
    }

    /// Offers a row to the ranking, and returns its distance.
    fn rerank(&mut self, row: u32, ranking: &mut Ranking<'a>, cx: &EvalContext) -> Result<f64> {
        cx.step(RERANK_STEPS)?;
        let measurement = self.comparer.measure(self.reader.record(row)?);
        ranking
            .offer(self.segment, row, self.comparer.bounds(measurement), true)
            .map(|()| measurement.distance)
    }
}

/// A list that may be scanned.
struct Visit<'a> {
    target: usize,
    list: &'a List,
    centroid_distance: f64,
}

#[derive(Clone, Copy)]
struct Candidate {
    estimate: Estimate,
    target: u32,
    row: u32,
    /// How far the scan was when it came to the row's list.
    found_at: f64,
}

impl Candidate {
    /// By how many standard deviations it is beyond a distance.
    fn excess(&self, horizon: f64) -> f64 {
        (self.estimate.distance - horizon) / self.estimate.deviation
    }
}

struct Probe<'a, 'r> {
    targets: Vec<ProbedSegment<'a>>,
    effort: &'r Effort,
    ranking: &'r mut Ranking<'a>,
    cx: &'r EvalContext,
    /// The selected rows that the scanned lists are expected to have.
    scanned: f64,
    waiting: Vec<Candidate>,
    reranked: Vec<Candidate>,
}

/// Offers the rows that are probably the best to the ranking.
pub(crate) fn probe<'a>(
    mut targets: Vec<ProbedSegment<'a>>,
    effort: &Effort,
    ranking: &mut Ranking<'a>,
    cx: &EvalContext,
) -> Result<()> {
    let (count, memory) = (targets.iter().map(|target| target.lists.lists.len()).sum(), cx.memory.clone());
    let fixed_bytes = count * size_of::<(Visit<'_>, Ordered, usize)>();
    memory.set(fixed_bytes)?;
    let (mut visits, mut order) = (Vec::with_capacity(count), Vec::with_capacity(count));
    for (number, target) in targets.iter_mut().enumerate() {
        let (lists, rows) = (target.lists, target.rows);
        cx.step(lists.lists.len())?;
        for (list, centroid) in
            lists.lists.iter().zip(lists.centroids.chunks_exact(target.layout.quantized_bytes))
        {
            let centroid_distance = target.point.squared_distance(Quantized::of(centroid));
            order.push(Reverse((
                Ordered::new((centroid_distance + list.bias - target.shift) / target.scale),
                visits.len(),
            )));
            visits.push(Visit { target: number, list, centroid_distance });
        }
        for row in lists.outliers.iter().filter(|row| rows.contains(**row)) {
            target.rerank(*row, ranking, cx)?;
        }
    }
    let mut probe =
        Probe { targets, effort, ranking, cx, scanned: 0.0, waiting: Vec::new(), reranked: Vec::new() };
    let (mut order, mut round_end) = (BinaryHeap::from(order), 50.0 * effort.limit as f64);
    while let Some(Reverse((_, next))) = order.pop() {
        probe.scan(&visits[next])?;
        if probe.scanned >= round_end
            || order.is_empty()
            || probe.waiting.len() >= effort.candidates_max + ROUND_CANDIDATES_MAX
        {
            memory.set(
                fixed_bytes + (probe.waiting.capacity() + probe.reranked.capacity()) * size_of::<Candidate>(),
            )?;
            probe.end_round()?;
            if visits.len() - order.len() >= effort.lists_min && probe.is_done() {
                break;
            }
            round_end = (GROWTH * probe.scanned).max(effort.rows_min);
        }
    }
    probe.finish()
}

impl Probe<'_, '_> {
    fn scan(&mut self, visit: &Visit<'_>) -> Result<()> {
        let target = &self.targets[visit.target];
        self.cx.step(visit.list.codes.bytes / 512)?;
        let codes = visit.list.codes.read(target.segment.file())?;
        let reach = Reach {
            rows: target.rows,
            is_sparse: target.share < SPARSE_SHARE,
            distance: self.ranking.horizon() * target.scale + target.shift,
            deviations: self.effort.deviations,
        };
        let inverse = target.scale.recip();
        target.estimator.scan(&codes, visit.centroid_distance, &reach, |row, estimate| {
            let estimate = Estimate {
                distance: (estimate.distance - target.shift) * inverse,
                deviation: estimate.deviation * inverse + f64::MIN_POSITIVE,
            };
            self.waiting.push(Candidate {
                estimate,
                target: visit.target as u32,
                row,
                found_at: self.scanned,
            });
        });
        self.scanned += target.share * f64::from(visit.list.rows);
        Ok(())
    }

    fn end_round(&mut self) -> Result<()> {
        self.cx.step(self.waiting.len())?;
        let by_distance = |candidate: &Candidate| Reverse(Ordered::new(candidate.estimate.distance));
        let others = self.waiting.len().saturating_sub(2 * self.effort.limit);
        if others > 0 {
            self.waiting.select_nth_unstable_by_key(others, by_distance);
        }
        self.waiting[others..].sort_unstable_by_key(by_distance);
        while self.waiting.len() > others
            && let Some(best) = self.waiting.pop_if(|best| best.estimate.distance <= self.ranking.horizon())
        {
            self.rerank(best)?;
        }
        let horizon = self.ranking.horizon();
        for candidates in [&mut self.waiting, &mut self.reranked] {
            candidates.retain(|candidate| candidate.excess(horizon) <= self.effort.deviations);
            if candidates.len() > self.effort.candidates_max {
                candidates.select_nth_unstable_by_key(self.effort.candidates_max, |candidate| {
                    Ordered::new(candidate.excess(horizon))
                });
                candidates.truncate(self.effort.candidates_max);
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        let horizon = self.ranking.horizon();
        if self.scanned < self.effort.rows_min || horizon == f64::INFINITY {
            return false;
        }
        let (mut all, mut late) = (0.0, 0.0);
        for candidate in self.waiting.iter().chain(&self.reranked) {
            // Roughly its chance to be within the horizon. Counting near misses too makes the share steadier.
            let weight = (0.7 - 0.28 * candidate.excess(horizon)).clamp(0.0, 1.0).powi(2);
            all += weight;
            late += if candidate.found_at >= self.scanned / 2.0 { weight } else { 0.0 };
        }
        // Each further doubling of the scan would add less than the last one, but there may be many.
        let doublings = (self.effort.rows / self.scanned).log2();
        late * (0.7 * doublings).max(1.0) <= self.effort.late_share_max * all
    }

    fn finish(mut self) -> Result<()> {
        let horizon = self.ranking.horizon();
        self.waiting.sort_unstable_by_key(|candidate| Ordered::new(candidate.excess(horizon)));
        for candidate in std::mem::take(&mut self.waiting) {
            if candidate.excess(self.ranking.horizon()) <= self.effort.deviations {
                self.rerank(candidate)?;
            }
        }
        Ok(())
    }

    fn rerank(&mut self, mut candidate: Candidate) -> Result<()> {
        candidate.estimate.distance =
            self.targets[candidate.target as usize].rerank(candidate.row, self.ranking, self.cx)?;
        self.reranked.push(candidate);
        Ok(())
    }
}
