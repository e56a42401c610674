//! How much time commands have spent on each collection, for `top` and `$collStats`.
//!
//! Nothing is recorded until somebody asks, and for some minutes after that. `top` shows counters of which tools compute
//! differences, so they lose nothing, and other commands pay nothing.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::MonoTime;
use bson::{Bson, Document, doc};
use parking_lot::Mutex;

use crate::summary::kind;

/// How long commands are recorded after `top` was called.
const WATCHED: Duration = Duration::from_secs(15 * 60);
/// The number of buckets of a histogram.
const BUCKETS: usize = 32;
/// The most collections that are recorded.
const COLLECTIONS_MAX: usize = 10_000;

/// The latency histogram that a command is recorded in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatencyKind {
    /// For commands that read documents.
    Read,
    /// For commands that write documents.
    Write,
    /// For all other commands.
    Command,
    /// None, because the client decides how long the command waits, or because it only watches the cluster.
    None,
}

/// The time and the number of commands for each collection, while they are recorded.
#[derive(Debug, Default)]
pub struct Usage {
    /// Until when commands are recorded, in milliseconds of the monotonic clock. 0 if nobody has asked.
    until_ms: AtomicU64,
    collections: Mutex<BTreeMap<String, CollectionUsage>>,
}

/// The time and the number of some commands.
#[derive(Clone, Copy, Debug, Default)]
struct Event {
    micros: u64,
    count: u64,
}

/// The number of commands by their time. Bucket 0 is for less than a microsecond, and bucket `n` for those from `2^(n-1)`.
type Histogram = [u32; BUCKETS];

#[derive(Clone, Copy, Debug, Default)]
struct CollectionUsage {
    reads: Event,
    writes: Event,
    queries: Event,
    get_more: Event,
    insert: Event,
    update: Event,
    remove: Event,
    commands: Event,
    read_times: Histogram,
    write_times: Histogram,
}

impl Usage {
    /// Records a command that has ended, if anybody wants to know.
    pub fn record(
        &self,
        command: &str,
        latency: LatencyKind,
        namespace: impl FnOnce() -> String,
        now: MonoTime,
        elapsed: Duration,
    ) {
        let until_ms = self.until_ms.load(Ordering::Relaxed);
        if until_ms == 0 || !matches!(latency, LatencyKind::Read | LatencyKind::Write) {
            return;
        }
        if milliseconds(now) > until_ms {
            self.until_ms.store(0, Ordering::Relaxed);
            return;
        }
        let name = namespace();
        if name.contains(".$cmd") {
            return;
        }
        let mut collections = self.collections.lock();
        if collections.len() >= COLLECTIONS_MAX && !collections.contains_key(&name) {
            return;
        }
        collections.entry(name).or_default().add(command, latency, elapsed);
    }

    /// What was recorded: a document for each collection. Commands are recorded from now on.
    pub fn list(&self, now: MonoTime) -> Vec<Document> {
        self.until_ms.store(milliseconds(now + WATCHED), Ordering::Relaxed);
        self.collections.lock().iter().map(|(name, usage)| usage.to_document(name)).collect()
    }
}

fn milliseconds(time: MonoTime) -> u64 {
    u64::try_from(time.0.as_millis()).unwrap_or(u64::MAX)
}

impl CollectionUsage {
    fn add(&mut self, command: &str, latency: LatencyKind, elapsed: Duration) {
        let of_kind = match kind(command) {
            "query" => &mut self.queries,
            "getmore" => &mut self.get_more,
            "insert" => &mut self.insert,
            "update" => &mut self.update,
            "remove" => &mut self.remove,
            _ => &mut self.commands,
        };
        of_kind.add(elapsed);
        let (sum, times) = match latency {
            LatencyKind::Write => (&mut self.writes, &mut self.write_times),
            _ => (&mut self.reads, &mut self.read_times),
        };
        sum.add(elapsed);
        let bucket = elapsed.as_micros().checked_ilog2().map_or(0, |power| power as usize + 1);
        if let Some(count) = times.get_mut(bucket.min(BUCKETS - 1)) {
            *count = count.saturating_add(1);
        }
    }

    /// The names are MongoDB's, except for `histograms`, which `top` does not show. There are no locks: `readLock` are all reads,
    /// and `writeLock` all writes.
    fn to_document(self, name: &str) -> Document {
        let total = Event {
            micros: self.reads.micros + self.writes.micros,
            count: self.reads.count + self.writes.count,
        };
        doc! {
            "ns": name,
            "total": total.to_document(),
            "readLock": self.reads.to_document(),
            "writeLock": self.writes.to_document(),
            "queries": self.queries.to_document(),
            "getmore": self.get_more.to_document(),
            "insert": self.insert.to_document(),
            "update": self.update.to_document(),
            "remove": self.remove.to_document(),
            "commands": self.commands.to_document(),
            "histograms": { "readLock": counts(&self.read_times), "writeLock": counts(&self.write_times) },
        }
    }
}

/// The buckets that are not empty, each with the shortest time that it is for.
fn counts(histogram: &Histogram) -> Document {
    let shortest = |bucket: usize| if bucket == 0 { 0 } else { 1_u64 << (bucket - 1) };
    let filled = histogram.iter().enumerate().filter(|(_, count)| **count > 0);
    filled.map(|(bucket, count)| (shortest(bucket).to_string(), Bson::Int64(i64::from(*count)))).collect()
}

impl Event {
    fn add(&mut self, elapsed: Duration) {
        self.micros += u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        self.count += 1;
    }

    fn to_document(self) -> Document {
        let long = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        doc! { "time": long(self.micros), "count": long(self.count) }
    }
}

/// Adds the numbers of one collection on another node.
pub fn add(total: &mut Document, part: &Document) {
    for (name, value) in part {
        match (total.get_mut(name), value) {
            (Some(Bson::Int64(sum)), Bson::Int64(more)) => *sum = sum.saturating_add(*more),
            (Some(Bson::Document(sum)), Bson::Document(more)) => add(sum, more),
            _ => {}
        }
    }
}
