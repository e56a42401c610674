//! Waits until more copies have a write than its commit needs, for write concerns that require it. A witness is no copy.

use base::Result;
use cluster::OperationContext;
use cluster::resolve::ShardRef;

use super::Writer;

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
        tokio::select! {
            biased;
            copied = shard.await_copies(copies) => copied,
            reason = cx.cancelled(&self.cluster.clock) => Err(reason.error()),
        }
    }
}
