//! Gives each replica of this node the segments of its collection's search indexes, and starts their background work. It also
//! notes their omissions, so that a report of the health reads no file.
//!
//! Secondaries and the targets of a reshard have them too, so that they can take over. A node without such indexes sets no timer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::CollectionId;
use catalog::{Catalog, SearchIndexRecord};
use cluster::peer::IndexOmissions;
use cluster::search_indexes::indexed_shards;
use cluster::{Cluster, OperationContext};
use tokio::sync::oneshot;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub async fn keep_indexed(cluster: Arc<Cluster>) {
    let (mut seen, mut indexed, mut next_round) = (None::<Arc<Catalog>>, BTreeSet::new(), Instant::now());
    loop {
        let replica = cluster.catalog.replica();
        let (applied, catalog) = (replica.applied_index(), replica.state());
        let changed = seen.replace(Arc::clone(&catalog)).and_then(|seen| catalog.changed_since(&seen));
        let changed = changed.unwrap_or_else(|| {
            catalog.collections().map(|record| record.id).chain(indexed.clone()).collect()
        });
        for id in changed {
            if catalog.collection(id).is_some_and(|record| indexed_shards(record).next().is_some()) {
                indexed.insert(id);
                next_round = Instant::now();
            } else {
                indexed.remove(&id);
            }
        }
        let has_work = !indexed.is_empty() || cluster.search.segments.is_used();
        if has_work && Instant::now() >= next_round {
            let ((running, ended), node, indexed) =
                (oneshot::channel::<()>(), Arc::clone(&cluster), indexed.clone());
            cluster.spawner.spawn_query(Box::pin(async move {
                round(&node, &catalog, &indexed);
                drop(running);
            }));
            let _ = ended.await;
            next_round = Instant::now() + INTERVAL;
        }
        if replica.is_stopped() {
            // It is being replaced from a snapshot, or the node is stopping.
            tokio::time::sleep(INTERVAL).await;
            continue;
        }
        tokio::select! {
            biased;
            () = replica.changed(applied, replica.leader()) => {}
            () = tokio::time::sleep_until(next_round), if has_work => {}
        }
    }
}

fn round(cluster: &Cluster, catalog: &Catalog, indexed: &BTreeSet<CollectionId>) {
    let (search, store, mut wanted) = (&cluster.search, cluster.host.store(), BTreeSet::new());
    let (mut omitted, mut eval) = (Vec::new(), None);
    for record in indexed.iter().filter_map(|id| catalog.collection(*id)) {
        let shards = Vec::from_iter(indexed_shards(record));
        // Searches and `$listSearchIndexes` report a definition that cannot be parsed.
        for listed in record.search_indexes.iter().flat_map(SearchIndexRecord::parts) {
            let Ok((hash, definition)) = search.definition(catalog, record.id, &listed) else { continue };
            let replaced = record.retired.iter().map(|placement| placement.shard);
            let still_read = replaced.filter(|shard| cluster.snapshots.needs_replaced(*shard));
            wanted.extend(shards.iter().copied().chain(still_read).map(|shard| (shard, hash)));
            for replica in shards.iter().filter_map(|shard| cluster.host.shard(*shard)) {
                let index = search.segments.index(replica.keyspace(), hash);
                if cluster.replicas.is_leader(&replica) {
                    let eval = eval.get_or_insert_with(|| {
                        cluster.contexts.for_eval(&OperationContext::default(), Default::default())
                    });
                    match definition.omissions(&index, &|| store.view(replica.keyspace()), eval) {
                        Ok(omissions) if omissions.documents > 0 => omitted.push(IndexOmissions {
                            shard: replica.shard(),
                            index: listed.name.clone(),
                            omissions,
                        }),
                        // Searches and the background work meet the same failures, and deal with them.
                        _ => {}
                    }
                }
                let Some(work) = index.maintenance(&definition.kind()) else { continue };
                cluster.spawner.spawn_query(Box::pin(async move {
                    if let Err(fault) = work.await {
                        replica.report(fault);
                    }
                }));
            }
        }
    }
    *search.omissions.lock() = omitted;
    search.segments.retain(&|keyspace, hash| {
        wanted.contains(&(keyspace.shard, hash)) && store.contains(keyspace).unwrap_or(true)
    });
}
