//! Evaluates the command that replaces the search indexes of a collection.

use base::limits::INDEXES_MAX;
use base::versions::Feature;
use base::{Code, CollectionId, Error, Result};
use storage::KvBatch;

use super::moved_on;
use crate::settings::APPROXIMATE_VECTOR_SEARCH;
use crate::state::put_collection;
use crate::{Catalog, IndexState, Reply, SearchIndexRecord};

impl Catalog {
    /// Whether searches of a vector index may miss some of the best documents.
    pub fn is_approximate(&self, index: &SearchIndexRecord) -> bool {
        let by_default = || self.settings().flag(APPROXIMATE_VECTOR_SEARCH);
        index.kind.is_vector() && index.approximate().unwrap_or_else(by_default)
    }

    /// Replaces the search indexes of a collection.
    pub(super) fn change_search_indexes(
        &self,
        batch: &mut KvBatch,
        collection: CollectionId,
        changes_seen: u64,
        indexes: &[SearchIndexRecord],
    ) -> Result<Reply> {
        let mut record = self.active_collection(collection)?;
        if record.search_indexes == indexes {
            return Ok(Reply::Done);
        }
        if record.search_index_changes != changes_seen {
            return Err(moved_on("the search indexes were changed"));
        }
        if !self.has(Feature::SearchIndexes) {
            let message = "search indexes need all nodes to run this release: upgrade the others first";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        if indexes.len() > INDEXES_MAX {
            let message = format!("{} has too many search indexes: {}", record.namespace, indexes.len());
            return Err(Error::new(Code::CANNOT_CREATE_INDEX, message));
        }
        record.search_indexes = indexes.to_vec();
        record.search_index_changes += 1;
        super::implicit::drop_needless(&mut record);
        self.add_implicit_indexes(&mut record, IndexState::Building);
        put_collection(batch, &record);
        Ok(Reply::Done)
    }
}
