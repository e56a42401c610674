//! The orders in which a read returns the measurements of a time series.
//!
//! A long sort by time or by `_id` runs in [`Windows`] of that field, which the heads of the buckets suggest. So its first rows
//! come early, and it holds about one bucket of each source, however long the series is.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use base::Reservation;
use document::batch::Batch;
use document::pipeline::Stage;
use document::pipeline::operator::{Flow, Input, NextBatch, Operator, Tree};
use document::sort::SortSpec;
use storage::Direction;

use super::bucket_scan::BucketScan;
use super::hint::{Adds, Visited};
use super::leading::{Leading, Window};
use super::needs::Needs;
use super::pieces::{Next, Pieces};
use super::scan::SeriesScan;
use super::selector::Selector;
use crate::Failure;
use crate::execute::context::ShardContext;
use crate::execute::limit::Limit;
use crate::execute::scan::Yield;
use crate::execute::sort::{Sort, SortOptions};
use crate::plan::{Plan, SeriesPlan};
use crate::position::Bookmark;
use crate::read::ReadRequest;
use crate::series::{Span, place};

/// Each window passes over all sources again, so their number is limited.
const WINDOWS_MAX: u64 = 256;
/// If no more sources match, the windows visit only these.
const SOURCES_MAX: usize = 16;

/// The measurements of a read after its filter, sort, skip and limit.
pub(in crate::execute) fn measurements(
    plan: &Plan,
    series: &Arc<SeriesPlan>,
    request: &ReadRequest,
    yields: Yield,
    stages: &[Stage],
) -> Tree<ShardContext> {
    let needs = Needs::of(plan, request, yields, stages);
    let keep = request.limit.map(|limit| limit.saturating_add(request.skip));
    let options = SortOptions { keep, ..SortOptions::default() };
    let tree = match (request.sort.as_ref().filter(|_| plan.sort_needed), Leading::of(series)) {
        (Some(sort), Some(leading)) if keep.is_none() && request.demand.path().is_none() => {
            Box::new(Windows::new(series, sort, leading, request, needs))
        }
        (Some(sort), leading) => {
            let sorted = leading.map(|leading| (leading, Window::default()));
            Sort::tree(leaf(series, request, needs, sorted, Adds::Nothing), sort, request, options)
        }
        (None, _) if series.follows_access && yields != Yield::Nothing => {
            let by_ranks = Arc::new(SortSpec { keys: Vec::new() });
            let options = SortOptions { prunes_input: true, ..options };
            let sorted =
                Sort::tree(leaf(series, request, needs, None, Adds::Rank), &by_ranks, request, options);
            Visited::tree(sorted, Adds::Entry)
        }
        (None, _) => leaf(series, request, needs, None, Adds::Nothing),
    };
    Limit::tree(tree, request.skip, request.limit)
}

fn leaf(
    series: &Arc<SeriesPlan>,
    request: &ReadRequest,
    needs: Needs,
    sorted: Option<(Leading, Window)>,
    adds: Adds,
) -> Tree<ShardContext> {
    let (selector, memory) = (Selector::new(series, request, needs, sorted), request.context.memory.clone());
    if !selector.needs.has_keys {
        return Box::new(BucketScan::new(selector, memory));
    }
    let scan = Box::new(SeriesScan::new(selector, memory));
    if series.follows_access { Visited::tree(scan, adds) } else { scan }
}

/// The keys and the size of a piece.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Extent {
    least: Vec<u8>,
    greatest: Vec<u8>,
    bytes: u64,
}

/// Sorts one window after the other. Together they have all keys, so their choice cannot change the result.
struct Windows {
    series: Arc<SeriesPlan>,
    sort: Arc<SortSpec>,
    leading: Leading,
    needs: Needs,
    /// `None` once the windows are chosen.
    survey: Option<(Pieces, Vec<Extent>, Reservation)>,
    /// The first sources in which the survey has found a piece.
    sources: Vec<Span>,
    later: VecDeque<Window>,
    current: Option<Input<ShardContext>>,
}

