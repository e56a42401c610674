//! Completes transactions on several shards whose router was lost while it committed them.
//!
//! The node of each shard's primary does this for what the shard has prepared, or has committed as an anchor, and what no shard
//! has heard of for a while. Every step can be repeated, also by the router, if it is only slow.

mod areas;

use std::sync::Arc;
use std::time::Duration;

use base::{CollectionId, Epoch, ReplicaId, Result, ShardId};
use catalog::{CollectionRecord, ShardPlacement};
use cluster::{Cluster, OperationContext, ShardHandle};
use query::evaluate::{ConfigChange, ShardCommand};
use query::state::ShardState;
use query::transaction::{Committed, Decision, Prepared, ShardAddress};
use replica::Membership;
use replica::bugs::Bug;
use shard::ShardService;
use shard::client::ShardClient;
use shard::client::settle::CommitClient;

use crate::background::Running;
use crate::handover::hand_over;

/// How long the router has time to complete a transaction itself.
pub(crate) const UNSETTLED_MAX: Duration = Duration::from_secs(1);
/// The round trips that it gets besides: to the other shards, to their replicas, for unique keys, and to the anchor.
const COMMIT_ROUND_TRIPS: u32 = 6;

/// How long this node waits for a shard before it removes a replica. Then it tries again a little later.
const CLOSE_MAX: Duration = Duration::from_secs(2);

/// Resolves the transactions that are in doubt in the shards that this node leads.
pub(crate) struct Resolver {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    commits: CommitClient,
    /// The shards whose transactions are being completed.
    settling: Running<ShardId>,
    /// The shards whose open areas are being checked, and those whose other areas are being copied or removed.
    watching: Running<ShardId>,
    advancing: Running<ShardId>,
}

