//! What all roles know of open transactions: when they are staged, and whether a router still runs one.
//!
//! Always holds: if the router of a transaction says that it does not run it, it never sends a commit for it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use base::{CollectionId, HybridClock, MonoTime, NodeId};
use futures::future::join_all;
use query::staged::Owner;
use tokio::sync::watch;

use super::catalog::CatalogClient;
use super::members::Roster;
use super::options::RouterOptions;
use crate::Host;
use crate::peer::{Liveness, PeerReply, PeerRequest};

/// The memory that a transaction keeps for a shard before the shard stages it.
const THRESHOLD_BYTES: usize = 4 * 1024 * 1024;
/// All shards of a collection share this many times as much, but each gets at least one part in [`PARTS_MAX`].
const SHARED_FACTOR: usize = 8;
const PARTS_MAX: usize = 64;
/// The number of entries in which that much is staged.
const PIECES: usize = 2;
/// For how long a router may fail to answer before its transactions count as abandoned, and the pause between two attempts.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);
const ASK_PAUSE: Duration = Duration::from_millis(200);

/// The transactions of this node's clients. The coordinator has them.
pub trait RunningTransactions: Send + Sync {
    /// Whether the transaction may get further statements, or its commit is in progress.
    fn is_running(&self, owner: Owner, now: MonoTime) -> bool;

    /// Whether the transaction still needs its locks. Unless it has ended, the channel closes when that may have changed.
    fn liveness(&self, owner: Owner, now: MonoTime) -> (Liveness, Option<watch::Receiver<()>>);
}

/// Decides when transactions are staged, and finds out whether they still run.
pub struct LargeTransactions {
    node: NodeId,
    host: Arc<Host>,
    clock: Arc<HybridClock>,
    catalog: Arc<CatalogClient>,
    roster: Arc<Roster>,
    threshold_bytes: AtomicUsize,
    /// The open transactions of this node's coordinator.
    pub running: OnceLock<Weak<dyn RunningTransactions>>,
}

impl LargeTransactions {
    pub(super) fn new(
        options: &RouterOptions,
        catalog: Arc<CatalogClient>,
        roster: Arc<Roster>,
    ) -> LargeTransactions {
        LargeTransactions {
            node: options.node,
            host: Arc::clone(&options.host),
            clock: Arc::clone(options.host.clock()),
            catalog,
            roster,
            threshold_bytes: AtomicUsize::new(THRESHOLD_BYTES),
            running: OnceLock::new(),
        }
    }

    /// Sets how many bytes a transaction keeps for a shard before the shard stages them.
    pub fn set_staging_threshold(&self, bytes: usize) {
        self.threshold_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether a transaction that keeps this much memory for a shard of a collection should stage it.
    pub fn is_over_threshold(&self, collection: CollectionId, bytes: usize) -> bool {
        let threshold = self.threshold_bytes.load(Ordering::Relaxed);
        let shards =
            || self.catalog.copy().collection(collection).map_or(1, |record| record.shard_map.shards.len());
        bytes > threshold / PARTS_MAX && bytes > threshold / shards().div_ceil(SHARED_FACTOR).max(1)
    }

    /// About the size of an entry for an area.
    pub fn piece_bytes(&self) -> usize {
        self.threshold_bytes.load(Ordering::Relaxed) / PIECES
    }

    /// Asks a router about its transactions, see [`PeerRequest::Liveness`]. They count as ended if its answer is late by `silence`.
    pub async fn ask_liveness(
        &self,
        router: NodeId,
        owners: &[Owner],
        wait_ms: u16,
        silence: Duration,
    ) -> Vec<Liveness> {
        if router == self.node {
            return self.liveness_here(owners, wait_ms).await;
        }
        let request = PeerRequest::Liveness { owners: owners.to_vec(), wait_ms };
        match self.roster.ask_within(router, request, Duration::from_millis(wait_ms.into()) + silence).await {
            Ok(PeerReply::Liveness(each)) if each.len() == owners.len() => each,
            _ => vec![Liveness::Ended; owners.len()],
        }
    }

    /// Answers that question.
    pub async fn liveness_here(&self, owners: &[Owner], wait_ms: u16) -> Vec<Liveness> {
        let running = self.running.get().and_then(Weak::upgrade);
        let liveness = |owner: &Owner| {
            running
                .as_ref()
                .map_or((Liveness::Ended, None), |running| running.liveness(*owner, self.clock.monotonic()))
        };
        if let Some(first) = owners.first().filter(|_| wait_ms > 0) {
            let ended = async {
                while let (_, Some(mut change)) = liveness(first) {
                    // Nobody announces that a time limit has passed.
                    let _ = tokio::time::timeout(ASK_PAUSE, change.changed()).await;
                }
            };
            let _ = tokio::time::timeout(Duration::from_millis(wait_ms.into()), ended).await;
        }
        owners.iter().map(|owner| liveness(owner).0).collect()
    }

    /// Keeps the snapshot of a transaction on this node. Returns whether this node runs it.
    pub fn hold_here(&self, owner: Owner) -> bool {
        self.host.hold_read_time(owner.since);
        let running = self.running.get().and_then(Weak::upgrade);
        running.is_some_and(|running| running.is_running(owner, self.clock.monotonic()))
    }

    /// Keeps the snapshot of a transaction on all nodes that may get a primary. Returns whether its router runs it.
    pub async fn hold(&self, owner: Owner) -> bool {
        let until = self.clock.monotonic() + SILENCE_MAX;
        let hold = |node| async move {
            if node == self.node {
                return Some(self.hold_here(owner));
            }
            match self.roster.ask_within(node, PeerRequest::HoldTransaction(owner), SILENCE_MAX).await {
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
        let catalog = self.catalog.copy();
        let mut others = Vec::new();
        for node in
            catalog.nodes().filter(|node| node.is_member() && !node.facts.witness && node.id != owner.router)
        {
            others.push(hold(node.id));
        }
        join_all(others).await;
        true
    }
}
