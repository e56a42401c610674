//! Looks after the areas of large transactions in the shards that this node leads (`query::staged`).
//!
//! An area whose router no longer runs its transaction is discarded. That covers aborts, time limits, lost routers and late statements
//! alike. Committed areas are copied and discarded ones are removed, whether or not anybody waits for that.

use std::sync::Arc;

use cluster::ShardHandle;
use query::evaluate::{AreaCommand, ShardCommand};
use query::staged::{Area, Phase};

use super::{Resolver, UNSETTLED_MAX};

impl Resolver {
    /// Does what the areas of a shard need, in the background, unless this is in progress. What fails is left to the next
    /// reconciliation.
    pub(crate) fn tend_areas(self: &Arc<Self>, replica: &ShardHandle) {
        let state = replica.state();
        // A read-only node would keep all changes in memory. Its reads see the committed areas.
        if state.staged.is_empty() || self.cluster.catalog.copy().cluster().is_read_only {
            return;
        }
        if state.staged.iter().any(Area::is_unprepared)
            && let Some(guard) = self.watching.begin(vec![replica.shard()])
        {
            let (resolver, replica) = (Arc::clone(self), replica.clone());
            self.cluster.spawner.spawn(Box::pin(async move {
                let _guard = guard;
                tokio::time::sleep(UNSETTLED_MAX).await;
                let state = replica.state();
                let checks = state.staged.iter().map(|area| resolver.discard_if_abandoned(&replica, area));
                futures::future::join_all(Vec::from_iter(checks)).await;
            }));
        }
        if state.staged.iter().any(has_ended)
            && let Some(guard) = self.advancing.begin(vec![replica.shard()])
        {
            let (resolver, replica) = (Arc::clone(self), replica.clone());
            self.cluster.spawner.spawn(Box::pin(async move {
                let _guard = guard;
                if let Err(error) = resolver.shards.participant.advance_areas(&replica, &has_ended).await {
                    tracing::debug!(%error, shard = %replica.shard(), "the area of a transaction is not removed yet");
                }
            }));
        }
    }

    async fn discard_if_abandoned(&self, replica: &ShardHandle, area: &Area) {
        if !area.is_unprepared() || self.cluster.transactions.hold(area.owner).await {
            return;
        }
        let discard = ShardCommand::Area(Box::new(AreaCommand::Discard(area.layer.area)));
        if let Err(error) = replica.write_internal(discard).await {
            tracing::debug!(%error, shard = %replica.shard(), "an abandoned transaction is not discarded yet");
        }
    }
}

fn has_ended(area: &Area) -> bool {
    area.committed().is_some() || area.phase == Phase::Discarded
}
