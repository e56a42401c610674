//! The leaf of a read of a time series: returns the measurements that match the filter, as whole documents.
//!
//! Always holds: it reads the body of a bucket only if the head allows a match that the read can still use.

use std::sync::Arc;

use base::Reservation;
use bytes::Bytes;
use document::batch::Batch;
use document::pipeline::Row;
use document::pipeline::operator::{Context, Flow, NextBatch, Operator};
use document::sort::SortDirection;
use document::{DocBuf, DocRef, Kind, Value, key};
use storage::Direction;

use super::context::ShardContext;
use super::keys::RowKeys;
use crate::Failure;
use crate::encoding::TAG_DOCUMENT;
use crate::plan::{Axis, SeriesPlan};
use crate::series::{Bucket, Measurement, Piece, Span, Walk, place};

/// The pieces of a series that a plan does not pass over.
pub(super) struct Pieces {
    pub(super) plan: Arc<SeriesPlan>,
    pub(super) walk: Walk,
    direction: Direction,
    /// The spans of the plan that the walk has begun.
    begun: usize,
    /// The last source that has matched.
    accepted: Vec<u8>,
}

/// What a search for the next piece has found.
pub(super) enum Next {
    Piece(Piece),
    /// Nothing yet.
    Skipped,
    Done,
}

impl Pieces {
    pub(super) fn new(plan: &Arc<SeriesPlan>, direction: Direction) -> Pieces {
        let mut walk = Walk::new(Span { end: Span::ALL.start, ..Span::ALL }, direction);
        walk.times = plan.times.clone();
        Pieces { plan: Arc::clone(plan), walk, direction, begun: 0, accepted: Vec::new() }
    }

    /// Takes one step, which counts like an index entry. A piece may still be of a source that does not match.
    pub(super) fn next(&mut self, cx: &mut ShardContext) -> Result<Next, Failure> {
        let Some(ahead) = self.walk.peek(cx.view().as_ref())? else { return Ok(self.begin_span(cx)) };
        cx.counters.keys_examined += 1;
        if let Some((filter, sample)) = self.plan.source_filter.as_ref().zip(ahead.sample)
            && ahead.source != self.accepted
        {
            match cx.within_steps(filter.matches(DocRef::Raw(sample), cx.eval()))? {
                Some(true) => ahead.source.clone_into(&mut self.accepted),
                Some(false) => {
                    self.walk.skip_source();
                    return Ok(Next::Skipped);
                }
                None => return Ok(Next::Skipped),
            }
        }
        let Some(mut piece) = self.walk.take(cx.view().as_ref())? else { return Ok(Next::Skipped) };
        cx.counters.keys_examined += piece.loose.iter().filter(|pair| pair.bytes().is_none()).count() as u64;
        piece.bucket = piece.bucket.filter(|bucket| self.may_have_ids(bucket));
        Ok(Next::Piece(piece))
    }

    fn begin_span(&mut self, cx: &mut ShardContext) -> Next {
        let span = match self.direction {
            Direction::Forward => self.plan.spans.get(self.begun),
            Direction::Reverse => self.plan.spans.iter().nth_back(self.begun),
        };
        let Some(span) = span else { return Next::Done };
        let times = self.walk.times.clone();
        self.walk = Walk::new(span.clone(), self.direction);
        cx.counters.keys_examined += u64::from(self.begun > 0);
        (self.walk.times, self.begun) = (times, self.begun + 1);
        Next::Skipped
    }

    fn may_have_ids(&self, bucket: &Bucket) -> bool {
        let Some(ranges) = &self.plan.ids else { return true };
        let [least, greatest] = bucket.ids().map(|id| [&[TAG_DOCUMENT], id].concat());
        let below = ranges.partition_point(|range| range.end.as_ref().is_some_and(|end| **end <= *least));
        ranges.get(below).is_some_and(|range| *range.start <= *greatest)
    }
}

/// The first field of a sort, if heads have its bounds. Its keys are what the sort keys of measurements begin with.
#[derive(Clone, Copy)]
pub(super) struct Leading(pub(super) Axis, pub(super) SortDirection);

impl Leading {
    pub(super) fn of(plan: &SeriesPlan) -> Option<Leading> {
        plan.sorted_by.map(|(axis, direction)| Leading(axis, direction))
    }

    pub(super) fn key(self, place: &[u8]) -> Vec<u8> {
        self.encode(place::time(place), place::id(place))
    }

    /// The least and the greatest key in a bucket.
    pub(super) fn bounds(self, bucket: &Bucket) -> [Vec<u8>; 2] {
        let ((first, last), [least, greatest]) = (bucket.times().into_inner(), bucket.ids());
        let mut bounds = [self.encode(first, least), self.encode(last, greatest)];
        bounds.sort_unstable();
        bounds
    }

