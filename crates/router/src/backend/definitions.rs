//! The definitions of databases, collections, views and indexes.

use async_trait::async_trait;
use base::{Namespace, Result};
use catalog::{CappedLimits, CollectionOptions, IndexSpec, SearchIndexRecord};

use crate::command::buckets::check_not_buckets;
use crate::command::config_database::PROFILE_COLLECTION;
use crate::command::{
    ChangeIndexCommand, ChangedIndex, CollectionInfo, CreateCommand, CreateIndexesCommand,
    CreateIndexesReply, CreateViewCommand, DatabaseInfo, IndexSelector, OperationContext, OptionsChange,
    RenameCommand, ViewChange,
};
use crate::context::read_time::ReadAt;
use crate::{ClientRequest, Router, SearchIndexChange};

/// The part of [`Backend`](super::Backend) for definitions.
#[async_trait]
#[expect(missing_docs, reason = "each method is the command of its name")]
pub trait DefinitionBackend: Send + Sync + 'static {
    async fn create(&self, cx: &OperationContext, command: CreateCommand) -> Result<()>;
    /// `create` with `viewOn`.
    async fn create_view(&self, command: CreateViewCommand) -> Result<()>;
    /// `collMod` of a view.
    async fn change_view(&self, namespace: &Namespace, change: ViewChange) -> Result<()>;
    /// Returns the number of indexes that were dropped with the collection.
    async fn drop_collection(&self, cx: &OperationContext, namespace: Namespace) -> Result<usize>;
    async fn drop_database(&self, cx: &OperationContext, database: &str) -> Result<()>;
    async fn rename_collection(&self, cx: &OperationContext, command: RenameCommand) -> Result<()>;
    /// The options of a collection. `None` if it does not exist. Fails with `CommandNotSupportedOnView` (166).
    async fn collection_options(&self, namespace: &Namespace) -> Result<Option<CollectionOptions>>;
    /// Changes the options of a collection. `change` gets the current ones, and is called again when another client has
    /// changed them meanwhile.
    async fn change_options(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        change: &OptionsChange<'_>,
    ) -> Result<()>;
    async fn convert_to_capped(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        limits: CappedLimits,
    ) -> Result<()>;
    async fn list_collections(&self, cx: &OperationContext, database: &str) -> Result<Vec<CollectionInfo>>;
    async fn list_databases(&self, cx: &OperationContext) -> Result<Vec<DatabaseInfo>>;
    async fn create_indexes(
        &self,
        cx: &OperationContext,
        command: CreateIndexesCommand,
    ) -> Result<CreateIndexesReply>;
    async fn list_indexes(&self, cx: &OperationContext, namespace: Namespace) -> Result<Vec<IndexSpec>>;
    async fn change_index(&self, cx: &OperationContext, command: ChangeIndexCommand) -> Result<ChangedIndex>;
    /// Returns the number of indexes before the command.
    async fn drop_indexes(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        selector: IndexSelector,
    ) -> Result<usize>;
    /// Returns the search indexes that were created.
    async fn change_search_indexes(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        change: SearchIndexChange,
    ) -> Result<Vec<SearchIndexRecord>>;
}

#[async_trait]
impl DefinitionBackend for Router {
    async fn create(&self, cx: &OperationContext, command: CreateCommand) -> Result<()> {
        match cx.at {
            ReadAt::Now => self.controller.create(cx, command).await,
            _ => self.coordinator.create_in_transaction(cx, command).await,
        }
    }

    async fn create_view(&self, command: CreateViewCommand) -> Result<()> {
        self.controller.create_view(command).await
    }

    async fn change_view(&self, namespace: &Namespace, change: ViewChange) -> Result<()> {
        self.controller.change_view(namespace, change).await
    }

    async fn drop_collection(&self, cx: &OperationContext, namespace: Namespace) -> Result<usize> {
        if namespace.collection == PROFILE_COLLECTION {
            let request = ClientRequest::ForgetProfile(namespace.database);
            return self.cluster.client_operations(None, request).await.map(|_| 1);
        }
        self.coordinator.cursors.registry().end_namespaces(|name| name == namespace.to_string());
        self.controller.drop_collection(cx, namespace).await
    }

    async fn drop_database(&self, cx: &OperationContext, database: &str) -> Result<()> {
        self.coordinator
            .cursors
            .registry()
            .end_namespaces(|name| name.split_once('.').is_some_and(|(of, _)| of == database));
        self.controller.drop_database(cx, database).await
    }

    async fn rename_collection(&self, cx: &OperationContext, command: RenameCommand) -> Result<()> {
        let names = [command.from.full_name(), command.to.full_name()];
        self.controller.rename_collection(cx, command).await?;
        self.coordinator.cursors.registry().end_namespaces(|name| names.iter().any(|closed| closed == name));
        Ok(())
    }

    async fn collection_options(&self, namespace: &Namespace) -> Result<Option<CollectionOptions>> {
        let catalog = self.cluster.catalog_now().await?;
        catalog.check_no_view(namespace)?;
        check_not_buckets(namespace)?;
        Ok(catalog.find(namespace).map(|record| record.options.clone()))
    }

    async fn change_options(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        change: &OptionsChange<'_>,
    ) -> Result<()> {
        self.controller.change_options(cx, namespace, change).await
    }

    async fn convert_to_capped(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        limits: CappedLimits,
    ) -> Result<()> {
        self.controller.convert_to_capped(cx, namespace, limits).await
    }

    async fn list_collections(&self, cx: &OperationContext, database: &str) -> Result<Vec<CollectionInfo>> {
        self.controller.list_collections(cx, database).await
    }

    async fn list_databases(&self, cx: &OperationContext) -> Result<Vec<DatabaseInfo>> {
        self.controller.list_databases(cx).await
    }

    async fn create_indexes(
        &self,
        cx: &OperationContext,
        command: CreateIndexesCommand,
    ) -> Result<CreateIndexesReply> {
        match cx.at {
            ReadAt::Now => self.controller.create_indexes(cx, command).await,
            _ => self.coordinator.create_indexes_in_transaction(cx, command).await,
        }
    }

    async fn list_indexes(&self, cx: &OperationContext, namespace: Namespace) -> Result<Vec<IndexSpec>> {
        self.controller.list_indexes(cx, namespace).await
    }

    async fn change_index(&self, cx: &OperationContext, command: ChangeIndexCommand) -> Result<ChangedIndex> {
        self.controller.change_index(cx, command).await
    }

    async fn drop_indexes(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        selector: IndexSelector,
    ) -> Result<usize> {
        self.controller.drop_indexes(cx, namespace, selector).await
    }

    async fn change_search_indexes(
        &self,
        _: &OperationContext,
        namespace: &Namespace,
        change: SearchIndexChange,
    ) -> Result<Vec<SearchIndexRecord>> {
        self.controller.change_search_indexes(namespace, change).await
    }
}
