//! Decides which loose pairs go into buckets, and makes these buckets. It runs on a read view, outside of the owner loop.
//!
//! A run of loose pairs is merged with the bucket that it lies in, and with neighbours that are not much larger. So a measurement is
//! encoded only a few times, however slowly its source writes. Always holds: if no bucket has changed since the view, a [`Repack`]
//! leaves the shard with the measurements that it has, whatever was written meanwhile.

use std::collections::VecDeque;

use base::Timestamp;
use bytes::Bytes;
use catalog::{CollectionOptions, TimeSeries};
use storage::{Direction, KvOp, Result, View};

use super::bucket::Bucket;
use super::loose::{self, Loose};
use super::place::{self, Measurement, Span};
use crate::encoding::{self, GENERATION_KEY, TAG_BUCKET, TAG_LOOSE};

/// The pairs and rows that one step examines, and the bytes that count like one more.
const STEP_WORK: usize = 4_096;
const BYTES_PER_WORK: usize = 1_024;
/// A bucket is rewritten for a neighbour of at least this fraction of its size, or for as many late pairs while the shard is busy.
const GROWTH: usize = 2;
/// A series that expires has no buckets across the spans of its granularity, unless they would get fewer rows than this.
const ROWS_OF_SPAN_MIN: usize = 64;

/// The limits of new buckets. They are no part of the format.
#[derive(Clone, Copy, Debug)]
pub struct BucketSize {
    /// Fewer measurements of a source take less space if they stay loose.
    pub rows_min: usize,
    /// The most measurements.
    pub rows_max: usize,
    /// About the most bytes of BSON. A measurement of more than a quarter of them stays loose.
    pub bytes_max: usize,
}

impl BucketSize {
    /// That of a node.
    pub const DEFAULT: BucketSize = BucketSize { rows_min: 4, rows_max: 2_048, bytes_max: 1 << 20 };
}

/// New buckets in place of old ones and of loose pairs.
#[derive(Clone, Debug)]
pub struct Repack {
    /// That of the view.
    pub(crate) generation: u64,
    /// The changes of heads and bodies, with ascending keys.
    pub(crate) buckets: Vec<KvOp>,
    /// Runs of the loose pairs that the new buckets include.
    pub(crate) runs: Vec<Vec<Loose>>,
}

/// Decodes the number of commands that have changed the buckets of a shard.
pub(crate) fn generation(value: Option<Bytes>) -> Result<u64> {
    let Some(value) = value else { return Ok(0) };
    let number = encoding::decode_record(GENERATION_KEY, &value)?.try_into();
    number.map(u64::from_le_bytes).map_err(|_| encoding::damaged(GENERATION_KEY, "is not a number"))
}

/// One pass over the loose pairs of a shard.
#[derive(Clone, Debug)]
pub struct Packer {
    series: TimeSeries,
    size: BucketSize,
    expires: bool,
    overdue: Timestamp,
    /// `None` at the end of the pass.
    next: Option<Bytes>,
    left: usize,
}

/// A [`Repack`] in the making.
struct Step<'a> {
    view: &'a dyn View,
    repack: Repack,
    /// The view's buckets up to this place may have been replaced.
    rewritten: Bytes,
    work: usize,
}

impl Packer {
    /// A pass in which pairs that were written after `overdue` may wait for more. `None` unless the collection is a time series.
    pub fn new(options: &CollectionOptions, size: BucketSize, overdue: Timestamp) -> Option<Packer> {
        let (series, expires) = (options.time_series.clone()?, options.expire_after_s.is_some());
        Some(Packer { series, size, expires, overdue, next: Some(Span::ALL.start), left: 0 })
    }

    /// Whether the pass has ended.
    pub fn is_done(&self) -> bool {
        self.next.is_none()
    }

    /// The pairs that it has left loose, and that the next pass reads again. Large ones count several times.
    pub fn left(&self) -> usize {
        self.left
    }

