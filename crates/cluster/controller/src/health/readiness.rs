//! Whether this node can serve clients, for the probes of load balancers.
//!
//! It applies the quorums of [`super::availability`] to this node's own connections. Always holds: it sends no message and never waits, so
//! a node that hangs cannot make the probes of other nodes fail.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::{Catalog, ShardPlacement};
use cluster::peer::Quorum;

use super::HealthMonitor;

/// For this long after its start, a node is ready only with the catalog's leader. A rolling restart so waits until the node has rejoined.
const REJOIN_TIME: Duration = Duration::from_secs(10);

impl HealthMonitor {
    /// Fails with the reason if this node reaches neither the catalog nor any shard.
    pub fn readiness(&self) -> Result<(), &'static str> {
        let (cluster, catalog) = (&self.cluster, self.cluster.catalog.copy());
        if self.is_removed(&catalog) {
            return Err("this node was removed from the cluster");
        }
        let connected =
            cluster.roster.other_members().into_iter().filter(|node| cluster.peers.outage(*node).is_none());
        let connected = BTreeSet::from_iter(connected.chain([cluster.node]));
        let reaches = |quorum: Quorum| quorum.is_met(|node| connected.contains(&node));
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
