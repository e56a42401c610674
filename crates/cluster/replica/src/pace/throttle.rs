//! Counts and delays the writes to shards that are being copied. `lead` sets the delay.
//!
//! A write waits in proportion to its own documents, and not in a queue. So a small write beside a bulk load hardly waits. Always holds:
//! a delay ends with its copy, and expires if the copy makes no progress.

use std::collections::BTreeMap;
use std::time::Duration;

use base::ShardId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A copy that reports no progress for so long is stalled. Slower writers would not help it.
pub(super) const STALL: Duration = Duration::from_secs(5);
/// A write that waits looks at the current delay after this time.
const LOOK_INTERVAL_S: f64 = 0.1;
/// A timer would round a shorter wait up.
const WAIT_S_MIN: f64 = 0.001;

/// The size of a write.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    /// The documents that it may change.
    pub documents: usize,
    /// Those of them that may be new.
    pub inserted: usize,
}

/// The throttle of one shard.
#[derive(Default)]
pub(super) struct Throttle {
    /// Whether the scan has ended. Until then only inserts count, because only they make it longer.
    pub(super) is_following: bool,
    /// The documents that were written since the copy last looked.
    pub(super) written: usize,
    /// The seconds for each document, and when they were set.
    pub(super) delay: Option<(f64, Instant)>,
}

impl Throttle {
    fn documents(&self, write: Written) -> usize {
        if self.is_following { write.documents } else { write.inserted }
    }
}

/// The throttles of the shards that a node leads.
#[derive(Default)]
pub struct Throttles(pub(super) Mutex<BTreeMap<ShardId, Throttle>>);

impl Throttles {
    /// Counts a write to a shard, and waits until it may go on.
    pub async fn admit(&self, shard: ShardId, write: Written) {
        if let Some(throttle) = self.0.lock().get_mut(&shard) {
            throttle.written += throttle.documents(write);
        }
        let mut part_left = 1.0;
        while let Some(whole_s) = self.wait_s(shard, write).filter(|whole| whole * part_left >= WAIT_S_MIN) {
            let pause_s = LOOK_INTERVAL_S.min(whole_s * part_left);
            tokio::time::sleep(Duration::from_secs_f64(pause_s)).await;
            part_left -= pause_s / whole_s;
        }
    }

    pub(super) fn is_copied(&self, shard: ShardId) -> bool {
        self.0.lock().contains_key(&shard)
    }

    fn wait_s(&self, shard: ShardId, write: Written) -> Option<f64> {
        let throttles = self.0.lock();
        let throttle = throttles.get(&shard)?;
        let (delay_s, _) = throttle.delay.filter(|(_, since)| since.elapsed() < STALL)?;
        Some(delay_s * throttle.documents(write) as f64)
    }
}
