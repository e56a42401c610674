//! The profiler: records slow operations for `system.profile`, and logs them. It also has the statistics of all query shapes and errors.
//!
//! `wire` tells it of every command that has ended. [`Profiler::may_concern`] decides with two numbers whether a command
//! could be of interest, so that others cost almost nothing. The settings of the cluster say what is slow, and which
//! databases are profiled. Each node keeps the entries of its own clients, and `cluster::client_operations` collects them when a client reads
//! `system.profile`.
//!
//! Always holds: only who may read `system.profile` sees entries, and only who may also read the collection sees the values of a
//! command (`shown_command`). The log contains the names of fields, but no values except comments. Neither contains passwords.

mod config;
mod entries;
mod errors;
pub mod shape_totals;
pub(crate) mod timeline;
pub mod shape;
pub mod shown_command;
mod describe;
pub mod shape_statistics;
pub mod slow_queries;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use base::{Clock, Entropy, MemoryBudget, Timestamp};
use bson::{Bson, Document};
use catalog::Settings;
use document::display::show_value;
use document::{DocRef, EvalContext, RawDoc, Value};
use parking_lot::{Mutex, RwLock};
use protocol::message::Request;
use protocol::reply::Reply;
use router::PlanStatistics;

pub use self::config::{Config, DatabaseConfig, OperationFilter};
use self::entries::Entries;
use self::errors::ErrorStatistics;
use self::shape_statistics::ShapeStatistics;
use self::slow_queries::SlowQueries;
use crate::usage::LatencyKind;

/// This node's records of slow operations, and its statistics of shapes and errors.
pub struct Profiler {
    /// From this duration on, in microseconds, an operation is slow.
    slow_us: AtomicU64,
    /// Whether fast operations may be of interest, too.
    concerns_all: AtomicBool,
    /// The level of databases without settings of their own.
    default_level: AtomicI32,
    config: RwLock<Arc<Config>>,
    entries: Mutex<Entries>,
    /// The slow queries, by shape.
    pub slow_queries: SlowQueries,
    /// The cost of each shape.
    pub shapes: ShapeStatistics,
    /// The errors that clients have got.
    pub errors: ErrorStatistics,
}

/// The client of a command.
pub struct Sender {
    /// The id of its connection.
    pub connection: u64,
    /// Its address.
    pub address: IpAddr,
    /// What it calls its application.
    pub application: Option<String>,
    /// The users who have signed in, each as `{user, db}`.
    pub users: Vec<Bson>,
}

/// A command that has ended.
pub struct Ended<'a> {
    /// Who has sent it.
    pub client: Sender,
    /// The name of the command.
    pub name: &'static str,
    /// Whether it reads, writes, or does neither.
    pub latency: LatencyKind,
    /// Its database, and its collection if it has one.
    pub namespace: String,
    /// As the client has sent it.
    pub request: &'a Request,
    /// The reply, unless the connection was closed.
    pub reply: Option<&'a Reply>,
    /// How long it took.
    pub elapsed: Duration,
    /// Its plans, if it has read a shard.
    pub plans: Option<PlanStatistics>,
}

impl Default for Profiler {
    fn default() -> Profiler {
        let config = Config::default();
        Profiler {
            slow_us: AtomicU64::new(config.slow_us()),
            concerns_all: AtomicBool::new(false),
            default_level: AtomicI32::new(0),
            config: RwLock::new(Arc::new(config)),
            entries: Mutex::default(),
            slow_queries: SlowQueries::default(),
            shapes: ShapeStatistics::default(),
            errors: ErrorStatistics::default(),
        }
    }
}

impl Profiler {
    /// What these settings of the cluster mean for this node.
    pub fn config_of(&self, settings: &Settings) -> Config {
        Config::read(settings, self.default_level.load(Ordering::Relaxed))
    }

    /// Sets the level of databases without settings of their own, for the life of the process.
    pub fn set_default_level(&self, level: i32, settings: &Settings) {
        self.default_level.store(level, Ordering::Relaxed);
        self.follow(settings);
    }

