//! The router's operations as a trait, so that callers such as `wire` can be tested with another implementation.
//!
//! The futures are boxed. Each crate that awaits the future of an `async` function compiles it again, and these
//! futures contain the whole router.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::command::buckets::check_not_buckets;
use crate::command::config_database::PROFILE_COLLECTION;
use crate::command::{
    AggregateCommand, ChangeIndexCommand, ChangedIndex, CollectionInfo, CollectionStats, CountCommand,
    CreateCommand, CreateIndexesCommand, CreateIndexesReply, CreateViewCommand, CursorId, CursorReply,
    DatabaseInfo, DistinctCommand, DistinctReply, ExplainCommand, FindAndModifyCommand, FindAndModifyReply,
    FindCommand, GetMoreCommand, IndexSelector, OperationContext, OptionsChange, ReadSpec, RenameCommand,
    Verbosity, ViewChange, WriteCommand, WriteReply,
};
use crate::context::read_time::ReadAt;
use crate::coordinator::transactions::{OpenTransaction, TransactionMetrics};
use crate::{
    ClientRequest, CursorMetrics, ExpiryMetrics, NodeProgress, QueryMetrics, Router, SearchIndexChange,
    ShardRequest, ShardSelector, Survey,
};
use async_trait::async_trait;
use base::{Namespace, NodeId, Result, SessionId, Timestamp, UserId};
use bson::Document;
use catalog::{
    Access, AccessChange, BalancerSettings, CappedLimits, CollectionOptions, IndexSpec, SearchIndexRecord,
    SettingChange, Settings, Trust, TrustChange,
};
use futures::future::BoxFuture;

