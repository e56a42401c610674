//! How the shard service reaches the other shards of a collection, which may be on any node.

use base::Result;
use cluster::OperationContext;
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use futures::future::BoxFuture;

/// Sends operations to the primaries of other shards. The shard client implements it, which itself uses the shard service.
pub(crate) trait OtherShards: Send + Sync {
    /// Executes each operation once, concurrently. If several fail, returns the gravest error.
    fn execute<'a>(
        &'a self,
        cx: &'a OperationContext,
        operations: Vec<(ShardRef, Operation)>,
    ) -> BoxFuture<'a, Result<Vec<OperationReply>>>;
}
