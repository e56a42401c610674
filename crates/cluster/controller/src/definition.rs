//! Creates, drops and lists collections and databases.
//!
//! Always holds: a definition is committed in the catalog before a shard applies it. On return, it is fsynced on a
//! majority and in effect. The catalog orders the definitions of different nodes, and each node applies them to its
//! replicas (`reconcile`).

mod abandoned_outputs;
mod options;
mod rearrange;
mod rename;
mod views;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Code, Error, Namespace, Result};
use catalog::{
    Catalog, CollectionOptions, CollectionRecord, CollectionState, Command, IndexSpec, KeyKind, Reply,
    ShardPlacement, Sharding, TimeSeries,
};
use cluster::command::buckets::check_not_buckets;
use cluster::command::config_database::{CONFIG_DATABASE, check_not_catalog_view};
use cluster::command::search_index::SearchIndexChange;
use cluster::command::{
    CollectionInfo, CreateCommand, CreateIndexesCommand, CreateIndexesReply, DatabaseInfo, config_database,
};
use cluster::resolve::counted_indexes;
use cluster::{Cluster, OperationContext};
use futures::FutureExt;
use shard::ShardService;
use shard::client::ShardClient;

use self::views::describe_view;
use crate::change_logs::ChangeLogs;
use crate::disk_space::check_space_for_shards;
use crate::indexes::Indexes;
use crate::kept_drops::find_large;
use crate::reconcile::Reconciler;

/// Executes the commands that define collections, views and databases.
pub struct Definitions {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    client: Arc<ShardClient>,
    reconciler: Arc<Reconciler>,
    change_logs: Arc<ChangeLogs>,
    indexes: Arc<Indexes>,
}

