//! Removes the replicas that a lowered replication factor has left over.
//!
//! Invariants: a shard loses one replica at a time, and only while it has a primary. The primary's replica stays, because only that
//! one is known to have all data.

use super::{Action, Model, Proposal};

pub(super) fn plan(model: &mut Model<'_>) -> Vec<Proposal> {
    (0..model.shards.len()).filter_map(|shard| retire(model, shard)).collect()
}

fn retire(model: &mut Model<'_>, shard: usize) -> Option<Proposal> {
    let (held, factor) = (&model.shards[shard], model.factor());
    let primary = held.primary.filter(|_| held.replicas.len() > factor && !held.has_leaving())?;
    let rank = |node: &usize| {
        let load = &model.nodes[*node];
        let misfit = model.misfit(shard, *node, Some(*node));
        (!load.record.takes_replicas(), !load.accepts_replicas, misfit, load.replicas, load.record.id)
    };
    let node = held.replicas.iter().copied().filter(|node| *node != primary).max_by_key(rank)?;
    let lasting =
        held.replicas.iter().filter(|other| **other != node && model.nodes[**other].record.takes_replicas());
    if lasting.count() < model.catalog.replicas_wanted() {
        return None;
    }
    let reason = format!(
        "{} has {} replicas, and the replication factor is {factor}: the one on {} is removed",
        model.title(shard),
        held.replicas.len(),
        model.name(node)
    );
    let action = Action::RetireReplica { shard: held.placement.shard, node: model.nodes[node].record.id };
    model.unplace(shard, node);
    Some(Proposal { action, reason })
}
