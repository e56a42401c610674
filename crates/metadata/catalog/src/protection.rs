//! The protections that a cluster requires of its nodes.
//!
//! Each node reports the protections that it uses, and those that its operator has *waived*. A protection *binds* when some member uses
//! it, and every other member uses or waives it. A node that does neither can then not join, and cannot report its facts. So a protection
//! is turned on node by node, and binds with the last node. It is turned off by a waiver on each node.
//!
//! Always holds: a protection that binds does so until no member uses it. Before [`Feature::ClusterProtection`], no node has any.

use base::versions::{ClusterVersion, Feature};
use base::words::listed;
use base::{Code, Error, Result};

use crate::record::{Protection, Protections};
use crate::{Catalog, NodeFacts};

impl Catalog {
    /// Whether a protection binds.
    pub fn requires(&self, protection: Protection) -> bool {
        let members = || self.nodes().filter(|node| node.is_member()).map(|node| node.facts.protections);
        members().any(|member| member.used.contains(protection))
            && !members().any(|member| member.lacks(protection))
    }

    /// Fails with `InvalidOptions` (72) if a node lacks a protection that binds.
    pub fn check_protections(&self, node: Protections) -> Result<()> {
        let lacking = Protection::ALL.into_iter().filter(|each| node.lacks(*each) && self.requires(*each));
        let (options, names): (Vec<_>, Vec<_>) = lacking.map(|each| (each.option(), each.name())).unzip();
        if options.is_empty() {
            return Ok(());
        }
        let (options, names) = (listed(&options), names.join(","));
        let message = format!(
            "the cluster requires {options} of each node. If you mean to give that protection up, start this node with --without \
             {names}, or with PSDB_WITHOUT={names}"
        );
        Err(Error::new(Code::INVALID_OPTIONS, message))
    }
}

impl NodeFacts {
    /// What a cluster of this version keeps of these facts. An older leader would drop the protections.
    #[must_use]
    pub fn at_version(&self, version: ClusterVersion) -> NodeFacts {
        match version.has(Feature::ClusterProtection) {
            true => self.clone(),
            false => NodeFacts { protections: Protections::default(), ..self.clone() },
        }
    }
}
