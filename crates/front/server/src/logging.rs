//! Structured logs on standard error, and their most recent entries for `getLog` and `psdbLog`.
//!
//! The format is text or JSON. `PSDB_LOG` sets the levels (`debug`, `wire=debug`). The code logs nodes by id, in the fields
//! `node` and `peer`. Text and recent entries show their names instead.

mod queue;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write};
use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;

use catalog::Catalog;
use parking_lot::Mutex;
use serde::Deserialize;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::field::{RecordFields, VisitOutput};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};
use wire::LogEntry;

pub(crate) use self::queue::QUEUE;
use crate::Failure;

/// Number of lines for `getLog`.
const RECENT_LINES: usize = 256;
/// Number of kept entries. The most recent warnings and errors are not displaced by less severe entries.
const ENTRIES_MAX: usize = 2_000;
const PROTECTED_WARNINGS: usize = 500;
/// Longest message and longest fields of a kept entry, in bytes; longer ones are truncated.
const TEXT_BYTES_MAX: usize = 1024;
const LEVELS_VARIABLE: &str = "PSDB_LOG";
/// After a kill, the Raft log truncates its unused end at every start and logs a warning, which is omitted.
const LEVELS_DEFAULT: &str =
    "info,raft=warn,raft_engine=warn,raft_engine::file_pipe_log::pipe_builder=error,lsm_tree=warn";

/// The format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Readable lines.
    Text,
    /// One JSON object per line.
    Json,
}

/// The most recent entries, and how much is logged.
#[derive(Debug, Default)]
pub(crate) struct RecentLog {
    /// Oldest first.
    entries: Mutex<VecDeque<Arc<LogEntry>>>,
    /// The names of the nodes, by their ids as they are logged.
    names: Mutex<BTreeMap<String, String>>,
    /// Changes the levels of the process. Empty in a process that logs nothing.
    levels: OnceLock<reload::Handle<EnvFilter, Registry>>,
}

impl RecentLog {
    /// The lines, oldest first.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |entry: &Arc<LogEntry>| {
            let time = bson::DateTime::from_millis(entry.time_us / 1_000)
                .try_to_rfc3339_string()
                .unwrap_or_default();
            format!("{time} {:>5} {} {}", entry.level, entry.message, entry.fields).trim_end().to_owned()
        };
        self.entries(Level::TRACE, 0).iter().take(RECENT_LINES).rev().map(line).collect()
    }

    /// See [`wire::Facts::log_entries`].
    pub(crate) fn entries(&self, level: Level, after_us: i64) -> Vec<Arc<LogEntry>> {
        let entries = self.entries.lock();
        let newer = entries.iter().rev().take_while(|entry| entry.time_us > after_us);
        newer.filter(|entry| entry.level <= level).cloned().collect()
    }

    /// Uses the names that the nodes have in this catalog.
    pub(crate) fn name_nodes(&self, catalog: &Catalog) {
        *self.names.lock() =
            catalog.nodes().map(|node| (node.id.to_string(), node.facts.name.clone())).collect();
    }

    /// Sets how much is logged: 0 for the levels with which the process has started, up to 5 for everything.
    pub(crate) fn set_level(&self, level: i32) {
        let Some(levels) = self.levels.get() else { return };
        let wanted = match level {
            0 => started_levels(),
            1..=3 => EnvFilter::new(LEVELS_DEFAULT.replacen("info", "debug", 1)),
            _ => EnvFilter::new(LEVELS_DEFAULT.replacen("info", "trace", 1)),
        };
        // Fails only when the process ends.
        let _ = levels.reload(wanted);
    }

    fn add(&self, level: Level, text: &EntryText) {
        let [message, fields] = [&text.message, &text.fields]
            .map(|text| text.split_at(text.floor_char_boundary(TEXT_BYTES_MAX)).0.trim_end().to_owned());
        let now_us = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as i64);
        let mut entries = self.entries.lock();
        let time_us = entries.back().map_or(now_us, |last| now_us.max(last.time_us + 1));
        if entries.len() == ENTRIES_MAX {
            let harmless =
                entries.iter().take(PROTECTED_WARNINGS + 1).position(|entry| entry.level > Level::WARN);
            entries.remove(harmless.unwrap_or(0));
        }
        entries.push_back(Arc::new(LogEntry { time_us, level, message, fields }));
    }
}