    /// Follows the settings of the cluster.
    pub fn follow(&self, settings: &Settings) {
        let config = self.config_of(settings);
        self.slow_us.store(config.slow_us(), Ordering::Relaxed);
        self.concerns_all.store(config.concerns_all(), Ordering::Relaxed);
        *self.config.write() = Arc::new(config);
    }

    /// Whether a command that took this long may have to be recorded or logged.
    pub fn may_concern(&self, elapsed: Duration) -> bool {
        elapsed.as_micros() >= u128::from(self.slow_us.load(Ordering::Relaxed)) || self.concerns_all()
    }

    /// Whether commands of any duration may have to be recorded.
    pub fn concerns_all(&self) -> bool {
        self.concerns_all.load(Ordering::Relaxed)
    }

    /// From this duration on, in milliseconds, an operation is slow.
    pub fn slow_ms(&self) -> u64 {
        self.slow_us.load(Ordering::Relaxed) / 1_000
    }

    /// The entries of a database, oldest first.
    pub fn entries(&self, database: &str) -> Vec<Document> {
        self.entries.lock().of(database)
    }

    /// Removes the entries of a database.
    pub fn forget(&self, database: &str) {
        self.entries.lock().remove(database);
    }

    /// Records and logs a command as the settings require.
    pub fn observe(&self, ended: &Ended<'_>, clock: &dyn Clock, entropy: &dyn Entropy, memory: MemoryBudget) {
        let config = Arc::clone(&self.config.read());
        let database = match ended.request.body.as_raw().get("$db") {
            Some(Value::String(database)) => database,
            _ => "admin",
        };
        let of_database = config.database(database);
        let is_slow = ended.elapsed.as_micros() >= u128::from(config.slow_us());
        let is_selected = of_database.filter.is_none() && is_slow && is_sampled(entropy, config.sample_rate);
        let mut is_logged = is_selected;
        if of_database.filter.is_some() || of_database.level == 2 || (of_database.level == 1 && is_selected) {
            let context = EvalContext::new(now(clock), Timestamp::default());
            // Only the first entry has the time that has made the command slow.
            let count = if of_database.filter.is_none() && of_database.level == 1 { 1 } else { usize::MAX };
            for entry in describe::entries(ended, now(clock)).take(count) {
                // A filter that cannot be evaluated selects nothing. It must not tell values to the user who has set it.
                let is_selected = of_database.filter.as_ref().map_or(is_selected, |filter| {
                    filter.parsed.matches(DocRef::Tree(&entry.public), &context).unwrap_or(false)
                });
                is_logged |= is_selected;
                if (of_database.level == 2 || (of_database.level == 1 && is_selected)) && is_about_data(ended)
                {
                    self.entries.lock().add(memory, database, &entry.into_document());
                }
            }
        }
        if is_logged {
            log(ended);
            self.slow_queries.record(ended, clock.monotonic());
        }
    }
}

/// Whether `system.profile` has such commands. As in MongoDB, it lacks `ping`, `listCollections`, `profile` itself and the like.
fn is_about_data(ended: &Ended<'_>) -> bool {
    let names_collection = ended.namespace.split_once('.').is_some_and(|(_, rest)| rest != "$cmd");
    names_collection
        || ended.latency != LatencyKind::Command
        || matches!(ended.name, "dbStats" | "dropDatabase" | "explain")
}

fn now(clock: &dyn Clock) -> bson::DateTime {
    bson::DateTime::from_millis(clock.wall_ms())
}

/// Decides by chance, so that this part of the slow operations is selected.
fn is_sampled(entropy: &dyn Entropy, rate: f64) -> bool {
    const STEPS: u64 = 1 << 32;
    rate >= 1.0 || (entropy.below(STEPS) as f64) < rate * STEPS as f64
}

fn log(ended: &Ended<'_>) {
    let Ended { client, name, namespace, request, reply, elapsed, plans, .. } = ended;
    let body: RawDoc<'_> = request.body.as_raw();
    let effects = reply.map(|reply| reply.effects).unwrap_or_default();
    let plans = plans.as_ref();
    tracing::info!(
        millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        ns = namespace,
        command = shape::of(name, request),
        comment = body.get("comment").map(|comment| show_value(&comment)),
        application = client.application,
        connection = client.connection,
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
