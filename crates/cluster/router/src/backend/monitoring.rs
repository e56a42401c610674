//! Statistics, metrics, running operations, and checks of health and data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Namespace, NodeId, Result, ShardId};
use bson::Document;
use catalog::CollectionRecord;
use cluster::command::{ChangeMetrics, CollectionStats, OperationContext, ReadSpec};
use coordinator::transactions::{OpenTransaction, TransactionMetrics};
use futures::future::BoxFuture;

use crate::{
    ClientRequest, CursorMetrics, ExpiryMetrics, LockWait, QueryMetrics, Router, Survey, UnusedIndex,
};

backend_part!(
    /// The part of [`Backend`](super::Backend) for monitoring.
    #[expect(missing_docs, reason = "each method is the command of its name")]
    pub trait MonitoringBackend {
        fn collection_stats<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: Namespace,
        ) -> BoxFuture<'a, Result<CollectionStats>> {
            Box::pin(self.coordinator.statistics.collection_stats(cx, namespace))
        }

        fn statistics_by_node<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: &'a Namespace,
        ) -> BoxFuture<'a, Result<Option<BTreeMap<String, CollectionStats>>>> {
            Box::pin(self.coordinator.statistics.statistics_by_node(cx, namespace))
        }

        fn validate<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: Namespace,
        ) -> BoxFuture<'a, Result<Document>> {
            Box::pin(self.coordinator.statistics.validate(cx, namespace))
        }

        /// A collection as the catalog has it now. Fails with `NamespaceNotFound` (26).
        fn collection_record<'a>(
            &'a self,
            namespace: &'a Namespace,
        ) -> BoxFuture<'a, Result<Arc<CollectionRecord>>> {
            Box::pin(self.cluster.names.existing(namespace))
        }

        /// The cluster's nodes and shards.
        fn cluster_status(&self) -> BoxFuture<'_, Document> {
            Box::pin(self.controller.status.cluster_status())
        }

        /// The health of the cluster in words, its nodes and tasks, and on request its shards.
        fn health<'a>(
            &'a self,
            cx: &'a OperationContext,
            with_shards: bool,
        ) -> BoxFuture<'a, Result<Document>> {
            Box::pin(async move {
                // Side by side, so that a silent leader of the catalog delays the health no further.
                let (health, outlook) = futures::join!(
                    self.controller.monitor.health(cx, with_shards),
                    self.controller.balancer.outlook()
                );
                let mut health = health?;
                // A leader that has lost its majority may not have noticed yet, and balances nothing.
                if let Some(outlook) = outlook.filter(|_| health.get_bool("hasMajority").unwrap_or(false)) {
                    health.insert("outlook", outlook.to_document());
                }
                Ok(health)
            })
        }

        /// Lets all nodes look for damage, and waits for what they find.
        fn scrub<'a>(&'a self, cx: &'a OperationContext) -> BoxFuture<'a, Result<Document>> {
            Box::pin(self.controller.scrubber.scrub_cluster(cx))
        }

        /// Asks all nodes, or the one with this name, and tells which have not answered.
        fn survey<'a>(
            &'a self,
            node: Option<&'a str>,
            request: ClientRequest,
        ) -> BoxFuture<'a, Result<Survey>> {
            Box::pin(self.cluster.clients.survey(node, request))
        }

        /// `planSummary` and `suggestedIndex` of a read. Call it on the query threads.
        fn advise<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: Namespace,
            read: ReadSpec,
        ) -> BoxFuture<'a, Option<Document>> {
            Box::pin(self.coordinator.advisor.advise(cx, namespace, read))
        }

        /// Lists or cancels operations of the clients of one node, or of all nodes.
        fn client_operations(
            &self,
            node: Option<NodeId>,
            request: ClientRequest,
        ) -> BoxFuture<'_, Result<Vec<Document>>> {
            Box::pin(self.cluster.clients.execute(node, request))
        }

        /// The number of open cursors of all connections.
        fn open_cursors(&self) -> usize {
            self.coordinator.cursors.registry().open()
        }

        /// What has happened to the cursors of all connections.
        fn cursor_metrics(&self) -> CursorMetrics {
            self.coordinator.cursors.registry().metrics()
        }

        /// What the operations on this node's replicas have done.
        fn query_metrics(&self) -> QueryMetrics {
            self.shards.executor.counters.read(self.cluster.columns.metrics())
        }

        /// What this node has deleted because of TTL indexes.
        fn expiry_metrics(&self) -> ExpiryMetrics {
            self.controller.expiry.metrics()
        }

        /// This node's part of the key directory.
        fn directory_metrics(&self) -> crate::DirectoryMetrics {
            self.shards.directory.metrics()
        }

        /// The change logs of this node, and the change streams of its clients.
        fn change_metrics(&self) -> ChangeMetrics {
            let open = self.coordinator.cursors.registry().watches();
            self.coordinator.changes.metrics(open, self.controller.change_logs.log_metrics())
        }

        /// What the transactions of this node's clients have done.
        fn transaction_metrics(&self) -> TransactionMetrics {
            self.coordinator.transactions.metrics()
        }

        /// The open transactions of this node's clients.
        fn open_transactions(&self) -> Vec<OpenTransaction> {
            self.coordinator.transactions.list()
        }

        /// Who has met the locks of open transactions at this node's primaries.
        fn lock_waits(&self) -> Vec<LockWait> {
            self.shards.writer.lock_waits()
        }

        /// The collection of a shard.
        fn namespace_of(&self, shard: ShardId) -> Option<Namespace> {
            self.cluster.catalog.copy().placement(shard).map(|(record, _)| record.namespace.clone())
        }

        /// The indexes that this process has never read, or not in the last `period`.
        fn unused_indexes(&self, period: Duration) -> Vec<UnusedIndex> {
            self.shards.executor.unused_indexes(period)
        }
    }
);
