//! The cluster's version, see `base::versions`.
//!
//! Always holds: every node of the cluster supports it, unless one was replaced by an older program; such a node
//! refuses to start.

use base::versions::ClusterVersion;
use base::{Code, Error, Result};
use storage::KvBatch;

use super::legacy;
use crate::record::encode;
use crate::state::{CLUSTER_KEY, Catalog};
use crate::{ClusterRecord, NodeFacts};

pub(super) fn raise_version(catalog: &Catalog, batch: &mut KvBatch, to: ClusterVersion) -> Result<()> {
    let behind = |facts: &NodeFacts| facts.versions.end_before(to);
    let mut members = catalog.nodes.values().filter(|node| node.is_member());
    if let Some(node) = members.find(|node| behind(&node.facts)) {
        let (name, versions) = (&node.facts.name, node.facts.versions);
        let message = format!("{name} supports {versions} and not {to}");
        return Err(Error::new(Code::ILLEGAL_OPERATION, message));
    }
    if let Some(version) = catalog.cluster.version.raised_to(to) {
        batch.put(CLUSTER_KEY, encode(&ClusterRecord { version, ..catalog.cluster.as_ref().clone() }));
        legacy::drop_vector_indexes(catalog, batch, version);
    }
    Ok(())
}