/// The operations that client commands use. Errors are for the client.
#[async_trait]
#[expect(missing_docs, reason = "each method is the command of its name")]
pub trait Backend: Send + Sync + 'static {
    /// Runs a task on the query threads, where it may compute for any time between two awaits.
    fn spawn_query(&self, task: BoxFuture<'static, ()>);
    /// Moves an operation to the query threads, if it is not there yet.
    async fn offload(&self, cx: &OperationContext);
    /// `insert`, `update` or `delete`.
    async fn write(&self, cx: &OperationContext, command: WriteCommand) -> Result<WriteReply>;
    async fn find_and_modify(
        &self,
        cx: &OperationContext,
        command: FindAndModifyCommand,
    ) -> Result<FindAndModifyReply>;
    /// Not an `async fn`: the implementation chooses the future for the kind of find, so that the common one is small.
    fn find<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: FindCommand,
    ) -> BoxFuture<'a, Result<CursorReply>>;
    async fn get_more(&self, cx: &OperationContext, command: GetMoreCommand) -> Result<CursorReply>;
    /// The collections from which an open cursor reads in addition to its own ([`OperationContext::inputs`]).
    fn cursor_inputs(&self, cursor: CursorId) -> Option<Arc<Vec<Namespace>>>;
    /// Returns the cursors that were open and are now closed, each once. `may_close` selects the namespaces on which the user
    /// can close the cursors of others.
    async fn kill_cursors(
        &self,
        cx: &OperationContext,
        cursors: &[CursorId],
        may_close: &(dyn for<'n> Fn(&'n str) -> bool + Send + Sync),
    ) -> Result<Vec<CursorId>>;
    async fn count(&self, cx: &OperationContext, command: CountCommand) -> Result<u64>;
    async fn distinct(&self, cx: &OperationContext, command: DistinctCommand) -> Result<DistinctReply>;
    async fn aggregate(&self, cx: &OperationContext, command: AggregateCommand) -> Result<CursorReply>;
    async fn explain(
        &self,
        cx: &OperationContext,
        command: ExplainCommand,
        verbosity: Verbosity,
    ) -> Result<Document>;
    /// Returns a cursor over these documents. Without a batch size, the first batch has as many as fit.
    async fn cursor_over(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        documents: Vec<Document>,
        batch_size: Option<u64>,
    ) -> Result<CursorReply>;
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
    async fn collection_stats(&self, cx: &OperationContext, namespace: Namespace) -> Result<CollectionStats>;
    async fn statistics_by_node(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Option<BTreeMap<String, CollectionStats>>>;
    async fn shard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()>;
    async fn reshard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()>;
    async fn abort_reshard(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()>;
    async fn pause_reshard(&self, cx: &OperationContext, namespace: &Namespace, paused: bool) -> Result<()>;
    async fn split_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        shard: &ShardSelector,
        into: u32,
    ) -> Result<()>;
    async fn merge_shards(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        first: &ShardSelector,
        last: &ShardSelector,
    ) -> Result<()>;
    /// `to` is the name of a node.
    async fn move_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        shard: &ShardSelector,
        to: &str,
    ) -> Result<()>;
    /// Returns the name of the node that keeps its replica.
    async fn cancel_move(&self, namespace: &Namespace, shard: &ShardSelector) -> Result<String>;
    async fn balancer_settings(&self) -> Result<BalancerSettings>;
    async fn change_balancer_settings(&self, settings: BalancerSettings) -> Result<()>;
    async fn set_balancer(&self, enabled: bool) -> Result<()>;
    /// Returns a sentence for each change that the balancer would make.
    async fn explain_balancer(&self) -> Result<Vec<String>>;
    /// `node` is the name of a node, as in the following methods.
    async fn drain_node(&self, node: &str) -> Result<()>;
    async fn cancel_drain(&self, node: &str) -> Result<()>;
    async fn remove_node(&self, cx: &OperationContext, node: &str) -> Result<()>;
    async fn node_progress(&self, node: &str) -> Result<NodeProgress>;
    async fn validate(&self, cx: &OperationContext, namespace: Namespace) -> Result<Document>;
    /// The users and roles as this node's copy of the catalog has them. It may be a moment behind.
    fn access(&self) -> Arc<Access>;
    /// The current users and roles.
    async fn current_access(&self) -> Result<Arc<Access>>;
    /// Changes users and roles. `change` gets the current ones, and is called again when another client has changed
    /// them meanwhile. On return, this node uses the new ones.
    async fn change_access(
        &self,
        change: &(dyn for<'a> Fn(&'a Access) -> Result<AccessChange> + Send + Sync),
    ) -> Result<()>;
    /// The settings as this node's copy of the catalog has them. It may be a moment behind.
    fn settings(&self) -> Arc<Settings>;
    /// Changes settings. On return, this node uses the new ones.
    async fn change_settings(&self, changes: Vec<SettingChange>) -> Result<()>;
    /// Whom the nodes of the cluster trust.
    async fn current_trust(&self) -> Result<Trust>;
    async fn change_trust(&self, change: TrustChange) -> Result<()>;
    /// The cluster's nodes and shards.
    async fn cluster_status(&self) -> Document;
    /// The health of the cluster in words, its nodes and tasks, and on request its shards.
    async fn health(&self, cx: &OperationContext, with_shards: bool) -> Result<Document>;
    /// Lets all nodes look for damage, and waits for what they find.
    async fn scrub(&self, cx: &OperationContext) -> Result<Document>;
    /// Asks all nodes, or the one with this name, and tells which have not answered.
    async fn survey(&self, node: Option<&str>, request: ClientRequest) -> Result<Survey>;
    /// `planSummary` and `suggestedIndex` of a read. Call it on the query threads.
    async fn advise(&self, cx: &OperationContext, namespace: Namespace, read: ReadSpec) -> Option<Document>;
    /// Lists or cancels operations of the clients of one node, or of all nodes.
    async fn client_operations(&self, node: Option<NodeId>, request: ClientRequest) -> Result<Vec<Document>>;
    /// A timestamp for an operation that ends now. It increases with every call.
    fn operation_time(&self) -> Timestamp;
    /// Advances the clock to a time that a client has received from another node.
    fn observe_cluster_time(&self, time: Timestamp);
    /// Closes the cursors of the sessions that `ended` selects by their id and their user.
    fn end_sessions(&self, ended: &dyn Fn(SessionId, Option<UserId>) -> bool);
    /// Commits the transaction of the context. On return, its writes are fsynced on a majority. `token` is the recovery token
    /// that the client has got from the node that ran the transaction. Fails with `NoSuchTransaction` (251) if the transaction
    /// is aborted, and with `WriteConflict` (112) if its documents were changed since it began. After other errors, the outcome
    /// is unknown, and the call can be repeated, also on another node.
    async fn commit_transaction(&self, cx: &OperationContext, token: Option<&Document>) -> Result<()>;
    /// Aborts the transaction of the context. Fails with `NoSuchTransaction` (251) if there is none.
    async fn abort_transaction(&self, cx: &OperationContext, token: Option<&Document>) -> Result<()>;
    /// Aborts the transaction of the context because a statement has failed, unless its commit was sent.
    fn fail_transaction(&self, cx: &OperationContext);
    /// What the client needs to commit the transaction of the context through another node.
    fn recovery_token(&self, cx: &OperationContext) -> Document;
    /// The collections that the committed transaction of the context has written to. Fails with `WriteConcernFailed` (64) if
    /// another node has executed it.
    fn committed_namespaces(&self, cx: &OperationContext) -> Result<Vec<Namespace>>;
    /// Waits until this many replicas of each of the collection's shards have everything that was written before. Fails with
    /// `MaxTimeMSExpired` (50).
    async fn await_copies(&self, cx: &OperationContext, namespace: &Namespace, copies: usize) -> Result<()>;
    /// The number of nodes that each document is on, if all nodes are up. It limits the `w` of a write concern.
    fn copies_max(&self) -> usize;
    /// The number of open cursors of all connections.
    fn open_cursors(&self) -> usize;
    /// What has happened to the cursors of all connections.
    fn cursor_metrics(&self) -> CursorMetrics;
    /// What the operations on this node's replicas have done.
    fn query_metrics(&self) -> QueryMetrics;
    /// What this node has deleted because of TTL indexes.
    fn expiry_metrics(&self) -> ExpiryMetrics;
    /// What the transactions of this node's clients have done.
    fn transaction_metrics(&self) -> TransactionMetrics;
    /// The open transactions of this node's clients.
    fn open_transactions(&self) -> Vec<OpenTransaction>;
}