/// Adds each event to the recent entries.
struct RecentLayer(Arc<RecentLog>);

impl<S: Subscriber> Layer<S> for RecentLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = EntryText::default();
        event.record(&mut NamingVisitor { log: &self.0, inner: &mut text });
        self.0.add(*event.metadata().level(), &text);
    }
}

#[derive(Default)]
struct EntryText {
    message: String,
    fields: String,
}

impl Visit for EntryText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string does not fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            // The place in the source of a library.
            name if name.starts_with("log.") => Ok(()),
            name => write!(self.fields, "{name}={value:?} "),
        };
    }
}

/// Formats the fields of a line of text.
struct NamedFields(Arc<RecentLog>);

impl<'w> FormatFields<'w> for NamedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut visitor = DefaultVisitor::new(writer, true);
        fields.record(&mut NamingVisitor { log: &self.0, inner: &mut visitor });
        visitor.finish()
    }
}

/// Passes fields on, with the names of nodes in place of their ids.
struct NamingVisitor<'a> {
    log: &'a RecentLog,
    inner: &'a mut dyn Visit,
}

impl Visit for NamingVisitor<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let id = matches!(field.name(), "node" | "peer").then(|| format!("{value:?}"));
        match id.and_then(|id| self.log.names.lock().get(&id).cloned()) {
            Some(name) => self.inner.record_debug(field, &format_args!("{}", name.escape_debug())),
            None => self.inner.record_debug(field, value),
        }
    }
}

/// The levels with which the process has started.
fn started_levels() -> EnvFilter {
    EnvFilter::try_from_env(LEVELS_VARIABLE).unwrap_or_else(|_| EnvFilter::new(LEVELS_DEFAULT))
}

/// Starts logging for this process. Only the first call has an effect.
pub(crate) fn start(format: Option<LogFormat>, recent: &Arc<RecentLog>) -> Result<(), Failure> {
    let terminal = std::io::stderr().is_terminal();
    let (levels, handle) = reload::Layer::new(started_levels());
    let shown = tracing_subscriber::fmt::layer().with_writer(|| &QUEUE);
    let registry = tracing_subscriber::registry().with(levels).with(RecentLayer(recent.clone()));
    let started = match format.unwrap_or(LogFormat::Text) {
        LogFormat::Json => registry.with(shown.json()).try_init(),
        LogFormat::Text => registry
            .with(shown.with_ansi(terminal).with_target(false).fmt_fields(NamedFields(recent.clone())))
            .try_init(),
    };
    // In a process with several servers, as in tests, the settings of the first one apply.
    if started.is_ok() {
        drop(recent.levels.set(handle));
        let writer =
            std::thread::Builder::new().name("log".to_owned()).spawn(|| QUEUE.write_to(std::io::stderr()));
        writer.map_err(|error| Failure::Start(format!("cannot start threads: {error}")))?;
    }
    Ok(())
}

/// Logs why the process ends, and waits until that is written.
pub(crate) fn log_end(failure: &Failure) {
    tracing::error!("{failure}");
    QUEUE.flush();
    HAS_LOGGED_END.store(true, Ordering::Relaxed);
}

static HAS_LOGGED_END: AtomicBool = AtomicBool::new(false);

/// Whether the log has the failure with which the node has ended. It lacks those that come before its first line.
pub fn has_logged_end() -> bool {
    HAS_LOGGED_END.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_limited_and_a_flood_does_not_displace_a_warning() {
        let log = RecentLog::default();
        log.add(Level::WARN, &EntryText { message: "€".repeat(TEXT_BYTES_MAX), fields: String::new() });
        (0..2 * ENTRIES_MAX).for_each(|_| log.add(Level::INFO, &EntryText::default()));
        let all = log.entries(Level::INFO, 0);
        assert_eq!(all.len(), ENTRIES_MAX);
        assert_eq!(log.entries(Level::INFO, all[3].time_us).len(), 3);
        assert!(
            matches!(&log.entries(Level::WARN, 0)[..], [warning] if warning.message.len() <= TEXT_BYTES_MAX)
        );
    }
}
