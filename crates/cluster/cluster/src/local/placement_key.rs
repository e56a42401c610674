//! The home shards of filters and of notes, and what a request tells a home shard (`query::placement_key`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ShardId;
use catalog::CollectionRecord;
use document::filter::Filter;
use replica::bugs::Bug;

use super::Cluster;
use super::resolve::{ShardRef, owners, shard_key};
use crate::command::WriteStatement;
use crate::peer::Operation;

/// The shards that a placement key gives to the documents of a filter, and the hashes of their values. They must confirm that there are no
/// strays. `None` for more than half of the shards, which is not worth the risk of a second round.
pub fn placed_shards(record: &Arc<CollectionRecord>, filter: &Filter) -> Option<(Vec<ShardRef>, Vec<u64>)> {
    let hashes = record.has_settled_placement().then(|| shard_key(record).placed_hashes(filter))??;
    let shards = owners(record, hashes.clone());
    (!hashes.is_empty() && 2 * shards.len() <= record.shard_map.shards.len()).then_some((shards, hashes))
}

/// The operations that tell the homes of these hashes about strays in `shard`. `None` if the shard map does not have that shard,
/// and so may have another key.
pub fn notes_for_homes(
    cluster: &Cluster,
    shard: ShardId,
    hashes: &BTreeSet<u64>,
) -> Option<Vec<(ShardRef, Operation)>> {
    let catalog = cluster.catalog.copy();
    let (record, _) = catalog.placement(shard)?;
    record.shard_map.shards.iter().find(|mapped| mapped.shard == shard)?;
    let mut by_home = BTreeMap::<usize, Vec<u64>>::new();
    for hash in hashes.iter().filter(|_| !cluster.host.has_bug(Bug::StrayNotNoted)) {
        by_home.entry(record.shard_map.owner_position(*hash)).or_default().push(*hash);
    }
    let note = |(at, hashes)| (ShardRef::at(record, at), Operation::NoteStrays(hashes));
    Some(by_home.into_iter().map(note).collect())
}

/// The hashes of the statements that have come to a shard as their home, by their ids.
#[inline]
pub fn home_hashes(
    cluster: &Cluster,
    statements: &[WriteStatement],
    id_at: &dyn Fn(usize) -> i32,
) -> BTreeMap<i32, u64> {
    let hash = |(at, statement): (usize, &WriteStatement)| {
        statement.target()?.placed.as_ref()?.first().map(|hash| (id_at(at), *hash))
    };
    let placed = statements.iter().enumerate().filter_map(hash);
    placed.filter(|_| !cluster.host.has_bug(Bug::HomeIgnoresStrays)).collect()
}
