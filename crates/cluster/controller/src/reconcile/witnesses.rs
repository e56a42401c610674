//! Creates and removes the witnesses of this node, and keeps their shards from waiting for a silent node.
//!
//! Always holds: the witness of an ended shard stays for as long as the shard may need a primary. With one copy away, the other copy
//! can neither close the shard nor archive its log without the witness's vote.

use base::Result;
use catalog::balance::Action;
use catalog::{Catalog, CollectionRecord, Command, ShardPlacement};

use super::{Reconciler, first_membership};
use crate::transactions::can_have_primary;

impl Reconciler {
    /// Whether a repair would place the second of two copies on a silent node, although another node could take it. The shard would keep
    /// its single voter. The balancer places such a copy, because it knows which nodes answer.
    pub(super) fn has_better_node(&self, catalog: &Catalog, action: &Action) -> bool {
        let Action::PlaceReplica { shard, node } = *action else { return false };
        let Some((record, placement)) = catalog.placement(shard) else { return false };
        let policy = catalog.policies().of(&record.namespace);
        self.cluster.roster.is_disconnected(node)
            && catalog.policies().wants_witness(&policy)
            && catalog.nodes().any(|other| {
                other.takes_replicas()
                    && policy.allows(&other.facts)
                    && !self.cluster.roster.is_disconnected(other.id)
                    && placement.members().all(|placed| placed.node != other.id)
            })
    }

    /// Creates this node's witness of a new shard. A witness that joins later is created by its leader, or by a candidate.
    pub(super) async fn start_witness(&self, placement: &ShardPlacement) -> Result<()> {
        let (host, shard) = (&self.cluster.host, placement.shard);
        let Some(mine) = placement.witnesses().find(|placed| placed.node == self.cluster.node) else {
            return Ok(());
        };
        if host.witness(shard).is_some()
            || host.is_damaged(mine.replica)
            || host.expects_witness(mine.replica)
        {
            return Ok(());
        }
        if self.founded_collection(shard, mine).await?.is_some() {
            match mine.founder {
                true => host.create_witness(shard, mine.replica, &first_membership(placement)).await?,
                false => host.expect_witness(shard, mine.replica),
            }
        }
        Ok(())
    }

    /// Removes this node's witness of a dropped or replaced shard, unless it is still needed, and tells the catalog.
    pub(super) async fn end_witness(
        &self,
        record: &CollectionRecord,
        placement: &ShardPlacement,
    ) -> Result<()> {
        let (host, shard) = (&self.cluster.host, placement.shard);
        let Some(mine) = placement.witnesses().find(|placed| placed.node == self.cluster.node) else {
            return Ok(());
        };
        let (must_close, must_archive) = (record.must_close(shard), record.must_archive(shard));
        if must_close && must_archive || record.keeps(shard) && !mine.founder {
            self.start_witness(placement).await?;
        }
        let can_vote = || host.witness(shard).is_some_and(|own| can_have_primary(&own.membership, placement));
        if record.keeps(shard) || (must_close || must_archive) && can_vote() {
            return Ok(());
        }
        host.drop_this_replica(shard, mine.replica).await?;
        let gone = Command::ReplicaGone { collection: record.id, replica: mine.replica };
        self.cluster.catalog.change(gone).await.map(drop)
    }
}