#[async_trait]
impl Backend for Router {
    fn spawn_query(&self, task: BoxFuture<'static, ()>) {
        self.cluster.spawn_query(task);
    }

    async fn offload(&self, cx: &OperationContext) {
        self.cluster.offload(cx).await;
    }

    async fn write(&self, cx: &OperationContext, command: WriteCommand) -> Result<WriteReply> {
        match cx.at {
            ReadAt::Now => self.coordinator.write(cx, command).await,
            _ => Box::pin(self.coordinator.write_in_transaction(cx, command)).await,
        }
    }

    async fn find_and_modify(
        &self,
        cx: &OperationContext,
        command: FindAndModifyCommand,
    ) -> Result<FindAndModifyReply> {
        match cx.at {
            ReadAt::Now => self.coordinator.find_and_modify(cx, command).await,
            _ => Box::pin(self.coordinator.find_and_modify_in_transaction(cx, command)).await,
        }
    }

    fn find<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: FindCommand,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        match cx.at {
            ReadAt::Now => self.coordinator.find(cx, command),
            _ => Box::pin(self.coordinator.find_at(cx, command)),
        }
    }

    async fn get_more(&self, cx: &OperationContext, command: GetMoreCommand) -> Result<CursorReply> {
        match cx.at {
            ReadAt::Now => self.coordinator.get_more(cx, command).await,
            _ => Box::pin(self.coordinator.get_more_in_transaction(cx, command)).await,
        }
    }

    fn cursor_inputs(&self, cursor: CursorId) -> Option<Arc<Vec<Namespace>>> {
        self.coordinator.cursors.registry().inputs(cursor)
    }

    async fn kill_cursors(
        &self,
        cx: &OperationContext,
        cursors: &[CursorId],
        may_close: &(dyn for<'n> Fn(&'n str) -> bool + Send + Sync),
    ) -> Result<Vec<CursorId>> {
        self.coordinator.cursors.kill_for_client(cx, cursors, may_close)
    }

    async fn count(&self, cx: &OperationContext, command: CountCommand) -> Result<u64> {
        self.coordinator.count(cx, command).await
    }

    async fn distinct(&self, cx: &OperationContext, command: DistinctCommand) -> Result<DistinctReply> {
        match cx.at {
            ReadAt::Now => {
                let values = self.coordinator.distinct(cx, command).await?;
                Ok(DistinctReply { values, read_time: None })
            }
            _ => Box::pin(self.coordinator.distinct_at(cx, command)).await,
        }
    }

    async fn aggregate(&self, cx: &OperationContext, command: AggregateCommand) -> Result<CursorReply> {
        match cx.at {
            ReadAt::Now => self.coordinator.aggregate(cx, command).await,
            _ => Box::pin(self.coordinator.aggregate_at(cx, command)).await,
        }
    }

    async fn explain(
        &self,
        cx: &OperationContext,
        command: ExplainCommand,
        verbosity: Verbosity,
    ) -> Result<Document> {
        let cx = &self.coordinator.at_read_time(cx).await?;
        self.coordinator.explain(cx, command, verbosity).await
    }

    async fn cursor_over(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        documents: Vec<Document>,
        batch_size: Option<u64>,
    ) -> Result<CursorReply> {
        self.coordinator.cursor_over(cx, namespace, documents, batch_size).await
    }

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

    async fn collection_stats(&self, cx: &OperationContext, namespace: Namespace) -> Result<CollectionStats> {
        self.coordinator.collection_stats(cx, namespace).await
    }

    async fn statistics_by_node(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Option<BTreeMap<String, CollectionStats>>> {
        self.coordinator.statistics_by_node(cx, namespace).await
    }

    async fn shard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()> {
        self.controller.shard_collection(cx, request).await
    }

    async fn reshard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()> {
        self.controller.reshard_collection(cx, request).await
    }

    async fn abort_reshard(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()> {
        self.controller.abort_reshard(cx, namespace).await
    }

    async fn pause_reshard(&self, cx: &OperationContext, namespace: &Namespace, paused: bool) -> Result<()> {
        self.controller.pause_reshard(cx, namespace, paused).await
    }

    async fn split_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        shard: &ShardSelector,
        into: u32,
    ) -> Result<()> {
        self.controller.split_shard(cx, namespace, shard, into).await
    }

    async fn merge_shards(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        first: &ShardSelector,
        last: &ShardSelector,
    ) -> Result<()> {
        self.controller.merge_shards(cx, namespace, first, last).await
    }

    async fn move_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        shard: &ShardSelector,
        to: &str,
    ) -> Result<()> {
        self.controller.move_shard(cx, namespace, shard, to).await
    }

    async fn cancel_move(&self, namespace: &Namespace, shard: &ShardSelector) -> Result<String> {
        self.controller.cancel_move(namespace, shard).await
    }

    async fn balancer_settings(&self) -> Result<BalancerSettings> {
        self.controller.balancer_settings().await
    }

    async fn change_balancer_settings(&self, settings: BalancerSettings) -> Result<()> {
        self.controller.change_balancer_settings(settings).await
    }

    async fn set_balancer(&self, enabled: bool) -> Result<()> {
        self.controller.set_balancer(enabled).await
    }

    async fn explain_balancer(&self) -> Result<Vec<String>> {
        self.controller.explain_balancer().await
    }

    async fn drain_node(&self, node: &str) -> Result<()> {
        self.controller.drain_node(self.controller.node_named(node).await?).await
    }

    async fn cancel_drain(&self, node: &str) -> Result<()> {
        self.controller.cancel_drain(self.controller.node_named(node).await?).await
    }

    async fn remove_node(&self, cx: &OperationContext, node: &str) -> Result<()> {
        self.controller.remove_node(cx, self.controller.node_named(node).await?).await
    }

    async fn node_progress(&self, node: &str) -> Result<NodeProgress> {
        self.controller.node_progress(self.controller.node_named(node).await?).await
    }

    async fn validate(&self, cx: &OperationContext, namespace: Namespace) -> Result<Document> {
        self.coordinator.validate(cx, namespace).await
    }

    fn access(&self) -> Arc<Access> {
        self.cluster.catalog_copy().access().clone()
    }

    async fn current_access(&self) -> Result<Arc<Access>> {
        Ok(self.cluster.catalog_now().await?.access().clone())
    }

    async fn change_access(
        &self,
        change: &(dyn for<'a> Fn(&'a Access) -> Result<AccessChange> + Send + Sync),
    ) -> Result<()> {
        self.controller.change_access(change).await
    }

    fn settings(&self) -> Arc<Settings> {
        self.cluster.catalog_copy().settings().clone()
    }

    async fn change_settings(&self, changes: Vec<SettingChange>) -> Result<()> {
        self.controller.change_settings(changes).await
    }

    async fn current_trust(&self) -> Result<Trust> {
        Ok(self.cluster.catalog_now().await?.trust().clone())
    }

    async fn change_trust(&self, change: TrustChange) -> Result<()> {
        self.controller.change_trust(change).await
    }

    async fn cluster_status(&self) -> Document {
        self.controller.cluster_status().await
    }

    async fn health(&self, cx: &OperationContext, with_shards: bool) -> Result<Document> {
        self.controller.health(cx, with_shards).await
    }

    async fn scrub(&self, cx: &OperationContext) -> Result<Document> {
        self.controller.scrub_cluster(cx).await
    }

    async fn survey(&self, node: Option<&str>, request: ClientRequest) -> Result<Survey> {
        self.cluster.survey(node, request).await
    }

    async fn advise(&self, cx: &OperationContext, namespace: Namespace, read: ReadSpec) -> Option<Document> {
        self.coordinator.advise(cx, namespace, read).await
    }

    async fn client_operations(&self, node: Option<NodeId>, request: ClientRequest) -> Result<Vec<Document>> {
        self.cluster.client_operations(node, request).await
    }

    fn operation_time(&self) -> Timestamp {
        self.cluster.clock.tick()
    }

    fn observe_cluster_time(&self, time: Timestamp) {
        self.cluster.clock.hear_client(time);
    }

    fn end_sessions(&self, ended: &dyn Fn(SessionId, Option<UserId>) -> bool) {
        self.coordinator.transactions.end_sessions(ended);
        self.coordinator.cursors.registry().kill_sessions(ended);
        self.shards.cursors().kill_sessions(ended);
    }

    async fn commit_transaction(&self, cx: &OperationContext, token: Option<&Document>) -> Result<()> {
        self.coordinator.transactions.commit(cx, token).await
    }

    async fn abort_transaction(&self, cx: &OperationContext, token: Option<&Document>) -> Result<()> {
        self.coordinator.transactions.abort(cx, token).await
    }

    fn fail_transaction(&self, cx: &OperationContext) {
        self.coordinator.transactions.fail(cx);
    }

    fn recovery_token(&self, cx: &OperationContext) -> Document {
        self.coordinator.transactions.recovery_token(cx)
    }

    fn committed_namespaces(&self, cx: &OperationContext) -> Result<Vec<Namespace>> {
        self.coordinator.transactions.committed_namespaces(cx)
    }

    async fn await_copies(&self, cx: &OperationContext, namespace: &Namespace, copies: usize) -> Result<()> {
        self.coordinator.await_copies(cx, namespace, copies).await
    }

    fn copies_max(&self) -> usize {
        self.cluster.copies_max()
    }

    fn open_cursors(&self) -> usize {
        self.coordinator.cursors.registry().len()
    }

    fn cursor_metrics(&self) -> CursorMetrics {
        self.coordinator.cursors.registry().metrics()
    }

    fn query_metrics(&self) -> QueryMetrics {
        self.shards.counters.read()
    }

    fn expiry_metrics(&self) -> ExpiryMetrics {
        self.controller.expiry_metrics()
    }

    fn transaction_metrics(&self) -> TransactionMetrics {
        self.coordinator.transactions.metrics()
    }

    fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.coordinator.transactions.list()
    }
}
