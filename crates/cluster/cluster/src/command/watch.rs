//! What others may know of an open change stream, and of the change logs on a node.

use std::cmp::Reverse;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{Namespace, Timestamp};
use bson::{DateTime, Document, doc};

use super::CursorId;

/// Most change streams of one node that a status lists.
const LISTED_STREAMS_MAX: usize = 100;

/// What a change stream is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The collection that has this name.
    Collection(Namespace),
    /// The collections of a database.
    Database(String),
    /// The collections of all databases.
    Cluster,
    /// What a backup needs: also the collections of the system and time series. Its events are raw.
    Everything,
}

impl Scope {
    /// Whether it includes a collection. Wider streams leave out those of the system.
    pub fn includes(&self, namespace: &Namespace) -> bool {
        match self {
            Scope::Collection(own) => own == namespace,
            Scope::Everything => true,
            _ => self.includes_database(&namespace.database) && !namespace.collection.starts_with("system."),
        }
    }

    /// Whether it has the events of a collection with a complete log.
    pub fn shows(&self, namespace: &Namespace, options: &catalog::CollectionOptions) -> bool {
        self.includes(namespace) && (options.time_series.is_none() || *self == Scope::Everything)
    }

    /// Whether it includes a database as a whole.
    pub fn includes_database(&self, database: &str) -> bool {
        match self {
            Scope::Collection(_) => false,
            Scope::Database(own) => own == database,
            Scope::Cluster => !is_internal(database),
            Scope::Everything => true,
        }
    }
}

/// Whether a database is one of the system, which no stream can watch.
pub fn is_internal(database: &str) -> bool {
    matches!(database, "admin" | "config" | "local")
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::Collection(namespace) => namespace.fmt(f),
            Scope::Database(database) => write!(f, "{database}.*"),
            Scope::Cluster => f.write_str("*.*"),
            Scope::Everything => f.write_str("backup"),
        }
    }
}

/// An open change stream.
#[derive(Debug)]
pub struct Watch {
    /// What it is about.
    pub scope: Scope,
    reached: AtomicU64,
}

impl Watch {
    /// A stream that begins at a time.
    pub fn new(scope: Scope, reached: Timestamp) -> Watch {
        Watch { scope, reached: AtomicU64::new(reached.to_u64()) }
    }

    /// The time up to which its client has got all events.
    pub fn reached(&self) -> Timestamp {
        Timestamp::from_u64(self.reached.load(Ordering::Relaxed))
    }

    /// Notes that the stream has advanced.
    pub fn reach(&self, time: Timestamp) {
        self.reached.store(time.to_u64(), Ordering::Relaxed);
    }
}

/// The change logs and the change streams of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeMetrics {
    /// Whether the cluster keeps change logs.
    pub is_enabled: bool,
    /// The bytes of the logs of this node's replicas, before they are compressed.
    pub log_bytes: u64,
    /// The limit of these bytes.
    pub log_bytes_max: u64,
    /// They have all events after this time.
    pub oldest_usable: Timestamp,
    /// The events that this node has sent to its clients.
    pub events_sent: u64,
    /// The streams of these clients.
    pub streams: Vec<StreamStatus>,
    /// The backups of the cluster.
    pub backups: Vec<BackupStatus>,
}

impl ChangeMetrics {
    /// The largest lag of a stream, in milliseconds.
    pub fn lag_ms_max(&self) -> u64 {
        self.streams.iter().map(|stream| stream.lag_ms).max().unwrap_or(0)
    }

    /// The figures as a status shows them. While the cluster keeps no log, there is no `oldestUsableTime`.
    pub fn describe(&self) -> Document {
        let mut described = doc! {
            "logEnabled": self.is_enabled,
            "logBytes": long(self.log_bytes),
            "logBytesMax": long(self.log_bytes_max),
            "eventsSent": long(self.events_sent),
            "open": long(self.streams.len() as u64),
            "lagMillisMax": long(self.lag_ms_max()),
        };
        if self.is_enabled {
            // Events of the same millisecond may be missing.
            described.insert("oldestUsableTime", DateTime::from_millis(self.oldest_usable.millis() + 1));
        }
        described
    }

