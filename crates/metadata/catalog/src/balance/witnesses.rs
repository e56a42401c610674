//! Gives shards the witnesses that they require, and moves witnesses to better and emptier nodes.
//!
//! A witness moves without data, so it takes none of a node's concurrent moves. Invariants: a plan leaves the witness of a shard alone if it
//! changes the copies, because the catalog then does that. Each move for the balance lowers the witness's misfit, or else the sum of the
//! squares of the nodes' witnesses.

use std::collections::BTreeMap;

use base::NodeId;

use super::{Action, Model, Observed, Proposal};
use crate::policy::Policy;
use crate::witness::{COPIES, WitnessMisfit, WitnessRule, count_move, count_on};
use crate::{Catalog, NodeState};

/// Most proposals of one rule in a plan. Each costs two entries of the catalog, and two of the shard.
const MOVES_MAX: usize = 32;

/// Whether [`repair`] may propose anything, without a model. A witness outside of its area waits for the next full plan.
pub(super) fn may_be_due(catalog: &Catalog) -> bool {
    if !catalog.cluster().has_witnesses {
        return false;
    }
    let mut policies = catalog.policies().all().map(|(_, policy)| policy).chain([Policy::default()]);
    let is_wanted = policies.any(|policy| catalog.policies().wants_witness(&policy));
    catalog.copysets.keys().any(|(copies, witness)| match witness.and_then(|node| catalog.node(node)) {
        None => is_wanted && copies.len() == COPIES,
        Some(node) if copies.len() != COPIES || !node.may_witness() => true,
        Some(node) => {
            node.dead
                && catalog
                    .nodes()
                    .any(|other| other.may_witness() && !other.dead && !copies.contains(&other.id))
        }
    })
}

/// The rules of a model's shards, each made once.
#[derive(Default)]
pub(super) struct Rules<'a>(BTreeMap<(usize, Vec<Policy>), WitnessRule<'a>>);

impl<'a> Rules<'a> {
    pub(super) fn of(&mut self, model: &Model<'a>, shard: usize) -> &WitnessRule<'a> {
        let held = &model.shards[shard];
        let rule = || WitnessRule::new(model.catalog, &model.fit(shard).policy, &held.further_policies);
        self.0.entry((held.fit, held.further_policies.clone())).or_insert_with(rule)
    }
}

/// Places missing witnesses, and takes witnesses from nodes that are dead, draining or outside of the area.
pub(super) fn repair(model: &mut Model<'_>) -> Vec<Proposal> {
    let (mut rules, mut proposals) = (Rules::default(), Vec::new());
    for shard in 0..model.shards.len() {
        let held = &model.shards[shard];
        if held.is_changed || !held.placement.may_have_witness() || proposals.len() == MOVES_MAX {
            continue;
        }
        let (copies, now) = held.placement.copyset();
        let required = rules.of(model, shard).required(&copies, now, &model.witnesses);
        if required == now {
            continue;
        }
        let policy = &model.fit(shard).policy;
        let why = match now.and_then(|node| model.catalog.node(node)) {
            None => "two copies need a third vote to fail over".to_owned(),
            Some(node) if node.dead => format!("{} is dead", node.facts.name),
            Some(node) if node.state == NodeState::Draining => {
                format!("{} is being drained", node.facts.name)
            }
            Some(node) if !node.may_witness() => format!("{} is only a router", node.facts.name),
            Some(node) if !policy.allows(&node.facts) => format!("its placement is {policy}"),
            Some(_) => "one copy needs no other vote".to_owned(),
        };
        proposals.push(propose(model, shard, required, &why));
    }
    proposals
}

/// Whether a working witness may move. While the balancer is off, that takes a policy.
pub(super) fn may_improve(model: &Model<'_>, shard: usize, rule: &WitnessRule<'_>) -> bool {
    rule.is_wanted
        && model.shards[shard].replicas.len() == COPIES
        && (model.settings.enabled || model.fit(shard).policy != Policy::default())
}

/// Moves witnesses to nodes that they fit better, and evens out their numbers once no copy moves.
pub(super) fn improve(model: &mut Model<'_>, observed: &Observed) -> Vec<Proposal> {
    let (mut rules, mut ideals, mut proposals) = (Rules::default(), BTreeMap::new(), Vec::new());
    let evens_out = model.settings.enabled && !model.is_moving();
    for shard in 0..model.shards.len() {
        let held = &model.shards[shard];
        if held.placement.witness.is_none() || held.is_busy || proposals.len() == MOVES_MAX {
            continue;
        }
        let (rule, (copies, now)) = (rules.of(model, shard), held.placement.copyset());
        let now = now.filter(|node| may_improve(model, shard, rule) && observed.alive.contains(node));
        let Some((misfit, from)) = now.and_then(|node| Some((rule.misfit(&copies, node)?, node))) else {
            continue;
        };
        let count = |node: NodeId| count_on(&model.witnesses, node);
        let best = |copies: &[NodeId]| {
            let reachable = rule.choices(copies).filter(|(_, node)| observed.alive.contains(node));
            reachable.map(|(misfit, node)| (misfit, count(node), node)).min()
        };
        let is_better = |(other, witnesses, _): &(WitnessMisfit, usize, NodeId)| {
            *other < misfit || evens_out && *other == misfit && witnesses + 2 <= count(from)
        };
        // No node suits a shard better than it suits one without copies. Most shards end here, without a look at each node.
        if !ideals.entry(held.fit).or_insert_with(|| best(&[])).as_ref().is_some_and(is_better) {
            continue;
        }
        if let Some((better, _, to)) = best(&copies).filter(is_better) {
            let why = advantage(model, shard, (misfit, from), (better, to));
            proposals.push(propose(model, shard, Some(to), &why));
        }
    }
    proposals
}

/// Why a witness is better off on another node.
fn advantage(
    model: &Model<'_>,
    shard: usize,
    (misfit, from): (WitnessMisfit, NodeId),
    (better, to): (WitnessMisfit, NodeId),
) -> String {
    let [given, taken] = [from, to].map(|node| count_on(&model.witnesses, node));
    let [from, to] = [from, to].map(|node| model.catalog.name_of(node));
    if better == misfit {
        format!("{from} has {given} witnesses and {to} has {taken}")
    } else if better.is_off_site != misfit.is_off_site {
        format!("its placement is {}", model.fit(shard).policy)
    } else if better.crowding != misfit.crowding {
        format!("{from} shares its zone or region with a copy")
    } else if better.lacks_space != misfit.lacks_space {
        format!("{from} lacks disk space")
    } else {
        format!("{to} is only a witness")
    }
}

fn propose(model: &mut Model<'_>, shard: usize, to: Option<NodeId>, why: &str) -> Proposal {
    let (placement, title) = (model.shards[shard].placement, model.title(shard));
    let from = placement.witness.map(|placed| placed.node);
    let reason = match [from, to].map(|node| node.map(|node| model.catalog.name_of(node))) {
        [Some(from), Some(to)] => format!("{why}: the witness of {title} moves from {from} to {to}"),
        [None, Some(to)] => format!("{why}: {title} gets a witness on {to}"),
        [_, None] => format!("{why}: the witness of {title} is removed"),
    };
    count_move(&mut model.witnesses, from, to);
    model.shards[shard].is_busy = true;
    let from = placement.witness.map(|placed| placed.replica);
    Proposal { action: Action::MoveWitness { shard: placement.shard, from, to }, reason }
}

#[cfg(test)]
mod examples;
#[cfg(test)]
mod properties;
