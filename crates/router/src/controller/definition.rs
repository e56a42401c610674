//! Creates, drops and lists collections and indexes.
//!
//! Always holds: a definition is committed in the catalog before a shard applies it. On return, it is fsynced on a
//! majority and in effect. The catalog orders the definitions of different nodes, and each node applies them to its
//! replicas (`reconcile`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Code, CollectionId, Error, IndexId, Namespace, Result};
use catalog::{
    Catalog, CollectionOptions, CollectionRecord, CollectionState, Command, IndexSpec, IndexState, KeyKind,
    Reply, ShardPlacement, Sharding, TimeSeries, key_document,
};

use super::Controller;
use super::views::describe_view;
use crate::OperationContext;
use crate::cluster::resolve::Place;
use crate::cluster::resolve::{counted_indexes, live_indexes};
use crate::cluster::retry::{Attempts, unavailable};
use crate::command::buckets::check_not_buckets;
use crate::command::config_database::{self, CONFIG_DATABASE, check_not_catalog_view};
use crate::command::{
    CollectionInfo, CreateCommand, CreateIndexesCommand, CreateIndexesReply, DatabaseInfo, IndexSelector,
};
use crate::peer::Operation;

/// How often a wait for the catalog checks whether the operation was cancelled.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The code for `dropIndexes` of a clustered index.
const CANNOT_DROP_CLUSTERED_INDEX: Code = Code(5_979_800);

impl Controller {
    /// `create`. Fails with `NamespaceExists` (48) unless the collection exists with the same options.
    pub(crate) async fn create(&self, cx: &OperationContext, command: CreateCommand) -> Result<()> {
        if let Some(existing) = self.cluster.collection(&command.namespace).await? {
            return check_same_options(&existing, &command);
        }
        match self.create_collection(&command.namespace, command.options.clone(), None).await {
            // Another client has created it, or this client through another node.
            Err(error) if error.code == Code::NAMESPACE_EXISTS => check_same_options(
                self.cluster.existing_collection(&command.namespace).await?.as_ref(),
                &command,
            ),
            Err(error) if error.code == Code::COMMAND_NOT_SUPPORTED_ON_VIEW => {
                let message = format!("namespace {} already exists, but is a view", command.namespace);
                Err(Error::new(Code::NAMESPACE_EXISTS, message))
            }
            Err(error) => Err(error),
            Ok(record) => match record.options.time_series.as_ref().and_then(index_of_series) {
                Some(index) => {
                    let command = CreateIndexesCommand { namespace: command.namespace, indexes: vec![index] };
                    self.create_indexes(cx, command).await.map(drop)
                }
                None => Ok(()),
            },
        }
    }

    /// The collection. Creates it if it does not exist.
    pub(crate) async fn collection_or_create(&self, namespace: &Namespace) -> Result<Arc<CollectionRecord>> {
        if let Some(record) = self.cluster.collection(namespace).await? {
            return Ok(record);
        }
        match self.create_collection(namespace, CollectionOptions::default(), None).await {
            Err(error) if error.code == Code::NAMESPACE_EXISTS => {
                self.cluster.existing_collection(namespace).await
            }
            other => other,
        }
    }

    pub(super) async fn create_collection(
        &self,
        namespace: &Namespace,
        options: CollectionOptions,
        sharding: Option<Sharding>,
    ) -> Result<Arc<CollectionRecord>> {
        check_not_catalog_view(namespace)?;
        check_not_buckets(namespace)?;
        check_system_name(namespace)?;
        self.check_space_for_shards()?;
        let uuid = self.cluster.random_uuid();
        let created = self.change_seen_catalog(|catalog| {
            if options.concern_change_log() {
                catalog.check_change_logs()?;
            }
            let (namespace, options, drops_seen) = (namespace.clone(), options.clone(), catalog.drops());
            let sharding = sharding.clone().map(Box::new);
            Ok(Command::CreateCollection { namespace, uuid, options, sharding, drops_seen })
        });
        let Reply::Collection(record) = created.await? else {
            unreachable!("the reply to a creation is the collection")
        };
        // Other nodes learn of the collection by replication. This node creates its replicas at once.
        self.cluster.catalog_now().await?;
        self.reconcile_one(record.id).await?;
        Ok(Arc::from(record))
    }

    /// Changes the catalog with a command that depends on the current catalog. If the catalog has changed before the
    /// command arrives, the command is computed again.
    pub(crate) async fn change_seen_catalog(
        &self,
        command: impl Fn(&Catalog) -> Result<Command> + Send,
    ) -> Result<Reply> {
        loop {
            let command = command(self.cluster.catalog_now().await?.as_ref())?;
            match self.cluster.change_catalog(command).await {
                Err(error) if error.code == Code::WRITE_CONFLICT => {}
                other => return other,
            }
        }
    }

