//! The audit log: who signed in, was refused, or ran an audited command. One JSON object for each line.
//!
//! A thread of its own writes the file from a limited queue. With a required log, a command first waits for a line that announces
//! it, so neither a full disk nor a crash can hide the command. Such a log keeps the lines that it cannot write in the queue, and tells
//! `wire` to refuse further commands until they are written. Otherwise such lines are counted, and a line says how many are missing.
//!
//! Always holds: lines have no document contents and no secrets. Callers pass only names. Each lost line is counted once, and a
//! report of losses that cannot be written is tried again.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use bson::{Bson, Document, doc};
use parking_lot::Mutex;
use serde::Serialize;
use tracing::{error, info};

use crate::identity::Identity;

/// The name by which `PSDB_LOG` selects the messages of this file.
const LOG_TARGET: &str = "wire::audit";

/// Most lines that wait to be written.
const QUEUE_LINES: usize = 4_096;
/// Most messages that share one sync.
const BATCH_MESSAGES_MAX: usize = 256;
/// Longest text in a line, in characters. Clients choose names before they have signed in.
const TEXT_CHARACTERS_MAX: usize = 500;
/// How long [`AuditLog::flush`] waits for the disk.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often the line of a required log, or a report of losses, is tried again.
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
    /// Whether a command was refused since the queue was last empty.
    has_refused: AtomicBool,
    /// Why the file could not be opened again at the last try.
    rotation_error: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct LostLines {
    total: AtomicU64,
    /// Those that did not fit into the queue, and of which the writer does not know yet.
    unreported: AtomicU64,
}

/// A command that waits for its line.
pub struct Waiter {
    /// Whether the line must also survive a loss of power, as the effect of the command does.
    pub needs_sync: bool,
    /// Is called when the file has the line, and dropped if that has failed.
    pub confirm: Box<dyn FnOnce() + Send>,
}

enum Message {
    Line {
        text: String,
        time: String,
        /// How many lines just before this one did not fit into the queue.
        lost_before: u64,
        waiter: Option<Waiter>,
    },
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
        let writer = Writer {
            path: path.to_owned(),
            file: open(path)?,
            backlog: backlog.clone(),
            lost: lost.clone(),
            unreported: 0,
            last_time: String::new(),
            has_open_line: false,
            unsynced: Vec::new(),
        };
        std::thread::Builder::new().name("audit log".to_owned()).spawn(move || writer.run(&messages))?;
        Ok(AuditLog { queue, lost, backlog })
    }

    /// Opens the file again, after a log rotation has renamed it.
    pub fn reopen(&self) {
        if self.queue.try_send(Message::Reopen).is_err() {
            *self.backlog.rotation_error.lock() = Some("its disk does not keep up".to_owned());
            error!(target: LOG_TARGET, "the audit log is not reopened, because its disk does not keep up: try again");
        }
    }

    /// A sentence for the operator, if the last rotation has failed.
    pub fn rotation_error(&self) -> Option<String> {
        let reason = self.backlog.rotation_error.lock().clone()?;
        Some(format!(
            "the audit log was not rotated, and goes on in its old file: {reason}. Repair that, and rotate it again"
        ))
    }

    /// Waits until all lines are written, but not for long if the disk is stalled. Blocks the thread.
    pub fn flush(&self) {
        let (sender, done) = sync_channel(1);
        if self.queue.try_send(Message::Flush(sender)).is_ok() {
            // Fails if the disk is stalled.
            let _ = done.recv_timeout(FLUSH_WAIT_MAX);
        }
    }

    /// Whether commands must be recorded before they run.
    pub fn is_required(&self) -> bool {
        self.backlog.is_required
    }

    /// Whether the log is required and cannot take more.
    pub fn is_blocking(&self) -> bool {
        self.backlog.is_required && self.is_behind()
    }

    /// Notes that a command was refused for the lack of its line.
    pub fn note_refusal(&self) {
        self.backlog.has_refused.store(true, Ordering::Relaxed);
    }

    /// Whether the log is blocking, and clients have noticed.
    pub fn is_refusing(&self) -> bool {
        self.is_blocking() && self.backlog.has_refused.load(Ordering::Relaxed)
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
        self.write(&Line::of_client(wall_ms, connection, peer, identity, kind, detail), None);
    }

    /// Like [`AuditLog::record`], for a command that must not run before the waiter has its confirmation.
    pub fn announce(
        &self,
        wall_ms: i64,
        connection: u64,
        peer: SocketAddr,
        identity: &Identity,
        detail: Document,
        waiter: Waiter,
    ) {
        let line = Line::of_client(wall_ms, connection, peer, identity, "commandStarted", detail);
        self.write(&line, Some(waiter));
    }

    /// Records an event that no client has caused. A `waiter` is told when the file has the line.
    pub fn record_of_node(&self, wall_ms: i64, kind: &'static str, detail: Document, waiter: Option<Waiter>) {
        let (time, detail) = (time(wall_ms), shortened_document(detail));
        self.write(&Line { time, kind, connection: None, client: None, users: Vec::new(), detail }, waiter);
    }

    fn write(&self, line: &Line, waiter: Option<Waiter>) {
        let lost_before = self.lost.unreported.swap(0, Ordering::Relaxed);
        self.backlog.lines.fetch_add(1, Ordering::Relaxed);
        let message =
            line.text().map(|text| Message::Line { text, time: line.time.clone(), lost_before, waiter });
        if message.is_none_or(|message| self.queue.try_send(message).is_err()) {
            self.backlog.lines.fetch_sub(1, Ordering::Relaxed);
            self.lost.total.fetch_add(1, Ordering::Relaxed);
            self.lost.unreported.fetch_add(lost_before + 1, Ordering::Relaxed);
        }
    }
}

