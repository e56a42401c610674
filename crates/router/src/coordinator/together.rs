//! Which shards of a read are asked together: those that one node is known to lead (`query::union`).

use std::collections::BTreeMap;

use base::NodeId;
use base::versions::SHARD_PARTS;

use crate::OperationContext;
use crate::cluster::resolve::Place;
use crate::command::ReadMode;
use crate::context::read_time::ReadAt;
use crate::shard_client::ShardClient;

/// Divides shards, which are in the order of their hashes, into such groups: the first shard of each, and the others. A snapshot
/// and a read of secondaries ask each shard on its own.
pub(super) fn group(
    client: &ShardClient,
    cx: &OperationContext,
    places: Vec<Place>,
) -> Vec<(Place, Vec<Place>)> {
    let cluster = client.cluster();
    let is_possible = places.get(1).is_some_and(|place| place.record.shard_key == ["_id"])
        && cx.reads.mode == ReadMode::Primary
        && matches!(cx.at, ReadAt::Now)
        && cluster.catalog_copy().cluster().version >= SHARD_PARTS;
    let primary = |place: &Place| match cluster.host.shard(place.shard) {
        Some(replica) => replica.leader_node(),
        None => client.known_primary(place.shard),
    };
    let (mut groups, mut of_node) = (Vec::<(Place, Vec<Place>)>::new(), BTreeMap::<NodeId, usize>::new());
    for place in places {
        let node = is_possible.then(|| primary(&place)).flatten();
        let position = node.map_or(groups.len(), |node| *of_node.entry(node).or_insert(groups.len()));
        match groups.get_mut(position) {
            Some((_, others)) => others.push(place),
            None => groups.push((place, Vec::new())),
        }
    }
    groups
}
