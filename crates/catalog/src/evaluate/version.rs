//! The cluster's version, see `base::versions`.
//!
//! Always holds: every node of the cluster supports it, unless one was replaced by an older program; such a node
//! refuses to start.

use base::versions::Versions;
use base::{Code, Error, Result};
use storage::KvBatch;

use crate::record::encode;
use crate::state::{CLUSTER_KEY, Catalog};
use crate::{ClusterRecord, NodeFacts};

impl Catalog {
    /// The newest version that every node of the cluster supports.
    pub fn supported_version(&self) -> u32 {
        let members = self.nodes.values().filter(|node| node.is_member());
        members.map(|node| node.facts.versions.max).min().unwrap_or(Versions::FIRST.max)
    }

    /// Fails with `InvalidOptions` (72) when a program cannot take part in the cluster at its version.
    pub fn check_supports(&self, supported: Versions) -> Result<()> {
        let version = self.cluster.version;
        if supported.contain(version) {
            return Ok(());
        }
        let advice = match supported.max < version {
            true => "install a newer release on this node",
            false => "first upgrade all nodes to a release in between",
        };
        let message =
            format!("the cluster is at version {version}, and this node supports {supported}: {advice}");
        Err(Error::new(Code::INVALID_OPTIONS, message))
    }

    pub(super) fn raise_version(&self, batch: &mut KvBatch, to: u32) -> Result<()> {
        let behind = |facts: &NodeFacts| facts.versions.max < to;
        let mut members = self.nodes.values().filter(|node| node.is_member());
        if let Some(node) = members.find(|node| behind(&node.facts)) {
            let (name, versions) = (&node.facts.name, node.facts.versions);
            let message = format!("{name} supports {versions} and not {to}");
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        if to > self.cluster.version {
            batch.put(CLUSTER_KEY, encode(&ClusterRecord { version: to, ..self.cluster.as_ref().clone() }));
        }
        Ok(())
    }
}
