//! Which losses a set of Raft groups survives, from where their voters are.
//!
//! A group survives a loss if a majority of its voters remains. Always holds: voters that are down count as lost already.

use std::collections::BTreeMap;

use base::NodeId;
use bson::{Document, doc};

use crate::Catalog;
use crate::locality::{Domain, Locality};

/// A zone or a region whose loss stops groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Weakness {
    /// Its first node.
    pub place: NodeId,
    /// The name of the first group that it stops.
    pub group: String,
    /// How many voters of that group it has.
    pub voters_there: usize,
    /// How many that group has.
    pub voters: usize,
}

/// See the module's comment.
#[derive(Clone, Debug)]
pub struct Survival<'c> {
    catalog: &'c Catalog,
    localities: BTreeMap<NodeId, Locality>,
    /// How many nodes may be lost, whichever they are.
    nodes: usize,
    weaknesses: BTreeMap<Domain, Weakness>,
}

impl<'c> Survival<'c> {
    /// That of no group.
    pub fn new(catalog: &'c Catalog) -> Survival<'c> {
        Survival {
            catalog,
            localities: Locality::of_all(catalog),
            nodes: usize::MAX,
            weaknesses: BTreeMap::new(),
        }
    }

    /// Adds a group with voters on these nodes.
    pub fn add(&mut self, name: impl Fn() -> String, voters: &[NodeId], is_up: impl Fn(NodeId) -> bool) {
        let up = voters.iter().filter(|node| is_up(**node));
        let up = Vec::from_iter(up.filter_map(|node| self.localities.get(node).copied()));
        let spare = up.len().saturating_sub(voters.len() / 2 + 1);
        self.nodes = self.nodes.min(spare);
        for domain in [Domain::Zone, Domain::Region] {
            let count = |place: NodeId| up.iter().filter(|other| other.of(domain) == place).count();
            let fullest = up.iter().map(|voter| (count(voter.of(domain)), voter.of(domain))).max();
            if let Some((voters_there, place)) = fullest.filter(|(count, _)| *count > spare) {
                let weakness = || Weakness { place, group: name(), voters_there, voters: voters.len() };
                self.weaknesses.entry(domain).or_insert_with(weakness);
            }
        }
    }

    /// Whether all groups survive the loss of any one zone, or of any one region.
    pub fn survives(&self, domain: Domain) -> bool {
        self.nodes > 0 && !self.weaknesses.contains_key(&domain)
    }

    /// The number of zones or regions that labels name.
    fn labelled(&self, domain: Domain) -> usize {
        let is_labelled =
            |node: &NodeId| self.catalog.node(*node).and_then(|node| node.facts.label(domain)).is_some();
        self.localities.iter().filter(|(node, own)| own.of(domain) == **node && is_labelled(node)).count()
    }

    /// Why the loss of a zone or region is not survived, as a sentence without its full stop.
    pub fn weakness(&self, domain: Domain) -> Option<String> {
        let Weakness { place, group, voters_there, voters } = self.weaknesses.get(&domain)?;
        let facts = &self.catalog.node(*place)?.facts;
        let place = match (facts.label(domain), domain) {
            (Some(label), _) => format!("{} {label}", domain.name()),
            (None, Domain::Zone) => format!("node {}", facts.name),
            (None, Domain::Region) => "the region of the nodes without a label".to_owned(),
        };
        Some(format!("{place} has {voters_there} of the {voters} voters of {group}"))
    }

    /// The losses that are survived, to follow "survives".
    pub fn summary(&self) -> String {
        let nodes = match self.nodes {
            0 => return "no loss of a node".to_owned(),
            1 => "any one node".to_owned(),
            more => format!("any {more} nodes"),
        };
        let survived = [Domain::Zone, Domain::Region]
            .into_iter()
            .filter(|domain| self.labelled(*domain) > 0 && self.survives(*domain));
        let mut losses = Vec::from_iter(
            [nodes].into_iter().chain(survived.map(|domain| format!("any one {}", domain.name()))),
        );
        let last = losses.pop().unwrap_or_default();
        match losses.is_empty() {
            true => format!("the loss of {last}"),
            false => format!("the loss of {} or {last}", losses.join(", ")),
        }
    }

    /// As clients see it. It tells of zones and regions only if nodes have these labels.
    pub fn describe(&self) -> Document {
        let count = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
        let mut described = doc! { "summary": self.summary(), "nodes": count(self.nodes) };
        for domain in [Domain::Zone, Domain::Region].into_iter().filter(|domain| self.labelled(*domain) > 0) {
            let of_domain = doc! {
                "count": count(self.labelled(domain)),
                "survives": self.survives(domain),
                "because": self.weakness(domain),
            };
            described.insert(domain.name(), of_domain);
        }
        described
    }
}
