//! Keeps the primaries of some collections on few nodes, and spreads them afterwards (`docs/decisions/074-gathered-primaries.md`).
//!
//! The nodes are a greedy set cover: the one with replicas of the most shards leads all of these, and so on for the rest. Invariants:
//! no replica moves for it. The transfers of a plan do not change the cover, so they end.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use base::CollectionId;

use super::primaries::transfer;
use super::{Model, Observed, Proposal};

/// Most transfers of a plan. Each makes the operations of its shard wait for an election.
const TRANSFERS_MAX: usize = 16;

/// Earlier collections choose first, and later ones avoid their nodes.
pub(super) fn plan(model: &mut Model<'_>, observed: &Observed) -> Vec<Proposal> {
    let mut shards: BTreeMap<CollectionId, Vec<usize>> = BTreeMap::new();
    for (at, shard) in model
        .shards
        .iter()
        .enumerate()
        .filter(|(_, shard)| shard.is_pinned && shard.record.kept_drop.is_none())
    {
        shards.entry(shard.record.id).or_default().push(at);
    }
    let (mut proposals, mut taken) = (Vec::new(), vec![0; model.nodes.len()]);
    for mut rest in observed.gathered.iter().filter_map(|collection| shards.remove(collection)) {
        let is_settled =
            rest.iter().map(|at| &model.shards[*at]).all(|shard| !shard.is_busy && shard.primary.is_some());
        while let Some(node) = best_node(model, &rest, &taken) {
            for shard in Vec::from_iter(rest.extract_if(.., |at| model.may_lead(*at, node))) {
                taken[node] += 1;
                if is_settled && model.shards[shard].primary != Some(node) && proposals.len() < TRANSFERS_MAX
                {
                    let why =
                        format!("most work of {} asks all its shards", model.shards[shard].record.namespace);
                    model.lead(shard, node);
                    proposals.push(transfer(model, shard, node, &why));
                }
            }
        }
    }
    shards.values().for_each(|spreading| spread(model, spreading, &mut proposals));
    proposals
}

/// Evens out the primaries of one collection. Even totals would not: each node could lead all shards of another collection.
fn spread(model: &mut Model<'_>, shards: &[usize], proposals: &mut Vec<Proposal>) {
    let mut led = vec![0_usize; model.nodes.len()];
    shards.iter().filter_map(|at| model.shards[*at].primary).for_each(|node| led[node] += 1);
    for &at in shards {
        let shard = &model.shards[at];
        let nodes = shard.replicas.iter().copied().filter(|node| model.may_lead(at, *node));
        if let Some((from, to)) =
            shard.primary.zip(nodes.min_by_key(|node| (led[*node], model.nodes[*node].primaries)))
            && !shard.is_busy
            && led[to] + 2 <= led[from]
            && proposals.len() < TRANSFERS_MAX
        {
            (led[from], led[to]) = (led[from] - 1, led[to] + 1);
            let why = format!("the work of {} no longer suits few nodes", shard.record.namespace);
            model.lead(at, to);
            proposals.push(transfer(model, at, to, &why));
        }
    }
}

/// The node that can lead the most of these shards. `taken` counts the gathered primaries of each node.
fn best_node(model: &Model<'_>, shards: &[usize], taken: &[usize]) -> Option<usize> {
    let (mut hosted, mut led) = (vec![0; taken.len()], vec![0; taken.len()]);
    for (at, shard) in shards.iter().map(|at| (*at, &model.shards[*at])) {
        shard.replicas.iter().filter(|node| model.may_lead(at, **node)).for_each(|node| hosted[*node] += 1);
        shard.primary.into_iter().for_each(|node| led[node] += 1);
    }
    let nodes = model.receivers().into_iter().filter(|node| hosted[*node] > 0);
    nodes.min_by_key(|&node| (Reverse(hosted[node]), taken[node], Reverse(led[node]), node))
}
