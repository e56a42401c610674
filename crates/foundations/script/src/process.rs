//! A worker as its node sees it: a child process and two pipes.
//!
//! Invariant: a worker inherits nothing of the node's environment, and is killed when its [`Process`] is dropped.

use std::io::{self, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use base::Result;
use document::DocBuf;
use document::script::Calls;

use crate::messages::{Message, REPLY_BYTES_MAX, write_message};
use crate::worker::WORKER_ARGUMENT;

pub(crate) struct Process(Child);

pub(crate) struct Pipes {
    requests: ChildStdin,
    replies: BufReader<ChildStdout>,
}

impl Process {
    /// Starts a worker that may allocate so much memory. It inherits the low priority of the query thread.
    pub(crate) fn start(memory_bytes: usize) -> io::Result<(Process, Pipes)> {
        // The link leads to the running program even after an upgrade has replaced its file.
        let program =
            if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
        let mut child = Command::new(program)
            .arg0("psdb")
            .args([WORKER_ARGUMENT, &memory_bytes.to_string()])
            .env_clear()
            // Otherwise the allocator maps a gigabyte at its start, which the limit of memory would not cover.
            .env("MIMALLOC_ARENA_EAGER_COMMIT", "0")
            // Ctrl-C is for the node, which lets its operations finish.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let (requests, replies) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
        Ok((Process(child), Pipes { requests, replies: BufReader::new(replies) }))
    }

    /// Ends the worker, and so the wait for its reply.
    pub(crate) fn kill(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
    }

    pub(crate) fn is_alive(&mut self) -> bool {
        matches!(self.0.try_wait(), Ok(None))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        let _ = self.0.wait();
    }
}

impl Pipes {
    /// Sends a batch and waits for its outcomes. `None` if the worker has ended, or has sent something else.
    pub(crate) fn exchange(
        &mut self,
        resets: bool,
        program: &DocBuf,
        calls: &Calls,
    ) -> Option<Vec<Result<DocBuf>>> {
        write_message(&mut self.requests, resets, &[&program.bytes()[..], calls.bytes()]).ok()?;
        Message::read(&mut self.replies, REPLY_BYTES_MAX, calls.lengths().len()).ok()?.into_outcomes()
    }
}
