//! Measures the free space for the node's budget (`storage::budget`), keeps the ballast complete, and warns of what is stopped.

use std::sync::Arc;
use std::time::Duration;

use storage::directory::DirectoryVolume;
use storage::{DataDirectory, DiskBudget, Fault, Purpose};
use tokio::time::Instant;

use crate::warnings::Warnings;

/// Interval of the checks while there is plenty of space.
const INTERVAL: Duration = Duration::from_secs(1);
/// Interval when there is little more than the reserve: fast writers fill hundreds of MiB in a second.
const INTERVAL_NEAR_RESERVE: Duration = Duration::from_millis(50);
/// There is plenty if this many times the reserve is free, and at least this many bytes.
const PLENTY_RESERVES: u64 = 4;
const PLENTY_BYTES: u64 = 2 << 30;
const REFILL_INTERVAL: Duration = Duration::from_secs(2);
const WARNING: &str = "disk space";

/// The disk of a node.
pub(crate) struct Disk {
    pub(crate) budget: DiskBudget,
    volume: Arc<DirectoryVolume>,
}

impl Disk {
    pub(crate) fn open(directory: &DataDirectory, reserve_bytes: u64) -> storage::Result<Disk> {
        let volume = Arc::new(directory.volume(DiskBudget::ballast_bytes_for(reserve_bytes)));
        Ok(Disk { budget: DiskBudget::new(volume.clone(), reserve_bytes)?, volume })
    }

    /// Monitors the disk until the task is dropped. Ends with a fault when the free space cannot be determined.
    pub(crate) async fn watch(self, directory: Arc<DataDirectory>, warnings: Arc<Warnings>) -> Fault {
        let (reserve_bytes, mut refilled) = (self.budget.reserve_bytes(), Instant::now());
        let mut refilling: Option<tokio::task::JoinHandle<()>> = None;
        loop {
            let budget = self.budget.clone();
            let free_bytes = match tokio::task::spawn_blocking(move || budget.measure()).await {
                Ok(Ok(free_bytes)) => free_bytes,
                Ok(Err(fault)) => return fault,
                Err(error) => return Fault::io(format!("measuring the free space failed: {error}")),
            };
            match self.budget.stopped() {
                Some(stopped) => warnings.set(WARNING, warning(&directory, &self.budget, stopped)),
                None => warnings.clear(WARNING),
            }
            if refilled.elapsed() >= REFILL_INTERVAL
                && refilling.as_ref().is_none_or(|task| task.is_finished())
            {
                let volume = self.volume.clone();
                (refilling, refilled) =
                    (Some(tokio::task::spawn_blocking(move || volume.refill())), Instant::now());
            }
            tokio::time::sleep(interval(free_bytes, reserve_bytes)).await;
        }
    }
}

fn warning(directory: &DataDirectory, budget: &DiskBudget, stopped: Purpose) -> String {
    let needed = budget.check(stopped.min(Purpose::Write)).err().map_or_else(
        || "space is freed".to_owned(),
        |short| format!("more than {} MiB are free", short.floor_bytes >> 20),
    );
    let consequence = match stopped {
        Purpose::Background => "splits, moves, index builds and large sorts stop on this node",
        Purpose::Write => "writes are refused unless they delete, or another node can take them",
        Purpose::Replication => {
            "replication to this node pauses, and writes are refused unless they delete, or other nodes can take them"
        }
        Purpose::Delete | Purpose::Compaction => {
            "only reads and drops work on this node, and writes are refused unless other nodes can take them"
        }
    };
    format!(
        "the free space on the disk of {} has fallen {} the reserve of {} MiB: {consequence}. This ends when {needed}",
        directory.path().display(),
        if stopped == Purpose::Background { "close to" } else { "below" },
        budget.reserve_bytes() >> 20
    )
}

fn interval(free_bytes: u64, reserve_bytes: u64) -> Duration {
    let plenty = free_bytes >= reserve_bytes.saturating_mul(PLENTY_RESERVES) && free_bytes >= PLENTY_BYTES;
    if plenty { INTERVAL } else { INTERVAL_NEAR_RESERVE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_free_space_is_checked_more_often_near_the_reserve() {
        const GIB: u64 = 1 << 30;
        assert_eq!(interval(9 * GIB, 2 * GIB), INTERVAL);
        assert_eq!(interval(7 * GIB, 2 * GIB), INTERVAL_NEAR_RESERVE);
        assert_eq!(interval(GIB, 0), INTERVAL_NEAR_RESERVE);
        assert_eq!(interval(9 * GIB, u64::MAX), INTERVAL_NEAR_RESERVE);
    }
}
