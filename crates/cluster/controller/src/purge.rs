//! The first half of the erasure of a removed history: rewrites this node's replicas without the values that they no longer show
//! (`docs/decisions/143-forgetting.md`). `server::erasure` then replaces the files that they share with others.
//!
//! Always holds: a replica is rewritten only after it has applied the removal, so a node that was down erases as much as the others.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Code, Error, ReplicaId, Result, ShardId};
use catalog::{Catalog, CollectionRecord, ErasureRequest, SearchIndexRecord};
use cluster::context::offload;
use cluster::search_indexes::indexed_shards;
use cluster::{Cluster, OperationContext, ShardHandle};

use crate::catch_up::catch_up;
use crate::loads::survey_loads;

const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// How long a client waits for the erasure. It goes on afterwards.
const AWAITED_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

/// What the earlier attempts at a purge have done.
#[derive(Default)]
pub struct PurgeProgress {
    rewritten: BTreeSet<ReplicaId>,
    /// Their files go with the last scan that uses them, once their upkeep has noticed the removal.
    dropped_columns: Vec<Weak<dyn Send + Sync>>,
}

/// Rewrites the replicas that may have values of these histories, and that earlier attempts have left. Returns the shards of all of
/// them, with those of witnesses. The error says what the next attempt must wait for.
pub async fn purge(
    cluster: &Arc<Cluster>,
    requests: &[ErasureRequest],
    progress: &mut PurgeProgress,
) -> Result<BTreeSet<ShardId>> {
    let (catalog, host) = (cluster.catalog.now().await?, &cluster.host);
    let mut held = host
        .shards()
        .into_iter()
        .map(|own| own.shard())
        .chain(host.witnesses().into_iter().map(|own| own.shard));
    if let Some(shard) = held.find(|shard| catalog.placement(*shard).is_none() && catalog.knew_shard(*shard))
    {
        return Err(waiting(format!("its replica of {shard} is not removed yet")));
    }
    let is_meant = |record: &&Arc<CollectionRecord>| {
        record.is_archive()
            || requests.iter().any(|request| request.collection.is_none_or(|id| id == record.id))
    };
    let mut shards = BTreeSet::new();
    for record in catalog.collections().filter(is_meant) {
        for placement in record.all_shards() {
            let (shard, name) = (placement.shard, &record.namespace);
            shards.insert(shard);
            let placed =
                placement.members().find(|placed| placed.node == cluster.node).map(|placed| placed.replica);
            let replica = host.shard(shard);
            if replica.as_ref().map(ShardHandle::replica) != placed {
                return Err(waiting(format!("its replica of {name} is being moved or rebuilt")));
            }
            let Some(replica) = replica.filter(|replica| !progress.rewritten.contains(&replica.replica()))
            else {
                continue;
            };
            // An ended shard has documents that were deleted later, and a target may still get some.
            let is_current = record.shard_map.shards.iter().any(|mapped| mapped.shard == shard)
                && (record.keeps(shard) || catalog.kept(shard).is_some());
            if !is_current && !replica.state().is_vacated {
                return Err(waiting(format!("a reshard or a drop of {name} has not ended")));
            }
            if !catch_up(cluster, &replica, CATCH_UP_MAX).await {
                return Err(waiting(format!("its replica of {name} has not caught up with a primary")));
            }
            purge_derived(cluster, &catalog, record, &replica, progress).await?;
            replica.compact().await?;
            progress.rewritten.insert(replica.replica());
        }
    }
    progress.dropped_columns.retain(|index| index.strong_count() > 0);
    if !progress.dropped_columns.is_empty() {
        cluster.columns_due.notify_one();
        return Err(waiting("a scan or a build still uses dropped columns".to_owned()));
    }
    Ok(shards)
}

/// Drops the columns of a replica, which scans build again, and purges its search indexes.
async fn purge_derived(
    cluster: &Arc<Cluster>,
    catalog: &Catalog,
    record: &CollectionRecord,
    replica: &ShardHandle,
    progress: &mut PurgeProgress,
) -> Result<()> {
    let is_indexed = indexed_shards(record).any(|shard| shard == replica.shard());
    let listed = record.search_indexes.iter().filter(|_| is_indexed).flat_map(SearchIndexRecord::parts);
    // An index whose definition cannot be parsed has no segments.
    let wanted = Vec::from_iter(
        listed.filter_map(|listed| cluster.search.definition(catalog, record.id, &listed).ok()),
    );
    let (segments, keyspace) = (Arc::clone(&cluster.search.segments), replica.keyspace());
    let columns = segments.optional_indexes().into_iter().filter(|index| index.keyspace() == keyspace);
    for index in columns {
        let weak = Arc::downgrade(&index);
        progress.dropped_columns.push(weak);
    }
    let work = |offload: offload::Offload| async move {
        offload.leave(u64::MAX).await;
        segments.remove(&|index| index.keyspace() == keyspace && index.definition().is_some());
        for (hash, definition) in wanted {
            let purged = segments.index(keyspace, hash).purge(definition.kind().as_ref()).await;
            purged.map_err(|failure| waiting(format!("a search index cannot be rewritten: {failure}")))?;
        }
        Ok(())
    };
    let purged = offload::run(|task| cluster.spawner.spawn_query(task), base::Interrupt::new(), work).await;
    purged.unwrap_or_else(|| Err(Error::new(Code::INTERNAL_ERROR, "rewriting a search index panicked")))
}

/// Waits until the nodes that answer have erased all removed histories. Returns the names of the nodes that have not.
pub async fn await_erasure(cluster: &Cluster, cx: &OperationContext) -> Result<Vec<String>> {
    let until = cluster.clock.monotonic() + AWAITED_MAX;
    loop {
        let catalog = cluster.catalog.now().await?;
        let loads = survey_loads(cluster, &catalog).await;
        let is_working = |node| loads.get(&node).is_some_and(|load| load.has_erased_histories == Some(false));
        if catalog.nodes().all(|node| !is_working(node.id)) || cluster.clock.monotonic() >= until {
            let is_done = |node| loads.get(&node).is_some_and(|load| load.has_erased_histories == Some(true));
            let others = catalog.nodes().filter(|node| node.is_member() && !is_done(node.id));
            return Ok(others.map(|node| node.facts.name.clone()).collect());
        }
        cx.check(cluster.clock.monotonic())?;
        tokio::time::sleep(POLL).await;
    }
}

fn waiting(reason: String) -> Error {
    Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, reason)
}
