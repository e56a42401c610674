//! Which shards of a read are asked together: those that one node is known to lead (`query::union`).

use std::collections::BTreeMap;

use base::versions::Feature;
use base::{NodeId, Result};
use cluster::OperationContext;
use cluster::command::{JointCommand, JointOutcome, JointWork, ReadMode};
use cluster::context::read_time::ReadAt;
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::Place;
use cluster::retry::{is_refusal, is_stale};
use shard::client::{Asked, ShardClient, unexpected};

/// A shard, and the others that are asked with it.
pub(crate) type Group = (Place, Vec<Place>);

/// Divides shards, which are in the order of their hashes, into such groups: the first shard of each, and the others. A snapshot
/// and a read of secondaries ask each shard on its own. A transaction has one group: the shards that it reads on this node.
pub(crate) fn group(client: &ShardClient, cx: &OperationContext, places: Vec<Place>) -> Vec<Group> {
    let cluster = client.cluster();
    let is_possible = is_possible(client, cx, &places);
    let primary = |place: &Place| match &place.placement().replicas[..] {
        [only] if place.placement().leaving.is_empty() => Some(only.node),
        _ => match cluster.host.with_shard(place.shard, cluster::ShardHandle::leader_node) {
            Some(leader) => leader,
            None => client.known_primary(place.shard),
        },
    };
    let (mut groups, mut of_node) = (Vec::<Group>::new(), BTreeMap::<NodeId, usize>::new());
    for place in places {
        let node = is_possible.then(|| primary(&place)).flatten();
        let node = match cx.at.writes() {
            Some(_) if is_possible && node != Some(cluster.node) => {
                cluster.has_snapshot_here(cx, &place).then_some(cluster.node)
            }
            _ => node,
        };
        let position = node.map_or(groups.len(), |node| *of_node.entry(node).or_insert(groups.len()));
        match groups.get_mut(position) {
            Some((_, others)) => others.push(place),
            None => groups.push((place, Vec::new())),
        }
    }
    groups
}

/// Takes the shards that this node can read with its leases out of `places`, as groups. See [`ShardClient::take_leased`].
pub(crate) fn take_leased(
    client: &ShardClient,
    cx: &OperationContext,
    places: &mut Vec<Place>,
    wants_leases: bool,
) -> Vec<Group> {
    let mut leased = client.take_leased(cx, places, wants_leases);
    match is_possible(client, cx, &leased) {
        true => vec![(leased.remove(0), leased)],
        false => leased.into_iter().map(|place| (place, Vec::new())).collect(),
    }
}

/// Whether shards that one node leads can be read as one.
pub(crate) fn is_possible(client: &ShardClient, cx: &OperationContext, places: &[Place]) -> bool {
    places
        .get(1)
        .is_some_and(|place| place.record.shard_key == ["_id"] && place.record.options.time_series.is_none())
        && cx.reads.mode == ReadMode::Primary
        && (matches!(cx.at, ReadAt::Now)
            || cx.at.writes().is_some_and(|writes| writes.owner().is_some())
                && client.cluster().has(Feature::CachedTransactions))
        && client.cluster().has(Feature::ShardParts)
}

/// Whether all nodes know a [`JointCommand`].
pub(crate) fn has_joint_commands(client: &ShardClient) -> bool {
    client.cluster().has(Feature::JointCommands)
}

/// Asks each group of these shards once. If one refuses, each shard is asked on its own, which finds its primary or reports its fault.
pub(crate) async fn ask_groups(
    client: &ShardClient,
    cx: &OperationContext,
    places: &[Place],
    work: &JointWork,
) -> Result<Vec<(Group, JointOutcome)>> {
    let groups = group(client, cx, places.to_vec());
    let is_joint = groups.len() < places.len();
    match ask(client, cx, groups, work).await {
        Err(error) if is_joint && is_stale(&error) && is_refusal(&error) => {
            ask(client, cx, places.iter().map(|place| (place.clone(), Vec::new())).collect(), work).await
        }
        answered => answered,
    }
}

async fn ask(
    client: &ShardClient,
    cx: &OperationContext,
    groups: Vec<Group>,
    work: &JointWork,
) -> Result<Vec<(Group, JointOutcome)>> {
    let replies = client
        .ask_each(cx, groups.iter().map(|(place, others)| asked(place, others, work.clone())).collect())
        .await?;
    groups.into_iter().zip(replies).map(|(group, reply)| Ok((group, outcome(reply)?))).collect()
}

/// The request for a group.
pub(crate) fn asked(place: &Place, others: &[Place], work: JointWork) -> Asked {
    let others = others.iter().map(|place| (place.shard, place.since)).collect();
    Asked {
        place: place.clone(),
        node: None,
        operation: Operation::Joint(Box::new(JointCommand { others, work })),
    }
}

/// The result in the reply to such a request.
pub(crate) fn outcome(reply: OperationReply) -> Result<JointOutcome> {
    match reply {
        OperationReply::Joint(reply) => Ok(reply.outcome),
        other => Err(unexpected(&other)),
    }
}
