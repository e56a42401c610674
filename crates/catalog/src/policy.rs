//! The placement policy of a database: where its primaries and replicas belong (`docs/decisions/090-placement-policies.md`).
//!
//! It is a setting. A database without one has that of the cluster. Always holds: no replica is placed outside of `only`, even if its
//! shard then has fewer replicas.

use std::fmt;

use base::{Namespace, Result};
use bson::{Bson, Document};

use crate::locality::Domain;
use crate::record::archive_area;
use crate::{Catalog, NodeFacts, SettingChange};

/// The start of the names of these settings. The name of a database follows, or nothing for the cluster.
const SETTING: &str = "placement:";

/// Why a policy that [`Policy::needs_all_votes`] does not go with an even number of replicas.
pub const EVEN_REPLICAS: &str = "a home or a loss to survive needs an odd number of replicas, because one of an even number does not vote";

/// See the module's comment. An *area* is the name of a region or of a zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Policy {
    /// The area that has the primaries whenever it can.
    pub home: Option<String>,
    /// The area that has all replicas.
    pub only: Option<String>,
    /// The loss that each shard must survive. Without it, replicas are spread as widely as possible.
    pub survive: Option<Domain>,
}

impl Policy {
    /// Whether a node may have replicas.
    pub fn allows(&self, node: &NodeFacts) -> bool {
        self.only.as_ref().is_none_or(|area| node.is_in(area))
    }

    /// Whether primaries belong on a node.
    pub fn is_home(&self, node: &NodeFacts) -> bool {
        self.allows(node) && self.home.as_ref().is_none_or(|area| node.is_in(area))
    }

    /// Whether it counts on the vote of each replica.
    pub fn needs_all_votes(&self) -> bool {
        self.home.is_some() || self.survive.is_some()
    }

    /// Whether most replicas of a shard belong in the home region, so that writes wait for no other one.
    pub fn has_majority_at_home(&self, catalog: &Catalog) -> bool {
        let is_region =
            |home: &str| catalog.nodes().any(|node| node.facts.label(Domain::Region) == Some(home));
        self.survive == Some(Domain::Zone) && self.home.as_deref().is_some_and(is_region)
    }

    /// Its fields, as they are stored and shown.
    pub fn describe(&self) -> Document {
        let survive = self.survive.map(Domain::name);
        let fields = [("home", self.home.as_deref()), ("only", self.only.as_deref()), ("survive", survive)];
        fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), Bson::from(value?)))).collect()
    }

    /// The change that gives it to a database, or to the cluster. An empty policy removes the setting.
    pub fn change(&self, database: Option<&str>) -> Result<SettingChange> {
        let name = format!("{SETTING}{}", database.unwrap_or_default());
        match *self == Policy::default() {
            true => Ok(SettingChange::reset(name)),
            false => SettingChange::set(name, self.describe()),
        }
    }

    fn read(stored: &Bson) -> Policy {
        let field = |name| stored.as_document()?.get_str(name).ok();
        Policy {
            home: field("home").map(str::to_owned),
            only: field("only").map(str::to_owned),
            survive: field("survive").and_then(Domain::named),
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = self.describe();
        let parts = fields.iter().filter_map(|(name, value)| Some(format!("{name} {}", value.as_str()?)));
        f.write_str(&Vec::from_iter(parts).join(", "))
    }
}

impl Catalog {
    /// The policies that were set, each with its database. That of the cluster has none.
    pub fn policies(&self) -> impl Iterator<Item = (Option<&str>, Policy)> {
        let stored = self.settings().with_prefix(SETTING);
        stored
            .map(|(database, stored)| (Some(database).filter(|name| !name.is_empty()), Policy::read(stored)))
    }

    /// The policy that was set for a database, or for the cluster.
    pub fn own_policy(&self, database: Option<&str>) -> Option<Policy> {
        self.settings().get(&format!("{SETTING}{}", database.unwrap_or_default())).map(Policy::read)
    }

    /// The policy that holds for a database, or for the cluster.
    pub fn policy(&self, database: Option<&str>) -> Policy {
        self.own_policy(database).or_else(|| self.own_policy(None)).unwrap_or_default()
    }

    /// The policy that holds for a collection. The archive of an area stays there while any database does.
    pub fn policy_of(&self, namespace: &Namespace) -> Policy {
        match archive_area(namespace) {
            Some(Some(area)) if self.policies().any(|(_, policy)| policy.only.as_deref() == Some(area)) => {
                Policy { only: Some(area.to_owned()), ..Policy::default() }
            }
            _ if self.settings().with_prefix(SETTING).next().is_none() => Policy::default(),
            _ => self.policy(Some(&namespace.database)),
        }
    }
}
