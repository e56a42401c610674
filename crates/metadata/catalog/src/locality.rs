//! Where nodes are: each has a zone, which lies in a region. Both are labels of the node.
//!
//! Always holds: a node without a zone is a zone of its own, and all nodes without a region share one. So labels can be added node by
//! node. Zones of the same name in two regions are different zones.

use std::collections::BTreeMap;

use base::NodeId;

use crate::{Catalog, NodeFacts};

/// The label with the zone of a node.
pub const ZONE_LABEL: &str = "zone";
/// The label with its region.
pub const REGION_LABEL: &str = "region";

/// What can fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Domain {
    /// The nodes of a zone.
    Zone,
    /// The nodes of a region.
    Region,
}

impl Domain {
    /// Its name, which is also that of its label.
    pub fn name(self) -> &'static str {
        match self {
            Domain::Zone => ZONE_LABEL,
            Domain::Region => REGION_LABEL,
        }
    }

    /// The domain with this name.
    pub fn named(name: &str) -> Option<Domain> {
        [Domain::Zone, Domain::Region].into_iter().find(|domain| domain.name() == name)
    }
}

impl NodeFacts {
    /// The name of its zone or region, if it has one.
    pub fn label(&self, domain: Domain) -> Option<&str> {
        self.labels.get(domain.name()).map(String::as_str)
    }

    /// Whether its zone or its region has this name.
    pub fn is_in(&self, area: &str) -> bool {
        [Domain::Zone, Domain::Region].into_iter().any(|domain| self.label(domain) == Some(area))
    }
}

/// The zone and the region of a node, each named by its first node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Locality {
    /// The zone.
    pub zone: NodeId,
    /// The region.
    pub region: NodeId,
}

/// How many other replicas of a group share the region and the zone of one. Less is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Crowding {
    /// In its region.
    pub region: usize,
    /// In its zone.
    pub zone: usize,
}

impl Locality {
    /// Those of all members.
    pub fn of_all(catalog: &Catalog) -> BTreeMap<NodeId, Locality> {
        let (mut zones, mut regions) = (BTreeMap::new(), BTreeMap::new());
        let members = catalog.nodes().filter(|node| node.is_member());
        let localities = members.map(|node| {
            let region = node.facts.label(Domain::Region);
            let zone = node.facts.label(Domain::Zone);
            let zone = zone.map_or(node.id, |zone| *zones.entry((region, zone)).or_insert(node.id));
            (node.id, Locality { zone, region: *regions.entry(region).or_insert(node.id) })
        });
        localities.collect()
    }

    /// Its zone or its region.
    pub fn of(self, domain: Domain) -> NodeId {
        match domain {
            Domain::Zone => self.zone,
            Domain::Region => self.region,
        }
    }

    /// How crowded it is among these others.
    pub fn crowding(self, others: impl Iterator<Item = Locality>) -> Crowding {
        others.fold(Crowding::default(), |Crowding { region, zone }, other| Crowding {
            region: region + usize::from(other.region == self.region),
            zone: zone + usize::from(other.zone == self.zone),
        })
    }
}
