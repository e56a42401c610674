//! The profiler: records slow operations for `system.profile`, and logs them. It also has the statistics of all query shapes and errors.
//!
//! `dispatch` tells it of every command that has ended. [`Profiler::may_concern`] decides with two numbers whether a command
//! could be of interest, so that others cost almost nothing. The settings of the cluster say what is slow, and which
//! databases are profiled. Each node keeps the entries of its own clients, and `router` collects them when a client reads
//! `system.profile`.
//!
//! Always holds: entries contain commands as clients sent them, and only who may read `system.profile` sees them. The
//! log contains the names of fields, but no values except comments. Neither contains passwords.

mod config;
mod entries;
mod errors;
pub(crate) mod shape_totals;
pub(crate) mod timeline;
pub(crate) mod shape;
pub(crate) mod shape_statistics;
pub(crate) mod slow_queries;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use base::{Clock, Entropy, MemoryBudget, Timestamp};
use bson::{Bson, Document, doc};
use catalog::Settings;
use document::display::show_value;
use document::{DocRef, EvalContext, RawDoc, Value};
use parking_lot::{Mutex, RwLock};
use protocol::message::Request;
use protocol::reply::Reply;
use router::PlanStatistics;

pub(crate) use self::config::{Config, DatabaseConfig, OperationFilter};
use self::entries::Entries;
use self::errors::ErrorStatistics;
use self::shape_statistics::ShapeStatistics;
use self::slow_queries::SlowQueries;
use crate::clients::Client;
use crate::summary::{effective_users, kind, shown};

/// See the module's comment.
pub(crate) struct Profiler {
    /// From this duration on, in microseconds, an operation is slow.
    slow_us: AtomicU64,
    /// Whether fast operations may be of interest, too.
    concerns_all: AtomicBool,
    config: RwLock<Arc<Config>>,
    entries: Mutex<Entries>,
    pub(crate) slow_queries: SlowQueries,
    pub(crate) shapes: ShapeStatistics,
    pub(crate) errors: ErrorStatistics,
}

/// A command that has ended.
pub(crate) struct Ended<'a> {
    pub(crate) client: &'a Client,
    /// The name of the command.
    pub(crate) name: &'static str,
    /// Its database, and its collection if it has one.
    pub(crate) namespace: String,
    pub(crate) request: &'a Request,
    /// The reply, unless the connection was closed.
    pub(crate) reply: Option<&'a Reply>,
    pub(crate) elapsed: Duration,
    /// Its plans, if it has read a shard.
    pub(crate) plans: Option<PlanStatistics>,
}

impl Default for Profiler {
    fn default() -> Profiler {
        let config = Config::default();
        Profiler {
            slow_us: AtomicU64::new(config.slow_us()),
            concerns_all: AtomicBool::new(false),
            config: RwLock::new(Arc::new(config)),
            entries: Mutex::default(),
            slow_queries: SlowQueries::default(),
            shapes: ShapeStatistics::default(),
            errors: ErrorStatistics::default(),
        }
    }
}

impl Profiler {
    /// Follows the settings of the cluster.
    pub(crate) fn follow(&self, settings: &Settings) {
        let config = Config::read(settings);
        self.slow_us.store(config.slow_us(), Ordering::Relaxed);
        self.concerns_all.store(config.concerns_all(), Ordering::Relaxed);
        *self.config.write() = Arc::new(config);
    }

    /// Whether a command that took this long may have to be recorded or logged.
    pub(crate) fn may_concern(&self, elapsed: Duration) -> bool {
        elapsed.as_micros() >= u128::from(self.slow_us.load(Ordering::Relaxed))
            || self.concerns_all.load(Ordering::Relaxed)
    }

    /// From this duration on, in milliseconds, an operation is slow.
    pub(crate) fn slow_ms(&self) -> u64 {
        self.slow_us.load(Ordering::Relaxed) / 1_000
    }

    /// The entries of a database, oldest first.
    pub(crate) fn entries(&self, database: &str) -> Vec<Document> {
        self.entries.lock().of(database)
    }

    /// Removes the entries of a database.
    pub(crate) fn forget(&self, database: &str) {
        self.entries.lock().remove(database);
    }

