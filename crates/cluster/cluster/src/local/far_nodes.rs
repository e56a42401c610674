//! Lets a snapshot begin without the answers of far nodes (`docs/decisions/026-snapshot-reads.md`).
//!
//! Always holds: this affects only how long an operation waits. A node whose answer is missing counts as silent, and each primary checks
//! that it can do without the silent ones.

use std::time::Duration;

use base::{MonoTime, NodeId};
use catalog::{CollectionRecord, ShardPlacement};
use parking_lot::Mutex;

use super::Cluster;
use crate::context::read_time::ReadTime;

/// A node is far if its round trip exceeds that of a majority by half, and by this.
pub(crate) const MARGIN: Duration = Duration::from_millis(16);

/// Until when the snapshots of this router wait for all nodes.
#[derive(Default)]
pub struct FarNodes(Mutex<Option<MonoTime>>);

impl FarNodes {
    /// For how long they do after one had to be repeated for a far node, and after a transaction has failed for one. A refusal that
    /// is awaited only costs another proposal.
    pub const AFTER_DELAY: Duration = Duration::from_secs(10);
    /// See [`FarNodes::AFTER_DELAY`].
    pub const AFTER_FAILURE: Duration = Duration::from_secs(3_600);

    /// The other nodes that are slow, or much farther away than a majority of these `voters`.
    pub fn beyond(cluster: &Cluster, voters: &[NodeId]) -> Vec<NodeId> {
        let mut trips = Vec::from_iter(voters.iter().map(|node| cluster.peers.round_trip(*node)));
        trips.sort_unstable();
        let Some(of_majority) = trips.get(trips.len() / 2) else { return Vec::new() };
        let (mut nodes, catalog) = (cluster.other_members(), cluster.catalog_copy());
        nodes.retain(|node| {
            catalog.is_slow(*node) || cluster.peers.round_trip(*node) > *of_majority * 3 / 2 + MARGIN
        });
        nodes
    }

    /// Whether there may be any. It is cheap.
    pub fn may_exist(cluster: &Cluster) -> bool {
        cluster.peers.longest_round_trip() > MARGIN
            || cluster.catalog_copy().nodes().any(|node| node.slow.is_some())
    }

    /// Whether a shard of the collection has its primary or most of its replicas on these nodes, as far as this node can tell.
    pub fn are_needed_for(cluster: &Cluster, far: &[NodeId], record: &CollectionRecord) -> bool {
        let catalog = cluster.catalog_copy();
        let needs = |shard: &ShardPlacement| {
            let there = || shard.members().map(|replica| replica.node).filter(|node| far.contains(node));
            let leads = || match cluster.known_primary(shard.shard) {
                Some(primary) => far.contains(&primary),
                None => there().any(|node| !catalog.is_slow(node)),
            };
            2 * there().count() >= shard.replicas.len() || leads()
        };
        !far.is_empty() && record.all_shards().any(needs)
    }

    /// Whether snapshots wait for all nodes.
    pub fn are_awaited(&self, now: MonoTime) -> bool {
        self.0.lock().is_some_and(|until| now < until)
    }

    /// Lets them do so until a time.
    pub fn await_all(&self, until: MonoTime) {
        let mut awaited = self.0.lock();
        *awaited = (*awaited).max(Some(until));
    }

    /// Waits for the late answers to a time, if a collection cannot be read without them.
    pub(crate) async fn await_if_needed(cluster: &Cluster, at: &ReadTime, record: &CollectionRecord) {
        if let Some(late) = at.late.as_ref().filter(|_| FarNodes::are_needed_for(cluster, &at.silent, record))
        {
            // Without them, these nodes stay silent.
            let _ = late.clone().await;
        }
    }
}
