//! The definitions of databases, collections, views and indexes.

use base::{Namespace, Result};
use catalog::{CappedLimits, CollectionOptions, IndexSpec, SearchIndexRecord};
use cluster::command::buckets::check_not_buckets;
use cluster::command::config_database::PROFILE_COLLECTION;
use cluster::command::{
    ChangeIndexCommand, ChangedIndex, CollectionInfo, CreateCommand, CreateIndexesCommand,
    CreateIndexesReply, CreateViewCommand, DatabaseInfo, IndexSelector, OperationContext, OptionsChange,
    RenameCommand, ViewChange,
};
use cluster::context::read_time::ReadAt;
use cluster::peer::CompactCommand;
use futures::future::BoxFuture;

use crate::{ClientRequest, Compacted, Router, SearchIndexChange};

backend_part!(
    /// The part of [`Backend`](super::Backend) for definitions.
    #[expect(missing_docs, reason = "each method is the command of its name")]
    pub trait DefinitionBackend {
        fn create<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: CreateCommand,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(async move {
                match cx.at {
                    ReadAt::Now => self.controller.definitions.create(cx, command).await,
                    _ => self.coordinator.create_in_transaction(cx, command).await,
                }
            })
        }

        /// `create` with `viewOn`.
        fn create_view<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: CreateViewCommand,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.definitions.create_view(cx, command))
        }

        /// `collMod` of a view.
        fn change_view<'a>(
            &'a self,
            namespace: &'a Namespace,
            change: ViewChange,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.definitions.change_view(namespace, change))
        }

        /// Returns the number of indexes that were dropped with the collection.
        fn drop_collection<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: Namespace,
        ) -> BoxFuture<'a, Result<usize>> {
            Box::pin(async move {
                if namespace.collection == PROFILE_COLLECTION {
                    let request = ClientRequest::ForgetProfile(namespace.database);
                    return self.cluster.clients.execute(None, request).await.map(|_| 1);
                }
                self.coordinator.cursors.registry().end_namespaces(|name| name == namespace.to_string());
                self.controller.definitions.drop_collection(cx, namespace).await
            })
        }

        fn drop_database<'a>(
            &'a self,
            cx: &'a OperationContext,
            database: &'a str,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(async move {
                self.coordinator
                    .cursors
                    .registry()
                    .end_namespaces(|name| name.split_once('.').is_some_and(|(of, _)| of == database));
                self.controller.definitions.drop_database(cx, database).await
            })
        }

        fn rename_collection<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: RenameCommand,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(async move {
                let names = [command.from.full_name(), command.to.full_name()];
                self.controller.definitions.rename_collection(cx, command).await?;
                self.coordinator
                    .cursors
                    .registry()
                    .end_namespaces(|name| names.iter().any(|closed| closed == name));
                Ok(())
            })
        }

        /// The options of a collection. `None` if it does not exist. Fails with `CommandNotSupportedOnView` (166).
        fn collection_options<'a>(
            &'a self,
            namespace: &'a Namespace,
        ) -> BoxFuture<'a, Result<Option<CollectionOptions>>> {
            Box::pin(async move {
                let catalog = self.cluster.catalog.now().await?;
                catalog.check_no_view(namespace)?;
                check_not_buckets(namespace)?;
                Ok(catalog.find(namespace).map(|record| record.options.clone()))
            })
        }

        /// Changes the options of a collection. `change` gets the current ones, and is called again when another client has
        /// changed them meanwhile.
        fn change_options<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: &'a Namespace,
            change: &'a OptionsChange<'a>,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.definitions.change_options(cx, namespace, change))
        }

        fn compact<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: Namespace,
            command: CompactCommand,
        ) -> BoxFuture<'a, Result<Compacted>> {
            Box::pin(async move { self.controller.compactor.compact(cx, &namespace, command).await })
        }

        fn convert_to_capped<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: Namespace,
            limits: CappedLimits,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.controller.resharding.convert_to_capped(cx, namespace, limits))
        }

        fn list_collections<'a>(
            &'a self,
            cx: &'a OperationContext,
            database: &'a str,
        ) -> BoxFuture<'a, Result<Vec<CollectionInfo>>> {
            Box::pin(self.controller.definitions.list_collections(cx, database))
        }

        fn list_databases<'a>(
            &'a self,
            cx: &'a OperationContext,
        ) -> BoxFuture<'a, Result<Vec<DatabaseInfo>>> {
            Box::pin(self.controller.definitions.list_databases(cx))
        }

        fn create_indexes<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: CreateIndexesCommand,
        ) -> BoxFuture<'a, Result<CreateIndexesReply>> {
            Box::pin(async move {
                match cx.at {
                    ReadAt::Now => self.controller.definitions.create_indexes(cx, command).await,
                    _ => self.coordinator.create_indexes_in_transaction(cx, command).await,
                }
            })
        }

        fn list_indexes<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: Namespace,
        ) -> BoxFuture<'a, Result<Vec<IndexSpec>>> {
            Box::pin(self.controller.indexes.list_indexes(cx, namespace))
        }

        fn change_index<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: ChangeIndexCommand,
        ) -> BoxFuture<'a, Result<ChangedIndex>> {
            Box::pin(self.controller.indexes.change_index(cx, command))
        }

        /// Returns the number of indexes before the command.
        fn drop_indexes<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: Namespace,
            selector: IndexSelector,
        ) -> BoxFuture<'a, Result<usize>> {
            Box::pin(self.controller.indexes.drop_indexes(cx, namespace, selector))
        }

        /// Returns the search indexes that were created.
        fn change_search_indexes<'a>(
            &'a self,
            _: &'a OperationContext,
            namespace: &'a Namespace,
            change: SearchIndexChange,
        ) -> BoxFuture<'a, Result<Vec<SearchIndexRecord>>> {
            Box::pin(self.controller.indexes.change_search_indexes(namespace, change))
        }
    }
);
