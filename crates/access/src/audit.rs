//! The audit log: who signed in, was refused, or ran an audited command. One JSON object for each line.
//!
//! A thread of its own writes the file, and its queue is limited, so a slow or full disk never delays clients. Lines
//! that cannot be written are counted, and a line in the log says how many are missing. A required log keeps
//! them in the queue instead, and tells `wire` to refuse further commands until they are written.
//!
//! Always holds: lines have no document contents and no secrets. Callers pass only names.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use bson::{Bson, Document, doc};
use serde::Serialize;
use tracing::{error, info};

use crate::identity::Identity;

/// The name by which `PSDB_LOG` selects the messages of this file.
const LOG_TARGET: &str = "wire::audit";

/// Most lines that wait to be written.
const QUEUE_LINES: usize = 4_096;
/// Longest text in a line, in characters. Clients choose names before they have signed in.
const TEXT_CHARACTERS_MAX: usize = 500;
/// How long [`AuditLog::flush`] waits for the disk.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often a required log tries to write a line again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// An audit log. Clones write to the same file.
#[derive(Clone, Debug)]
pub struct AuditLog {
    queue: SyncSender<Message>,
    lost: Arc<LostLines>,
    backlog: Arc<Backlog>,
}

#[derive(Debug, Default)]
struct Backlog {
    is_required: bool,
    lines: AtomicUsize,
    /// Whether the last line could not be written, or only a part of it.
    is_failing: AtomicBool,
}

#[derive(Debug, Default)]
struct LostLines {
    total: AtomicU64,
    /// Those that no line of the log reports yet.
    unreported: AtomicU64,
}

enum Message {
    Line(String),
    /// Opens the file again, because it was renamed.
    Reopen,
    /// Confirms that all earlier messages were handled.
    Flush(SyncSender<()>),
}

#[derive(Serialize)]
struct Line {
    time: String,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    connection: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<String>,
    users: Vec<String>,
    detail: Document,
}

impl AuditLog {
    /// Opens the file, to which lines are appended, and starts the thread that writes it.
    pub fn open(path: &Path, is_required: bool) -> io::Result<AuditLog> {
        let (queue, messages) = sync_channel(QUEUE_LINES);
        let lost = Arc::new(LostLines::default());
        let backlog = Arc::new(Backlog { is_required, ..Backlog::default() });
        let writer =
            Writer { path: path.to_owned(), file: open(path)?, backlog: backlog.clone(), lost: lost.clone() };
        std::thread::Builder::new().name("audit log".to_owned()).spawn(move || writer.run(&messages))?;
        Ok(AuditLog { queue, lost, backlog })
    }

    /// Opens the file again, after a log rotation has renamed it.
    pub fn reopen(&self) {
        if self.queue.try_send(Message::Reopen).is_err() {
            error!(target: LOG_TARGET, "the audit log is not reopened, because its disk does not keep up: try again");
        }
    }

    /// Waits until all lines are written, but not for long if the disk is stalled. Blocks the thread.
    pub fn flush(&self) {
        let (sender, done) = sync_channel(1);
        if self.queue.try_send(Message::Flush(sender)).is_ok() {
            // Fails if the disk is stalled.
            let _ = done.recv_timeout(FLUSH_WAIT_MAX);
        }
    }

    /// Whether the log is required and cannot take more.
    pub fn is_blocking(&self) -> bool {
        self.backlog.is_required && self.is_behind()
    }

    /// Whether the disk fails or does not keep up. Half of the queue is left for the commands that are running.
    pub fn is_behind(&self) -> bool {
        self.backlog.is_failing.load(Ordering::Relaxed)
            || self.backlog.lines.load(Ordering::Relaxed) > QUEUE_LINES / 2
    }

    /// The number of lines that could not be written.
    pub fn lost_lines(&self) -> u64 {
        self.lost.total.load(Ordering::Relaxed)
    }

    /// Records an event of a connection, with the time, the address and the users. `detail` must have only names, never
    /// document contents or secrets. Returns at once.
    pub fn record(
        &self,
        wall_ms: i64,
        connection: u64,
        peer: SocketAddr,
        identity: &Identity,
        kind: &'static str,
        detail: Document,
    ) {
        self.write(&Line {
            time: time(wall_ms),
            kind,
            connection: Some(connection),
            client: Some(peer.to_string()),
            users: user_names(identity),
            detail: shortened_document(detail),
        });
    }

    /// Records an event that no client has caused.
    pub fn record_of_node(&self, wall_ms: i64, kind: &'static str, detail: Document) {
        let (time, detail) = (time(wall_ms), shortened_document(detail));
        self.write(&Line { time, kind, connection: None, client: None, users: Vec::new(), detail });
    }

    fn write(&self, line: &Line) {
        let unreported = self.lost.unreported.swap(0, Ordering::Relaxed);
        if unreported > 0 {
            let detail = doc! { "lines": i64::try_from(unreported).unwrap_or(i64::MAX) };
            let report = Line {
                time: line.time.clone(),
                kind: "linesLost",
                connection: None,
                client: None,
                users: vec![],
                detail,
            };
            if !self.send(&report) {
                self.lost.unreported.fetch_add(unreported, Ordering::Relaxed);
            }
        }
        if !self.send(line) {
            self.lost.add();
        }
    }

    fn send(&self, line: &Line) -> bool {
        let Ok(text) = serde_json::to_string(line) else { return false };
        self.backlog.lines.fetch_add(1, Ordering::Relaxed);
        let is_sent = self.queue.try_send(Message::Line(text + "\n")).is_ok();
        if !is_sent {
            self.backlog.lines.fetch_sub(1, Ordering::Relaxed);
        }
        is_sent
    }
}

