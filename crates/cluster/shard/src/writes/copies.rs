//! Waits until more copies have a write than its commit needs, for write concerns that require it. A witness is no copy.

use std::time::Duration;

use base::{Code, Error, Result};
use cluster::OperationContext;
use cluster::resolve::ShardRef;
use replica::bugs::Bug;

use super::Writer;

/// The first and the longest pause between two looks at the progress of the replicas.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(5);

impl Writer {
    /// Waits until `copies` replicas have durably what the shard has committed now. Fails as stale if this node's
    /// replica does not lead, and at the operation's deadline.
    pub(crate) async fn await_copies_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        copies: usize,
    ) -> Result<()> {
        let shard = self.cluster.replicas.shard_of(shard_ref)?;
        let (written, mut pause) = (shard.commit_index(), PAUSE_MIN);
        loop {
            cx.check(self.cluster.clock.monotonic())?;
            if !self.cluster.replicas.is_leader(&shard) {
                let message = format!("the replica of {} on this node is not the primary", shard_ref.shard);
                return Err(Error::new(Code::NOT_WRITABLE_PRIMARY, message));
            }
            let (mut progress, membership) = (shard.progress().await, shard.membership());
            if !self.cluster.host.has_bug(Bug::WitnessCountsAsCopy) {
                progress.retain(|replica, _| {
                    membership.nodes.contains_key(replica) && !membership.is_witness(*replica)
                });
            }
            if progress.values().filter(|matched| **matched >= written).count() >= copies {
                return Ok(());
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }
}
