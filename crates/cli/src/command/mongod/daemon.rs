//! `--fork` and `--shutdown`: a node in the background.
//!
//! The program runs itself again, and the child reports through its standard input, which is a socket. Invariant: `--fork` succeeds only
//! when the child serves clients, and `--shutdown` only when the directory is free.

use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::log::LogFile;
use crate::failure::Failure;
use crate::output;

/// Is set for the child of `--fork`.
const CHILD_VARIABLE: &str = "PSDB_MONGOD_FORKED";
/// The child's report of success. Any other is the reason for its failure.
pub(super) const SERVING: &str = "serving";
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
const STOP_POLL: Duration = Duration::from_millis(10);

/// The file of this program. Without `/proc`, as in a plain chroot, it is found by the name under which it was started.
pub(super) fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe().or_else(|error| std::env::args_os().next().map(PathBuf::from).ok_or(error))
}

/// This program, with the name and the arguments of this process.
pub(super) fn own_command() -> io::Result<Command> {
    let (mut command, mut words) = (Command::new(own_program()?), server::command_line::arguments());
    command.arg0(words.next().unwrap_or_default()).args(words);
    Ok(command)
}

pub(super) fn is_child() -> bool {
    std::env::var_os(CHILD_VARIABLE).is_some()
}

/// Starts the child, and waits for its report.
pub(super) fn fork(log: &LogFile, is_new_log: bool) -> Result<(), Failure> {
    let (file, (mut reports, child_end)) = (log.open(is_new_log)?, UnixStream::pair()?);
    let mut child = own_command()?
        .env(CHILD_VARIABLE, "1")
        .stdin(OwnedFd::from(child_end))
        .stdout(file.try_clone()?)
        .stderr(file)
        .spawn()?;
    let mut report = String::new();
    reports.read_to_string(&mut report)?;
    if report == SERVING {
        return output::say(format!(
            "forked process: {}\nchild process started successfully, parent exiting",
            child.id()
        ));
    }
    let status = child.wait()?;
    let reason = if report.is_empty() { format!("the node has ended ({status})") } else { report };
    let exit_code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(0).max(1);
    Err(Failure { message: format!("{reason}\nIts log is {}", log.path.display()), exit_code })
}

/// Makes the child independent of the terminal.
pub(super) fn detach() {
    // Fails only if the process has its own session already.
    let _ = rustix::process::setsid();
}

/// Tells the parent of `--fork`, if there is one and it still waits, how the start has ended.
pub(super) fn report(text: &str) {
    if is_child() {
        let _ = rustix::io::write(io::stdin(), text.as_bytes());
        let _ = std::fs::File::open("/dev/null").map(rustix::stdio::dup2_stdin);
    }
}

pub(super) fn shut_down(data: &Path) -> Result<(), Failure> {
    let holder = server::directory_holder(data);
    let Some(pid) = holder.and_then(|id| Pid::from_raw(id.try_into().ok()?)) else {
        return Err(Failure::refused(format!("no node of this user runs in {}", data.display())));
    };
    kill_process(pid, Signal::TERM).map_err(io::Error::from)?;
    let began = Instant::now();
    while server::directory_holder(data) == holder {
        if began.elapsed() > STOP_TIMEOUT {
            return Err(Failure::refused(format!("process {pid} has not stopped within {STOP_TIMEOUT:?}")));
        }
        std::thread::sleep(STOP_POLL);
    }
    output::say(format!("stopped process {pid}"))
}
