//! One bash for all init scripts, so that their variables, functions and working directory carry over, as in images of MongoDB.
//!
//! `script_shell.sh` is its program. Invariant: a script has succeeded only if the shell asks for the next one, or exits with 0.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use super::{daemon, log};

pub(super) struct ScriptShell {
    bash: Child,
    requests: UnixStream,
}

impl ScriptShell {
    /// Starts `bash`, which has the environment of the scripts.
    pub(super) async fn start(mut bash: Command) -> io::Result<ScriptShell> {
        let (requests, other_end) = std::os::unix::net::UnixStream::pair()?;
        requests.set_nonblocking(true)?;
        bash.args(["-c", include_str!("script_shell.sh"), "bash"]).arg(daemon::own_program()?);
        let spawned = bash.stdin(OwnedFd::from(other_end)).spawn();
        let bash = spawned.map_err(|error| io::Error::other(format!("cannot start bash: {error}")))?;
        let shell = ScriptShell { bash, requests: UnixStream::from_std(requests)? };
        shell.when_ready().await?.ok_or_else(|| io::Error::other("bash has ended before the script"))
    }

    /// Runs a script. Returns the shell, unless the script has ended it with success.
    pub(super) async fn run(mut self, path: &Path) -> io::Result<Option<ScriptShell>> {
        self.requests.write_all(&[path.as_os_str().as_encoded_bytes(), b"\0"].concat()).await?;
        let shell = self.when_ready().await?;
        if shell.is_none() {
            log::note(format!(
                "{} has ended its shell: later scripts lack the variables and functions so far",
                path.display()
            ));
        }
        Ok(shell)
    }

    async fn when_ready(mut self) -> io::Result<Option<ScriptShell>> {
        // A job in the background may keep the socket open after the end of the shell.
        tokio::select! {
            Ok(_) = self.requests.read_u8() => Ok(Some(self)),
            status = self.bash.wait() => check(status?).map(|()| None),
        }
    }

    /// Lets the shell end. Its jobs in the background go on.
    pub(super) async fn end(mut self) {
        drop(self.requests);
        // Only a script's trap for EXIT can fail now, and images of MongoDB never run those.
        let _ = self.bash.wait().await;
    }
}

/// Fails unless a process has succeeded.
pub(super) fn check(status: std::process::ExitStatus) -> io::Result<()> {
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}
