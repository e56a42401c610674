//! Keeps calls that may wait for a disk from stopping the runtime (`docs/decisions/154-nothing-blocks-the-runtime.md`).
//!
//! On a hung disk or file server, any call may wait for ever, even `statvfs` and `close`. Invariant: this crate makes such calls only
//! within [`blocking`] or `misses::wait`. The exception is a read from a local disk that has proved to be very quick.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::{Handle, RuntimeFlavor};

static HAS_FILE_SERVER: AtomicBool = AtomicBool::new(false);

/// Runs work that may wait for a disk. On a worker of the runtime, another thread first takes over the worker's other tasks.
///
/// The runtime has a limited number of threads. So what clients or timers ask again and again must come from the last measurement.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let (mut work, mut result) = (Some(work), None);
    // The hand-over is compiled once, and not for each caller.
    hand_over(&mut || result = work.take().map(|work| work()));
    result.expect("the work has run")
}

fn hand_over(work: &mut dyn FnMut()) {
    match Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread) {
        true => tokio::task::block_in_place(work),
        false => work(),
    }
}

/// Whether this process has data on a file server. However quick its last reads were, the next one may hang.
pub(crate) fn has_file_server() -> bool {
    HAS_FILE_SERVER.load(Ordering::Relaxed)
}

/// Notes the kind of file system of a data directory.
pub(crate) fn note_directory(path: &Path) {
    /// NFS, FUSE and virtiofs, CephFS, SMB 2, CIFS and Lustre, as in statfs(2). Sandboxes report 9p for their local disks.
    const SERVED: [u32; 6] = [0x6969, 0x6573_5546, 0x00c3_6400, 0xfe53_4d42, 0xff53_4d42, 0x0bd0_0bd0];
    #[allow(clippy::unnecessary_cast, reason = "the type depends on the system")]
    let kind = blocking(|| rustix::fs::statfs(path)).map(|facts| facts.f_type as u32);
    HAS_FILE_SERVER.fetch_or(kind.is_ok_and(|kind| SERVED.contains(&kind)), Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_the_only_worker_waits() {
        let (tell, told) = mpsc::channel();
        let waiting = tokio::spawn(async move {
            tokio::spawn(async move { tell.send(7) });
            blocking(|| blocking(|| told.recv()))
        });
        assert_eq!(waiting.await.expect("ends"), Ok(7));
    }
}
