//! Builds and drops the implicit index behind the option `uniqueIds` (`docs/decisions/076-choosing-a-shard-key.md`).
//!
//! Always holds: the catalog drops an index whose build has failed, whether or not a client still waits for it.

use std::sync::Arc;

use base::Result;
use catalog::{CollectionRecord, IndexSpec};
use cluster::OperationContext;

use super::{Indexes, Unbuilt, active};

impl Indexes {
    /// On return, `_id` is unique over all shards. Fails with `DuplicateKey` (11000), and leaves nothing behind, if it is not.
    pub(crate) async fn require_unique_ids(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
    ) -> Result<()> {
        let added = self.add_indexes(cx, record.id, &[IndexSpec::unique_ids_index()]).await?;
        // An earlier command may have begun the build.
        let first = record.unique_ids_index().map_or(record.next_index, |(spec, _)| spec.id);
        let built = self.cluster.catalog.wait_for(cx, |catalog| match active(catalog, record.id) {
            None => Some(Err(Unbuilt::Aborted("the collection was dropped"))),
            Some(now) if now.unique_ids_index().is_some() => now.has_unique_ids().then_some(Ok(())),
            Some(now) => {
                let is_of_client = |id| now.indexes.iter().any(|(spec, _)| spec.id == id && spec.is_shown());
                let failure =
                    now.failures.iter().rfind(|failed| failed.index >= first && !is_of_client(failed.index));
                Some(Err(failure
                    .cloned()
                    .map_or(Unbuilt::Aborted("another command has ended the check"), Unbuilt::Failed)))
            }
        });
        let Err(unbuilt) = built.await? else { return Ok(()) };
        let error = self.error_of(record.id, unbuilt).await;
        if active(&self.cluster.catalog.copy(), record.id).is_some() {
            self.drop_index_ids(cx, record, added).await?;
        }
        Err(error.context(format!("_id cannot be made unique over all shards of {}", record.namespace)))
    }

    /// On return, no shard asks another one for an `_id` because of the option.
    pub(crate) async fn waive_unique_ids(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
    ) -> Result<()> {
        let index = record.unique_ids_index().map(|(spec, _)| spec.id);
        self.drop_index_ids(cx, record, Vec::from_iter(index)).await
    }
}
