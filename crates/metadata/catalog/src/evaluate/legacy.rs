//! The implicit indexes for vectors, which a cluster has until its replicas derive segments ([`Feature::SearchSegments`]).

use base::versions::{ClusterVersion, Feature};
use storage::KvBatch;

use crate::state::put_collection;
use crate::{Catalog, CollectionRecord, IndexState, KeyKind};

/// The keys of the implicit indexes for the search indexes of a collection.
pub(super) fn vector_keys(catalog: &Catalog, record: &CollectionRecord) -> Vec<Vec<(String, KeyKind)>> {
    if catalog.has(Feature::SearchSegments) {
        return Vec::new();
    }
    let searches = record.search_indexes.iter().filter_map(|index| index.vectors().ok());
    searches.flat_map(|index| indexing::vector_keys(&index)).collect()
}

/// Drops them all, if the cluster's `next` version has no use for them.
pub(super) fn drop_vector_indexes(catalog: &Catalog, batch: &mut KvBatch, next: ClusterVersion) {
    for record in catalog.active().filter(|_| next.has(Feature::SearchSegments)) {
        let keys = vector_keys(catalog, record);
        if keys.is_empty() {
            continue;
        }
        let mut record = record.as_ref().clone();
        for (spec, state) in record.indexes.iter_mut().filter(|(spec, _)| keys.contains(&spec.key)) {
            *state = IndexState::Dropping;
            record.built.retain(|(index, _)| *index != spec.id);
        }
        put_collection(batch, &record);
    }
}
