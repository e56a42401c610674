//! Gives up dropped collections that were kept for an undo.
//!
//! Each node does that for those of which it has a replica. Always holds: a kept collection goes before any write waits for space, and
//! while its shards can still archive their logs. Streams, backups and commits need those logs, and nobody rebuilds a copy of a kept shard.

use base::Timestamp;
use catalog::{Catalog, CollectionRecord, CollectionState, Command, NodeState, ShardPlacement};
use cluster::Cluster;
use storage::Purpose;

use crate::witness_log::is_filled_here_by;

/// Releases the collections that were dropped up to a time, and those that cannot stay.
pub(crate) async fn release(cluster: &Cluster, catalog: &Catalog, until: Timestamp) {
    let is_draining = catalog.node(cluster.node).is_some_and(|node| node.state != NodeState::InUse);
    // A witness would hold up a drain, but frees space only in a full log.
    let is_here = |record: &CollectionRecord| {
        record
            .shard_map
            .shards
            .iter()
            .flat_map(|shard| shard.members().chain(shard.witnesses().filter(|_| is_draining)))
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
    kept.sort_by_key(|(dropped, _)| *dropped);
    for (position, (dropped, record)) in kept.into_iter().enumerate() {
        let reason = match () {
            () if dropped <= until => "its events are too old",
            () if !catalog.logging().keeps_history() => "the history is switched off",
            () if is_draining => "a node with its replicas is drained",
            () if has_lost_replica(catalog, record) => "one of its replicas is lost",
            // The oldest one may free enough.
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

/// Whether a shard has fewer live replicas than a repair would give it. While no node can take the place of a dead one, it is as safe as the
/// shards in use.
fn has_lost_replica(catalog: &Catalog, record: &CollectionRecord) -> bool {
    // Of an even number, one was joining or leaving.
    let voters = record.kept_drop.as_ref().map_or(0, |kept| kept.replicas.saturating_sub(1) | 1) as usize;
    let is_alive = |node| catalog.node(node).is_some_and(|node| !node.dead && node.replaced_by.is_none());
    let policy = catalog.policies().of(&record.namespace);
    let allowed = || catalog.nodes().filter(|node| is_alive(node.id) && policy.allows(&node.facts));
    let has_witness_node = record.shard_map.shards.iter().any(|shard| shard.witness.is_some())
        && allowed().any(|node| node.facts.witness && node.may_witness());
    let voters =
        voters.min(allowed().filter(|node| node.is_in_use()).count() + usize::from(has_witness_node));
    let lacks_only_witness = |shard: &ShardPlacement| {
        shard.replicas.iter().all(|placed| is_alive(placed.node))
            && catalog.policies().repairs_kept_witness(record, shard)
    };
    // A witness that is moving has one vote.
    let live = |shard: &ShardPlacement| {
        shard.members().filter(|placed| is_alive(placed.node)).count()
            + usize::from(shard.witnesses().any(|placed| is_alive(placed.node)))
    };
    !record.can_be_restored()
        || record.shard_map.shards.iter().any(|shard| live(shard) < voters && !lacks_only_witness(shard))
}
