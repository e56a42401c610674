//! The cluster's version, see `base::versions`.
//!
//! Always holds: every node that takes part in the cluster supports it. Any other node refuses to start, or is refused.

use base::versions::ClusterVersion;
use base::{Code, Error, Result};
use storage::KvBatch;

use crate::record::encode;
use crate::state::{CLUSTER_KEY, Catalog, put_collection};
use crate::{ClusterRecord, IndexSpec, IndexState, NodeFacts};

pub(super) fn raise_version(catalog: &Catalog, batch: &mut KvBatch, to: ClusterVersion) -> Result<()> {
    if let Some(NodeFacts { name, versions, .. }) =
        catalog.deciding_versions().find(|facts| facts.versions.end_before(to))
    {
        let message = format!("{name} supports {versions} and not {to}");
        return Err(Error::new(Code::ILLEGAL_OPERATION, message));
    }
    if let Some(version) = catalog.cluster.version.raised_to(to) {
        batch.put(CLUSTER_KEY, encode(&ClusterRecord { version, ..catalog.cluster.as_ref().clone() }));
        drop_vector_indexes(catalog, batch);
    }
    Ok(())
}

/// Releases without segments have created these implicit indexes for search indexes.
fn drop_vector_indexes(catalog: &Catalog, batch: &mut KvBatch) {
    let is_obsolete = |spec: &IndexSpec, state: IndexState| state.is_live() && spec.is_obsolete();
    for record in
        catalog.active().filter(|record| record.indexes.iter().any(|(spec, state)| is_obsolete(spec, *state)))
    {
        let mut record = record.as_ref().clone();
        for (spec, state) in record.indexes.iter_mut().filter(|(spec, state)| is_obsolete(spec, *state)) {
            *state = IndexState::Dropping;
            record.built.retain(|(index, _)| *index != spec.id);
        }
        put_collection(batch, &record);
    }
}
