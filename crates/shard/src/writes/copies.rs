//! Waits until more replicas than a majority have a write, for write concerns that require it.

use std::time::Duration;

use base::{Code, Error, Result};
use cluster::OperationContext;
use cluster::resolve::ShardRef;

use super::Writer;

/// The pause between two looks at the progress of the replicas.
const PAUSE: Duration = Duration::from_millis(5);

impl Writer {
    /// Waits until `copies` replicas have durably what the shard has committed now. Fails as stale if this node's
    /// replica does not lead, and at the operation's deadline.
    pub(crate) async fn await_copies_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        copies: usize,
    ) -> Result<()> {
        let shard = self.cluster.shard_of(shard_ref)?;
        let written = shard.commit_index();
        loop {
            cx.check(self.cluster.clock.monotonic())?;
            if !self.cluster.is_here(&shard) {
                let message = format!("the replica of {} on this node is not the primary", shard_ref.shard);
                return Err(Error::new(Code::NOT_WRITABLE_PRIMARY, message));
            }
            let progress = shard.progress().await;
            if progress.values().filter(|matched| **matched >= written).count() >= copies {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
