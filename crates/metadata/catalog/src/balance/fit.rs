//! How well a node suits a replica or the primary of a shard, under the shard's policy.
//!
//! Invariant: a [`Misfit`] is the cost that one replica adds to those of the others. So a move to a node with a lower one lowers the
//! cost of the shard, and such moves end.

use crate::locality::{Crowding, Domain, Locality};
use crate::policy::Policy;
use crate::{Catalog, NodeRecord};

/// What speaks against a replica on a node, the gravest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Misfit {
    /// The policy does not allow the node.
    pub(super) is_outside: bool,
    /// The node is not at home, where the shard lacks a replica.
    pub(super) is_away: bool,
    /// The node is not at the site that should have most replicas, and has not.
    pub(super) is_off_site: bool,
    pub(super) crowding: Crowding,
}

/// A policy, applied to the nodes of a model by their positions.
pub(super) struct Fit {
    pub(super) policy: Policy,
    /// The intended number of a shard's copies that vote.
    pub(super) voting_copies: usize,
    nodes: Vec<NodeFit>,
    /// How many replicas of a shard belong at the [`Policy::majority_site`].
    on_site: usize,
    has_regions: bool,
}

#[derive(PartialEq)]
struct NodeFit {
    locality: Locality,
    is_allowed: bool,
    is_home: bool,
    is_on_site: bool,
    is_slow: bool,
}

impl Fit {
    pub(super) fn new<'n>(
        catalog: &Catalog,
        policy: Policy,
        nodes: impl Iterator<Item = (&'n NodeRecord, Locality)>,
    ) -> Fit {
        let (site, replicas) = (policy.majority_site(catalog), catalog.policies().replicas_under(&policy));
        let nodes = Vec::from_iter(nodes.map(|(node, locality)| NodeFit {
            locality,
            is_allowed: policy.allows(&node.facts),
            is_home: policy.is_home(&node.facts),
            is_on_site: site.as_ref().is_some_and(|site| site.contains(&node.id)),
            is_slow: node.slow.is_some(),
        }));
        // A witness completes the majority, so that the other site has a copy. But to survive a zone at home takes a second copy there.
        let by_witness =
            usize::from(catalog.policies().wants_witness(&policy) && policy.survive != Some(Domain::Zone));
        let on_site = if site.is_some() { replicas / 2 + 1 - by_witness } else { 0 };
        let has_regions = nodes.windows(2).any(|pair| pair[0].locality.region != pair[1].locality.region);
        Fit {
            voting_copies: catalog.policies().voting_copies_under(&policy),
            policy,
            nodes,
            on_site,
            has_regions,
        }
    }

    pub(super) fn allows(&self, node: usize) -> bool {
        self.nodes[node].is_allowed
    }

    pub(super) fn is_home(&self, node: usize) -> bool {
        self.nodes[node].is_home
    }

    /// Whether any replica fits two nodes equally well.
    pub(super) fn are_alike(&self, one: usize, other: usize) -> bool {
        self.nodes[one] == self.nodes[other]
    }

    /// That of a replica on `node`, beside these others.
    pub(super) fn misfit(&self, node: usize, others: impl Iterator<Item = usize> + Clone) -> Misfit {
        let (own, others) = (&self.nodes[node], others.map(|other| &self.nodes[other]));
        let crowding = own.locality.crowding(others.clone().map(|other| other.locality));
        Misfit {
            is_outside: !own.is_allowed,
            is_away: self.policy.home.is_some() && !own.is_home && !others.clone().any(|other| other.is_home),
            is_off_site: !own.is_on_site && others.filter(|other| other.is_on_site).count() < self.on_site,
            crowding: Crowding { region: if self.has_regions { crowding.region } else { 0 }, ..crowding },
        }
    }

    /// The primary belongs on a replica with the lowest rank. A slow node at home would cost more than the way to another region.
    pub(super) fn primary_rank(&self, node: usize) -> (bool, bool) {
        (self.nodes[node].is_slow, !self.nodes[node].is_home)
    }
}
