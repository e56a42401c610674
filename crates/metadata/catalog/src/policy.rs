//! The placement policy of a database: where its primaries and replicas belong (`docs/decisions/090-placement-policies.md`).
//!
//! It is a setting. A database without one has that of the cluster. Always holds: no replica is placed outside of `only`, even if its
//! shard then has fewer replicas.

use std::collections::BTreeSet;
use std::fmt;

use base::{Namespace, NodeId, Result};
use bson::{Bson, Document};

use crate::locality::{Domain, Locality};
use crate::record::archive_key;
use crate::{Catalog, NodeFacts, NodeRecord, SettingChange};

/// The start of the names of these settings. The name of a database follows, or nothing for the cluster.
const SETTING: &str = "placement:";

/// Why a policy that [`Policy::needs_all_votes`] does not go with an even number of replicas.
pub const EVEN_REPLICAS: &str = "a home or a loss to survive needs an odd number of replicas, or two and a witness, because one of an even number does not vote";

/// Where the data of a database belongs. An *area* is the name of a region or of a zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Policy {
    /// The area that has the primaries whenever it can.
    pub home: Option<String>,
    /// The area that has all replicas.
    pub only: Option<String>,
    /// The loss that each shard must survive. Without it, replicas are spread as widely as possible.
    pub survive: Option<Domain>,
    /// The region in which `home` and `only` lie, so that a zone of the same name elsewhere is not meant. It is empty for the nodes
    /// without a region, and `None` until [`Policies::pinned`] has set it.
    pub region: Option<String>,
}

impl Policy {
    /// Whether a node may have replicas.
    pub fn allows(&self, node: &NodeFacts) -> bool {
        self.only.as_ref().is_none_or(|area| self.covers(area, node))
    }

    /// Whether primaries belong on a node.
    pub fn is_home(&self, node: &NodeFacts) -> bool {
        self.allows(node) && self.home.as_ref().is_none_or(|area| self.covers(area, node))
    }

    /// Whether a node is in one of the policy's areas.
    pub fn covers(&self, area: &str, node: &NodeFacts) -> bool {
        node.is_in(area) && self.region.as_deref().is_none_or(|region| region == region_of(node))
    }

    /// Whether it names a place.
    pub fn has_area(&self) -> bool {
        self.home.is_some() || self.only.is_some()
    }

    /// Whether it counts on the vote of each replica.
    pub fn needs_all_votes(&self) -> bool {
        self.home.is_some() || self.survive.is_some()
    }

    /// The nodes on which most voters of a shard belong, so that writes neither wait for the others nor stop without them.
    pub fn majority_site(&self, catalog: &Catalog) -> Option<BTreeSet<NodeId>> {
        let home = self.home.as_deref()?;
        let votes = if catalog.policies().wants_witness(self) {
            NodeRecord::may_witness
        } else {
            NodeRecord::is_in_use
        };
        let nodes = Vec::from_iter(
            catalog.nodes().filter(|node| votes(node) && self.allows(&node.facts)).map(AsRef::as_ref),
        );
        let survives_zones = self.survive == Some(Domain::Zone);
        if survives_zones && nodes.iter().any(|node| region_of(&node.facts) == home) {
            return Some(
                catalog.nodes().filter(|node| self.is_home(&node.facts)).map(|node| node.id).collect(),
            );
        }
        let (site, localities) = (self.home_of_two_sites(catalog, &nodes)?, Locality::of_all(catalog));
        let zones = BTreeSet::from_iter(site.iter().filter_map(|node| Some(localities.get(node)?.zone)));
        (!survives_zones || zones.len() > 1).then_some(site)
    }

    /// Whether a `new` policy allows data outside of the area to which this one confines it, now or on later nodes.
    pub fn is_left_by(&self, new: &Policy, catalog: &Catalog) -> bool {
        let is_wider = new.only.is_none() || new.only == new.region && self.only != new.only;
        let is_outside = |node: &NodeRecord| {
            (node.is_in_use() || node.may_witness()) && new.allows(&node.facts) && !self.allows(&node.facts)
        };
        self.only.is_some() && (is_wider || catalog.nodes().any(|node| is_outside(node)))
    }