    /// Works for some milliseconds. The view must have the result of the last step.
    pub fn step(&mut self, view: &dyn View) -> Result<Option<Repack>> {
        let Some(start) = self.next.take() else { return Ok(None) };
        let generation = generation(view.get(GENERATION_KEY)?)?;
        let repack = Repack { generation, buckets: Vec::new(), runs: Vec::new() };
        let mut step = Step { view, repack, rewritten: Bytes::new(), work: 0 };
        let mut scan = view.scan(Span { start, ..Span::ALL }.keys(TAG_LOOSE), Direction::Forward);
        let (mut ahead, mut group) = (Loose::next(&mut scan)?, Vec::<Loose>::new());
        while let Some(first) = group.first().or(ahead.as_ref()).map(|pair| pair.place.clone()) {
            if step.work >= STEP_WORK || first <= step.rewritten {
                self.next = Some(Bytes::copy_from_slice(&first));
                break;
            }
            let mut bytes = bytes_of(&group);
            while group.len() < self.size.rows_max
                && bytes < self.size.bytes_max
                && let Some(pair) = ahead.take_if(|pair| place::source(&pair.place) == place::source(&first))
            {
                ahead = Loose::next(&mut scan)?;
                bytes += pair.value.len();
                match pair.value.len() > self.size.bytes_max / 4 {
                    true => self.leave(&mut step, &[pair]),
                    false => group.push(pair),
                }
            }
            match self.is_worth(&group, 0) {
                true => self.take_run(&mut step, &mut group)?,
                false => self.leave(&mut step, &std::mem::take(&mut group)),
            }
        }
        step.repack.buckets.sort_by(|a, b| a.key().cmp(b.key()));
        Ok(Some(step.repack).filter(|repack| !repack.runs.is_empty()))
    }

    fn leave(&mut self, step: &mut Step<'_>, pairs: &[Loose]) {
        let work = pairs.len() + bytes_of(pairs) / BYTES_PER_WORK;
        (self.left, step.work) = (self.left + work, step.work + work);
    }

    /// Whether to pack these pairs now, if they lie in a bucket of so many rows.
    fn is_worth(&self, pairs: &[Loose], rows: usize) -> bool {
        if pairs.iter().any(|pair| pair.commit <= self.overdue) {
            return pairs.len() + rows >= self.size.rows_min
                || pairs.iter().any(|pair| pair.bytes().is_none());
        }
        let is_large = pairs.len() * 4 >= self.size.rows_max || bytes_of(pairs) * 4 >= self.size.bytes_max;
        is_large && pairs.len() * GROWTH >= rows
    }

    /// Packs or leaves the first pairs of a group: those in one bucket, or those between two.
    fn take_run(&mut self, step: &mut Step<'_>, group: &mut Vec<Loose>) -> Result<()> {
        let Some(first) = group.first().map(|pair| pair.place.clone()) else { return Ok(()) };
        let source = Span::of_source(place::source(&first));
        let heads = |span: Span, direction| step.view.scan(span.keys(TAG_BUCKET), direction);
        let mut later = heads(Span { start: first.clone(), end: source.end }, Direction::Forward);
        let start = source.start.max(place::after(&step.rewritten));
        let mut earlier = heads(Span { start, end: first.clone() }, Direction::Reverse);
        let mut next = Bucket::next(&mut later)?;
        let around = next.take_if(|bucket| bucket.first <= first);
        let length = group.partition_point(|pair| match &around {
            Some(bucket) => pair.place <= bucket.last,
            None => next.as_ref().is_none_or(|bucket| pair.place < bucket.first),
        });
        let run = Vec::from_iter(group.drain(..length));
        if !self.is_worth(&run, around.as_ref().map_or(0, Bucket::rows)) {
            self.leave(step, &run);
            return Ok(());
        }
        let mut packed = Vec::new();
        if let Some(bucket) = &around {
            (packed, next) = (bucket.open(step.view)?.all()?, Bucket::next(&mut later)?);
        }
        step.work += run.len().max(packed.len());
        let (mut rows, mut old) = (VecDeque::from(loose::merge(packed, &run)), Vec::from_iter(around));
        while let Some(bucket) = Bucket::next(&mut earlier)?.filter(|bucket| self.joins(bucket, &rows)) {
            bucket.open(step.view)?.all()?.into_iter().rev().for_each(|row| rows.push_front(row));
            old.push(bucket);
        }
        while let Some(bucket) = next.filter(|bucket| self.joins(bucket, &rows)) {
            rows.extend(bucket.open(step.view)?.all()?);
            old.push(bucket);
            next = Bucket::next(&mut later)?;
        }
        step.work += old.iter().map(|bucket| bucket.count.bytes as usize).sum::<usize>() / BYTES_PER_WORK;
        self.replace(step, &old, run, rows.make_contiguous());
        Ok(())
    }

