//! How often each shape of statement has run for this node's clients, and for how long (`docs/decisions/076-choosing-a-shard-key.md`).
//!
//! The table is set-associative, like a processor's cache. A statement finds its slot by its fingerprint, and adds to atomic
//! counters. Only the first one of a shape allocates and locks. [`ShapeStatistics::collect`] regularly moves the counters to
//! the shapes' histories, and evicts from full sets the shapes that took the least time. Until then, statements that find their set
//! full are only counted together.
//!
//! Always holds: memory is bounded, and has no values. Counts are exact, except that a statement which ends just when its shape is
//! evicted may count for the next shape of that slot.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use base::MonoTime;
use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use parking_lot::Mutex;
use protocol::message::Request;
use protocol::reply::Effects;

use super::shape::QueryShape;
use super::shape::statements::{self, Statement};
use crate::summary::long;

const SETS: usize = 64;
const WAYS: usize = 16;
/// How many shapes a full set loses at a time.
const EVICTED: usize = 4;
/// The fingerprint of a slot without a shape.
const FREE: u64 = 0;

/// How long counts are kept. Those of the last hour are kept by the minute, and older ones by the hour.
pub(crate) const KEPT: Duration = Duration::from_hours(24);
const MINUTE_S: u64 = 60;
const HOUR_S: u64 = 3_600;

/// What the statements of a shape have done in some period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShapeTotals {
    pub(crate) count: u64,
    /// The statements of one command share its time and its documents evenly.
    pub(crate) micros: u64,
    longest_micros: u64,
    /// Returned in the first batch, or written.
    documents: u64,
}

impl ShapeTotals {
    pub(crate) fn add(&mut self, other: ShapeTotals) {
        self.count = self.count.saturating_add(other.count);
        self.micros = self.micros.saturating_add(other.micros);
        self.longest_micros = self.longest_micros.max(other.longest_micros);
        self.documents = self.documents.saturating_add(other.documents);
    }

    pub(crate) fn to_document(self) -> Document {
        doc! {
            "count": long(self.count),
            "totalMicros": long(self.micros),
            "maxMicros": long(self.longest_micros),
            "documents": long(self.documents),
        }
    }

    fn from_document(listed: &Document) -> ShapeTotals {
        let [count, micros, longest_micros, documents] = ["count", "totalMicros", "maxMicros", "documents"]
            .map(|name| listed.get_i64(name).map_or(0, |number| number.max(0).cast_unsigned()));
        ShapeTotals { count, micros, longest_micros, documents }
    }
}

/// The totals since they were last taken. Each has a cache line of its own.
#[derive(Default)]
#[repr(align(64))]
struct Counters {
    count: AtomicU64,
    micros: AtomicU64,
    longest_micros: AtomicU64,
    documents: AtomicU64,
}

impl Counters {
    #[inline]
    fn add(&self, micros: u64, documents: u64) {
        self.count.fetch_add(1, Relaxed);
        self.micros.fetch_add(micros, Relaxed);
        self.documents.fetch_add(documents, Relaxed);
        if micros > self.longest_micros.load(Relaxed) {
            self.longest_micros.fetch_max(micros, Relaxed);
        }
    }

    fn take(&self) -> ShapeTotals {
        let [count, micros, longest_micros, documents] =
            [&self.count, &self.micros, &self.longest_micros, &self.documents]
                .map(|counter| counter.swap(0, Relaxed));
        ShapeTotals { count, micros, longest_micros, documents }
    }
}

/// Totals by the second at which their minute or hour ends, oldest first.
#[derive(Default)]
struct Timeline {
    minutes: VecDeque<(u64, ShapeTotals)>,
    hours: VecDeque<(u64, ShapeTotals)>,
}

impl Timeline {
    fn add(&mut self, now_s: u64, totals: ShapeTotals) {
        for (buckets, width_s, kept_s) in
            [(&mut self.minutes, MINUTE_S, HOUR_S), (&mut self.hours, HOUR_S, KEPT.as_secs())]
        {
            while buckets.front().is_some_and(|(end_s, _)| end_s + kept_s <= now_s) {
                buckets.pop_front();
            }
            match buckets.back_mut() {
                Some((end_s, sum)) if now_s < *end_s => sum.add(totals),
                _ if totals == ShapeTotals::default() => {}
                _ => buckets.push_back(((now_s + 1).next_multiple_of(width_s), totals)),
            }
        }
    }

    /// The sum of the buckets that reach into the last `period_s` seconds.
    fn sum(&self, now_s: u64, period_s: u64) -> ShapeTotals {
        let (buckets, mut sum) =
            (if period_s <= HOUR_S { &self.minutes } else { &self.hours }, ShapeTotals::default());
        buckets.iter().filter(|(end_s, _)| end_s + period_s > now_s).for_each(|(_, totals)| sum.add(*totals));
        sum
    }
}

struct Entry {
    way: usize,
    shape: QueryShape,
    timeline: Timeline,
}

#[derive(Default)]
struct Set {
    /// They change only under the lock of `entries`.
    fingerprints: [AtomicU64; WAYS],
    counters: [Counters; WAYS],
    entries: Mutex<Vec<Entry>>,
}

impl Set {
    #[inline]
    fn way_of(&self, fingerprint: u64) -> Option<usize> {
        self.fingerprints.iter().position(|known| known.load(Relaxed) == fingerprint)
    }

