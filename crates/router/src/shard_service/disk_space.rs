//! Protects a node whose disk is nearly full: its primaries move to other nodes, and those that cannot move refuse
//! writes.
//!
//! `server` watches the disk and reports its state. Always holds: client writes to primaries on this node never fill
//! the disk. Drops stay allowed, because they free space.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, MonoTime, Result};

use super::ShardService;
use crate::ShardHandle;

/// How long writes wait for a transfer of leadership before they are refused.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(2);

/// Why there is too little space, and since when.
pub(crate) struct LowDiskSpace {
    reason: String,
    since: MonoTime,
}

impl ShardService {
    /// Reports that the disk of this node is nearly full, with the reason, or has enough space again. Repeat the
    /// report while the disk is full, because this node may have become a primary.
    pub(crate) async fn set_disk_space(&self, low_disk_space: Option<String>) -> () {
        let before = self.low_disk_space.load_full();
        let since = before.map_or_else(|| self.cluster.clock.monotonic(), |before| before.since);
        self.low_disk_space.store(low_disk_space.map(|reason| Arc::new(LowDiskSpace { reason, since })));
        if self.low_disk_space.load().is_some() {
            self.cluster.host.transfer_leadership().await;
        }
    }

    /// For how long the disk has been nearly full, if it is.
    pub(crate) fn disk_full_for(&self) -> Option<Duration> {
        self.low_disk_space.load().as_ref().map(|low| self.cluster.clock.monotonic().since(low.since))
    }

    /// Checks that this node may create and change indexes and collections. Fails with `OutOfDiskSpace` (14031).
    pub(crate) fn check_disk_space(&self) -> Result<()> {
        self.low_disk_space.load().as_ref().map_or(Ok(()), |low_disk_space| Err(out_of_space(low_disk_space)))
    }

    /// Checks that the shard may accept writes on this node. Fails as stale while another node is expected to take
    /// over, and after that with `OutOfDiskSpace` (14031).
    pub(crate) fn check_disk_space_for(&self, shard: &ShardHandle) -> Result<()> {
        let low_disk_space = self.low_disk_space.load();
        let Some(low_disk_space) = low_disk_space.as_ref() else { return Ok(()) };
        let is_new = self.cluster.clock.monotonic().since(low_disk_space.since) < TRANSFER_WAIT_MAX;
        if is_new && shard.membership().voters.len() > 1 {
            let message = "the disk of this node is nearly full, and another node is taking over";
            return Err(Error::new(Code::NOT_WRITABLE_PRIMARY, message));
        }
        Err(out_of_space(low_disk_space))
    }
}

fn out_of_space(low_disk_space: &LowDiskSpace) -> Error {
    Error::new(Code::OUT_OF_DISK_SPACE, low_disk_space.reason.clone())
}