    /// The same with the `streams` that lag most.
    pub fn describe_with_streams(mut self) -> Document {
        self.streams.sort_by_key(|stream| Reverse(stream.lag_ms));
        let stream = |stream: &StreamStatus| {
            doc! { "cursorId": stream.cursor.0, "ns": stream.scope.to_string(), "lagMillis": long(stream.lag_ms) }
        };
        let mut described = self.describe();
        described.insert("streams", Vec::from_iter(self.streams.iter().take(LISTED_STREAMS_MAX).map(stream)));
        described
    }
}

/// One open change stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamStatus {
    /// Its cursor.
    pub cursor: CursorId,
    /// What it is about.
    pub scope: Scope,
    /// How far it is behind the node's clock, in milliseconds.
    pub lag_ms: u64,
}

/// One backup, as it has last reported to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// Where its files are.
    pub location: String,
    /// Its newest moment that can be restored, and the age of that in milliseconds.
    pub restorable: Option<(Timestamp, u64)>,
    /// The milliseconds since its last report.
    pub silence_ms: u64,
    /// Whether it is meant to run all the time.
    pub follows: bool,
    /// Whether it is meant to, and does not.
    pub has_stopped: bool,
    /// When all its files had last been read back, in milliseconds since 1970, and how many milliseconds ago.
    pub verified: Option<(i64, u64)>,
    /// The damage that it has found, and how many milliseconds ago. It is shown for a day, and until a later moment can be restored.
    pub damage: Option<(String, u64)>,
    /// Whether it has a key, if it has said so.
    pub is_encrypted: Option<bool>,
}

impl BackupStatus {
    /// Those of all backups.
    pub fn all(catalog: &catalog::Catalog, clock: &base::HybridClock) -> Vec<BackupStatus> {
        let (now, wall_ms) = clock.now_with_wall_ms();
        // After a clock was wrong, timestamps are no dates.
        let is_apart = now.millis().abs_diff(wall_ms) > base::limits::CLOCK_AHEAD_MS_MAX.unsigned_abs();
        let date = |time: Timestamp| {
            if is_apart {
                Timestamp::from_millis(wall_ms.saturating_add(time.millis() - now.millis()))
            } else {
                time
            }
        };
        let age_ms = |time: Timestamp| u64::try_from(now.millis() - time.millis()).unwrap_or(0);
        let is_over = |location: &str, found: Timestamp| {
            age_ms(found) > base::clock_filter::DAY_MS.unsigned_abs()
                && catalog
                    .holds()
                    .all()
                    .any(|hold| hold.location == location && hold.restorable >= Some(found))
        };
        let status = |hold: catalog::Hold| BackupStatus {
            restorable: hold.restorable.map(|time| (date(time), age_ms(time))),
            silence_ms: age_ms(hold.renewed),
            follows: hold.follows,
            is_encrypted: hold.is_encrypted,
            has_stopped: hold.has_stopped(now),
            verified: hold.verified_ms.map(|ms| (ms, u64::try_from(wall_ms.saturating_sub(ms)).unwrap_or(0))),
            damage: hold
                .damage
                .filter(|(found, _)| !is_over(&hold.location, *found))
                .map(|(found, what)| (what, age_ms(found))),
            location: hold.location,
        };
        catalog.holds().all().map(status).collect()
    }

    /// As `psdbHealth` shows it.
    pub fn describe(&self) -> bson::Document {
        bson::doc! {
            "location": &self.location,
            "state": if self.has_stopped { "stopped" } else if self.follows { "following" } else { "single" },
            "newestRestorable": self.restorable.map(|(time, _)| bson::DateTime::from_millis(time.millis())),
            "ageSeconds": self.restorable.map(|(_, age_ms)| (age_ms / 1000).cast_signed()),
            "verified": self.verified.map(|(ms, _)| bson::DateTime::from_millis(ms)),
            "verifiedAgeSeconds": self.verified.map(|(_, age_ms)| (age_ms / 1000).cast_signed()),
            "damage": self.damage.as_ref().map(|(what, _)| what),
            "encrypted": self.is_encrypted,
        }
    }
}

fn long(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
