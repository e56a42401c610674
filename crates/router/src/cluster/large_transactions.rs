//! What all roles know of large transactions: when they are staged, and whether a router still runs one.
//!
//! Always holds: if the router of a transaction says that it does not run it, it never sends a commit for it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{OnceLock, Weak};
use std::time::Duration;

use base::{CollectionId, MonoTime};
use futures::future::join_all;
use query::staged::Owner;

use super::Cluster;
use crate::peer::{PeerReply, PeerRequest};

/// The memory that a transaction keeps for a shard before the shard stages it.
const THRESHOLD_BYTES: usize = 4 * 1024 * 1024;
/// All shards of a collection share this many times as much, but each gets at least one part in [`PARTS_MAX`].
const SHARED_FACTOR: usize = 8;
const PARTS_MAX: usize = 64;
/// The number of entries in which that much is staged.
const PIECES: usize = 2;
/// For how long a router may fail to answer before its transactions count as abandoned, and the pause between two attempts.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const ASK_PAUSE: Duration = Duration::from_millis(200);

/// The transactions of this node's clients. The coordinator has them.
pub(crate) trait RunningTransactions: Send + Sync {
    /// Whether the transaction may get further statements, or its commit is in progress.
    fn is_running(&self, owner: Owner, now: MonoTime) -> bool;
}

/// See the module's comment.
pub(crate) struct LargeTransactions {
    threshold_bytes: AtomicUsize,
    pub(crate) running: OnceLock<Weak<dyn RunningTransactions>>,
}

impl Default for LargeTransactions {
    fn default() -> LargeTransactions {
        LargeTransactions { threshold_bytes: AtomicUsize::new(THRESHOLD_BYTES), running: OnceLock::new() }
    }
}

impl Cluster {
    pub(crate) fn set_staging_threshold(&self, bytes: usize) {
        self.large_transactions.threshold_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether a transaction that keeps this much memory for a shard of a collection should stage it.
    pub(crate) fn is_over_threshold(&self, collection: CollectionId, bytes: usize) -> bool {
        let threshold = self.large_transactions.threshold_bytes.load(Ordering::Relaxed);
        let shards =
            || self.catalog_copy().collection(collection).map_or(1, |record| record.shard_map.shards.len());
        bytes > threshold / PARTS_MAX && bytes > threshold / shards().div_ceil(SHARED_FACTOR).max(1)
    }

    /// About the size of an entry for an area.
    pub(crate) fn piece_bytes(&self) -> usize {
        self.large_transactions.threshold_bytes.load(Ordering::Relaxed) / PIECES
    }

    /// Keeps the snapshot of a transaction on this node. Returns whether this node runs it.
    pub(crate) fn hold_here(&self, owner: Owner) -> bool {
        self.host.hold_read_time(owner.since);
        let running = self.large_transactions.running.get().and_then(Weak::upgrade);
        running.is_some_and(|running| running.is_running(owner, self.clock.monotonic()))
    }

    /// Keeps the snapshot of a transaction on all nodes, of which any may get a primary. Returns whether its router runs it.
    pub(crate) async fn hold_transaction(&self, owner: Owner) -> bool {
        let until = self.clock.monotonic() + SILENCE_MAX;
        let hold = |node| async move {
            if node == self.node {
                return Some(self.hold_here(owner));
            }
            match self.ask_node_within(node, PeerRequest::HoldTransaction(owner), SILENCE_MAX).await {
                Ok(PeerReply::Running(is_running)) => Some(is_running),
                _ => None,
            }
        };
        loop {
            match hold(owner.router).await {
                Some(true) => break,
                None if self.clock.monotonic() < until => tokio::time::sleep(ASK_PAUSE).await,
                _ => return false,
            }
        }
        let catalog = self.catalog_copy();
        let mut others = Vec::new();
        for node in catalog.nodes().filter(|node| node.is_member() && node.id != owner.router) {
            others.push(hold(node.id));
        }
        join_all(others).await;
        true
    }
}
