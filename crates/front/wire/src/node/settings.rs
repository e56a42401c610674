//! The settings of the cluster that the server follows, in a form that is read without a lock.
//!
//! The catalog has the settings (`catalog::settings`). A node uses its own changes at once, and those of other nodes within
//! a second, because [`crate::WireState::follow_settings`] is called that often.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bson::{Bson, Document};
use catalog::Settings;
use catalog::settings::{LOG_LEVEL, QUERY_SETTINGS, QUIET};
use document::DocBuf;
use monitoring::profiler::Profiler;
use parking_lot::Mutex;

use crate::node::facts::Facts;
use crate::request::write_concern::WriteConcern;

/// The setting with the value of `defaultMaxTimeMS`. No server parameter has a colon in its name.
pub(crate) const DEFAULT_MAX_TIME_SETTING: &str = "clusterParameter:defaultMaxTimeMS";
/// The setting with the default read and write concern.
pub(crate) const DEFAULT_CONCERNS_SETTING: &str = "readWriteConcernDefaults:";

/// This node's cached copy of the cluster settings.
#[derive(Debug, Default)]
pub(crate) struct Followed {
    /// The settings from which everything else was computed.
    source: Mutex<Arc<Settings>>,
    quiet: AtomicBool,
    reads_majority: AtomicBool,
    /// The time limit of reads that have none, in milliseconds. 0 for no limit.
    default_max_time_ms: AtomicU32,
    /// Whether there is a default write concern, so that writes without one need no lock.
    has_write_concern: AtomicBool,
    write_concern: Mutex<Option<Arc<WriteConcern>>>,
    /// Whether there are query settings, so that queries without them need no lock.
    has_query_settings: AtomicBool,
    query_settings: Mutex<Option<Arc<QuerySettings>>>,
}

impl Followed {
    /// Whether the default read concern is `majority`.
    pub(crate) fn reads_majority(&self) -> bool {
        self.reads_majority.load(Ordering::Relaxed)
    }

    /// The time limit of reads that have none, if a client has set one.
    pub(crate) fn default_max_time(&self) -> Option<Duration> {
        let limit_ms = self.default_max_time_ms.load(Ordering::Relaxed);
        (limit_ms > 0).then(|| Duration::from_millis(u64::from(limit_ms)))
    }

    /// The write concern of commands that have none, if a client has set one.
    pub(crate) fn write_concern(&self) -> Option<Arc<WriteConcern>> {
        let is_set = self.has_write_concern.load(Ordering::Relaxed);
        is_set.then(|| self.write_concern.lock().clone()).flatten()
    }

    /// The query settings, if a client has set some.
    pub(crate) fn query_settings(&self) -> Option<Arc<QuerySettings>> {
        let has_any = self.has_query_settings.load(Ordering::Relaxed);
        has_any.then(|| self.query_settings.lock().clone()).flatten()
    }

    /// Whether nothing is logged about connections that clients open and close.
    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet.load(Ordering::Relaxed)
    }

    /// Uses these settings, if they are new. So do the log and the profiler.
    pub(crate) fn follow(&self, current: Arc<Settings>, facts: &dyn Facts, profiler: &Profiler) {
        let mut source = self.source.lock();
        if Arc::ptr_eq(&source, &current) {
            return;
        }
        if source.number(LOG_LEVEL) != current.number(LOG_LEVEL) {
            facts.set_log_level(current.number(LOG_LEVEL));
        }
        self.quiet.store(current.flag(QUIET), Ordering::Relaxed);
        let default_max_time_ms = default_max_time_ms(&current);
        self.default_max_time_ms.store(default_max_time_ms, Ordering::Relaxed);
        profiler.follow(&current);
        let concerns = current.get(DEFAULT_CONCERNS_SETTING).and_then(Bson::as_document);
        self.reads_majority.store(
            concerns.and_then(|stored| stored.get_str("read").ok()) == Some("majority"),
            Ordering::Relaxed,
        );
        let write_concern = default_write_concern(&current).map(Arc::new);
        self.has_write_concern.store(write_concern.is_some(), Ordering::Relaxed);
        *self.write_concern.lock() = write_concern;
        let query_settings = QuerySettings::follow(&current);
        self.has_query_settings.store(query_settings.is_some(), Ordering::Relaxed);
        *self.query_settings.lock() = query_settings;
        *source = current;
    }
}

/// The time limit of reads that have none, in milliseconds. 0 for no limit.
pub(crate) fn default_max_time_ms(settings: &Settings) -> u32 {
    let stored = settings.get(DEFAULT_MAX_TIME_SETTING).and_then(Bson::as_document);
    let limit = stored.and_then(|stored| stored.get_i64("readOperations").ok());
    limit.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(0)
}

/// The default write concern. `None` if no client has set one.
pub(crate) fn default_write_concern(settings: &Settings) -> Option<WriteConcern> {
    let stored = settings.get(DEFAULT_CONCERNS_SETTING).and_then(Bson::as_document)?;
    let write = DocBuf::encode(stored.get_document("write").ok()?).ok()?;
    WriteConcern::parse(write.as_raw()).ok()
}

/// The query settings of the cluster.
#[derive(Debug, Default)]
pub(crate) struct QuerySettings {
    /// The settings as the client has set them, by the hash of the shape.
    pub(crate) by_hash: BTreeMap<String, Document>,
    /// The collections of these shapes. `None` if a setting has no example of its queries, so that it can be about any.
    pub(crate) namespaces: Option<BTreeSet<(String, String)>>,
}

impl QuerySettings {
    /// Reads the settings of the cluster. `None` if there are none.
    fn follow(settings: &Settings) -> Option<Arc<QuerySettings>> {
        let mut found = QuerySettings { namespaces: Some(BTreeSet::new()), ..QuerySettings::default() };
        for (hash, stored) in settings.with_prefix(QUERY_SETTINGS) {
            let Some(stored) = stored.as_document() else { continue };
            let settings = stored.get_document("settings").cloned().unwrap_or_default();
            found.by_hash.insert(hash.to_owned(), settings);
            let shape = stored.get_document("debugQueryShape").ok();
            let names = shape.and_then(|shape| shape.get_document("cmdNs").ok());
            let name = |field: &str| names.and_then(|names| names.get_str(field).ok()).map(str::to_owned);
            found.namespaces = match (found.namespaces.take(), name("db").zip(name("coll"))) {
                (Some(mut known), Some(names)) => {
                    known.insert(names);
                    Some(known)
                }
                _ => None,
            };
        }
        (!found.by_hash.is_empty()).then(|| Arc::new(found))
    }
}
