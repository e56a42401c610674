//! Runs the command that prints the master keys, for `key_source`.
//!
//! Invariants: other users of the machine cannot see the command, which may have a token. A command that takes too long is ended together
//! with the programs that it has started.

use std::fs::File;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

pub(crate) const TEXT_BYTES_MAX: u64 = 16 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The exit code of a program whose reader had enough, as `head` does: 128 and SIGPIPE.
const BROKEN_PIPE: i32 = 141;

/// A shell with its options.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Shell(&'static str, &'static [&'static str]);

impl Shell {
    /// The shell for which commands are written. Only the last program of a pipeline can fail in it.
    pub(crate) const STANDARD: Shell = Shell("/bin/sh", &[]);

    /// A shell in which a pipeline fails if any of its programs does, if the system has one. Debian 12's `dash` lacks that option, and
    /// `xpg_echo` gives `bash` the `echo` of `dash`.
    pub(crate) fn with_pipefail() -> Option<Shell> {
        let shells = [
            Shell("/bin/sh", &["-o", "pipefail"]),
            Shell("/bin/bash", &["--posix", "-O", "xpg_echo", "-o", "pipefail"]),
        ];
        shells.into_iter().find(|shell| shell.command(":").output().is_ok_and(|ran| ran.status.success()))
    }

    fn command(self, text: &str) -> Command {
        let mut command = Command::new(self.0);
        // Other users see the arguments of a process, but not its variables.
        command.args(self.1).args(["-c", r#"eval "unset PSDB_RUN; $PSDB_RUN""#]).env("PSDB_RUN", text);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    /// Returns what the command prints. Its errors go to those of this process.
    pub(crate) fn run(self, text: &str, timeout: Duration) -> Result<Vec<u8>, String> {
        let failed = |error| format!("cannot be run: {error}");
        let mut command = self.command(text);
        // In a group of its own, it could not ask for a passphrase at the terminal.
        let has_group = File::open("/dev/tty").is_err();
        if has_group {
            command.process_group(0);
        }
        let mut child = command.spawn().map_err(failed)?;
        let (output, began) = (child.stdout.take().expect("it is piped"), Instant::now());
        let reading = std::thread::Builder::new().spawn(|| read_text(output)).map_err(failed)?;
        let is_success = |code| code == 0 || code == BROKEN_PIPE && self != Shell::STANDARD;
        while began.elapsed() < timeout {
            match child.try_wait().map_err(failed)? {
                Some(status) if !status.code().is_some_and(is_success) => {
                    return Err(format!("has failed ({status})"));
                }
                Some(_) if reading.is_finished() => {
                    return reading.join().expect("reading does not panic").map_err(failed);
                }
                _ => std::thread::sleep(POLL_INTERVAL),
            }
        }
        end(child, has_group).map_err(failed)?;
        Err(format!("has not ended within {} seconds", timeout.as_secs()))
    }
}

/// Kills a shell, its descendants, and the orphans in its group. A kill fails if its process has ended by itself.
fn end(mut shell: Child, has_group: bool) -> std::io::Result<()> {
    let id = Pid::from_child(&shell);
    // The id of a shell that has ended may belong to another process by now.
    let mut waiting = Vec::from_iter(shell.try_wait()?.is_none().then_some(id));
    while let Some(process) = waiting.pop() {
        waiting.extend(children(process));
        let _ = kill_process(process, Signal::KILL);
    }
    if has_group {
        let _ = kill_process_group(id, Signal::KILL);
    }
    shell.wait().map(drop)
}

fn children(parent: Pid) -> Vec<Pid> {
    let threads =
        std::fs::read_dir(format!("/proc/{}/task", parent.as_raw_nonzero())).into_iter().flatten().flatten();
    let listed =
        String::from_iter(threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("children"))));
    listed.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?)).collect()
}

/// Reads at most one byte more than [`TEXT_BYTES_MAX`].
pub(crate) fn read_text(source: impl Read) -> std::io::Result<Vec<u8>> {
    let mut text = Vec::new();
    source.take(TEXT_BYTES_MAX + 1).read_to_end(&mut text).map(|_| text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_programs_of_a_shell_end_with_it() {
        let mut shell = Shell::STANDARD
            .command("sh -c 'sleep 60 & echo; wait; echo survived'; true")
            .spawn()
            .expect("it runs");
        let mut output = shell.stdout.take().expect("it is piped");
        output.read_exact(&mut [0]).expect("the inner shell runs");
        end(shell, false).expect("it ends");
        assert_eq!(read_text(output).expect("the pipe is closed"), b"");
    }
}
