//! Finds the young collections that a drop must keep for an undo, and gives kept collections up.
//!
//! Each node gives up those of which it has a replica. Always holds: a kept collection goes before any write waits for space.
//! Neither a drain nor a dead node ends it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::versions::Feature;
use base::{CollectionId, ShardId, Timestamp};
use catalog::{Catalog, CollectionRecord, CollectionState, Command, ShardPlacement};
use cluster::{Cluster, OperationContext};
use futures::future::join_all;
use storage::Purpose;

use crate::catch_up::catch_up;
use crate::loads::{replica_size, survey_loads};
use crate::witness_log::is_filled_here_by;

/// From so many documents or bytes on, a young collection is kept. Test suites drop thousands of smaller ones.
const LARGE_DOCUMENTS: u64 = 1_000;
const LARGE_BYTES: u64 = 16 << 20;
/// A name with more kept versions is that of a job's output. A full disk gives these up first, so that they push out no wrong drop.
const VERSIONS_USUAL: usize = 3;
/// How long a drop waits for the size of a replica on its node.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);
const PREPARED_POLL: Duration = Duration::from_millis(2);

/// The young ones among these collections that are large, or whose size no primary tells. A migration's copy needs only one document, because its source may be lost.
pub(crate) async fn find_large(
    cluster: &Cluster,
    cx: &OperationContext,
    catalog: &Catalog,
    records: Vec<&Arc<CollectionRecord>>,
) -> Vec<CollectionId> {
    if cx.stamp.is_none() || !catalog.has(Feature::MovedDrops) {
        return Vec::new();
    }
    let (mut young, now) = (records, cluster.clock.now());
    young.retain(|record| record.may_be_kept() && catalog.is_young(record, now));
    let shards =
        Vec::from_iter(young.iter().flat_map(|record| &record.shard_map.shards).map(|own| own.shard));
    let sizes = sizes_of(cluster, catalog, &shards).await;
    let is_large = |record: &&Arc<CollectionRecord>| {
        let mut shards = record.shard_map.shards.iter().map(|own| sizes.get(&own.shard));
        let size = shards.try_fold((0, 0), |sum, size| size.map(|size| (sum.0 + size.0, sum.1 + size.1)));
        let is_migrated =
            catalog.settings().migrated().has(&record.namespace.database, &record.namespace.collection);
        let least = if is_migrated { 1 } else { LARGE_DOCUMENTS };
        size.is_none_or(|(documents, bytes)| documents >= least || bytes >= LARGE_BYTES)
    };
    young.into_iter().filter(is_large).map(|record| record.id).collect()
}

/// The documents and bytes of shards, with all acknowledged writes. Surveys the nodes only if this one lacks a current replica.
async fn sizes_of(cluster: &Cluster, catalog: &Catalog, shards: &[ShardId]) -> BTreeMap<ShardId, (u64, u64)> {
    let here = |shard: ShardId| async move {
        let replica = cluster.host.shard(shard)?;
        catch_up(cluster, &replica, CATCH_UP_MAX).await.then_some(())?;
        // A bulk write to several shards is acknowledged while some have only prepared it.
        let began = cluster.clock.monotonic();
        while !replica.state().prepared.is_empty() {
            if cluster.clock.monotonic().since(began) >= CATCH_UP_MAX {
                return Some((shard, (LARGE_DOCUMENTS, 0)));
            }
            tokio::time::sleep(PREPARED_POLL).await;
        }
        Some((shard, replica_size(cluster, &replica).await?))
    };
    let mut sizes =
        BTreeMap::from_iter(join_all(shards.iter().copied().map(here)).await.into_iter().flatten());
    if sizes.len() < shards.len() {
        for led in survey_loads(cluster, catalog).await.values().flat_map(|node| &node.shards) {
            sizes.entry(led.shard).or_insert((led.load.documents, led.load.bytes));
        }
    }
    sizes
}

/// Releases the collections that were dropped up to a time, and those that cannot stay.
pub(crate) async fn release(cluster: &Cluster, catalog: &Catalog, until: Timestamp) {
    // A witness frees space only in a full log.
    let is_here = |record: &CollectionRecord| {
        record
            .shard_map
            .shards
            .iter()
            .flat_map(ShardPlacement::members)
            .any(|placed| placed.node == cluster.node)
    };
    // One collection makes enough room in a full log: one that is being deleted anyway, or else the oldest.
    let filling = catalog
        .collections()
        .filter(|record| record.state == CollectionState::Dropping && is_filled_here_by(cluster, record))
        .min_by_key(|record| record.kept_drop.as_ref().map(|kept| kept.time))
        .map(|record| record.id);
    let fills_log = |record: &CollectionRecord| filling == Some(record.id);
    let kept = catalog.collections().filter_map(|record| Some((record.kept_drop.as_ref()?.time, record)));
    let mut kept = Vec::from_iter(kept.filter(|(_, record)| is_here(record) || fills_log(record)));
    let mut versions = BTreeMap::<_, usize>::new();
    kept.iter().for_each(|(_, record)| *versions.entry(&record.namespace).or_default() += 1);
    kept.sort_by_key(|(dropped, record)| {
        (versions.get(&record.namespace) <= Some(&VERSIONS_USUAL), *dropped)
    });
    for (position, (dropped, record)) in kept.into_iter().enumerate() {
        let reason = match () {
            () if dropped <= until => "its events are too old",
            () if !catalog.logging().keeps_history() => "the history is switched off",
            () if !record.can_be_restored() => "most replicas of one of its shards are lost",
            // The first one may free enough.
            () if position == 0 && !cluster.host.disk().allows(Purpose::Background) => {
                "the disk is nearly full"
            }
            () if fills_log(record) => "the log of its witness is full",
            () => continue,
        };
        // The next round tries again.
        if cluster.catalog.change(Command::ReleaseCollection { collection: record.id, dropped }).await.is_ok()
        {
            tracing::info!(namespace = %record.namespace, reason, "a dropped collection can no longer be brought back");
        }
    }
}
