//! Whether this node can serve clients, for the probes of load balancers.
//!
//! It applies the quorums of [`super::availability`] to this node's own connections. Always holds: it sends no message and never waits, so
//! a node that hangs cannot make the probes of other nodes fail.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::NodeId;
use catalog::{Catalog, ShardPlacement};
use cluster::peer::Quorum;

use super::HealthMonitor;

/// For this long after its start, a node is ready only with the catalog's leader. A rolling restart so waits until the node has rejoined.
const REJOIN_TIME: Duration = Duration::from_secs(10);

impl HealthMonitor {
    /// Fails with the reason if this node reaches neither the catalog nor any shard, or is still being rebuilt.
    pub fn readiness(&self) -> Result<(), &'static str> {
        let (cluster, catalog) = (&self.cluster, self.cluster.catalog.copy());
        if self.is_removed(&catalog) {
            return Err("this node was removed from the cluster");
        }
        let connected =
            cluster.roster.other_members().into_iter().filter(|node| cluster.peers.outage(*node).is_none());
        let connected = BTreeSet::from_iter(connected.chain([cluster.node]));
        let reaches = |quorum: Quorum| quorum.is_met(|node| connected.contains(&node));
        if self.is_being_rebuilt(&catalog, &connected) {
            return Err("this node has rejoined without its data, and is still receiving it");
        }
        let replica = cluster.catalog.replica();
        if replica.leader().is_some() && reaches(Quorum::of(&replica.membership())) {
            return Ok(());
        }
        if cluster.clock.monotonic().since(self.started) < REJOIN_TIME {
            return Err("this node knows no leader of the catalog");
        }
        match self.shard_quorums(&catalog).any(reaches) {
            true => Ok(()),
            false => Err("this node reaches no leader of the catalog, and no majority of any shard"),
        }
    }

    /// Whether this node has yet to take over replicas or votes of the node that it has replaced. A rolling update must not stop the next
    /// node meanwhile. Shards that wait for absent nodes do not count, so that a second failure leaves clients a node.
    fn is_being_rebuilt(&self, catalog: &Catalog, connected: &BTreeSet<NodeId>) -> bool {
        if self.is_rebuilt.load(Ordering::Relaxed) {
            return false;
        }
        let (own, host) = (self.cluster.node, &self.cluster.host);
        let Some(former) = catalog.nodes().find(|node| node.replaced_by == Some(own)).map(|node| node.id)
        else {
            return false;
        };
        let has_former =
            |membership: &replica::Membership| membership.nodes.values().any(|node| *node == former);
        let is_incomplete = |shard: &&ShardPlacement| match host.shard(shard.shard) {
            Some(replica) => has_former(&replica.membership()),
            None => {
                let mut placed = shard.replicas.iter().filter(|placed| placed.node == own);
                // A shard keeps the copy that a move replaces.
                placed.any(|placed| shard.leaving.iter().all(|gone| gone.successor != Some(placed.replica)))
                    || shard.witnesses().any(|placed| placed.node == former)
            }
        };
        let is_elsewhere = |node: NodeId| node != own && connected.contains(&node);
        let makes_progress = |shard: &&ShardPlacement| {
            Quorum::of_placed(shard).is_met(is_elsewhere)
                || shard.members().all(|placed| connected.contains(&placed.node))
        };
        let shards = catalog.active().flat_map(|record| &record.shard_map.shards);
        let (incomplete, members) =
            (Vec::from_iter(shards.filter(is_incomplete)), self.cluster.catalog.replica().membership());
        self.is_rebuilt.store(incomplete.is_empty() && !has_former(&members), Ordering::Relaxed);
        incomplete.iter().any(makes_progress)
            || has_former(&members) && Quorum::of(&members).is_met(is_elsewhere)
    }

    /// The quorums of all shards, as far as this node knows them.
    pub(super) fn shard_quorums(&self, catalog: &Catalog) -> impl Iterator<Item = Quorum> {
        let cluster = &self.cluster;
        let quorum = move |shard: &ShardPlacement| match cluster.host.shard(shard.shard) {
            Some(replica) => Quorum::of(&replica.membership()),
            None => cluster
                .host
                .witness(shard.shard)
                .map_or_else(|| Quorum::of_placed(shard), |own| Quorum::of(&own.membership)),
        };
        catalog.active().flat_map(|record| &record.shard_map.shards).map(quorum)
    }
}
