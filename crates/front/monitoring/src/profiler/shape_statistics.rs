//! How often each shape of statement has run for this node's clients, and at what cost (`docs/decisions/085-query-statistics.md`).
//!
//! The table is set-associative, like a processor's cache. A statement finds its slot by its fingerprint, and adds to the slot's
//! tally for its connection. A `getMore` has the fingerprint from its cursor. [`ShapeStatistics::collect`] regularly moves the
//! tallies to the shapes' timelines, and evicts from full sets the shapes that took the least time. Until then, statements that find
//! their set full are only counted together.
//!
//! Always holds: memory is bounded, and has no values. Counts are exact, except that a statement which ends just when its shape is
//! evicted may count for the next shape of that slot.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use base::MonoTime;
use bson::spec::BinarySubtype;
use bson::{Binary, Document, doc};
use parking_lot::Mutex;
use protocol::message::Request;
use protocol::reply::Reply;
use router::PlanStatistics;
use router::offload::{CursorAccount, Offload};

use super::shape::QueryShape;
use super::shape::statements::{self, Statement};
use super::shape_totals::{ShapeTotals, Work};
use super::timeline::{HOUR_S, KEPT, Timeline};
use crate::summary::long;

const SETS: usize = 64;
const WAYS: usize = 16;
/// How many tallies a slot has, so that connections rarely wait for each other.
const STRIPES: usize = 8;
/// How many shapes a full set loses at a time.
const EVICTED: usize = 4;
/// The fingerprint of a slot without a shape.
const FREE: u64 = 0;

/// A command that its client was allowed to run, when it has ended.
#[expect(missing_docs, reason = "the names say it")]
pub struct Execution<'a> {
    pub command: &'static str,
    pub database: &'a str,
    pub connection: u64,
    pub request: &'a Request,
    pub reply: &'a Reply,
    pub offload: &'a Offload,
    pub ended: MonoTime,
    pub elapsed: Duration,
}

/// The last execution of a shape.
#[derive(Default)]
struct Latest {
    ended: MonoTime,
    micros: u64,
    /// A copy allocates. So they are those of the tally's first execution, until one has other stages.
    plans: Option<PlanStatistics>,
}

/// What was counted since it was last taken.
#[derive(Default)]
struct Tally {
    totals: ShapeTotals,
    latest: Latest,
}

#[derive(Default)]
#[repr(align(64))]
struct Stripe(Mutex<Tally>);

/// Its memory is allocated when it is first used.
#[derive(Default)]
struct Slot(OnceLock<Box<[Stripe; STRIPES]>>);

impl Slot {
    #[inline]
    fn tally(&self, connection: u64) -> parking_lot::MutexGuard<'_, Tally> {
        self.0.get_or_init(Box::default)[connection as usize % STRIPES].0.lock()
    }

    /// Takes all tallies, and advances `latest`.
    fn take(&self, latest: &mut Latest) -> ShapeTotals {
        let mut sum = ShapeTotals::default();
        for stripe in self.0.get().into_iter().flat_map(|stripes| stripes.iter()) {
            let tally = std::mem::take(&mut *stripe.0.lock());
            sum += tally.totals;
            if tally.latest.ended > latest.ended {
                *latest = Latest { plans: tally.latest.plans.or(latest.plans.take()), ..tally.latest };
            }
        }
        sum
    }
}

struct Entry {
    way: usize,
    shape: QueryShape,
    admitted: MonoTime,
    latest: Latest,
    timeline: Timeline<ShapeTotals>,
}

#[derive(Default)]
struct Set {
    /// They change only under the lock of `entries`.
    fingerprints: [AtomicU64; WAYS],
    slots: [Slot; WAYS],
    entries: Mutex<Vec<Entry>>,
}

impl Set {
    #[inline]
    fn way_of(&self, fingerprint: u64) -> Option<usize> {
        self.fingerprints.iter().position(|known| known.load(Relaxed) == fingerprint)
    }

    /// Gives a new shape a slot, if one is free.
    #[cold]
    fn admit(&self, fingerprint: u64, statement: &Statement<'_>, now: MonoTime) -> Option<usize> {
        self.way_of(FREE)?;
        let shape = QueryShape::of(statement)?;
        let mut entries = self.entries.lock();
        self.way_of(fingerprint).or_else(|| {
            let way = self.way_of(FREE)?;
            entries.push(Entry {
                way,
                shape,
                admitted: now,
                latest: Latest::default(),
                timeline: Timeline::default(),
            });
            self.fingerprints[way].store(fingerprint, Relaxed);
            Some(way)
        })
    }

