//! `compact`: frees the space of a collection's deleted and replaced data at once, on all nodes. Also converts its tables to its compressor.
//!
//! The store frees that space by itself within about a minute, where it is worth the work. Reads and writes go on meanwhile. A node
//! that does not answer is left out, and a compaction that has begun is finished even if its client has left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Interrupt, Namespace, NodeId, Result};
use cluster::peer::{CompactCommand, CompactRequest, PeerFailure, PeerReply, PeerRequest};
use cluster::{Cluster, OperationContext};
use futures::future::join_all;
use tokio::time::timeout;

use crate::catch_up::catch_up;

/// A node that answers pings gets all the time that it needs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
/// A secondary that is further behind its primary is compacted as it is.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// The outcome of `compact`.
#[derive(Debug, Default)]
pub struct Compacted {
    /// What was freed, or would be, over all replicas.
    pub bytes: u64,
    /// A sentence about each node that was left out.
    pub skipped: Vec<String>,
}

/// Executes `compact`, and the requests of other nodes for it.
pub struct Compactor {
    cluster: Arc<Cluster>,
}

impl Compactor {
    pub(crate) fn new(cluster: &Arc<Cluster>) -> Compactor {
        Compactor { cluster: Arc::clone(cluster) }
    }

    /// Fails with `NamespaceNotFound` (26), and with `OutOfDiskSpace` if a node cannot rewrite or convert the data that stays.
    pub async fn compact(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        command: CompactCommand,
    ) -> Result<Compacted> {
        let record = self.cluster.names.existing(namespace).await?;
        let request = CompactRequest { collection: record.id, command };
        let nodes: BTreeSet<NodeId> =
            record.all_shards().flat_map(|shard| shard.members()).map(|placed| placed.node).collect();
        let answers = join_all(nodes.iter().map(|node| self.compact_on(*node, request, &cx.interrupt))).await;
        let mut compacted = Compacted::default();
        for (node, answer) in nodes.iter().zip(answers) {
            let node = self.cluster.catalog.copy().name_of(*node);
            match answer {
                Ok(bytes) => compacted.bytes = compacted.bytes.saturating_add(bytes),
                Err(PeerFailure::Refused { error, .. }) => {
                    return Err(error.context(format!("compact on {node}")));
                }
                Err(PeerFailure::Unreachable(reason) | PeerFailure::Lost(reason)) => {
                    compacted.skipped.push(format!("{node} was left out: {reason}"));
                }
            }
        }
        Ok(compacted)
    }

    async fn compact_on(
        &self,
        node: NodeId,
        request: CompactRequest,
        interrupt: &Interrupt,
    ) -> Result<u64, PeerFailure> {
        let refused = |error| PeerFailure::Refused { error, primary: None };
        if node == self.cluster.node {
            return self.compact_here(request, interrupt).await.map_err(refused);
        }
        let reply = tokio::select! {
            biased;
            reply = self.cluster.peers.call(node, PeerRequest::Compact(request), ANSWER_TIMEOUT) => reply?,
            reason = interrupt.raised() => return Err(refused(reason.error())),
        };
        match reply {
            PeerReply::Freed(bytes) => Ok(bytes),
            other => Err(refused(Error::new(Code::INTERNAL_ERROR, format!("unexpected reply: {other:?}")))),
        }
    }

    /// Compacts this node's replicas one after the other, so that the disk needs room for only one. Returns the freed bytes.
    pub async fn compact_here(&self, request: CompactRequest, interrupt: &Interrupt) -> Result<u64> {
        let CompactRequest { collection, command } = request;
        let catalog = self.cluster.catalog.copy();
        let shards = catalog.collection(collection).into_iter().flat_map(|record| record.all_shards());
        let replicas: Vec<_> =
            shards.filter_map(|placement| self.cluster.host.shard(placement.shard)).collect();
        let work = async {
            join_all(replicas.iter().map(|replica| catch_up(&self.cluster, replica, CATCH_UP_TIMEOUT))).await;
            // The compressor may just have been changed through another node. Without an answer, this node's copy must do.
            let _ = timeout(CATCH_UP_TIMEOUT, self.cluster.catalog.now()).await;
            self.cluster.replicas.follow_compressors();
            let (mut unused, mut freed) = (0, 0);
            for replica in replicas.iter().filter(|_| command.is_dry_run || command.unused_bytes_min > 0) {
                unused += replica.unused_bytes().await?;
            }
            if command.is_dry_run || unused < command.unused_bytes_min {
                return Ok(if unused < command.unused_bytes_min { 0 } else { unused });
            }
            // A smaller replica may fit where a larger one does not, and then frees space.
            let mut shortage = None;
            for replica in &replicas {
                match replica.compact().await {
                    Err(error) if error.code == Code::OUT_OF_DISK_SPACE => shortage = Some(error),
                    bytes => freed += bytes?,
                }
            }
            shortage.map_or(Ok(freed), Err)
        };
        tokio::select! {
            biased;
            freed = work => freed,
            reason = interrupt.raised() => Err(reason.error()),
        }
    }
}