    /// If these nodes form two sites, the nodes of the site that has the policy's area. Sites are regions, or the zones of a single region.
    /// One of two sites has the majority of each group in any case, so giving all majorities to the home costs nothing.
    pub(crate) fn home_of_two_sites(
        &self,
        catalog: &Catalog,
        nodes: &[&NodeRecord],
    ) -> Option<BTreeSet<NodeId>> {
        if !self.has_area() {
            return None;
        }
        let localities = Locality::of_all(catalog);
        let places = |domain, is_counted: &dyn Fn(&NodeFacts) -> bool| {
            let counted = nodes.iter().filter(|node| is_counted(&node.facts));
            BTreeSet::from_iter(counted.filter_map(|node| Some(localities.get(&node.id)?.of(domain))))
        };
        let domain = if places(Domain::Region, &|_| true).len() > 1 { Domain::Region } else { Domain::Zone };
        let homes = places(domain, &|node| self.is_home(node));
        let site =
            localities.iter().filter(|(_, own)| homes.contains(&own.of(domain))).map(|(node, _)| *node);
        (places(domain, &|_| true).len() == 2 && homes.len() == 1).then(|| site.collect())
    }

    /// The fields that an operator has given.
    pub fn describe(&self) -> Document {
        let survive = self.survive.map(Domain::name);
        let fields = [("home", self.home.as_deref()), ("only", self.only.as_deref()), ("survive", survive)];
        fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), Bson::from(value?)))).collect()
    }

    /// All its fields, as they are stored.
    pub(crate) fn stored(&self) -> Document {
        let mut stored = self.describe();
        stored.extend(self.region.as_deref().map(|region| ("region".to_owned(), Bson::from(region))));
        stored
    }

    /// The change that gives it to a database, or to the cluster. An empty policy removes the setting.
    pub fn change(&self, database: Option<&str>) -> Result<SettingChange> {
        let name = format!("{SETTING}{}", database.unwrap_or_default());
        match *self == Policy::default() {
            true => Ok(SettingChange::reset(name)),
            false => SettingChange::set(name, self.stored()),
        }
    }

    /// Whether a change of a setting is that of a policy.
    pub(crate) fn is_changed_by(change: &SettingChange) -> bool {
        change.name.starts_with(SETTING)
    }

    fn read(stored: &Bson) -> Policy {
        stored.as_document().map(Policy::from_stored).unwrap_or_default()
    }

    fn from_stored(stored: &Document) -> Policy {
        let field = |name| stored.get_str(name).ok();
        Policy {
            home: field("home").map(str::to_owned),
            only: field("only").map(str::to_owned),
            survive: field("survive").and_then(Domain::named),
            region: field("region").map(str::to_owned),
        }
    }
}

pub(crate) fn region_of(node: &NodeFacts) -> &str {
    node.label(Domain::Region).unwrap_or_default()
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = self.describe();
        let parts = fields.iter().filter_map(|(name, value)| Some(format!("{name} {}", value.as_str()?)));
        f.write_str(&Vec::from_iter(parts).join(", "))
    }
}

/// The placement policies, and the replicas that they ask for on the present nodes.
#[derive(Clone, Copy)]
pub struct Policies<'c> {
    catalog: &'c Catalog,
}

impl Catalog {
    /// The placement policies, and the replicas that they ask for on the present nodes.
    pub fn policies(&self) -> Policies<'_> {
        Policies { catalog: self }
    }
}

impl<'c> Policies<'c> {
    /// The policies that were set, each with its database. That of the cluster has none.
    pub fn all(self) -> impl Iterator<Item = (Option<&'c str>, Policy)> {
        let stored = self.catalog.settings().with_prefix(SETTING);
        stored
            .map(|(database, stored)| (Some(database).filter(|name| !name.is_empty()), Policy::read(stored)))
    }

