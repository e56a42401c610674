//! What this node knows of the cluster right now, as the input of routes.

use base::NodeId;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::ReadMode;
use cluster::resolve::ShardRef;
use shard::client::ShardClient;

use crate::route::{Guarantee, Topology};

/// The node, as one operation sees it.
pub(crate) struct Live<'a> {
    pub(super) client: &'a ShardClient,
    pub(super) cx: &'a OperationContext,
}

impl Topology for Live<'_> {
    fn this_node(&self) -> NodeId {
        self.client.cluster().node
    }

    fn node_count(&self) -> usize {
        self.client.cluster().catalog.copy().nodes().filter(|node| !node.facts.witness).count()
    }

    fn guarantee(&self) -> Guarantee {
        let OperationContext { reads, at, .. } = self.cx;
        match at.chosen() {
            _ if reads.mode != ReadMode::Primary => Guarantee::ReadPreference,
            Some(_) if at.writes().is_some_and(|writes| writes.owner().is_some()) => Guarantee::Transaction,
            Some(_) => Guarantee::Snapshot,
            None if reads.cutoff.time().is_some() => Guarantee::Cutoff,
            None => Guarantee::Linearizable,
        }
    }

    fn primary(&self, shard: &ShardRef) -> Option<NodeId> {
        let placement = shard.placement();
        match &placement.replicas[..] {
            [only] if placement.leaving.is_empty() => Some(only.node),
            _ => self.client.cluster().replicas.known_primary(shard.shard),
        }
    }

    fn has_lease(&self, shard: &ShardRef) -> Option<bool> {
        let cluster = self.client.cluster();
        cluster.host.with_shard(shard.shard, |replica| {
            !cluster.replicas.is_leader(replica) && replica.has_read_lease(cluster.clock.monotonic())
        })
    }

    fn has_snapshot(&self, shard: &ShardRef) -> bool {
        self.client.cluster().own_copies.has_snapshot(self.cx, shard)
    }

    fn has_written(&self, shard: base::ShardId) -> bool {
        self.cx.at.writes().is_some_and(|writes| writes.changes_of(shard).is_some())
    }

    fn is_new(&self, record: &CollectionRecord) -> bool {
        self.cx.at.writes().is_some_and(|writes| writes.is_new(record.id))
    }

    fn prefers_directory(&self) -> bool {
        self.client.service().directory.is_eager()
    }
}
