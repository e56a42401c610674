//! Finds what has expired in a series: whole buckets where it can, and single measurements elsewhere.
//!
//! Always holds: nothing is found before it has expired, and everything once it is overdue by the grace.

use bytes::Bytes;
use catalog::IndexSpec;
use document::{DocBuf, DocRef, RawDoc};
use storage::{Direction, View};

use super::bucket::Bucket;
use super::place::{self, Span};
use super::walk::Walk;
use crate::Failure;
use crate::state::ShardState;

/// The sources, buckets and measurements that one search examines, and the bytes that count like one more.
const WORK_MAX: usize = 1_000;
const BYTES_PER_WORK: usize = 2_048;

/// Which measurements have expired.
pub struct Expiry<'a> {
    /// The index by time. Its partial filter is about the source.
    pub index: &'a IndexSpec,
    /// The time of the newest ones.
    pub until_ms: i64,
    /// How long measurements are kept.
    pub after_ms: i64,
}

/// A bucket whose measurements have all expired.
#[derive(Clone, Debug)]
pub struct ExpiredBucket {
    pub(crate) bucket: Bucket,
    /// Empty unless the shard needs them for its change log.
    pub(crate) documents: Vec<DocBuf>,
}

/// The result of a search.
#[derive(Default)]
pub struct Expired {
    /// Buckets to drop.
    pub buckets: Vec<ExpiredBucket>,
    /// Other measurements, in the order of their places. Their delete must check the partial filter.
    pub addresses: Vec<Bytes>,
    /// The places that are still to be searched.
    pub rest: Option<Span>,
}

impl Expiry<'_> {
    /// Searches the first places of a span.
    pub fn search(&self, state: &ShardState, view: &dyn View, span: Span) -> Result<Expired, Failure> {
        let (mut walk, mut found, mut work) = (Walk::new(span, Direction::Forward), Expired::default(), 0);
        walk.times = i64::MIN..=self.until_ms;
        let overdue_ms = self.until_ms.saturating_sub(self.grace_ms(state));
        while work < WORK_MAX {
            work += 1;
            let Some(ahead) = walk.peek(view)? else { return Ok(found) };
            if !ahead.sample.map_or(Ok(true), |sample| self.applies_to(sample))? {
                walk.skip_source();
                continue;
            }
            let Some(piece) = walk.take(view)? else { continue };
            let waits = |bucket: &Bucket| {
                *bucket.times().start() > overdue_ms && *bucket.times().end() > self.until_ms
            };
            // The targets of a reshard must be told of each measurement.
            if let Some(bucket) = piece.whole().filter(|_| state.noting.is_none())
                && self.applies_to(bucket.source())?
            {
                let mut documents = Vec::new();
                if state.log_switch.is_on() {
                    documents.extend(piece.measurements(view)?.into_iter().map(|row| row.document));
                    work += documents.len() + bucket.count.bytes as usize / BYTES_PER_WORK;
                }
                found.buckets.push(ExpiredBucket { bucket: bucket.clone(), documents });
            } else if !piece.bucket.as_ref().is_some_and(waits) {
                let rows = piece.measurements(view)?;
                work += rows.len().max(piece.loose.len());
                found.addresses.extend(rows.iter().map(|row| place::address(&row.place)));
            }
        }
        Ok(Expired { rest: Some(walk.rest().clone()), ..found })
    }

    fn applies_to(&self, source: RawDoc<'_>) -> base::Result<bool> {
        let options = &self.index.options;
        let filter = options.partial_filter.as_ref();
        filter.map_or(Ok(true), |filter| filter.matches(DocRef::Raw(source), options.collation()))
    }

    /// How long a measurement waits for the others of its bucket.
    fn grace_ms(&self, state: &ShardState) -> i64 {
        let span_s = state.options.time_series.as_ref().map_or(0, |series| series.spacing.span_seconds());
        (self.after_ms / 10).min(i64::from(span_s) * 1_000)
    }
}