    /// The policy that was set for a database, or for the cluster.
    pub fn own(self, database: Option<&str>) -> Option<Policy> {
        self.catalog.settings().get(&format!("{SETTING}{}", database.unwrap_or_default())).map(Policy::read)
    }

    /// The policy that holds for a database, or for the cluster.
    pub fn of_database(self, database: Option<&str>) -> Policy {
        self.own(database).or_else(|| self.own(None)).unwrap_or_default()
    }

    /// The policy that holds for a collection. An archive keeps the policy with which it was made.
    pub fn of(self, namespace: &Namespace) -> Policy {
        let policy = match archive_key(namespace) {
            None if self.catalog.settings().with_prefix(SETTING).next().is_none() => {
                return Policy::default();
            }
            None => return self.of_database(Some(&namespace.database)),
            Some(area) => {
                match (self.catalog.archive(area).and_then(|record| record.log.archive.as_ref()), area) {
                    (Some(archive), _) if !archive.is_outdated => {
                        return Policy::from_stored(&archive.policy);
                    }
                    (Some(archive), _) => Policy::from_stored(&archive.policy),
                    (None, Some(area)) => Policy { only: Some(area.to_owned()), ..Policy::default() },
                    (None, None) => return self.of_database(None),
                }
            }
        };
        // Nobody pins the region of an archive that is about to be replaced.
        let oldest = self.regions_of(&policy).first().map(|region| (*region).to_owned());
        Policy { region: policy.region.or(oldest), ..policy }
    }

    /// The policy with the region that its areas mean now. While nodes there have no region, an operator may be adding that label node by
    /// node. The region then stays open, unless `newcomer` would bring another one.
    pub fn pinned(self, policy: &Policy, newcomer: Option<&NodeFacts>) -> Policy {
        let regions = self.regions_of(policy);
        let is_stranger = |node: &NodeFacts| {
            policy.home.iter().chain(&policy.only).any(|area| node.is_in(area))
                && !regions.contains(&region_of(node))
        };
        if policy.region.is_some() || regions.contains(&"") && !newcomer.is_some_and(is_stranger) {
            return policy.clone();
        }
        let region = regions.iter().find(|region| !region.is_empty()).or(regions.first());
        Policy { region: region.map(|region| (*region).to_owned()), ..policy.clone() }
    }

    /// The region of each node with data in the areas of a policy, the oldest node first.
    fn regions_of(self, policy: &Policy) -> Vec<&'c str> {
        let Some(area) = policy.only.as_ref().or(policy.home.as_ref()) else { return Vec::new() };
        let there = self
            .catalog
            .nodes()
            .filter(|node| node.is_member() && node.facts.storage && node.facts.is_in(area));
        there.map(|node| region_of(&node.facts)).collect()
    }

    /// The intended number of copies of a shard with this policy. It is lower than [`Catalog::replicas_wanted`] in a small area.
    pub fn replicas_under(self, policy: &Policy) -> usize {
        let allowed = self.catalog.nodes().filter(|node| node.is_in_use() && policy.allows(&node.facts));
        allowed.take(self.catalog.cluster().replication_factor as usize).count()
    }

    /// Whether a shard with this policy should have a witness: it has two copies, and the policy allows a third node, dead or not.
    pub fn wants_witness(self, policy: &Policy) -> bool {
        let mut allowed =
            self.catalog.nodes().filter(|node| node.may_witness() && policy.allows(&node.facts));
        self.catalog.cluster().has_witnesses && self.replicas_under(policy) == 2 && allowed.nth(2).is_some()
    }

    /// The intended number of voters of a shard with this policy.
    pub fn voters_under(self, policy: &Policy) -> usize {
        voters_among(self.replicas_under(policy) + usize::from(self.wants_witness(policy)))
    }

    /// How many of them are copies.
    pub(crate) fn voting_copies_under(self, policy: &Policy) -> usize {
        self.voters_under(policy).min(self.replicas_under(policy))
    }
}

/// The number of voters among `replicas` replicas, which is odd.
pub fn voters_among(replicas: usize) -> usize {
    if replicas.is_multiple_of(2) { replicas.saturating_sub(1) } else { replicas }
}