    /// `drop`. Returns the number of indexes of the collection. On return, no primary answers any more.
    /// Fails with `NamespaceNotFound` (26).
    pub(crate) async fn drop_collection(&self, cx: &OperationContext, namespace: Namespace) -> Result<usize> {
        let catalog = self.cluster.catalog_now().await?;
        let Some(record) = catalog.find(&namespace).cloned() else {
            check_not_buckets(&namespace)?;
            if let Some(view) = catalog.view(&namespace) {
                return self.drop_view(view).await;
            }
            // Another client may still be dropping it. Wait until it is gone before reporting that it does not exist.
            self.await_removals(cx, &namespace).await?;
            return Err(Error::new(Code::NAMESPACE_NOT_FOUND, "ns not found"));
        };
        let dropped = self.cluster.change_catalog(Command::DropCollection { collection: record.id }).await?;
        // The shards as of the drop. They may have been resharded since this node read the catalog.
        match dropped {
            Reply::Collection(dropped) => self.await_removal(cx, &dropped).await?,
            _ => self.await_removal(cx, &record).await?,
        }
        Ok(counted_indexes(&record).count())
    }

    /// Waits for the removal of dropped collections that had this name.
    pub(super) async fn await_removals(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()> {
        let catalog = self.cluster.catalog_now().await?;
        let is_meant = |record: &&Arc<CollectionRecord>| {
            record.state == CollectionState::Dropping && record.namespace == *namespace
        };
        for record in catalog.collections().filter(is_meant) {
            self.await_removal(cx, record).await?;
        }
        Ok(())
    }

    /// Returns when each shard is closed and only waits for its log to be archived, or when a majority of its replicas is gone
    /// and the leases of the others have ended.
    async fn await_removal(&self, cx: &OperationContext, record: &CollectionRecord) -> Result<()> {
        let is_left = |catalog: &Catalog, majority: bool| {
            let now = catalog.collection(record.id);
            now.is_some_and(|now| {
                // Leaving replicas count too, because one of them may lead.
                let left = |before: &ShardPlacement| {
                    let now = now.all_shards().find(|now| now.shard == before.shard);
                    now.map_or(0, |now| now.members().count())
                };
                let is_open =
                    |before: &&ShardPlacement| now.log.switch.is_unused() || now.must_close(before.shard);
                record.all_shards().filter(is_open).any(|before| match majority {
                    true => left(before) * 2 > before.replicas.len(),
                    false => left(before) > 0,
                })
            })
        };
        self.await_catalog(cx, |catalog| (!is_left(catalog, true)).then_some(())).await?;
        let lease_ends = self.cluster.clock.monotonic() + replica::LEASE_MAX;
        self.await_catalog(cx, |catalog| {
            let over = self.cluster.clock.monotonic() >= lease_ends;
            (over || !is_left(catalog, false)).then_some(())
        })
        .await
    }

    /// Waits until this node's copy of the catalog contains what `find` looks for.
    pub(crate) async fn await_catalog<T>(
        &self,
        cx: &OperationContext,
        find: impl Fn(&Catalog) -> Option<T>,
    ) -> Result<T> {
        self.cluster.catalog_now().await?;
        self.cluster.unreconciled.notify_one();
        loop {
            let replica = self.cluster.catalog_replica();
            let applied = replica.applied_index();
            if let Some(found) = find(&self.cluster.catalog_copy()) {
                return Ok(found);
            }
            cx.check(self.cluster.clock.monotonic())?;
            // Look again whether or not the catalog has changed, and check the deadline.
            let _ = tokio::time::timeout(CHECK_INTERVAL, replica.changed(applied, replica.leader())).await;
        }
    }

    /// `dropDatabase`. Succeeds if the database does not exist.
    pub(crate) async fn drop_database(&self, cx: &OperationContext, database: &str) -> Result<()> {
        let catalog = self.cluster.catalog_now().await?;
        if catalog.check_change_logs().is_ok() && !catalog.cluster().is_read_only {
            return self.drop_database_at_once(cx, &catalog, database).await;
        }
        let collections = catalog.active().map(|record| &record.namespace);
        let views = catalog.views().map(|view| &view.namespace);
        let names = collections.chain(views).filter(|name| name.database == database);
        for namespace in names.cloned().collect::<Vec<_>>() {
            match self.drop_collection(cx, namespace).await {
                Err(error) if error.code != Code::NAMESPACE_NOT_FOUND => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// One command of the catalog drops it, so no collection that is created meanwhile survives its event.
    async fn drop_database_at_once(
        &self,
        cx: &OperationContext,
        catalog: &Catalog,
        database: &str,
    ) -> Result<()> {
        let is_in = |namespace: &Namespace| namespace.database == database;
        let names = catalog
            .active()
            .map(|record| &record.namespace)
            .chain(catalog.views().map(|view| &view.namespace));
        // A database is not stored, so it may have existed if anything was ever dropped.
        if catalog.drops() == 0 && !names.into_iter().any(is_in) {
            return Ok(());
        }
        let in_steps = self.cluster.has_bug(replica::bugs::Bug::DatabaseDroppedInSteps);
        for record in catalog.active().filter(|record| in_steps && is_in(&record.namespace)) {
            self.cluster.change_catalog(Command::DropCollection { collection: record.id }).await?;
        }
        let drop = |catalog: &Catalog| {
            Ok(Command::DropDatabase { database: database.to_owned(), drops_seen: catalog.drops() })
        };
        self.change_seen_catalog(drop).await?;
        let catalog = self.cluster.catalog_now().await?;
        for record in catalog
            .collections()
            .filter(|record| record.state == CollectionState::Dropping && is_in(&record.namespace))
        {
            self.await_removal(cx, record).await?;
        }
        Ok(())
    }

    /// `listCollections`, sorted by name.
    pub(crate) async fn list_collections(
        &self,
        cx: &OperationContext,
        database: &str,
    ) -> Result<Vec<CollectionInfo>> {
        if database == CONFIG_DATABASE {
            return Ok(config_database::collections());
        }
        let catalog = self.cluster.catalog_to_read(cx).await?;
        let records = catalog.active().filter(|record| record.namespace.database == database);
        let info = |record: &Arc<CollectionRecord>| CollectionInfo {
            name: record.namespace.collection.clone(),
            uuid: record.uuid,
            options: record.options.clone(),
            view: None,
        };
        let views = catalog.views().filter(|view| view.namespace.database == database);
        let mut listed: Vec<CollectionInfo> =
            records.map(info).chain(views.map(|view| describe_view(view))).collect();
        listed.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(listed)
    }

    /// `listDatabases`, sorted by name: the databases that have a collection.
    pub(crate) async fn list_databases(&self, cx: &OperationContext) -> Result<Vec<DatabaseInfo>> {
        let catalog = self.cluster.catalog_to_read(cx).await?;
        let mut sizes: BTreeMap<String, u64> = BTreeMap::new();
        for record in catalog.active() {
            *sizes.entry(record.namespace.database.clone()).or_default() +=
                self.shards.size_on_disk_bytes(record)?;
        }
        for view in catalog.views() {
            sizes.entry(view.namespace.database.clone()).or_default();
        }
        Ok(sizes
            .into_iter()
            .map(|(name, size_on_disk_bytes)| DatabaseInfo { name, size_on_disk_bytes })
            .collect())
    }

    /// `createIndexes`. On return, the indexes are ready. If a build fails, for example because of a duplicate key,
    /// all new indexes of the command are dropped.
    pub(crate) async fn create_indexes(
        &self,
        cx: &OperationContext,
        command: CreateIndexesCommand,
    ) -> Result<CreateIndexesReply> {
        let created_collection = self.cluster.collection(&command.namespace).await?.is_none();
        self.collection_or_create(&command.namespace).await?;
        let before = self.cluster.existing_collection(&command.namespace).await?;
        let added = self.add_indexes(cx, before.id, &command.indexes).await?;
        let built = self.await_catalog(cx, |catalog| match active(catalog, before.id) {
            Some(record) => built(record, &command.indexes),
            None => Some(Err(Error::new(Code::INDEX_BUILD_ABORTED, "the collection was dropped"))),
        });
        let built = built.await?;
        // By its id: another collection may have its name now.
        let after = active(&self.cluster.catalog_copy(), before.id).cloned();
        if let Err(error) = built {
            if let Some(record) = &after {
                self.drop_index_ids(cx, record, added).await?;
            }
            return Err(error.context(format!("Index build failed: Collection {}", command.namespace)));
        }
        let after = after.as_ref().unwrap_or(&before);
        Ok(CreateIndexesReply {
            num_indexes_before: counted_indexes(&before).count(),
            num_indexes_after: counted_indexes(after).count(),
            created_collection,
        })
    }

    /// Adds indexes to the catalog. Waits while the collection is being resharded.
    pub(super) async fn add_indexes(
        &self,
        cx: &OperationContext,
        collection: CollectionId,
        indexes: &[IndexSpec<()>],
    ) -> Result<Vec<IndexId>> {
        loop {
            let added = self.change_seen_catalog(|catalog| {
                let record = catalog.collection(collection);
                let record = record.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, "ns not found"))?;
                let (drops_seen, indexes) = (record.index_drops, indexes.to_vec());
                Ok(Command::AddIndexes { collection, drops_seen, indexes })
            });
            match added.await {
                Ok(Reply::Indexes(added)) => return Ok(added),
                Ok(other) => unreachable!("the catalog replied to AddIndexes with {other:?}"),
                Err(error) if error.code == Code::CONFLICTING_OPERATION_IN_PROGRESS => {
                    self.await_reshard_end(cx, collection).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until the collection is not being resharded.
    pub(super) async fn await_reshard_end(
        &self,
        cx: &OperationContext,
        collection: CollectionId,
    ) -> Result<()> {
        let is_free = |catalog: &Catalog| {
            let record = catalog.collection(collection);
            record.is_none_or(|record| record.reshard.is_none()).then_some(())
        };
        self.await_catalog(cx, is_free).await
    }

    /// `listIndexes`. Fails with `NamespaceNotFound` (26).
    pub(crate) async fn list_indexes(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
    ) -> Result<Vec<IndexSpec>> {
        let catalog = self.cluster.catalog_to_read(cx).await?;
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
    pub(crate) async fn drop_indexes(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        selector: IndexSelector,
    ) -> Result<usize> {
        let catalog = self.cluster.catalog_now().await?;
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
                    self.await_shards(cx, record).await?;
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
        self.cluster.change_catalog(Command::DropIndexes { collection: record.id, indexes }).await?;
        self.await_shards(cx, record).await
    }

    /// On return, all shards have adopted the collection's current revision and the current options of its indexes, and none
    /// uses an index that was dropped before. This includes shards that are about to come into use.
    pub(super) async fn await_shards(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
    ) -> Result<()> {
        let mut attempts = Attempts::new();
        loop {
            let catalog = self.cluster.catalog_now().await?;
            let now = catalog.collection(record.id).filter(|now| now.state == CollectionState::Active);
            let Some(now) = now else { return Ok(()) };
            let places = now.kept_shards().map(|placement| Place::of_placement(now, placement)).collect();
            match self.client.ask_all(cx, places, &Operation::Reconcile).await {
                Ok(_) => return Ok(()),
                Err(error) => attempts
                    .again(&self.cluster, cx, error)
                    .await
                    .map_err(|error| unavailable(&record.namespace, error))?,
            }
        }
    }
}

/// Fails with `InvalidNamespace` (73) for names of system collections that clients cannot create in MongoDB.
pub(super) fn check_system_name(namespace: &Namespace) -> Result<()> {
    const ALLOWED: [&str; 7] = ["backup_users", "js", "keys", "roles", "sessions", "users", "version"];
    match namespace.collection.strip_prefix("system.") {
        Some(name) if !ALLOWED.contains(&name) => {
            Err(Error::new(Code::INVALID_NAMESPACE, format!("Invalid system namespace: {namespace}")))
        }
        _ => Ok(()),
    }
}

/// Fails with `NamespaceExists` if the existing collection has other options.
fn check_same_options(existing: &CollectionRecord, command: &CreateCommand) -> Result<()> {
    if existing.options == command.options {
        return Ok(());
    }
    let message = format!(
        "namespace {} already exists, but with different options: {}",
        command.namespace,
        existing.options.to_document()
    );
    Err(Error::new(Code::NAMESPACE_EXISTS, message))
}

/// The index that a time series has from the start: by source and time.
fn index_of_series(series: &TimeSeries) -> Option<IndexSpec<()>> {
    let fields = [series.meta_field.clone()?, series.time_field.clone()];
    Some(IndexSpec::new(fields.map(|field| (field, KeyKind::Ascending)).to_vec(), false))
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
pub(super) fn selected<'r>(
    record: &'r CollectionRecord,
    selector: &IndexSelector,
) -> Result<Vec<&'r IndexSpec>> {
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

/// Whether the wanted indexes are ready, or the reason why one cannot be built. `None` while they are being built.
fn built(record: &CollectionRecord, wanted: &[IndexSpec<()>]) -> Option<Result<()>> {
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
            record.failures.iter().find(|failure| failure.index == failed.id).map(|failure| failure.error())
        });
        // Another client may have dropped it, also because its own command for the same index has failed.
        let dropped = || Error::new(Code::INDEX_BUILD_ABORTED, "the index was dropped");
        return Some(Err(failure.unwrap_or_else(dropped)));
    }
    (!is_building).then_some(Ok(()))
}