impl Line {
    fn of_client(
        wall_ms: i64,
        connection: u64,
        peer: SocketAddr,
        identity: &Identity,
        kind: &'static str,
        detail: Document,
    ) -> Line {
        Line {
            time: time(wall_ms),
            kind,
            connection: Some(connection),
            client: Some(peer.to_string()),
            users: user_names(identity),
            detail: shortened_document(detail),
        }
    }

    fn text(&self) -> Option<String> {
        serde_json::to_string(self).ok().map(|text| text + "\n")
    }
}

/// The state of the thread that writes.
struct Writer {
    path: PathBuf,
    file: File,
    backlog: Arc<Backlog>,
    lost: Arc<LostLines>,
    /// The lost lines that the file does not report yet.
    unreported: u64,
    /// The time of the last line from the queue, which a report of losses gets too.
    last_time: String,
    /// Whether the file ends within a line.
    has_open_line: bool,
    /// Those whose lines are written, and who wait for a sync.
    unsynced: Vec<Waiter>,
}

impl Writer {
    /// Handles messages until the log is dropped.
    fn run(mut self, messages: &Receiver<Message>) {
        loop {
            let has_losses = self.unreported > 0 || self.lost.unreported.load(Ordering::Relaxed) > 0;
            match messages.recv_timeout(if has_losses { RETRY_INTERVAL } else { Duration::MAX }) {
                Ok(first) => {
                    let batch = std::iter::once(first).chain(messages.try_iter()).take(BATCH_MESSAGES_MAX);
                    batch.for_each(|message| self.handle(message));
                    self.sync();
                }
                Err(RecvTimeoutError::Timeout) => self.report_last_losses(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::Line { text, time, lost_before, waiter } => {
                self.unreported += lost_before;
                self.last_time = time;
                self.write(&text, waiter);
            }
            Message::Reopen => self.rotate(),
            Message::Flush(done) => {
                self.report_last_losses();
                // Fails if nobody waits any more.
                let _ = done.send(());
            }
        }
    }

    /// Confirms the lines that wait for a sync. A pipe or a device has none.
    fn sync(&mut self) {
        let waiters = std::mem::take(&mut self.unsynced);
        if waiters.is_empty() {
            return;
        }
        let sync = |facts: std::fs::Metadata| if facts.is_file() { self.file.sync_data() } else { Ok(()) };
        match self.file.metadata().and_then(sync) {
            Ok(()) => waiters.into_iter().for_each(|waiter| (waiter.confirm)()),
            Err(error) => {
                error!(target: LOG_TARGET, path = %self.path.display(), %error, "cannot sync the audit log");
            }
        }
    }

    fn rotate(&mut self) {
        let (reopened, path) = (self.reopen(), self.path.display());
        match reopened {
            Ok(()) => info!(target: LOG_TARGET, %path, "reopened the audit log"),
            Err(error) => {
                error!(target: LOG_TARGET, %path, %error, "cannot reopen the audit log: it goes on in the old file");
                *self.backlog.rotation_error.lock() = Some(format!("{path} cannot be opened: {error}"));
            }
        }
    }

    fn reopen(&mut self) -> io::Result<()> {
        self.sync();
        self.file = open(&self.path)?;
        *self.backlog.rotation_error.lock() = None;
        Ok(())
    }

    fn write(&mut self, line: &str, mut waiter: Option<Waiter>) {
        while !(self.try_report() && self.try_write(line)) {
            waiter = None;
            let is_dropped = Arc::strong_count(&self.backlog) == 1;
            if !self.backlog.is_required || is_dropped {
                self.lost.total.fetch_add(1, Ordering::Relaxed);
                self.unreported += 1;
                break;
            }
            std::thread::sleep(RETRY_INTERVAL);
            // The operator may have replaced the file, and a request to reopen it would wait behind this line.
            let _ = self.reopen();
        }
        if self.backlog.lines.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.backlog.has_refused.store(false, Ordering::Relaxed);
        }
        match waiter {
            Some(waiter) if waiter.needs_sync => self.unsynced.push(waiter),
            Some(waiter) => (waiter.confirm)(),
            None => {}
        }
    }

    /// Reports the losses that no further line follows.
    fn report_last_losses(&mut self) {
        self.unreported += self.lost.unreported.swap(0, Ordering::Relaxed);
        self.try_report();
    }

    /// Returns whether the file reports all losses of which the writer knows.
    fn try_report(&mut self) -> bool {
        if self.unreported > 0 {
            let (time, detail) = (self.last_time.clone(), doc! { "lines": self.unreported.cast_signed() });
            let report =
                Line { time, kind: "linesLost", connection: None, client: None, users: Vec::new(), detail };
            if report.text().is_some_and(|text| self.try_write(&text)) {
                self.unreported = 0;
            }
        }
        self.unreported == 0
    }

    fn try_write(&mut self, line: &str) -> bool {
        let written = self.append(line);
        let was_failing = self.backlog.is_failing.swap(written.is_err(), Ordering::Relaxed);
        if let Err(error) = &written
            && !was_failing
        {
            error!(target: LOG_TARGET, path = %self.path.display(), %error, "cannot write the audit log");
        }
        written.is_ok()
    }

    /// Writes a whole line. After a failure the file has nothing of the line, unless the file cannot be truncated.
    fn append(&mut self, line: &str) -> io::Result<()> {
        // Nobody could read a line in a file that was deleted.
        if self.file.metadata()?.nlink() == 0 {
            self.reopen()?;
        }
        if self.has_open_line {
            self.file.write_all(b"\n")?;
            self.has_open_line = false;
        }
        let mut written = 0;
        let error = loop {
            match self.file.write(&line.as_bytes()[written..]) {
                Ok(0) => break io::ErrorKind::WriteZero.into(),
                Ok(bytes) if written + bytes == line.len() => return Ok(()),
                Ok(bytes) => written += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => break error,
            }
        };
        self.has_open_line = written > 0 && self.take_back(written as u64).is_none();
        // A line that lacks only its line feed gets that with the next line.
        if self.has_open_line && written + 1 == line.len() { Ok(()) } else { Err(error) }
    }

    /// Removes the last bytes that were written, unless another process has appended to them.
    fn take_back(&mut self, bytes: u64) -> Option<()> {
        let end = self.file.stream_position().ok()?;
        self.file.metadata().ok().filter(|facts| facts.len() == end)?;
        self.file.set_len(end.checked_sub(bytes)?).ok()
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
        log.write(&line("first"), None);
        log.flush();
        std::fs::rename(&path, &old).expect("renamed");
        log.write(&line("second"), None);
        log.reopen();
        log.write(&line("third"), None);
        log.flush();
        assert_eq!(kinds(&old), ["first", "second"]);
        assert_eq!(kinds(&path), ["third"]);
    }

    #[test]
    fn lines_that_do_not_fit_into_the_queue_are_counted_and_reported() {
        let (queue, messages) = sync_channel(2);
        let log = AuditLog { queue, lost: Arc::default(), backlog: Arc::default() };
        (0..5).for_each(|_| log.write(&line("event"), None));
        assert_eq!(log.lost_lines(), 3);
        let lost_before_next = || match messages.try_recv() {
            Ok(Message::Line { lost_before, .. }) => lost_before,
            _ => panic!("a line is waiting"),
        };
        assert_eq!([lost_before_next(), lost_before_next()], [0, 0]);
        log.write(&line("later"), None);
        assert_eq!(lost_before_next(), 3);
    }

    #[test]
    fn a_full_disk_loses_lines_but_does_not_stop_the_log() {
        let log = AuditLog::open(Path::new("/dev/full"), false).expect("opens");
        log.write(&line("event"), None);
        log.flush();
        assert_eq!(log.lost_lines(), 1);
        assert!(!log.is_blocking());
    }

    fn is_confirmed(log: &AuditLog, kind: &'static str, needs_sync: bool) -> bool {
        let (sender, confirmed) = sync_channel(1);
        let confirm = Box::new(move || sender.send(()).expect("the test waits"));
        log.write(&line(kind), Some(Waiter { needs_sync, confirm }));
        confirmed.recv().is_ok()
    }

    #[test]
    fn only_a_line_that_can_be_read_is_confirmed() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("audit.log");
        for needs_sync in [false, true] {
            let log = AuditLog::open(&path, true).expect("opens");
            std::fs::remove_file(&path).expect("removed");
            assert!(is_confirmed(&log, "first", needs_sync));
            assert_eq!(kinds(&path), ["first"]);

            let full = AuditLog::open(Path::new("/dev/full"), true).expect("opens");
            assert!(!is_confirmed(&full, "first", needs_sync) && full.is_blocking());
        }
    }

    #[test]
    fn long_names_are_shortened() {
        let long = "ä".repeat(10 * TEXT_CHARACTERS_MAX);
        let detail = shortened_document(doc! { "names": [long], "count": 1 });
        let name = detail.get_array("names").expect("an array")[0].as_str().expect("a text").to_owned();
        assert_eq!(name, "ä".repeat(TEXT_CHARACTERS_MAX) + "...");
    }
}
