//! Decides whether a client's reshard is too small to build its targets from tables. That costs each replica a flush and a snapshot,
//! and each group three changes of its membership.
//!
//! Always holds: a source of unknown size counts as large. Either answer gives a correct reshard.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use base::ShardId;
use catalog::{CollectionRecord, ReshardPlan};

use super::Resharding;
use crate::loads::{replica_size, survey_loads};

/// A reshard is small below so many bytes of documents in all, or for each target.
const SMALL_BYTES: u64 = 4 << 20;
const SMALL_TARGET_BYTES: u64 = 256 << 10;

/// The bytes of the documents of shards.
pub(super) struct ShardSizes(BTreeMap<ShardId, u64>);

impl ShardSizes {
    pub(super) fn is_small(&self, plan: &ReshardPlan) -> bool {
        let bytes = plan.sources.iter().try_fold(0, |sum, source| self.0.get(source)?.checked_add(sum));
        bytes.is_some_and(|bytes| bytes < SMALL_BYTES.max(SMALL_TARGET_BYTES * plan.targets.len() as u64))
    }
}

impl Resharding {
    /// Lets no reshard count as small. For tests.
    pub fn build_small_targets(&self) {
        self.builds_small_targets.store(true, Ordering::Relaxed);
    }

    /// Asks other nodes only if this one lacks a replica of some shard.
    pub(super) async fn shard_sizes(&self, record: &CollectionRecord) -> ShardSizes {
        let (cluster, mut sizes) = (&self.cluster, BTreeMap::new());
        if self.builds_small_targets.load(Ordering::Relaxed) {
            return ShardSizes(sizes);
        }
        for placement in &record.shard_map.shards {
            if let Some(replica) = cluster.host.shard(placement.shard) {
                sizes
                    .extend(replica_size(cluster, &replica).await.map(|(_, bytes)| (placement.shard, bytes)));
            }
        }
        if sizes.len() < record.shard_map.shards.len() {
            let loads = survey_loads(cluster, &cluster.catalog.copy()).await;
            sizes.extend(loads.values().flat_map(|node| &node.shards).map(|led| (led.shard, led.load.bytes)));
        }
        ShardSizes(sizes)
    }
}