    /// Records and logs a command as the settings require.
    pub(crate) fn observe(
        &self,
        ended: &Ended<'_>,
        clock: &dyn Clock,
        entropy: &dyn Entropy,
        memory: MemoryBudget,
    ) {
        let config = Arc::clone(&self.config.read());
        let database = match ended.request.body.as_raw().get("$db") {
            Some(Value::String(database)) => database,
            _ => "admin",
        };
        let of_database = config.database(database);
        let is_slow = ended.elapsed.as_micros() >= u128::from(config.slow_us());
        let mut entry = None;
        let is_selected = match &of_database.filter {
            Some(filter) => {
                let context = EvalContext::new(now(clock), Timestamp::default());
                let entry = entry.insert(describe(clock, ended));
                // A filter that cannot be evaluated selects nothing.
                filter.parsed.matches(DocRef::Tree(entry), &context).unwrap_or(false)
            }
            None => is_slow && is_sampled(entropy, config.sample_rate),
        };
        if is_selected {
            log(ended);
            self.slow_queries.record(ended, clock.monotonic());
        }
        if of_database.level == 2 || (of_database.level == 1 && is_selected) {
            let entry = entry.unwrap_or_else(|| describe(clock, ended));
            self.entries.lock().add(memory, database, &entry);
        }
    }
}

fn now(clock: &dyn Clock) -> bson::DateTime {
    bson::DateTime::from_millis(clock.wall_ms())
}

/// Decides by chance, so that this part of the slow operations is selected.
fn is_sampled(entropy: &dyn Entropy, rate: f64) -> bool {
    const STEPS: u64 = 1 << 32;
    rate >= 1.0 || (entropy.below(STEPS) as f64) < rate * STEPS as f64
}

/// An entry of `system.profile`.
fn describe(clock: &dyn Clock, ended: &Ended<'_>) -> Document {
    let Ended { client, name, namespace, request, reply, elapsed, plans } = ended;
    let body = request.body.as_raw();
    let mut entry = doc! {
        "op": kind(name),
        "ns": namespace,
        "command": shown(name, body),
    };
    entry.extend(plans.iter().flat_map(plan_fields));
    if let Some(reply) = reply {
        let effects = reply.effects;
        let modified = effects.modified;
        let counts = [
            ("nreturned", effects.returned),
            ("ninserted", effects.written.filter(|_| *name == "insert")),
            ("ndeleted", effects.written.filter(|_| *name == "delete")),
            ("nMatched", effects.written.filter(|_| modified.is_some())),
            ("nModified", modified),
        ];
        entry.extend(counts.into_iter().filter_map(|(name, count)| Some((name.to_owned(), long(count?)))));
        entry.insert("responseLength", long(reply.bytes_len() as u64));
        if let Some(code) = effects.failure {
            entry.extend(doc! { "ok": 0, "errCode": code.0, "errName": code.name() });
        }
    }
    let users = effective_users(client);
    let user = match users.first() {
        Some(Bson::Document(first)) => {
            format!(
                "{}@{}",
                first.get_str("user").unwrap_or_default(),
                first.get_str("db").unwrap_or_default()
            )
        }
        _ => String::new(),
    };
    entry.extend(doc! {
        "protocol": "op_msg",
        "millis": long(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)),
        "ts": now(clock),
        "client": client.peer.ip().to_string(),
        "appName": client.application.lock().clone().unwrap_or_default(),
        "allUsers": users,
        "user": user,
    });
    entry
}

/// The fields of an entry about its plans. As in MongoDB, `hasSortStage` is never false.
fn plan_fields(plans: &PlanStatistics) -> Document {
    let mut fields = doc! {
        "planSummary": plans.summary(),
        "keysExamined": long(plans.keys_examined),
        "docsExamined": long(plans.docs_examined),
    };
    if plans.has_sort_stage() {
        fields.insert("hasSortStage", true);
    }
    fields
}

fn long(number: u64) -> Bson {
    i32::try_from(number).map_or_else(|_| Bson::Int64(i64::try_from(number).unwrap_or(i64::MAX)), Bson::Int32)
}

fn log(ended: &Ended<'_>) {
    let Ended { client, name, namespace, request, reply, elapsed, plans } = ended;
    let body: RawDoc<'_> = request.body.as_raw();
    let effects = reply.map(|reply| reply.effects).unwrap_or_default();
    let plans = plans.as_ref();
    tracing::info!(
        millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        ns = namespace,
        command = shape::of(name, request),
        comment = body.get("comment").map(|comment| show_value(&comment)),
        application = client.application.lock().clone(),
        connection = client.id,
        planSummary = plans.map(PlanStatistics::summary),
        keysExamined = plans.map(|plans| plans.keys_examined),
        docsExamined = plans.map(|plans| plans.docs_examined),
        hasSortStage = plans.is_some_and(PlanStatistics::has_sort_stage).then_some(true),
        returned = effects.returned,
        written = effects.written,
        error = effects.failure.map(|code| code.0),
        "slow operation"
    );
}