    /// The entries with all that was counted so far.
    fn current(&self, now_s: u64) -> parking_lot::MutexGuard<'_, Vec<Entry>> {
        let mut entries = self.entries.lock();
        entries
            .iter_mut()
            .for_each(|entry| entry.timeline.add(now_s, self.slots[entry.way].take(&mut entry.latest)));
        entries
    }
}

/// A bounded table of execution counts and costs, by query shape.
pub struct ShapeStatistics {
    sets: Vec<Set>,
    /// The statements whose shapes found no slot, or were evicted.
    others: Slot,
    others_timeline: Mutex<Timeline<ShapeTotals>>,
}

impl Default for ShapeStatistics {
    fn default() -> ShapeStatistics {
        let sets = std::iter::repeat_with(Set::default).take(SETS).collect();
        ShapeStatistics { sets, others: Slot::default(), others_timeline: Mutex::default() }
    }
}

impl ShapeStatistics {
    /// Counts the statements of a command, or the batch of a `getMore`.
    #[inline(never)]
    pub fn record(&self, execution: &Execution<'_>) {
        let Execution { command, database, connection, request, reply, offload, ended, elapsed } = *execution;
        let (plans, effects) = (offload.plan_counts(), &reply.effects);
        let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        let mut left = [
            micros,
            effects.written.or(effects.returned).unwrap_or(0),
            plans.keys_examined,
            plans.docs_examined,
        ];
        // The cursor of a `bulkWrite` has only its results.
        let account = offload.cursor_account().filter(|_| command != "bulkWrite");
        if let Some(account) = account.filter(|_| command == "getMore") {
            return self.record_batch(execution, &mut account.lock(), left);
        }
        let mut done = 0;
        statements::for_each(command, database, request, &mut |statement| {
            let fingerprint = statement.fingerprint();
            let set = &self.sets[fingerprint as usize % SETS];
            let way = set.way_of(fingerprint).or_else(|| set.admit(fingerprint, statement, ended));
            let ((own, all), mut work) = (statement.share, left);
            if done + own < all {
                work = left.map(|left| left.saturating_mul(own) / (all - done));
                left.iter_mut().zip(work).for_each(|(left, taken)| *left -= taken);
                done += own;
            }
            if let Some(account) = account {
                *account.lock() = CursorAccount { shape: Some(fingerprint), spent: work };
            }
            let Tally { totals, latest } =
                &mut *way.map_or(&self.others, |way| &set.slots[way]).tally(connection);
            totals.add_start(work[0], &plans);
            totals.add_batch(Work::default(), work, account.is_none());
            (latest.ended, latest.micros) = (ended, work[0]);
            if totals.count == 1 || latest.plans.as_ref().map_or(0, |known| known.stages) != plans.stages {
                latest.plans = offload.plan_statistics();
            }
        });
    }

    fn record_batch(&self, execution: &Execution<'_>, account: &mut CursorAccount, work: Work) {
        let Some(fingerprint) = account.shape else { return };
        let set = &self.sets[fingerprint as usize % SETS];
        let mut tally =
            set.way_of(fingerprint).map_or(&self.others, |way| &set.slots[way]).tally(execution.connection);
        tally.totals.add_batch(account.spent, work, !execution.reply.streams);
        account.spent.iter_mut().zip(work).for_each(|(spent, more)| *spent = spent.saturating_add(more));
        (tally.latest.ended, tally.latest.micros) = (execution.ended, account.spent[0]);
    }

    /// Dates what was counted since the last call, and makes room for new shapes. Call it every few seconds.
    pub fn collect(&self, now: MonoTime) {
        let now_s = now.0.as_secs();
        let mut others = self.current_others(now_s);
        for set in &self.sets {
            let mut entries = set.current(now_s);
            if entries.len() == WAYS {
                entries.sort_by_cached_key(|entry| {
                    // A new shape competes by its rate, or it could never displace those with an hour behind them.
                    let known_s = now.since(entry.admitted).as_secs().clamp(60, HOUR_S);
                    let [hour, day] = [HOUR_S, KEPT.as_secs()]
                        .map(|period_s| entry.timeline.sum(now_s, period_s).micros.sum);
                    (hour / known_s, day)
                });
                for evicted in entries.drain(..EVICTED) {
                    set.fingerprints[evicted.way].store(FREE, Relaxed);
                    others.absorb(evicted.timeline);
                }
            }
        }
    }