impl Windows {
    fn new(
        series: &Arc<SeriesPlan>,
        sort: &Arc<SortSpec>,
        leading: Leading,
        request: &ReadRequest,
        needs: Needs,
    ) -> Windows {
        let survey = (Pieces::new(series, Direction::Forward), Vec::new(), request.context.memory.clone());
        let (series, sort) = (Arc::clone(series), Arc::clone(sort));
        Windows {
            series,
            sort,
            leading,
            needs,
            survey: Some(survey),
            sources: Vec::new(),
            later: VecDeque::new(),
            current: None,
        }
    }

    /// Looks at further heads, and chooses the windows after the last one.
    fn survey(&mut self, cx: &mut ShardContext) -> Result<(), Failure> {
        while let Some((pieces, extents, memory)) = self.survey.as_mut().filter(|_| !cx.is_spent()) {
            match pieces.next(cx)? {
                Next::Skipped => {}
                Next::Piece(piece) => {
                    cx.counters.keys_examined += piece.loose.len() as u64;
                    let start = &piece.span.start;
                    if self.sources.len() <= SOURCES_MAX
                        && !self.sources.last().is_some_and(|last| last.contains(start))
                    {
                        self.sources.push(Span::of_source(place::source(start)));
                    }
                    let Some(bucket) = piece.bucket else { continue };
                    let [least, greatest] = self.leading.bounds(&bucket);
                    memory.grow(size_of::<Extent>() + least.len() + greatest.len())?;
                    extents.push(Extent { least, greatest, bytes: bucket.count.bytes });
                }
                Next::Done => {
                    self.later = windows(std::mem::take(extents), self.series.window_bytes);
                    self.survey = None;
                    if self.sources.len() <= SOURCES_MAX {
                        Arc::make_mut(&mut self.series).spans = std::mem::take(&mut self.sources);
                    }
                    if let Bookmark::Sort(returned) = &cx.request.after.0 {
                        self.later
                            .retain(|window| window.to.as_ref().is_none_or(|to| returned.sort_key < *to));
                    }
                }
            }
        }
        Ok(())
    }
}

/// A window ends when its own buckets outweigh those that reach into it from earlier ones. So a bucket is read twice on average.
fn windows(mut extents: Vec<Extent>, bytes_min: u64) -> VecDeque<Window> {
    let bytes_min = bytes_min.max(extents.iter().map(|extent| extent.bytes).sum::<u64>() / WINDOWS_MAX);
    extents.sort_unstable();
    let (mut windows, mut from) = (VecDeque::new(), None);
    let mut open = BinaryHeap::<Reverse<(Vec<u8>, u64)>>::new();
    let (mut own_bytes, mut open_bytes) = (0, 0);
    for Extent { least, greatest, bytes } in extents {
        while let Some(Reverse((_, ended))) = open.peek().filter(|first| first.0.0 < least) {
            open_bytes -= ended;
            open.pop();
        }
        if own_bytes >= bytes_min.max(open_bytes) {
            windows.push_back(Window { from: from.replace(least.clone()), to: Some(least) });
            own_bytes = 0;
        }
        (own_bytes, open_bytes) = (own_bytes + bytes, open_bytes + bytes);
        open.push(Reverse((greatest, bytes)));
    }
    windows.push_back(Window { from, to: None });
    windows
}

impl Operator<ShardContext> for Windows {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(async move {
            self.survey(cx)?;
            if self.current.as_ref().is_none_or(Input::is_done)
                && let Some(window) = self.later.pop_front()
            {
                let scan = leaf(
                    &self.series,
                    &cx.request,
                    self.needs.clone(),
                    Some((self.leading, window)),
                    Adds::Nothing,
                );
                let options = SortOptions { keeps_view: !self.later.is_empty(), ..SortOptions::default() };
                self.current = Some(Input::new(Sort::tree(scan, &self.sort, &cx.request, options)));
            }
            let Some(current) = &mut self.current else { return Ok((Batch::default(), Flow::More)) };
            let batch = current.next(cx, wanted).await?;
            Ok((batch, Flow::done_if(current.is_done() && self.later.is_empty())))
        })
    }

    fn suspend(&mut self) {
        self.survey.iter_mut().for_each(|(pieces, ..)| pieces.walk.suspend());
        self.current.iter_mut().for_each(Input::suspend);
    }
}
