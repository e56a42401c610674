//! Where the nodes of a month are, as their operator knows it.
//!
//! Invariant: nothing here asks the catalog, so the checks do not share its idea of an area.

use std::fmt;

use crate::world::World;

/// The places of the first nodes. The first one founds the cluster.
const LAYOUTS: [&[&str]; 9] = [
    &["eu/a", "us/d"],
    &["eu/a", "eu/b", "eu/c"],
    &["eu/a", "eu/a", "eu/a"],
    &["eu/a", "eu/b", "eu/c", "us/a"],
    &["us/d", "eu/a", "eu/a", "eu/a"],
    &["us/a", "us/b", "eu/a", "eu/b"],
    &["eu/a", "eu/a", "eu/a", "eu/b", "us/b"],
    &["ap/e", "us/d", "eu/a", "eu/b", "eu/c"],
    &["us/a", "us/b", "us/c", "eu/a", "eu/b", "eu/c"],
];
/// The same for months with witnesses, and the place of a node that is only a witness.
const WITNESS_LAYOUTS: [(&[&str], Option<&str>); 7] = [
    (&["eu/a", "eu/b"], Some("eu/c")),
    (&["eu/a", "us/d"], Some("ap/e")),
    (&["eu/a", "eu/a", "eu/b", "eu/b"], Some("us/a")),
    (&["eu/a", "eu/b", "us/a", "us/b"], Some("ap/e")),
    (&["eu/a", "eu/b", "eu/c"], None),
    (&["us/d", "eu/a", "eu/a", "eu/a"], None),
    (&["ap/e", "us/d", "eu/a", "eu/b", "eu/c"], None),
];
/// The places of later nodes.
const PLACES: [&str; 8] = ["eu/a", "eu/a", "eu/b", "eu/c", "us/a", "us/a", "us/d", "ap/e"];

/// The labels of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeLabels {
    pub(super) region: &'static str,
    pub(super) zone: &'static str,
}

/// A region, or one of its zones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Area {
    Region(&'static str),
    Zone(NodeLabels),
}

impl NodeLabels {
    /// The places of the nodes with which a month begins, and whether each node is only a witness.
    pub(super) fn draw_layout(world: &World) -> Vec<(NodeLabels, bool)> {
        let (with_data, witness) = match world.options.has_witnesses() {
            true => world.pick(&WITNESS_LAYOUTS),
            false => (world.pick(&LAYOUTS), None),
        };
        let with_data = with_data.iter().map(|place| (NodeLabels::parse(place), false));
        with_data.chain(witness.map(|place| (NodeLabels::parse(place), true))).collect()
    }

    pub(super) fn draw(world: &World) -> NodeLabels {
        NodeLabels::parse(world.pick(&PLACES))
    }

    /// Its region or its zone.
    pub(super) fn draw_area(self, world: &World) -> Area {
        world.pick(&[Area::Region(self.region), Area::Zone(self)])
    }

    fn parse(text: &'static str) -> NodeLabels {
        let (region, zone) = text.split_once('/').expect("a place is written REGION/ZONE");
        NodeLabels { region, zone }
    }
}

impl Area {
    pub(super) fn contains(self, place: NodeLabels) -> bool {
        self == Area::Region(place.region) || self == Area::Zone(place)
    }
}

impl fmt::Display for NodeLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.region, self.zone)
    }
}
