//! Finds the best documents among rows with bounded distances, and fetches as few as it can.
//!
//! Invariant: a row is dropped only if `limit` others are better. Rows are compared by scores for that, because different distances
//! can round to one score, and then the key decides.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use base::Reservation;
use bytes::Bytes;
use document::batch::Batch;
use document::filter::Filter;
use document::{DocBuf, EvalContext};
use segments::{Result, Segment, Snapshot};

use crate::query::{Bounds, Query};

/// The rows that wait for their documents.
const PENDING_MAX: usize = 1 << 16;
/// The horizon includes at least so many rows. With fewer, an approximate search could not tell when to stop.
pub(crate) const HORIZON_ROWS_MIN: usize = 10;
const FETCH_STEPS: usize = 100;
/// The memory of a hit besides its key and document.
const HIT_BYTES: usize = 192;

/// A document that a search has found.
#[derive(Clone, Debug)]
pub struct Hit {
    /// Its exact score.
    pub score: f64,
    /// Its key in the store.
    pub key: Bytes,
    /// The whole document.
    pub document: DocBuf,
}

/// A double as an integer with the same order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ordered(i64);

impl Ordered {
    pub(crate) fn new(number: f64) -> Ordered {
        Ordered(Ordered::flip(number.to_bits().cast_signed()))
    }

    pub(crate) fn get(self) -> f64 {
        f64::from_bits(Ordered::flip(self.0).cast_unsigned())
    }

    fn flip(bits: i64) -> i64 {
        bits ^ (bits >> 63 & i64::MAX)
    }
}

struct Pending<'a> {
    score_max: f32,
    row: u32,
    segment: &'a Segment,
}

pub(crate) struct Ranking<'a> {
    snapshot: &'a Snapshot,
    query: &'a Query,
    filter: &'a Filter,
    limit: usize,
    cx: &'a EvalContext,
    /// The least upper bounds of the distances of rows that match.
    nearest: BinaryHeap<Ordered>,
    horizon: f64,
    /// `limit` documents have at least this score.
    score_min: f32,
    pending: Vec<Pending<'a>>,
    /// The last part of the order counts the fetches: shards can have equal keys.
    hits: BTreeMap<(Reverse<Ordered>, Bytes, u64), DocBuf>,
    fetches: u64,
    memory: Reservation,
}

impl<'a> Ranking<'a> {
    pub(crate) fn new(
        snapshot: &'a Snapshot,
        query: &'a Query,
        filter: &'a Filter,
        limit: usize,
        cx: &'a EvalContext,
    ) -> Ranking<'a> {
        Ranking {
            snapshot,
            query,
            filter,
            limit,
            cx,
            nearest: BinaryHeap::new(),
            horizon: f64::INFINITY,
            score_min: 0.0,
            pending: Vec::new(),
            hits: BTreeMap::new(),
            fetches: 0,
            memory: cx.memory.clone(),
        }
    }

    /// A distance within which at least `limit` rows match. Infinite at first.
    pub(crate) fn horizon(&self) -> f64 {
        self.horizon
    }

    /// Takes each row at most once. `is_match` says that it is known to pass the filter.
    #[inline(always)]
    pub(crate) fn offer(
        &mut self,
        segment: &'a Segment,
        row: u32,
        bounds: Bounds,
        is_match: bool,
    ) -> Result<()> {
        let score_max = self.query.score(bounds.near);
        if score_max < self.score_min {
            return Ok(());
        }
        if is_match && bounds.far < self.horizon {
            self.narrow(bounds.far);
        }
        self.keep(Pending { score_max, row, segment })
    }

    pub(crate) fn finish(mut self) -> Result<Vec<Hit>> {
        self.fetch_pending()?;
        Ok(self
            .hits
            .into_iter()
            .map(|((score, key, _), document)| Hit { score: score.0.get(), key, document })
            .collect())
    }

    fn narrow(&mut self, distance: f64) {
        let rows = self.limit.max(HORIZON_ROWS_MIN);
        if self.nearest.len() == rows {
            self.nearest.pop();
        }
        self.nearest.push(Ordered::new(distance));
        if let Some(last) = self.nearest.peek().filter(|_| self.nearest.len() == rows) {
            self.horizon = last.get();
            self.score_min = self.score_min.max(self.query.score(self.horizon));
        }
    }

    fn keep(&mut self, row: Pending<'a>) -> Result<()> {
        let capacity = self.pending.capacity();
        self.pending.push(row);
        self.memory.grow((self.pending.capacity() - capacity) * size_of::<Pending<'_>>())?;
        if self.pending.len() < PENDING_MAX { Ok(()) } else { self.fetch_pending() }
    }

    fn fetch_pending(&mut self) -> Result<()> {
        self.pending.retain(|row| row.score_max >= self.score_min);
        self.pending.sort_unstable_by_key(|row| (row.score_max.to_bits(), Reverse(row.row)));
        while let Some(row) = self.pending.pop().filter(|row| row.score_max >= self.score_min) {
            self.fetch(&row)?;
        }
        self.pending.clear();
        Ok(())
    }

    fn fetch(&mut self, pending: &Pending<'_>) -> Result<()> {
        self.cx.step(FETCH_STEPS)?;
        let key = pending.segment.key(pending.row)?;
        if self.last_hit().is_some_and(|(score, last_key)| pending.score_max <= score && key > last_key) {
            return Ok(());
        }
        let mut document = self.snapshot.document(pending.segment, &key)?;
        if !self.filter.matches(document.as_doc(), self.cx)? {
            return Ok(());
        }
        let Some(score) = self.query.wanted.score(document.as_doc(), self.cx)? else { return Ok(()) };
        let bytes = |key: &[u8], document: &DocBuf| HIT_BYTES + key.len() + document.bytes().len();
        self.memory.grow(bytes(&key, &document))?;
        self.fetches += 1;
        if self.hits.len() >= Batch::ROWS_MAX {
            document.unshare();
        }
        self.hits.insert((Reverse(Ordered::new(score)), key, self.fetches), document);
        if self.hits.len() > self.limit
            && let Some(((_, key, _), document)) = self.hits.pop_last()
        {
            self.memory.set(self.memory.used() - bytes(&key, &document))?;
        }
        self.score_min = self.last_hit().map_or(0.0, |(score, _)| score).max(self.score_min);
        Ok(())
    }

    /// The score and key to beat, once there are `limit` hits.
    fn last_hit(&self) -> Option<(f32, &Bytes)> {
        let ((score, key, _), _) = self.hits.last_key_value().filter(|_| self.hits.len() == self.limit)?;
        Some((score.0.get() as f32, key))
    }
}
