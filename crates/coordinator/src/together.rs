//! Which shards of a read are asked together: those that one node is known to lead (`query::union`).

use std::collections::BTreeMap;

use base::versions::Feature;
use base::{NodeId, Result};
use cluster::OperationContext;
use cluster::command::{JointCommand, JointOutcome, JointWork, ReadMode};
use cluster::context::read_time::ReadAt;
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use cluster::retry::{is_refusal, is_stale};
use shard::client::{ShardCall, ShardClient, unexpected};

/// A shard, and the others that are asked with it.
pub(crate) type Group = (ShardRef, Vec<ShardRef>);

/// Divides shards, which are in the order of their hashes, into such groups: the first shard of each, and the others. A snapshot
/// and a read of secondaries ask each shard on its own. A transaction has one group: the shards that it reads on this node.
pub(crate) fn group(client: &ShardClient, cx: &OperationContext, shard_refs: Vec<ShardRef>) -> Vec<Group> {
    let cluster = client.cluster();
    let is_possible = is_possible(client, cx, &shard_refs);
    let primary = |shard_ref: &ShardRef| match &shard_ref.placement().replicas[..] {
        [only] if shard_ref.placement().leaving.is_empty() => Some(only.node),
        _ => match cluster.host.with_shard(shard_ref.shard, cluster::ShardHandle::leader_node) {
            Some(leader) => leader,
            None => client.known_primary(shard_ref.shard),
        },
    };
    let (mut groups, mut of_node) = (Vec::<Group>::new(), BTreeMap::<NodeId, usize>::new());
    for shard_ref in shard_refs {
        let node = is_possible.then(|| primary(&shard_ref)).flatten();
        let node = match cx.at.writes() {
            Some(_) if is_possible && node != Some(cluster.node) => {
                cluster.has_snapshot_here(cx, &shard_ref).then_some(cluster.node)
            }
            _ => node,
        };
        let position = node.map_or(groups.len(), |node| *of_node.entry(node).or_insert(groups.len()));
        match groups.get_mut(position) {
            Some((_, others)) => others.push(shard_ref),
            None => groups.push((shard_ref, Vec::new())),
        }
    }
    groups
}

/// Takes the shards that this node can read with its leases out of `shard_refs`, as groups. See [`ShardClient::take_leased`].
pub(crate) fn take_leased(
    client: &ShardClient,
    cx: &OperationContext,
    shard_refs: &mut Vec<ShardRef>,
    wants_leases: bool,
) -> Vec<Group> {
    let mut leased = client.take_leased(cx, shard_refs, wants_leases);
    match is_possible(client, cx, &leased) {
        true => vec![(leased.remove(0), leased)],
        false => leased.into_iter().map(|shard_ref| (shard_ref, Vec::new())).collect(),
    }
}

/// Whether shards that one node leads can be read as one.
pub(crate) fn is_possible(client: &ShardClient, cx: &OperationContext, shard_refs: &[ShardRef]) -> bool {
    shard_refs.get(1).is_some_and(|shard_ref| {
        shard_ref.record.shard_key == ["_id"] && shard_ref.record.options.time_series.is_none()
    }) && cx.reads.mode == ReadMode::Primary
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
    shard_refs: &[ShardRef],
    work: &JointWork,
) -> Result<Vec<(Group, JointOutcome)>> {
    let groups = group(client, cx, shard_refs.to_vec());
    let is_joint = groups.len() < shard_refs.len();
    match ask(client, cx, groups, work).await {
        Err(error) if is_joint && is_stale(&error) && is_refusal(&error) => {
            ask(
                client,
                cx,
                shard_refs.iter().map(|shard_ref| (shard_ref.clone(), Vec::new())).collect(),
                work,
            )
            .await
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
        .ask_each(
            cx,
            groups.iter().map(|(shard_ref, others)| asked(shard_ref, others, work.clone())).collect(),
        )
        .await?;
    groups.into_iter().zip(replies).map(|(group, reply)| Ok((group, outcome(reply)?))).collect()
}

/// The request for a group.
pub(crate) fn asked(shard_ref: &ShardRef, others: &[ShardRef], work: JointWork) -> ShardCall {
    let others = others.iter().map(|shard_ref| (shard_ref.shard, shard_ref.since)).collect();
    ShardCall {
        shard_ref: shard_ref.clone(),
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