    /// Whether a bucket is merged with the rows next to it.
    fn joins(&self, bucket: &Bucket, rows: &VecDeque<Measurement>) -> bool {
        let is_apart = bucket.rows() >= ROWS_OF_SPAN_MIN
            && rows.front().is_some_and(|row| self.period(&row.place) != self.period(&bucket.last));
        let bytes = || rows.iter().map(|row| row.document.bytes().len()).sum::<usize>();
        !is_apart
            && bucket.rows() <= GROWTH * rows.len()
            && bucket.rows() + rows.len() <= self.size.rows_max
            && bucket.count.bytes as usize + bytes() <= self.size.bytes_max
    }

    /// Measurements of one period expire together.
    fn period(&self, place: &[u8]) -> Option<i64> {
        let span_ms = self.expires.then(|| i64::from(self.series.spacing.span_seconds()) * 1_000)?;
        place::time(place).checked_div_euclid(span_ms)
    }

    /// Adds the buckets with these rows to a step.
    fn replace(&mut self, step: &mut Step<'_>, old: &[Bucket], run: Vec<Loose>, mut rows: &[Measurement]) {
        let mut new = Vec::new();
        while !rows.is_empty() {
            let (own, rest) = rows.split_at(self.first_bucket(rows));
            let Some(pairs) = Bucket::encode(&self.series, own) else {
                tracing::warn!(
                    "some measurements stay uncompressed, because their columns would change them"
                );
                return self.leave(step, &run);
            };
            new.extend(pairs);
            rows = rest;
        }
        let places = old.iter().map(|bucket| &bucket.last).chain(run.last().map(|pair| &pair.place));
        step.rewritten = places.max().cloned().unwrap_or_default();
        step.work += bytes_of(&run) / BYTES_PER_WORK;
        let gone = old.iter().flat_map(Bucket::keys).filter(|key| new.iter().all(|(own, _)| own != key));
        step.repack.buckets.extend(gone.map(|key| KvOp::Delete { key }));
        step.repack.buckets.extend(new.into_iter().map(|(key, value)| KvOp::Put { key, value }));
        step.repack.runs.push(run);
    }

    /// How many of these rows the first of their buckets gets.
    fn first_bucket(&self, rows: &[Measurement]) -> usize {
        // Equal parts leave room for further late measurements.
        let even = rows.len().div_ceil(rows.len().div_ceil(self.size.rows_max));
        let period = rows.get(ROWS_OF_SPAN_MIN - 1).and_then(|row| self.period(&row.place));
        let mut bytes = 0;
        let fits = |row: &&Measurement| {
            let has_room = bytes < self.size.bytes_max;
            bytes += row.document.bytes().len();
            has_room && (period.is_none() || self.period(&row.place) <= period)
        };
        rows.iter().take(even).take_while(fits).count()
    }
}

fn bytes_of(pairs: &[Loose]) -> usize {
    pairs.iter().map(|pair| pair.value.len()).sum()
}