impl Resolver {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        shards: &Arc<ShardService>,
        client: &Arc<ShardClient>,
    ) -> Resolver {
        Resolver {
            cluster: Arc::clone(cluster),
            shards: Arc::clone(shards),
            commits: CommitClient::new(client),
            settling: Running::default(),
            watching: Running::default(),
            advancing: Running::default(),
        }
    }

    /// Completes the transactions that a shard knows now and still knows after `age`, in the background. Does nothing if this is
    /// in progress by then. Their timestamps do not tell their age: a client can put the hybrid clock minutes ahead, and then it
    /// stands still.
    pub(crate) fn settle_transactions(
        self: &Arc<Self>,
        collection: CollectionId,
        replica: &ShardHandle,
        age: Duration,
    ) {
        let earlier = replica.state();
        if !earlier.has_open_transactions() {
            return;
        }
        let (resolver, replica) = (Arc::clone(self), replica.clone());
        self.cluster.spawner.spawn(Box::pin(async move {
            if !age.is_zero() {
                tokio::time::sleep(age + resolver.cluster.peers.longest_round_trip() * COMMIT_ROUND_TRIPS)
                    .await;
            }
            let is_young =
                |open: &Prepared| resolver.cluster.clock.now().millis() - open.time.millis() < 1_000;
            if resolver.cluster.host.has_bug(Bug::AgeByHybridClock) && earlier.prepared.iter().any(is_young) {
                return;
            }
            let Some(_guard) = resolver.settling.begin(vec![replica.shard()]) else { return };
            if let Err(error) = resolver.settle(collection, &replica, &earlier).await {
                // The next reconciliation tries again.
                tracing::debug!(%error, shard = %replica.shard(), "a transaction is not completed yet");
            }
        }));
    }

    /// Completes the transactions that the shard has now, and had in the `earlier` state.
    pub(crate) async fn settle(
        self: &Arc<Self>,
        collection: CollectionId,
        replica: &ShardHandle,
        earlier: &ShardState,
    ) -> Result<()> {
        if !self.cluster.replicas.is_leader(replica) {
            return Ok(());
        }
        let state = replica.state();
        let own = ShardAddress { collection, hashes: state.hash_range, shard: replica.shard() };
        for Prepared { id, anchor, .. } in
            state.prepared.iter().filter(|open| earlier.prepared.contains(open))
        {
            // Other shards may take long to verify their parts of a large transaction.
            if let Some(area) = state.prepared_area(*id)
                && self.cluster.transactions.hold(area.owner).await
            {
                continue;
            }
            let decision = match self.cluster.host.has_bug(Bug::AbortPreparedAlone) {
                true => None,
                false => self.commits.ask_decision(&OperationContext::default(), *id, anchor).await?,
            };
            let committed = match decision {
                Some(Decision::Committed(time)) => Some(time),
                // A dropped anchor has told this shard of everything that it has committed.
                Some(Decision::Aborted) | None => None,
                // After a recovery, this shard may be older than its anchor, which has forgotten the time of the commit.
                Some(Decision::Settled) if !self.cluster.catalog.copy().cluster().recoveries.is_empty() => {
                    Some(self.cluster.clock.now())
                }
                // This shard has resolved it meanwhile.
                Some(Decision::Settled) => continue,
            };
            self.commits.resolve(&OperationContext::default(), *id, &own, committed).await?;
        }
        for Committed { id, time, others } in
            state.committed.iter().filter(|known| earlier.committed.contains(known))
        {
            self.commits.resolve_all(*id, others, Some(*time)).await?;
            self.commits.forget(*id, &own).await?;
        }
        Ok(())
    }

    /// Whether this node may remove its replica of a dropped collection. Nobody can ask the shard for the outcome of a transaction
    /// afterwards. So its primary closes it first, and tells the other shards what it has committed as their anchor.
    pub(crate) async fn prepare_removal(
        &self,
        record: &CollectionRecord,
        placement: &ShardPlacement,
    ) -> Removal {
        let has_transactions = !self.cluster.host.has_bug(Bug::RemoveWithCommitRecord);
        let replica = self.cluster.host.shard(placement.shard);
        let must_tell = record.must_close(placement.shard) || record.must_archive(placement.shard);
        let Some(replica) = replica.filter(|_| has_transactions && must_tell) else {
            return Removal::Allowed;
        };
        let is_closed = self.try_close(record, placement, &replica).await;
        if !is_closed && can_have_primary(&replica.membership(), placement) {
            return Removal::Later;
        }
        for Committed { id, time, others } in &replica.state().committed {
            let told = self.commits.resolve_all(*id, others, Some(*time));
            if !matches!(tokio::time::timeout(CLOSE_MAX, told).await, Ok(Ok(()))) {
                return Removal::Later;
            }
        }
        if is_closed { Removal::Closed } else { Removal::Allowed }
    }

    /// Closes the shard of a dropped collection and hands its sessions over, if this node's replica leads. Returns whether it has.
    pub(crate) async fn try_close(
        &self,
        record: &CollectionRecord,
        placement: &ShardPlacement,
        replica: &ShardHandle,
    ) -> bool {
        let epoch = record.served_since(placement);
        // Only a kept collection can have come back since this node's copy of the catalog.
        let epoch = if record.kept_drop.is_some() { epoch } else { epoch.max(replica.state().epoch) };
        self.cluster.replicas.is_leader(replica)
            && matches!(tokio::time::timeout(CLOSE_MAX, close(replica, epoch)).await, Ok(Ok(true)))
            && hand_over(&self.cluster, replica).await
    }
}

/// Whether a replica of a dropped collection may be removed.
pub(crate) enum Removal {
    /// Not yet.
    Later,
    /// Yes, and so may the other replicas of its shard.
    Closed,
    /// Yes: the shard is closed already, has never served, or has lost its majority for good.
    Allowed,
}

/// Returns whether the shard is closed. It then commits no more transactions, and the replica's state has all that it did.
async fn close(replica: &ShardHandle, epoch: Epoch) -> Result<bool> {
    replica.write_internal(ShardCommand::Configure(ConfigChange::Close(epoch))).await?;
    replica.read_internal().await.map(|(_, state)| state.is_closed())
}

/// Whether a majority of the voters has not been removed.
pub(crate) fn can_have_primary(membership: &Membership, placement: &ShardPlacement) -> bool {
    let has_majority = |voters: &[ReplicaId]| {
        placement.all_members().filter(|placed| voters.contains(&placed.replica)).count() * 2 > voters.len()
    };
    has_majority(&membership.voters) && (!membership.is_joint() || has_majority(&membership.voters_outgoing))
}
