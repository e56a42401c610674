//! Walks the spans of a plan, and passes over the sources, times and `_id`s that it excludes.

use std::sync::Arc;

use document::DocRef;
use document::pipeline::operator::Context;
use storage::Direction;

use crate::Failure;
use crate::encoding::TAG_DOCUMENT;
use crate::execute::context::ShardContext;
use crate::plan::SeriesPlan;
use crate::series::{Bucket, Piece, Span, Walk, place};

/// The pieces of a series that a plan does not pass over.
pub(super) struct Pieces {
    pub(super) plan: Arc<SeriesPlan>,
    pub(super) walk: Walk,
    pub(super) direction: Direction,
    /// The spans of the plan that the walk has begun.
    begun: usize,
    /// The last source that has matched.
    accepted: Vec<u8>,
}

/// What a search for the next piece has found.
pub(super) enum Next {
    Piece(Box<Piece>),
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
        Ok(Next::Piece(Box::new(piece)))
    }

    /// Whether the source of the last piece is known to match. A tombstone does not tell.
    pub(super) fn has_accepted(&self, piece: &Piece) -> bool {
        self.plan.source_filter.is_none() || self.accepted == place::source(&piece.span.start)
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
