//! Chooses the node of a shard's witness (`docs/decisions/134-placing-witnesses.md`).
//!
//! The copies are placed first, as if there were no witness. The witness then takes the node that shares the least with them. The
//! evaluation of commands and the balancer use this one rule, so neither undoes the other.
//!
//! Always holds: a placed witness is on no node of a placed copy, and a shard with more than two placed copies has no placed witness.

use std::collections::{BTreeMap, BTreeSet};

use base::NodeId;

use crate::locality::{Crowding, Locality};
use crate::policy::Policy;
use crate::{Catalog, NodeRecord, ShardPlacement};

/// The number of copies that a witness joins.
pub(crate) const COPIES: usize = 2;

/// The number of placed witnesses on each node that has had some.
pub(crate) type WitnessCounts = BTreeMap<NodeId, usize>;

/// What speaks against a witness on a node, the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WitnessMisfit {
    pub(crate) is_dead: bool,
    /// The node is not at the site that should have the majority, and the copies are no majority there.
    pub(crate) is_off_site: bool,
    pub(crate) crowding: Crowding,
    pub(crate) lacks_space: bool,
    /// A node that is only a witness has no other work.
    has_data: bool,
}

/// A policy, applied to the nodes that could have witnesses.
pub(crate) struct WitnessRule<'c> {
    catalog: &'c Catalog,
    policy: Policy,
    /// See [`crate::policy::Policies::wants_witness`].
    pub(crate) is_wanted: bool,
    candidates: Vec<(&'c NodeRecord, Locality)>,
    localities: BTreeMap<NodeId, Locality>,
    majority_site: Option<BTreeSet<NodeId>>,
    has_regions: bool,
}

impl<'c> WitnessRule<'c> {
    /// A new witness obeys the `further` policies too: those of an outdated archive.
    pub(crate) fn new(catalog: &'c Catalog, policy: &Policy, further: &[Policy]) -> WitnessRule<'c> {
        let localities = Locality::of_all(catalog);
        let candidates = localities.iter().filter_map(|(node, locality)| {
            let node: &NodeRecord = catalog.node(*node)?;
            let is_allowed = further.iter().chain([policy]).all(|policy| policy.allows(&node.facts));
            (node.may_witness() && is_allowed).then_some((node, *locality))
        });
        let candidates = Vec::from_iter(candidates);
        WitnessRule {
            catalog,
            policy: policy.clone(),
            is_wanted: catalog.policies().wants_witness(policy),
            has_regions: candidates.windows(2).any(|pair| pair[0].1.region != pair[1].1.region),
            majority_site: policy.majority_site(catalog),
            candidates,
            localities,
        }
    }

    /// Each node that could have the witness of these copies, with its misfit.
    pub(crate) fn choices(&self, copies: &[NodeId]) -> impl Iterator<Item = (WitnessMisfit, NodeId)> {
        let misfit = self.misfits(copies);
        let free = self.candidates.iter().filter(move |(node, _)| !copies.contains(&node.id));
        free.map(move |(node, locality)| (misfit(node, *locality), node.id))
    }

    /// That of a witness on one node. `None` if the node has left the cluster.
    pub(crate) fn misfit(&self, copies: &[NodeId], node: NodeId) -> Option<WitnessMisfit> {
        Some(self.misfits(copies)(self.catalog.node(node)?, *self.localities.get(&node)?))
    }

    fn misfits(&self, copies: &[NodeId]) -> impl Fn(&NodeRecord, Locality) -> WitnessMisfit {
        let places = Vec::from_iter(copies.iter().filter_map(|node| self.localities.get(node).copied()));
        let site = self.majority_site.as_ref().filter(|site| !copies.iter().all(|node| site.contains(node)));
        move |node, locality| {
            let crowding = locality.crowding(places.iter().copied());
            WitnessMisfit {
                is_dead: node.dead,
                is_off_site: site.is_some_and(|site| !site.contains(&node.id)),
                crowding: Crowding { region: if self.has_regions { crowding.region } else { 0 }, ..crowding },
                lacks_space: node.lacks_space,
                has_data: node.facts.storage,
            }
        }
    }

    /// The node that the witness of these copies must have, if it is on `now`. It stays wherever it works. It also stays after a change
    /// of the replication factor, until the number of copies has followed.
    pub(crate) fn required(
        &self,
        copies: &[NodeId],
        now: Option<NodeId>,
        counts: &WitnessCounts,
    ) -> Option<NodeId> {
        let usable = now
            .and_then(|node| self.catalog.node(node))
            .filter(|node| node.is_member() && self.policy.allows(&node.facts) && !copies.contains(&node.id));
        if copies.len() != COPIES {
            return usable
                .filter(|node| copies.len() < COPIES && self.is_wanted && node.may_witness())
                .and(now);
        }
        if usable.is_some_and(|node| node.may_witness() && !node.dead) || now.is_none() && !self.is_wanted {
            return now;
        }
        let is_silent = |node: NodeId| self.catalog.node(node).is_some_and(|node| node.is_silent);
        let best = self.choices(copies).min_by_key(|(misfit, node)| {
            (misfit.is_dead, is_silent(*node), *misfit, count_on(counts, *node), *node)
        });
        let (misfit, best) = best?;
        // A dead node is no better than another dead one, and worse than a draining one.
        let stays = misfit.is_dead && usable.is_some_and(|node| node.may_witness() || !node.dead);
        if stays { now } else { Some(best) }
    }
}

pub(crate) fn count_on(counts: &WitnessCounts, node: NodeId) -> usize {
    counts.get(&node).copied().unwrap_or(0)
}

/// Counts a witness that is placed, moved or removed.
pub(crate) fn count_move(counts: &mut WitnessCounts, from: Option<NodeId>, to: Option<NodeId>) {
    if let Some(count) = from.and_then(|node| counts.get_mut(&node)) {
        *count = count.saturating_sub(1);
    }
    if let Some(node) = to {
        *counts.entry(node).or_default() += 1;
    }
}

impl ShardPlacement {
    /// Whether it has a witness, or the number of copies that gets one.
    pub(crate) fn may_have_witness(&self) -> bool {
        self.witness.is_some() || self.replicas.len() == COPIES
    }
}