impl LostLines {
    fn add(&self) {
        self.total.fetch_add(1, Ordering::Relaxed);
        self.unreported.fetch_add(1, Ordering::Relaxed);
    }
}

/// The state of the thread that writes.
struct Writer {
    path: PathBuf,
    file: File,
    backlog: Arc<Backlog>,
    lost: Arc<LostLines>,
}

impl Writer {
    /// Handles messages until the log is dropped.
    fn run(mut self, messages: &Receiver<Message>) {
        for message in messages {
            match message {
                Message::Line(line) => self.write(&line),
                Message::Reopen => match open(&self.path) {
                    Ok(file) => {
                        self.file = file;
                        info!(target: LOG_TARGET, path = %self.path.display(), "reopened the audit log");
                    }
                    Err(error) => {
                        error!(target: LOG_TARGET, path = %self.path.display(), %error, "cannot reopen the audit log: it goes on in the old file");
                    }
                },
                Message::Flush(done) => {
                    // Fails if nobody waits any more.
                    let _ = done.send(());
                }
            }
        }
    }

    fn write(&mut self, line: &str) {
        while !self.try_write(line) {
            let is_dropped = Arc::strong_count(&self.backlog) == 1;
            if !self.backlog.is_required || is_dropped {
                self.lost.add();
                break;
            }
            std::thread::sleep(RETRY_INTERVAL);
            // The operator may have replaced the file, and a request to reopen it would wait behind this line.
            if let Ok(file) = open(&self.path) {
                self.file = file;
            }
        }
        self.backlog.lines.fetch_sub(1, Ordering::Relaxed);
    }

    fn try_write(&mut self, line: &str) -> bool {
        let was_failing = self.backlog.is_failing.load(Ordering::Relaxed);
        let end_of_broken_line = if was_failing { "\n" } else { "" };
        let written = self.file.write_all([end_of_broken_line, line].concat().as_bytes());
        if let Err(error) = &written
            && !was_failing
        {
            error!(target: LOG_TARGET, path = %self.path.display(), %error, "cannot write the audit log");
        }
        self.backlog.is_failing.store(written.is_err(), Ordering::Relaxed);
        written.is_ok()
    }
}

/// Only the owner may read the file: it has the names of users.
fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

fn time(wall_ms: i64) -> String {
    bson::DateTime::from_millis(wall_ms).try_to_rfc3339_string().unwrap_or_default()
}

/// The users of a connection, as logs show them.
pub fn user_names(identity: &Identity) -> Vec<String> {
    identity.current().users.iter().map(|user| shortened(&user.name.to_string())).collect()
}

/// A text that a client has chosen, with a length that suits a log.
pub fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARACTERS_MAX) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}...", &text[..end]),
    }
}

fn shortened_document(document: Document) -> Document {
    document.into_iter().map(|(name, value)| (name, shortened_value(value))).collect()
}

fn shortened_value(value: Bson) -> Bson {
    match value {
        Bson::String(text) => Bson::String(shortened(&text)),
        Bson::Array(values) => Bson::Array(values.into_iter().map(shortened_value).collect()),
        Bson::Document(document) => Bson::Document(shortened_document(document)),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(kind: &'static str) -> Line {
        Line { time: "now".to_owned(), kind, connection: None, client: None, users: vec![], detail: doc! {} }
    }

    fn kinds(path: &Path) -> Vec<String> {
        let text = std::fs::read_to_string(path).expect("the log exists");
        let kind = |line: &str| {
            let line: serde_json::Value = serde_json::from_str(line).expect("a JSON object");
            line["kind"].as_str().expect("a text").to_owned()
        };
        text.lines().map(kind).collect()
    }

    #[test]
    fn after_a_rotation_lines_are_written_to_a_new_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (path, old) = (directory.path().join("audit.log"), directory.path().join("audit.log.1"));
        let log = AuditLog::open(&path, false).expect("opens");
        log.write(&line("first"));
        log.flush();
        std::fs::rename(&path, &old).expect("renamed");
        log.write(&line("second"));
        log.reopen();
        log.write(&line("third"));
        log.flush();
        assert_eq!(kinds(&old), ["first", "second"]);
        assert_eq!(kinds(&path), ["third"]);
    }

    #[test]
    fn lines_that_do_not_fit_into_the_queue_are_counted_and_reported() {
        let (queue, messages) = sync_channel(2);
        let log = AuditLog { queue, lost: Arc::default(), backlog: Arc::default() };
        (0..5).for_each(|_| log.write(&line("event")));
        assert_eq!(log.lost_lines(), 3);
        let next = |messages: &Receiver<Message>| match messages.try_recv() {
            Ok(Message::Line(line)) => line,
            _ => panic!("a line is waiting"),
        };
        assert!(next(&messages).contains("event") && next(&messages).contains("event"));
        log.write(&line("later"));
        let report = next(&messages);
        assert!(report.contains("linesLost") && report.contains(r#"{"lines":3}"#), "{report}");
        assert!(next(&messages).contains("later"));
    }

    #[test]
    fn a_full_disk_loses_lines_but_does_not_stop_the_log() {
        let log = AuditLog::open(Path::new("/dev/full"), false).expect("opens");
        log.write(&line("event"));
        log.flush();
        assert_eq!(log.lost_lines(), 1);
        assert!(!log.is_blocking());
    }

    #[test]
    fn long_names_are_shortened() {
        let long = "ä".repeat(10 * TEXT_CHARACTERS_MAX);
        let detail = shortened_document(doc! { "names": [long], "count": 1 });
        let name = detail.get_array("names").expect("an array")[0].as_str().expect("a text").to_owned();
        assert_eq!(name, "ä".repeat(TEXT_CHARACTERS_MAX) + "...");
    }
}
