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
const MARGIN: Duration = Duration::from_millis(16);
/// For how long snapshots wait for all nodes after one has missed a far one. A refusal that comes late can abort a transaction,
/// while one that is awaited only costs another proposal.
const NEED_REMEMBERED: Duration = Duration::from_secs(60);

/// When a snapshot of this router last needed a node that it had not waited for.
#[derive(Default)]
pub struct FarNodes(Mutex<Option<MonoTime>>);

impl FarNodes {
    /// The other nodes that are much farther away than a majority of these `voters`.
    pub fn beyond(cluster: &Cluster, voters: &[NodeId]) -> Vec<NodeId> {
        let mut trips = Vec::from_iter(voters.iter().map(|node| cluster.peers.round_trip(*node)));
        trips.sort_unstable();
        let Some(of_majority) = trips.get(trips.len() / 2) else { return Vec::new() };
        let mut nodes = cluster.other_members();
        nodes.retain(|node| cluster.peers.round_trip(*node) > *of_majority * 3 / 2 + MARGIN);
        nodes
    }

    /// Whether there may be any. It is cheap.
    pub fn may_exist(cluster: &Cluster) -> bool {
        cluster.peers.longest_round_trip() > MARGIN
    }

    /// Whether a shard of the collection has its primary or most of its replicas on these nodes, as far as this node can tell.
    pub fn are_needed_for(cluster: &Cluster, far: &[NodeId], record: &CollectionRecord) -> bool {
        let needs = |shard: &ShardPlacement| {
            let there = shard.members().filter(|replica| far.contains(&replica.node)).count();
            let primary = || cluster.host.with_shard(shard.shard, |replica| replica.leader_node()).flatten();
            there > 0
                && (2 * there >= shard.replicas.len() || primary().is_none_or(|node| far.contains(&node)))
        };
        !far.is_empty() && record.all_shards().any(needs)
    }

    /// Whether a snapshot has lately needed a far node.
    pub fn were_needed(&self, now: MonoTime) -> bool {
        self.0.lock().is_some_and(|then| now.since(then) < NEED_REMEMBERED)
    }

    /// Lets the next snapshots wait for all nodes.
    pub fn note_needed(&self, now: MonoTime) {
        *self.0.lock() = Some(now);
    }

    /// Waits for the late answers to a time, if a collection cannot be read without them.
    pub(crate) async fn await_if_needed(&self, cluster: &Cluster, at: &ReadTime, record: &CollectionRecord) {
        if let Some(late) = at.late.as_ref().filter(|_| FarNodes::are_needed_for(cluster, &at.silent, record)) {
            self.note_needed(cluster.clock.monotonic());
            // Without them, these nodes stay silent.
            let _ = late.clone().await;
        }
    }
}
