//! Creates, lists and drops the indexes of a collection.
//!
//! Always holds: an index is committed in the catalog before a shard builds it (`index_build`). On return, a change is in effect in all shards.

mod options;
mod search;
mod unique_ids;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Code, CollectionId, Error, IndexId, Namespace, Result};
use catalog::{
    Catalog, CollectionRecord, CollectionState, Command, IndexFailure, IndexSpec, IndexState, Reply,
    key_document,
};
use cluster::command::buckets::check_not_buckets;
use cluster::command::{CreateIndexesCommand, CreateIndexesReply, IndexSelector};
use cluster::peer::FailedWork;
use cluster::resolve::{counted_indexes, live_indexes};
use cluster::{Cluster, OperationContext};
use shard::client::ShardClient;

use crate::adoption::{await_reshard_end, await_shards};

/// The code for `dropIndexes` of a clustered index.
const CANNOT_DROP_CLUSTERED_INDEX: Code = Code(5_979_800);

/// Executes the commands that define indexes.
pub struct Indexes {
    cluster: Arc<Cluster>,
    client: Arc<ShardClient>,
}

impl Indexes {
    pub fn new(cluster: &Arc<Cluster>, client: &Arc<ShardClient>) -> Indexes {
        Indexes { cluster: Arc::clone(cluster), client: Arc::clone(client) }
    }

    /// Builds indexes of an existing collection. On return, they are ready. If a build fails, for example because of a duplicate key,
    /// all new indexes of the command are dropped.
    pub async fn create_indexes(
        &self,
        cx: &OperationContext,
        command: CreateIndexesCommand,
    ) -> Result<CreateIndexesReply> {
        let before = self.cluster.names.existing(&command.namespace).await?;
        let mut added = self.add_indexes(cx, before.id, &command.indexes).await?;
        let built = self.cluster.catalog.wait_for(cx, |catalog| match active(catalog, before.id) {
            Some(record) => built(record, &command.indexes),
            None => Some(Err(Unbuilt::Aborted("the collection was dropped"))),
        });
        let built = built.await?;
        // By its id: another collection may have its name now.
        let after = active(&self.cluster.catalog.copy(), before.id).cloned();
        if let Err(unbuilt) = built {
            let error = self.error_of(before.id, unbuilt).await;
            if let Some(record) = &after {
                // An earlier attempt of the command may have added the failed index.
                for (spec, state) in &record.indexes {
                    let is_wanted = command.indexes.iter().any(|wanted| wanted.name == spec.name);
                    if is_wanted && *state == IndexState::Failed && !added.contains(&spec.id) {
                        added.push(spec.id);
                    }
                }
                self.drop_index_ids(cx, record, added).await?;
            }
            return Err(error.context(format!("Index build failed: Collection {}", command.namespace)));
        }
        let after = after.as_ref().unwrap_or(&before);
        Ok(CreateIndexesReply {
            num_indexes_before: counted_indexes(&before).count(),
            num_indexes_after: counted_indexes(after).count(),
            created_collection: false,
        })
    }

    async fn error_of(&self, collection: CollectionId, unbuilt: Unbuilt) -> Error {
        match unbuilt {
            Unbuilt::Aborted(why) => Error::new(Code::INDEX_BUILD_ABORTED, why),
            Unbuilt::Failed(IndexFailure { index, failure }) => {
                self.cluster.withheld.disclose(FailedWork::Index(collection, index), &failure).await
            }
        }
    }

    /// Adds indexes to the catalog. Waits while the collection is being resharded.
    pub(crate) async fn add_indexes(
        &self,
        cx: &OperationContext,
        collection: CollectionId,
        indexes: &[IndexSpec<()>],
    ) -> Result<Vec<IndexId>> {
        loop {
            let command = |catalog: &Catalog| {
                let record = catalog.collection(collection);
                let record = record.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, "ns not found"))?;
                let (drops_seen, indexes) = (record.index_drops, indexes.to_vec());
                Ok(Command::AddIndexes { collection, drops_seen, indexes })
            };
            match self.cluster.catalog.change_seen(&command).await {
                Ok(Reply::Indexes(added)) => return Ok(added),
                Ok(other) => unreachable!("the catalog replied to AddIndexes with {other:?}"),
                Err(error) if error.code == Code::CONFLICTING_OPERATION_IN_PROGRESS => {
                    await_reshard_end(&self.cluster.catalog, cx, collection).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// `listIndexes`. Fails with `NamespaceNotFound` (26).
    pub async fn list_indexes(&self, cx: &OperationContext, namespace: Namespace) -> Result<Vec<IndexSpec>> {
        let catalog = self.cluster.cutoffs.catalog_to_read(cx).await?;
        catalog.check_no_view(&namespace)?;
        check_not_buckets(&namespace)?;
        let record = catalog.find(&namespace).ok_or_else(|| {
            Error::new(Code::NAMESPACE_NOT_FOUND, format!("ns does not exist: {namespace}"))
        })?;
        // As in MongoDB, a time series does not show the index on `_id`.
        let is_shown = |spec: &&IndexSpec| spec.id != IndexId(0) || record.options.time_series.is_none();
        let mut shown: Vec<IndexSpec> = live_indexes(record).filter(is_shown).cloned().collect();
        if let (Some(name), Some(index)) = (&record.options.clustered_index, shown.first_mut()) {
            index.name.clone_from(name);
            index.options.clustered = true;
            let expiry = record.options.expire_after_s;
            index.options.expire_after_s = expiry.map(|seconds| i32::try_from(seconds).unwrap_or(i32::MAX));
        }
        Ok(shown)
    }

    /// `dropIndexes`. Returns the number of indexes before. Fails with `IndexNotFound` (27), and with
    /// `InvalidOptions` (72) for the index on `_id`.
    pub async fn drop_indexes(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        selector: IndexSelector,
    ) -> Result<usize> {
        let catalog = self.cluster.catalog.now().await?;
        catalog.check_no_view(&namespace)?;
        check_not_buckets(&namespace)?;
        let record = catalog.find(&namespace);
        let record = record
            .ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, format!("ns not found {namespace}")))?;
        match select(record, &selector) {
            Ok(ids) => self.drop_index_ids(cx, record, ids).await?,
            Err(error) => {
                // Another client may still be dropping it. Wait until it is gone before reporting that it does not
                // exist.
                if record.indexes.iter().any(|(_, state)| *state == IndexState::Dropping) {
                    await_shards(&self.client, cx, record).await?;
                }
                return Err(error);
            }
        }
        Ok(counted_indexes(record).count())
    }