    /// Gives a new shape a slot, if one is free.
    #[cold]
    fn admit(&self, fingerprint: u64, statement: &Statement<'_>) -> Option<usize> {
        self.way_of(FREE)?;
        let shape = QueryShape::of(statement)?;
        let mut entries = self.entries.lock();
        self.way_of(fingerprint).or_else(|| {
            let way = self.way_of(FREE)?;
            entries.push(Entry { way, shape, timeline: Timeline::default() });
            self.fingerprints[way].store(fingerprint, Relaxed);
            Some(way)
        })
    }

    /// The entries with all that was counted so far.
    fn current(&self, now_s: u64) -> parking_lot::MutexGuard<'_, Vec<Entry>> {
        let mut entries = self.entries.lock();
        entries.iter_mut().for_each(|entry| entry.timeline.add(now_s, self.counters[entry.way].take()));
        entries
    }
}

/// See the module's comment.
pub(crate) struct ShapeStatistics {
    sets: Vec<Set>,
    /// The statements whose shapes found no slot, or were evicted.
    others: Counters,
    others_timeline: Mutex<Timeline>,
}

impl Default for ShapeStatistics {
    fn default() -> ShapeStatistics {
        let sets = std::iter::repeat_with(Set::default).take(SETS).collect();
        ShapeStatistics { sets, others: Counters::default(), others_timeline: Mutex::default() }
    }
}

impl ShapeStatistics {
    /// Counts the statements of a command that its client was allowed to run.
    #[inline(never)]
    pub(crate) fn record(
        &self,
        command: &'static str,
        database: &str,
        request: &Request,
        effects: &Effects,
        elapsed: Duration,
    ) {
        let mut micros_left = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        let (mut documents_left, mut done) = (effects.written.or(effects.returned).unwrap_or(0), 0);
        statements::for_each(command, database, request, &mut |statement| {
            let fingerprint = statement.fingerprint();
            let set = &self.sets[fingerprint as usize % SETS];
            let way = set.way_of(fingerprint).or_else(|| set.admit(fingerprint, statement));
            let (own, all) = statement.share;
            let [micros, documents] =
                [micros_left, documents_left].map(|left| left.saturating_mul(own) / (all - done));
            (micros_left, documents_left, done) =
                (micros_left - micros, documents_left - documents, done + own);
            way.map_or(&self.others, |way| &set.counters[way]).add(micros, documents);
        });
    }

    /// Dates what was counted since the last call, and makes room for new shapes. Call it every few seconds.
    pub(crate) fn collect(&self, now: MonoTime) {
        let (now_s, mut others) = (now.0.as_secs(), self.others.take());
        for set in &self.sets {
            let mut entries = set.current(now_s);
            if entries.len() == WAYS {
                entries.sort_by_cached_key(|entry| {
                    [HOUR_S, KEPT.as_secs()].map(|period_s| entry.timeline.sum(now_s, period_s).micros)
                });
                for evicted in entries.drain(..EVICTED) {
                    set.fingerprints[evicted.way].store(FREE, Relaxed);
                    others.add(evicted.timeline.sum(now_s, KEPT.as_secs()));
                }
            }
        }
        self.others_timeline.lock().add(now_s, others);
    }

    /// This node's part of a [`Workload`], of one collection or of all.
    pub(crate) fn list(&self, now: MonoTime, namespace: Option<&str>, period_s: u32) -> Vec<Document> {
        let (now_s, period_s) = (now.0.as_secs(), u64::from(period_s));
        let mut listed = Vec::new();
        for set in &self.sets {
            for Entry { shape, timeline, .. } in set.current(now_s).iter() {
                let totals = timeline.sum(now_s, period_s);
                if totals.count > 0 && namespace.is_none_or(|name| name == shape.namespace) {
                    let command =
                        Binary { subtype: BinarySubtype::Generic, bytes: shape.command.bytes().to_vec() };
                    let mut entry = doc! { "ns": &shape.namespace, "command": command };
                    entry.extend(totals.to_document());
                    listed.push(entry);
                }
            }
        }
        let mut others = self.others_timeline.lock();
        others.add(now_s, self.others.take());
        listed.push(others.sum(now_s, period_s).to_document());
        listed
    }
}

/// The statistics of several nodes for one period.
pub(crate) struct Workload {
    /// The shape with the most time first.
    pub(crate) shapes: Vec<(QueryShape, ShapeTotals)>,
    /// The statements of all collections whose shapes were not kept.
    pub(crate) others: ShapeTotals,
}

impl Workload {
    /// Adds up what nodes have listed.
    pub(crate) fn merge(listed: impl IntoIterator<Item = Document>) -> Workload {
        let (mut by_shape, mut others) = (BTreeMap::new(), ShapeTotals::default());
        let shape_of = |entry: &Document| {
            let command =
                document::validate::into_document(entry.get_binary_generic("command").ok()?.clone().into())
                    .ok()?;
            Some(QueryShape { namespace: entry.get_str("ns").ok()?.to_owned(), command })
        };
        for entry in listed {
            let sum = match shape_of(&entry) {
                Some(shape) => {
                    let key = (shape.namespace.clone(), shape.command.bytes().clone());
                    &mut by_shape.entry(key).or_insert((shape, ShapeTotals::default())).1
                }
                None => &mut others,
            };
            sum.add(ShapeTotals::from_document(&entry));
        }
        let mut shapes = Vec::from_iter(by_shape.into_values());
        shapes.sort_by_key(|(_, totals)| std::cmp::Reverse(totals.micros));
        Workload { shapes, others }
    }
}

#[cfg(test)]
pub(crate) mod tests;