    fn encode(self, time: i64, id: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(16);
        match self.0 {
            Axis::Time => key::encode(&Value::DateTime(time), &mut key),
            Axis::Id => key.extend_from_slice(id),
        }
        if self.1 == SortDirection::Descending {
            key.iter_mut().for_each(|byte| *byte = !*byte);
        }
        key
    }

    /// Lets a walk pass over the times before that of one sort key, and after that of another.
    fn narrow(self, walk: &mut Walk, from: Option<&[u8]>, to: Option<&[u8]>) {
        let is_descending = self.1 == SortDirection::Descending;
        let time = |key: Option<&[u8]>| match key::decode(key?, is_descending, Kind::DATE, &mut Vec::new())? {
            Value::DateTime(time) if self.0 == Axis::Time => Some(time),
            _ => None,
        };
        let (first, last) = if is_descending { (time(to), time(from)) } else { (time(from), time(to)) };
        walk.times = first.unwrap_or(i64::MIN).max(*walk.times.start())
            ..=last.unwrap_or(i64::MAX).min(*walk.times.end());
    }
}

/// The keys of a [`Leading`] field from one to before another.
#[derive(Clone, Default)]
pub(super) struct Window {
    pub(super) from: Option<Vec<u8>>,
    pub(super) to: Option<Vec<u8>>,
}

impl Window {
    fn overlaps(&self, least: &Vec<u8>, greatest: &Vec<u8>) -> bool {
        self.from.as_ref().is_none_or(|from| from <= greatest) && self.to.as_ref().is_none_or(|to| least < to)
    }
}

/// See the module's comment. The document key of a row is its address, and its entry is its place.
pub(super) struct SeriesScan {
    pieces: Pieces,
    /// If a sort follows: its first field, and the keys of it that this scan returns.
    sorted: Option<(Leading, Window)>,
    /// What is left of the last piece, the next one last.
    rows: Vec<Measurement>,
    memory: Reservation,
}

impl SeriesScan {
    pub(super) fn new(
        plan: &Arc<SeriesPlan>,
        sorted: Option<(Leading, Window)>,
        memory: Reservation,
    ) -> SeriesScan {
        let mut pieces = Pieces::new(plan, plan.direction);
        if let Some((leading, Window { from, to })) = &sorted {
            leading.narrow(&mut pieces.walk, from.as_deref(), to.as_deref());
        }
        SeriesScan { pieces, sorted, rows: Vec::new(), memory }
    }

    fn fill(&mut self, cx: &mut ShardContext, wanted: usize) -> Result<(Batch, Flow), Failure> {
        cx.keys.clear();
        let mut batch = Batch::default();
        while cx.has_room(&batch, wanted) {
            let Some(row) = self.rows.last() else {
                // A top-k tightens its bound before the next bucket is read.
                if self.sorted.is_some() && !batch.is_empty() {
                    break;
                }
                match self.read_piece(cx)? {
                    Flow::More => continue,
                    Flow::Done => return Ok((batch, Flow::Done)),
                }
            };
            let Some(matches) = cx.is_wanted(&row.document, false)? else { break };
            cx.counters.docs_examined += 1;
            if matches {
                cx.counters.matched += 1;
                let address = place::address(&row.place);
                cx.keys.push(RowKeys { document: &address, entry: &row.place, ..RowKeys::default() });
                // The original keeps its whole bucket in memory.
                batch.push(Row::Raw(DocBuf::from_validated(Bytes::copy_from_slice(row.document.bytes()))));
            }
            self.rows.pop();
        }
        Ok((batch, Flow::More))
    }

    fn read_piece(&mut self, cx: &mut ShardContext) -> Result<Flow, Failure> {
        if let Some((leading, _)) = &self.sorted {
            leading.narrow(&mut self.pieces.walk, None, cx.top.last_key.as_deref());
        }
        let mut piece = match self.pieces.next(cx)? {
            Next::Piece(piece) => piece,
            Next::Skipped => return Ok(Flow::More),
            Next::Done => return Ok(Flow::Done),
        };
        if let Some((leading, window)) = &self.sorted {
            piece.bucket = piece.bucket.filter(|bucket| {
                let [least, greatest] = leading.bounds(bucket);
                window.overlaps(&least, &greatest) && !cx.top.excludes(&least)
            });
        }
        self.rows = piece.measurements(cx.view().as_ref())?;
        self.memory.set(self.rows.iter().map(|row| row.place.len() + row.document.bytes().len()).sum())?;
        if let Some((leading, window)) = &self.sorted {
            let read = self.rows.len();
            self.rows.retain(|row| {
                let key = leading.key(&row.place);
                window.overlaps(&key, &key)
            });
            cx.counters.docs_examined += (read - self.rows.len()) as u64;
        }
        if self.pieces.direction == Direction::Forward {
            self.rows.reverse();
        }
        Ok(Flow::More)
    }
}

impl Operator<ShardContext> for SeriesScan {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(std::future::ready(self.fill(cx, wanted)))
    }

    fn suspend(&mut self) {
        self.pieces.walk.suspend();
    }
}