    /// On return, no query reads the indexes, and no write fails because of them.
    async fn drop_index_ids(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        indexes: Vec<IndexId>,
    ) -> Result<()> {
        if indexes.is_empty() {
            return Ok(());
        }
        self.cluster.catalog.change(Command::DropIndexes { collection: record.id, indexes }).await?;
        await_shards(&self.client, cx, record).await
    }
}

/// The ids of the selected indexes. Fails with `InvalidOptions` (72) for the index on `_id`.
fn select(record: &CollectionRecord, selector: &IndexSelector) -> Result<Vec<IndexId>> {
    let chosen = selected(record, selector)?;
    if chosen.iter().any(|spec| spec.id == IndexId(0)) {
        if record.options.clustered_index.is_some() {
            return Err(Error::new(CANNOT_DROP_CLUSTERED_INDEX, "cannot drop the clustered index"));
        }
        return Err(Error::new(Code::INVALID_OPTIONS, "cannot drop _id index"));
    }
    Ok(chosen.into_iter().map(|spec| spec.id).collect())
}

/// The selected indexes. Fails with `IndexNotFound` (27).
fn selected<'r>(record: &'r CollectionRecord, selector: &IndexSelector) -> Result<Vec<&'r IndexSpec>> {
    let not_found = |what: String| Error::new(Code::INDEX_NOT_FOUND, what);
    Ok(match selector {
        IndexSelector::All => live_indexes(record).filter(|spec| spec.id != IndexId(0)).collect(),
        IndexSelector::Names(names) => {
            let find = |name: &String| {
                let found = live_indexes(record).find(|spec| spec.name == *name);
                found.ok_or_else(|| not_found(format!("index not found with name [{name}]")))
            };
            // As in MongoDB, the second of two equal names is not found, because the first one drops the index.
            let mut seen = BTreeSet::new();
            if let Some(name) = names.iter().find(|name| !seen.insert(*name)) {
                return Err(not_found(format!("index not found with name [{name}]")));
            }
            names.iter().map(find).collect::<Result<_>>()?
        }
        IndexSelector::Key(key) => {
            let found: Vec<&IndexSpec> = live_indexes(record).filter(|spec| spec.key == *key).collect();
            match found.len() {
                0 => return Err(not_found(format!("can't find index with key: {}", key_document(key)))),
                1 => found,
                count => {
                    let message = format!(
                        "{count} indexes found for key: {}, identify by name instead",
                        key_document(key)
                    );
                    return Err(Error::new(Code::AMBIGUOUS_INDEX_KEY_PATTERN, message));
                }
            }
        }
    })
}

/// The collection with this id, unless it was dropped.
fn active(catalog: &Catalog, collection: CollectionId) -> Option<&Arc<CollectionRecord>> {
    catalog.collection(collection).filter(|record| record.state == CollectionState::Active)
}

/// Why an index does not become ready.
enum Unbuilt {
    Aborted(&'static str),
    Failed(IndexFailure),
}

/// Whether the wanted indexes are ready, or the reason why one cannot be built. `None` while they are being built.
fn built(record: &CollectionRecord, wanted: &[IndexSpec<()>]) -> Option<Result<(), Unbuilt>> {
    let id_key = IndexSpec::id_index().key;
    let mut is_building = false;
    // The index on `_id` exists, whatever a command calls it.
    for index in wanted.iter().filter(|index| index.key != id_key) {
        let named =
            || record.indexes.iter().filter(|(spec, _)| spec.name == index.name && !spec.options.is_implicit);
        if let Some((_, state)) = named().find(|(_, state)| state.is_live()) {
            is_building |= *state == IndexState::Building;
            continue;
        }
        let failed = named().find(|(_, state)| *state == IndexState::Failed);
        let failure = failed.and_then(|(failed, _)| {
            record.failures.iter().find(|failure| failure.index == failed.id).cloned()
        });
        // Another client may have dropped it, also because its own command for the same index has failed.
        return Some(Err(failure.map_or(Unbuilt::Aborted("the index was dropped"), Unbuilt::Failed)));
    }
    (!is_building).then_some(Ok(()))
}
