//! The cluster's version, see `base::versions`.
//!
//! Always holds: every node of the cluster supports it, unless one was replaced by an older program; such a node
//! refuses to start.

use base::versions::{ClusterVersion, Versions};
use base::{Code, Error, Result};
use storage::KvBatch;

use crate::record::encode;
use crate::state::{CLUSTER_KEY, Catalog};
use crate::{ClusterRecord, NodeFacts};

impl Catalog {
    /// The newest version that every node of the cluster supports.
    pub fn supported_version(&self) -> ClusterVersion {
        let members = self.nodes.values().filter(|node| node.is_member());
        Versions::newest_common(members.map(|node| node.facts.versions))
    }

    /// Fails with `InvalidOptions` (72) when a program cannot take part in the cluster at its version.
    pub fn check_supports(&self, supported: Versions) -> Result<()> {
        let version = self.cluster.version;
        if supported.contain(version) {
            return Ok(());
        }
        let advice = match supported.end_before(version) {
            true => "install a newer release on this node",
            false => "first upgrade all nodes to a release in between",
        };
        let message =
            format!("the cluster is at version {version}, and this node supports {supported}: {advice}");
        Err(Error::new(Code::INVALID_OPTIONS, message))
    }

    pub(super) fn raise_version(&self, batch: &mut KvBatch, to: ClusterVersion) -> Result<()> {
        let behind = |facts: &NodeFacts| facts.versions.end_before(to);
        let mut members = self.nodes.values().filter(|node| node.is_member());
        if let Some(node) = members.find(|node| behind(&node.facts)) {
            let (name, versions) = (&node.facts.name, node.facts.versions);
            let message = format!("{name} supports {versions} and not {to}");
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        if let Some(version) = self.cluster.version.raised_to(to) {
            batch.put(CLUSTER_KEY, encode(&ClusterRecord { version, ..self.cluster.as_ref().clone() }));
            self.drop_vector_indexes(batch, version);
        }
        Ok(())
    }
}
