//! The log of `mongod`: standard output or `--logpath`, and the lines that launchers wait for.
//!
//! A node logs to standard error, so that is redirected while it runs. Invariant: no earlier log is overwritten.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

use rustix::stdio::{dup2_stderr, dup2_stdout};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

use super::given::Given;
use crate::failure::Failure;
use crate::output;

/// The file of `--logpath`.
#[derive(Clone)]
pub(super) struct LogFile {
    pub(super) path: PathBuf,
    /// Whether a rotation renames it. Otherwise another program has done that.
    rotates_by_renaming: bool,
}

impl LogFile {
    pub(super) fn of(given: &Given) -> Result<Option<LogFile>, Failure> {
        let rotates_by_renaming =
            given.choice("logRotate", &[("rename", true), ("reopen", false)])?.unwrap_or(true);
        Ok(given.path("logpath").map(|path| LogFile { path, rotates_by_renaming }))
    }

    /// Opens it for appending. With `is_new`, an existing file first gets the time at the end of its name.
    pub(super) fn open(&self, is_new: bool) -> io::Result<File> {
        let open = || {
            if let Some(stream) = self.standard_stream() {
                return Ok(stream);
            }
            // Not a device, nor a link such as /dev/stdout.
            if is_new && self.path.symlink_metadata().is_ok_and(|facts| facts.is_file() && facts.len() > 0) {
                let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H-%M-%S").to_string();
                let earlier = self.path.with_added_extension(time);
                if !earlier.exists() {
                    std::fs::rename(&self.path, earlier)?;
                }
            }
            File::options().append(true).create(true).mode(0o600).open(&self.path)
        };
        open().map_err(|error| io::Error::other(format!("cannot log to {}: {error}", self.path.display())))
    }

    /// Standard output or standard error, if the path names one and that is no file. It may not be possible to open it again: it is a
    /// socket, or a pipe of another user.
    fn standard_stream(&self) -> Option<File> {
        let named = self.path.metadata().ok().filter(|facts| !facts.is_file())?;
        let streams = [io::stdout().as_fd().try_clone_to_owned(), io::stderr().as_fd().try_clone_to_owned()];
        let is_named = |stream: &File| {
            stream.metadata().is_ok_and(|facts| (facts.dev(), facts.ino()) == (named.dev(), named.ino()))
        };
        streams.into_iter().flatten().map(File::from).find(is_named)
    }

    fn begin(&self, is_new: bool) -> io::Result<()> {
        let file = self.open(is_new)?;
        Ok(dup2_stdout(&file).and_then(|()| dup2_stderr(&file))?)
    }
}

/// While it exists, standard error goes to the log. Whoever has started the process still gets the reason for its end.
pub(super) struct Redirection {
    stderr: OwnedFd,
}

impl Redirection {
    pub(super) fn begin(file: Option<&LogFile>, is_new: bool) -> io::Result<Redirection> {
        let redirection = Redirection { stderr: io::stderr().as_fd().try_clone_to_owned()? };
        match file {
            Some(file) => file.begin(is_new)?,
            None => dup2_stderr(io::stdout())?,
        }
        Ok(redirection)
    }
}

impl Drop for Redirection {
    fn drop(&mut self) {
        // If that fails, the last message goes to the log.
        let _ = dup2_stderr(&self.stderr);
    }
}

/// SIGUSR1 rotates the file, and SIGUSR2 asks for a backtrace. Needs a runtime, which must not wait for the log.
pub(super) fn handle_signals(file: Option<LogFile>) -> io::Result<()> {
    let mut backtraces = signal(SignalKind::user_defined2())?;
    tokio::spawn(async move {
        while backtraces.recv().await.is_some() {
            let text = "SIGUSR2 is ignored: PSDB logs no backtraces. db.currentOp() and 'psdb top' show what the node does";
            let _ = spawn_blocking(move || note(text)).await;
        }
    });
    let mut requests = signal(SignalKind::user_defined1())?;
    tokio::spawn(async move {
        while requests.recv().await.is_some() {
            let Some(file) = file.clone() else { continue };
            let _ = spawn_blocking(move || file.begin(file.rotates_by_renaming).unwrap_or_else(note)).await;
        }
    });
    Ok(())
}

/// Writes a line like those of the node.
pub(super) fn note(text: impl Display) {
    // A log that nobody reads is no reason to stop.
    let _ = output::say(format!("{:.6}  INFO {text}", jiff::Timestamp::now()));
}

/// Says that clients are served, in the words and the JSON of `mongod`, and whatever the level of the log is.
pub(super) fn announce(options: &server::Options, port: u16, has_initialised: bool) {
    let line = |component: &str, id: u32, message: &str, attributes: &str| {
        let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.3f+00:00");
        let _ = output::say(format!(
            r#"{{"t":{{"$date":"{time}"}},"s":"I","c":"{component}","id":{id},"ctx":"psdb","msg":"{message}","attr":{{{attributes}}}}}"#
        ));
    };
    let ssl = if options.security.tls.is_some() { "on" } else { "off" };
    // Images of MongoDB start it twice to initialise it, and some launchers count these lines.
    for _ in 0..=u8::from(has_initialised) {
        line("NETWORK", 23_016, "Waiting for connections", &format!(r#""port":{port},"ssl":"{ssl}""#));
    }
    if options.replica_set.is_some() {
        line("REPL", 21_331, "Transition to primary complete; database writes are now permitted", "");
    }
}
