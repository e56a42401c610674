//! Lets a snapshot begin without the answers of far nodes (`docs/decisions/026-snapshot-reads.md`).
//!
//! Always holds: this affects only how long an operation waits. A node whose answer is missing counts as silent, and each primary checks
//! that it can do without the silent ones.

use std::sync::Arc;
use std::time::Duration;

use base::{MonoTime, NodeId};
use catalog::{CollectionRecord, ShardPlacement};
use parking_lot::Mutex;

use super::catalog::CatalogClient;
use super::members::Roster;
use super::options::RouterOptions;
use super::replicas::LocalReplicas;
use crate::context::read_time::ReadTime;
use crate::peer::Peers;

/// A node is far if its round trip exceeds that of a majority by half, and by this. The round trip must be steady: a busy node would
/// often get a time too late, and transactions would fail.
pub(crate) const MARGIN: Duration = Duration::from_millis(16);

/// Decides whether snapshots wait for far nodes.
pub struct FarNodes {
    peers: Arc<dyn Peers>,
    catalog: Arc<CatalogClient>,
    roster: Arc<Roster>,
    replicas: Arc<LocalReplicas>,
    /// Until when the snapshots of this node wait for all nodes.
    awaited: Mutex<Option<MonoTime>>,
}

impl FarNodes {
    /// For how long they do after one had to be repeated for a far node, and after a transaction has failed for one. A refusal that
    /// is awaited only costs another proposal.
    pub const AFTER_DELAY: Duration = Duration::from_secs(10);
    /// See [`FarNodes::AFTER_DELAY`].
    pub const AFTER_FAILURE: Duration = Duration::from_secs(3_600);

    pub(super) fn new(
        options: &RouterOptions,
        catalog: Arc<CatalogClient>,
        roster: Arc<Roster>,
        replicas: Arc<LocalReplicas>,
    ) -> FarNodes {
        FarNodes { peers: Arc::clone(&options.peers), catalog, roster, replicas, awaited: Mutex::default() }
    }

    /// The other nodes that are slow, or much farther away than a majority of these `voters`.
    pub fn beyond(&self, voters: &[NodeId]) -> Vec<NodeId> {
        let mut trips = Vec::from_iter(voters.iter().map(|node| self.peers.round_trip(*node)));
        trips.sort_unstable();
        let Some(of_majority) = trips.get(trips.len() / 2) else { return Vec::new() };
        let (mut nodes, catalog) = (self.roster.other_members(), self.catalog.copy());
        nodes.retain(|node| {
            catalog.is_slow(*node) || self.peers.steady_round_trip(*node) > *of_majority * 3 / 2 + MARGIN
        });
        nodes
    }

    /// Whether there may be any. It is cheap.
    pub fn may_exist(&self) -> bool {
        self.peers.longest_round_trip() > MARGIN
            || self.catalog.copy().nodes().any(|node| node.slow.is_some())
    }

    /// Whether a shard of the collection has its primary or most of its replicas on these nodes, as far as this node can tell.
    pub fn are_needed_for(&self, far: &[NodeId], record: &CollectionRecord) -> bool {
        let catalog = self.catalog.copy();
        let needs = |shard: &ShardPlacement| {
            let there = || shard.members().map(|replica| replica.node).filter(|node| far.contains(node));
            let leads = || match self.replicas.known_primary(shard.shard) {
                Some(primary) => far.contains(&primary),
                None => there().any(|node| !catalog.is_slow(node)),
            };
            2 * there().count() >= shard.replicas.len() || leads()
        };
        !far.is_empty() && record.all_shards().any(needs)
    }

    /// Whether snapshots wait for all nodes.
    pub fn are_awaited(&self, now: MonoTime) -> bool {
        self.awaited.lock().is_some_and(|until| now < until)
    }

    /// Lets them do so until a time.
    pub fn await_all(&self, until: MonoTime) {
        let mut awaited = self.awaited.lock();
        *awaited = (*awaited).max(Some(until));
    }

    /// Waits for the late answers to a time, if a collection cannot be read without them.
    pub(crate) async fn await_if_needed(&self, at: &ReadTime, record: &CollectionRecord) {
        if let Some(late) = at.late.as_ref().filter(|_| self.are_needed_for(&at.silent, record)) {
            // Without them, these nodes stay silent.
            let _ = late.clone().await;
        }
    }
}