    fn current_others(&self, now_s: u64) -> parking_lot::MutexGuard<'_, Timeline<ShapeTotals>> {
        let mut others = self.others_timeline.lock();
        others.add(now_s, self.others.take(&mut Latest::default()));
        others
    }

    /// This node's part of a [`Workload`], of one collection or of all.
    pub fn list(&self, now: MonoTime, namespace: Option<&str>, period_s: u32) -> Vec<Document> {
        let (now_s, period_s) = (now.0.as_secs(), u64::from(period_s));
        let mut listed = Vec::new();
        for set in &self.sets {
            for Entry { shape, admitted, latest, timeline, .. } in set.current(now_s).iter() {
                let totals = timeline.sum(now_s, period_s);
                if totals != ShapeTotals::default() && namespace.is_none_or(|name| name == shape.namespace) {
                    let mut entry = doc! {
                        "ns": &shape.namespace,
                        "command": Binary { subtype: BinarySubtype::Generic, bytes: shape.command.bytes().to_vec() },
                        "firstAgeMillis": now.since(*admitted).as_millis() as i64,
                        "lastAgeMillis": now.since(latest.ended).as_millis() as i64,
                        "lastMicros": long(latest.micros),
                        "plan": latest.plans.as_ref().map(PlanStatistics::summary),
                    };
                    entry.extend(totals.encode());
                    listed.push(entry);
                }
            }
        }
        listed.push(self.current_others(now_s).sum(now_s, period_s).encode());
        listed
    }
}

/// The statistics of several nodes for one period.
pub struct Workload {
    /// The shape with the most time first.
    pub shapes: Vec<ShapeReport>,
    /// The statements of all collections whose shapes were not kept.
    pub others: ShapeTotals,
}

/// One shape of a [`Workload`].
pub struct ShapeReport {
    /// The statement without its values.
    pub shape: QueryShape,
    /// What its executions have cost on all nodes.
    pub totals: ShapeTotals,
    /// How long ago a node began to count it.
    pub(crate) first_age_ms: i64,
    /// How long ago it last ran.
    pub last_age_ms: i64,
    pub(crate) last_micros: i64,
    /// The `planSummary` of a recent execution.
    pub plan: Option<String>,
}

impl ShapeReport {
    fn decode(listed: &Document) -> Option<ShapeReport> {
        let command =
            document::validate::into_document(listed.get_binary_generic("command").ok()?.clone().into())
                .ok()?;
        Some(ShapeReport {
            shape: QueryShape { namespace: listed.get_str("ns").ok()?.to_owned(), command },
            totals: ShapeTotals::decode(listed),
            first_age_ms: listed.get_i64("firstAgeMillis").ok()?,
            last_age_ms: listed.get_i64("lastAgeMillis").ok()?,
            last_micros: listed.get_i64("lastMicros").unwrap_or(0),
            plan: listed.get_str("plan").ok().map(str::to_owned),
        })
    }

    fn add(&mut self, mut other: ShapeReport) {
        if other.last_age_ms < self.last_age_ms {
            std::mem::swap(self, &mut other);
        }
        self.totals += other.totals;
        self.first_age_ms = self.first_age_ms.max(other.first_age_ms);
    }
}

impl Workload {
    /// Adds up what nodes have listed.
    pub fn merge(listed: impl IntoIterator<Item = Document>) -> Workload {
        let (mut by_shape, mut others) = (BTreeMap::new(), ShapeTotals::default());
        for entry in listed {
            let Some(mut report) = ShapeReport::decode(&entry) else {
                others += ShapeTotals::decode(&entry);
                continue;
            };
            let key = (report.shape.namespace.clone(), report.shape.command.bytes().clone());
            by_shape.remove(&key).into_iter().for_each(|known| report.add(known));
            by_shape.insert(key, report);
        }
        let mut shapes = Vec::from_iter(by_shape.into_values());
        shapes.sort_by_key(|report| std::cmp::Reverse(report.totals.micros.sum));
        Workload { shapes, others }
    }
}

#[cfg(test)]
mod tests;