impl Definitions {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        shards: &Arc<ShardService>,
        client: &Arc<ShardClient>,
        reconciler: &Arc<Reconciler>,
        change_logs: &Arc<ChangeLogs>,
        indexes: &Arc<Indexes>,
    ) -> Definitions {
        Definitions {
            cluster: Arc::clone(cluster),
            shards: Arc::clone(shards),
            client: Arc::clone(client),
            reconciler: Arc::clone(reconciler),
            change_logs: Arc::clone(change_logs),
            indexes: Arc::clone(indexes),
        }
    }

    /// `create`. Fails with `NamespaceExists` (48) unless the collection exists with the same options.
    pub async fn create(&self, cx: &OperationContext, command: CreateCommand) -> Result<()> {
        if let Some(existing) = self.cluster.names.collection(&command.namespace).await? {
            return check_same_options(&existing, &command);
        }
        match self.create_collection(cx, &command.namespace, command.options.clone(), None).await {
            // Another client has created it, or this client through another node.
            Err(error) if error.code == Code::NAMESPACE_EXISTS => {
                check_same_options(self.cluster.names.existing(&command.namespace).await?.as_ref(), &command)
            }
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
    pub async fn collection_or_create(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Arc<CollectionRecord>> {
        if let Some(record) = self.cluster.names.collection(namespace).await? {
            return Ok(record);
        }
        // Boxed, so that the future of an insert does not contain the reconciler's.
        match self.create_collection(cx, namespace, CollectionOptions::default(), None).boxed().await {
            Err(error) if error.code == Code::NAMESPACE_EXISTS => {
                self.cluster.names.existing(namespace).await
            }
            other => other,
        }
    }

    pub(crate) async fn create_collection(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        options: CollectionOptions,
        sharding: Option<Sharding>,
    ) -> Result<Arc<CollectionRecord>> {
        check_not_catalog_view(namespace)?;
        check_not_buckets(namespace)?;
        check_system_name(namespace)?;
        check_space_for_shards(&self.cluster)?;
        let uuid = self.cluster.ids.random_uuid();
        let command = |catalog: &Catalog| {
            if options.sorts_sources.is_some() && options.time_series.is_none() {
                let message = "psdbSortedSources needs a time series";
                return Err(Error::new(Code::INVALID_OPTIONS, message));
            }
            let (namespace, options, drops_seen) = (namespace.clone(), options.clone(), catalog.drops());
            let sharding = sharding.clone().map(Box::new);
            Ok(Command::CreateCollection { namespace, uuid, options, sharding, drops_seen }
                .stamped(cx.stamp.as_ref()))
        };
        let Reply::Collection(record) = self.cluster.catalog.change_seen(&command).await? else {
            unreachable!("the reply to a creation is the collection")
        };
        // Other nodes learn of the collection by replication. This node creates its replicas at once.
        self.cluster.catalog.now().await?;
        self.reconciler.reconcile_one(record.id).await?;
        Ok(Arc::from(record))
    }

    /// `drop`. Returns the number of indexes of the collection. On return, no primary answers any more.
    /// Fails with `NamespaceNotFound` (26).
    pub async fn drop_collection(&self, cx: &OperationContext, namespace: Namespace) -> Result<usize> {
        let catalog = self.cluster.catalog.now().await?;
        let Some(record) = catalog.find(&namespace).cloned() else {
            check_not_buckets(&namespace)?;
            if let Some(view) = catalog.view(&namespace) {
                return self.drop_view(cx, view).await;
            }
            // Another client may still be dropping it. Wait until it is gone before reporting that it does not exist.
            self.await_removals(cx, &namespace).await?;
            return Err(Error::new(Code::NAMESPACE_NOT_FOUND, "ns not found"));
        };
        let large = find_large(&self.cluster, cx, &catalog, vec![&record]).await;
        let command =
            Command::DropCollection { collection: record.id }.stamped_with(cx.stamp.as_ref(), &large);
        let dropped = self.cluster.catalog.change(command).await?;
        // The shards as of the drop. They may have been resharded since this node read the catalog.
        match dropped {
            Reply::Collection(dropped) => self.await_removal(cx, &dropped).await?,
            _ => self.await_removal(cx, &record).await?,
        }
        Ok(counted_indexes(&record).count())
    }

    /// Waits for the removal of dropped collections that had this name.
    async fn await_removals(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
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
            // It may have been brought back.
            now.filter(|now| now.state == CollectionState::Dropping).is_some_and(|now| {
                // Leaving replicas count too, because one of them may lead. A witness has a vote, but no lease.
                let left = |before: &ShardPlacement| {
                    let now = now.all_shards().find(|now| now.shard == before.shard);
                    now.map_or(
                        0,
                        |now| if majority { now.all_members().count() } else { now.members().count() },
                    )
                };
                let is_open =
                    |before: &&ShardPlacement| now.log.switch.is_unused() || now.must_close(before.shard);
                record.all_shards().filter(is_open).any(|before| match majority {
                    true => left(before) * 2 > before.replicas.len() + usize::from(before.witness.is_some()),
                    false => left(before) > 0,
                })
            })
        };
        self.cluster.catalog.wait_for(cx, |catalog| (!is_left(catalog, true)).then_some(())).await?;
        let lease_ends = self.cluster.clock.monotonic() + replica::LEASE_MAX;
        self.cluster
            .catalog
            .wait_for(cx, |catalog| {
                let over = self.cluster.clock.monotonic() >= lease_ends;
                (over || !is_left(catalog, false)).then_some(())
            })
            .await
    }

    /// `dropDatabase`. Succeeds if the database does not exist.
    pub async fn drop_database(&self, cx: &OperationContext, database: &str) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
        if !catalog.cluster().is_read_only {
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
        let in_steps = self.cluster.host.has_bug(replica::bugs::Bug::DatabaseDroppedInSteps);
        for record in catalog.active().filter(|record| in_steps && is_in(&record.namespace)) {
            self.cluster.catalog.change(Command::DropCollection { collection: record.id }).await?;
        }
        let records = catalog.active().filter(|record| is_in(&record.namespace)).collect();
        let large = find_large(&self.cluster, cx, catalog, records).await;
        let drop = |catalog: &Catalog| {
            let command =
                Command::DropDatabase { database: database.to_owned(), drops_seen: catalog.drops() };
            Ok(command.stamped_with(cx.stamp.as_ref(), &large))
        };
        self.cluster.catalog.change_seen(&drop).await?;
        let catalog = self.cluster.catalog.now().await?;
        for record in catalog
            .collections()
            .filter(|record| record.state == CollectionState::Dropping && is_in(&record.namespace))
        {
            self.await_removal(cx, record).await?;
        }
        Ok(())
    }

    /// `listCollections`, sorted by name.
    pub async fn list_collections(
        &self,
        cx: &OperationContext,
        database: &str,
    ) -> Result<Vec<CollectionInfo>> {
        if database == CONFIG_DATABASE {
            return Ok(config_database::collections());
        }
        let catalog = self.cluster.cutoffs.catalog_to_read(cx).await?;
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
    pub async fn list_databases(&self, cx: &OperationContext) -> Result<Vec<DatabaseInfo>> {
        let catalog = self.cluster.cutoffs.catalog_to_read(cx).await?;
        let mut sizes: BTreeMap<String, u64> = BTreeMap::new();
        for record in catalog.active() {
            *sizes.entry(record.namespace.database.clone()).or_default() +=
                self.shards.reader.size_on_disk_bytes(record)?;
        }
        for view in catalog.views() {
            sizes.entry(view.namespace.database.clone()).or_default();
        }
        Ok(sizes
            .into_iter()
            .map(|(name, size_on_disk_bytes)| DatabaseInfo { name, size_on_disk_bytes })
            .collect())
    }

    /// `createIndexes`, which creates the collection if it does not exist. See [`Indexes::create_indexes`].
    pub async fn create_indexes(
        &self,
        cx: &OperationContext,
        command: CreateIndexesCommand,
    ) -> Result<CreateIndexesReply> {
        let created_collection = self.cluster.names.collection(&command.namespace).await?.is_none();
        self.collection_or_create(cx, &command.namespace).await?;
        Ok(CreateIndexesReply {
            created_collection,
            ..self.indexes.create_indexes(cx, command).boxed().await?
        })
    }

    /// Gives a collection search indexes with the names and definitions of those of another one.
    pub async fn copy_search_indexes(&self, from: &Namespace, to: &Namespace) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
        let indexes = catalog.find(from).map(|record| record.search_indexes.clone()).unwrap_or_default();
        if !indexes.is_empty() {
            let copies =
                indexes.into_iter().map(|index| (index.name, index.kind, index.definition)).collect();
            self.indexes.change_search_indexes(to, SearchIndexChange::Create(copies)).boxed().await?;
        }
        Ok(())
    }
}

/// Fails with `InvalidNamespace` (73) for names of system collections that clients cannot create in MongoDB.
fn check_system_name(namespace: &Namespace) -> Result<()> {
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
    let sorts_sources = command.options.sorts_sources.or(existing.options.sorts_sources);
    // An application may repeat a `create` whose compressor an older release has ignored, or `collMod` has changed.
    let compressor = existing.options.compressor;
    if existing.options == (CollectionOptions { sorts_sources, compressor, ..command.options.clone() }) {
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
