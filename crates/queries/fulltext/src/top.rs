//! Collects the first hits of a page from all segments, and says which score a row needs to be one of them.
//!
//! Ties are broken by the keys of the documents. Within a segment, rows have that order. Between segments, all ties are kept until the
//! end, so that keys are read only for the last candidates. Only very many ties are broken earlier.
//!
//! Invariant: a row is dropped only if `limit` others are known to come before it.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use base::Reservation;
use bytes::Bytes;
use segments::{Result, Segment};

use crate::matcher::Match;
use crate::order::{Order, SortKeys};
use crate::scalar::successor;
use crate::score::limited;

/// Below half a step of an `f32`, and far above the rounding of the sums that bound scores.
const MARGIN: f64 = 1e-8;
/// Each segment can add `limit` ties. Beyond twice that and so many more, they are broken at once.
const SPARE_TIES_MAX: usize = 4096;

/// A document that a search has found.
#[derive(Clone, Debug)]
pub struct Hit {
    /// Hits are returned by ascending ranks. A rank ends with the key.
    pub rank: Vec<u8>,
    /// Its `searchScore`.
    pub score: f32,
    /// The index of its segment in the snapshot.
    pub segment: usize,
    /// The key of the document.
    pub key: Bytes,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    sort_key: Vec<u8>,
    /// Negated in a reversed search.
    row: i64,
    score_bits: u32,
    segment: usize,
}

impl Candidate {
    fn memory_bytes(&self) -> usize {
        size_of::<Candidate>() + self.sort_key.len()
    }
}

pub(crate) struct TopHits<'a> {
    order: &'a Order,
    segments: &'a [Segment],
    limit: usize,
    start: Option<Vec<u8>>,
    /// The best of the finished segments, in order.
    settled: Vec<Candidate>,
    /// The best of the current segment, and the first of its rows that is past `start` on a tie.
    current: BinaryHeap<Candidate>,
    first_tied_row: Option<i64>,
    sort_key: Vec<u8>,
    memory: Reservation,
}

impl<'a> TopHits<'a> {
    /// `limit` is positive.
    pub(crate) fn new(
        order: &'a Order,
        segments: &'a [Segment],
        after: Option<&[u8]>,
        limit: usize,
        memory: Reservation,
    ) -> TopHits<'a> {
        TopHits {
            order,
            segments,
            limit,
            start: order.start(after),
            settled: Vec::new(),
            current: BinaryHeap::new(),
            first_tied_row: None,
            sort_key: Vec::new(),
            memory,
        }
    }

    fn last_settled(&self) -> Option<&Candidate> {
        self.settled.get(self.limit - 1)
    }

    fn last_current(&self) -> Option<&Candidate> {
        self.current.peek().filter(|_| self.current.len() >= self.limit)
    }

    /// Later rows of the current segment with a lower score are no hits.
    pub(crate) fn floor(&self) -> f64 {
        if !self.order.prefers_score() {
            return 0.0;
        }
        match self.last_current() {
            Some(last) if self.order.breaks_ties_by_row() => {
                f64::from(f32::from_bits(last.score_bits)) * (1.0 + MARGIN) + f64::MIN_POSITIVE
            }
            last => last
                .or(self.last_settled())
                .map_or(0.0, |last| f32::from_bits(last.score_bits).next_down().into()),
        }
    }

    pub(crate) fn add(&mut self, segment: usize, keys: &SortKeys<'_>, matches: &[Match]) -> Result<()> {
        let mut floor = self.floor();
        for found in matches {
            let is_before =
                |last: &Candidate| keys.is_surely_after(found.row, last.row.unsigned_abs() as u32);
            if found.score < floor || self.last_current().is_some_and(is_before) {
                continue;
            }
            let (score, row) = (
                limited(found.score) as f32,
                i64::from(found.row) * if self.order.is_reversed { -1 } else { 1 },
            );
            keys.write(found.row, score, &mut self.sort_key);
            let is_late = match self.last_current() {
                Some(last) => (&self.sort_key, row) > (&last.sort_key, last.row),
                None => self.last_settled().is_some_and(|last| self.sort_key > last.sort_key),
            };
            if is_late || !self.is_past_start(segment, row)? {
                continue;
            }
            let candidate = Candidate {
                sort_key: std::mem::take(&mut self.sort_key),
                row,
                score_bits: score.to_bits(),
                segment,
            };
            let mut bytes = self.memory.used() + candidate.memory_bytes();
            if self.current.len() < self.limit {
                self.current.push(candidate);
            } else if let Some(mut last) = self.current.peek_mut() {
                bytes -= last.memory_bytes();
                self.sort_key = std::mem::replace(&mut *last, candidate).sort_key;
            }
            self.memory.set(bytes)?;
            floor = self.floor();
        }
        Ok(())
    }

    fn is_past_start(&mut self, segment: usize, row: i64) -> Result<bool> {
        let Some(start) = &self.start else { return Ok(true) };
        let (sort_key, key) = start.split_at(self.sort_key.len().min(start.len()));
        let first = match (self.sort_key[..].cmp(sort_key), self.first_tied_row) {
            (Ordering::Equal, Some(first)) => first,
            (Ordering::Equal, None) if self.order.is_reversed => {
                1 - i64::from(self.segments[segment].rows_before(&self.order.directed(key))?)
            }
            (Ordering::Equal, None) => self.segments[segment].rows_before(&successor(key))?.into(),
            (unequal, _) => return Ok(unequal.is_gt()),
        };
        Ok(row >= *self.first_tied_row.insert(first))
    }

    pub(crate) fn end_segment(&mut self) -> Result<()> {
        self.first_tied_row = None;
        self.settled.extend(self.current.drain());
        self.settled.sort();
        if let Some(last) = self.last_settled() {
            self.settled
                .truncate(self.settled.partition_point(|candidate| candidate.sort_key <= last.sort_key));
        }
        if self.settled.len() > self.limit.saturating_mul(2).saturating_add(SPARE_TIES_MAX) {
            self.break_ties()?;
        }
        Ok(self.memory.set(self.settled.iter().map(Candidate::memory_bytes).sum())?)
    }

    /// Leaves `limit` of the settled candidates.
    fn break_ties(&mut self) -> Result<()> {
        let last = &self.settled[self.limit - 1].sort_key;
        let first_tie = self.settled.partition_point(|candidate| candidate.sort_key < *last);
        let mut ties = Vec::new();
        for candidate in self.settled.split_off(first_tie) {
            let key = self.segments[candidate.segment].key(candidate.row.unsigned_abs() as u32)?;
            self.memory.grow(size_of::<Vec<u8>>() + key.len())?;
            ties.push((self.order.directed(&key), candidate));
        }
        ties.sort_unstable();
        self.settled.extend(ties.into_iter().take(self.limit - first_tie).map(|(_, candidate)| candidate));
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Vec<Hit>> {
        let mut hits = Vec::with_capacity(self.settled.len());
        for Candidate { sort_key, row, score_bits, segment } in self.settled {
            let key = self.segments[segment].key(row.unsigned_abs() as u32)?;
            self.memory.grow(size_of::<Hit>() + key.len())?;
            hits.push(Hit {
                rank: self.order.rank(&sort_key, &key),
                score: f32::from_bits(score_bits),
                segment,
                key,
            });
        }
        hits.sort_unstable_by(|a, b| a.rank.cmp(&b.rank));
        hits.truncate(self.limit);
        Ok(hits)
    }
}
