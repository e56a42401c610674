//! The recorder's statistics, metrics and status, which are fixed.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Error, Namespace, NodeId, Result};
use bson::Document;
use futures::future::BoxFuture;
use router::command::{CollectionStats, OperationContext, ReadSpec};
use router::{
    ClientRequest, CursorMetrics, ExpiryMetrics, MonitoringBackend, OpenTransaction, QueryMetrics,
    TransactionMetrics,
};

use super::Recorder;

impl MonitoringBackend for Recorder {
    fn lock_waits(&self) -> Vec<router::LockWait> {
        Vec::new()
    }

    fn namespace_of(&self, _: base::ShardId) -> Option<Namespace> {
        None
    }

    fn unused_indexes(&self, _: std::time::Duration) -> Vec<router::UnusedIndex> {
        Vec::new()
    }

    fn collection_stats<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: Namespace,
    ) -> BoxFuture<'a, Result<CollectionStats>> {
        Box::pin(async move {
            self.record(cx, format!("stats {namespace}"))?;
            let indexes = vec![("_id_".to_owned(), 100)];
            Ok(CollectionStats {
                documents: 10,
                data_bytes: 1000,
                storage_bytes: 2000,
                log_bytes: Some(300),
                indexes,
                shards: 1,
                index_uses: Vec::new(),
                columns: None,
                compressor: None,
                capped: None,
                series: None,
            })
        })
    }

    fn statistics_by_node<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
    ) -> BoxFuture<'a, Result<Option<BTreeMap<String, CollectionStats>>>> {
        Box::pin(async move {
            if namespace.collection != "sharded" {
                return Ok(None);
            }
            self.record(cx, format!("statistics by node {namespace}"))?;
            let part = |documents: u64| CollectionStats {
                documents,
                data_bytes: documents * 100,
                storage_bytes: documents * 200,
                log_bytes: Some(documents * 30),
                indexes: vec![("_id_".to_owned(), 100)],
                shards: 2,
                index_uses: Vec::new(),
                columns: None,
                compressor: None,
                capped: None,
                series: None,
            };
            Ok(Some([("n1".to_owned(), part(10)), ("n2".to_owned(), part(20))].into()))
        })
    }

    fn validate<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: Namespace,
    ) -> BoxFuture<'a, Result<Document>> {
        Box::pin(async move {
            self.record(cx, format!("validate {namespace}"))?;
            Ok(bson::doc! { "valid": true })
        })
    }

    fn cluster_status(&self) -> BoxFuture<'_, Document> {
        Box::pin(async move {
            bson::doc! {
                "cluster": "test",
                "replicationFactor": 3_i64,
                "answeredBy": 1_i64,
                "nodes": [
                    {
                        "node": 1_i64, "listen": "127.0.0.1:27017", "health": "up", "uptimeSeconds": 7_i64,
                        "replicas": [{ "shard": 1_i64, "role": "primary" }],
                    },
                    { "node": 2_i64, "listen": "127.0.0.1:27018", "health": "down", "reason": "no answer" },
                ],
                "shards": [],
            }
        })
    }

    fn health<'a>(&'a self, _: &'a OperationContext, _: bool) -> BoxFuture<'a, Result<Document>> {
        Box::pin(async move { Ok(Document::new()) })
    }

    fn scrub<'a>(&'a self, _: &'a OperationContext) -> BoxFuture<'a, Result<Document>> {
        Box::pin(async move { Ok(Document::new()) })
    }

    fn survey<'a>(
        &'a self,
        _: Option<&'a str>,
        _: router::ClientRequest,
    ) -> BoxFuture<'a, Result<router::Survey>> {
        Box::pin(async move { Ok(router::Survey::default()) })
    }

    fn collection_record<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> BoxFuture<'a, Result<Arc<catalog::CollectionRecord>>> {
        Box::pin(async move { Err(Error::new(base::Code::NAMESPACE_NOT_FOUND, namespace.full_name())) })
    }

    fn advise<'a>(
        &'a self,
        _: &'a OperationContext,
        _: Namespace,
        _: ReadSpec,
    ) -> BoxFuture<'a, Option<Document>> {
        Box::pin(async move { None })
    }

    fn client_operations(
        &self,
        node: Option<NodeId>,
        request: ClientRequest,
    ) -> BoxFuture<'_, Result<Vec<Document>>> {
        Box::pin(async move {
            self.calls.lock().push(format!("client operations {node:?} {request:?}"));
            let listed = matches!(request, ClientRequest::List { .. });
            let slow = bson::doc! { "opid": "n1:7", "op": "query", "secs_running": 9_i64 };
            let short = bson::doc! { "opid": "n2:8", "op": "command", "secs_running": 0_i64 };
            Ok(if listed { vec![slow, short] } else { Vec::new() })
        })
    }

    fn open_cursors(&self) -> usize {
        0
    }

    fn cursor_metrics(&self) -> CursorMetrics {
        CursorMetrics { open: 0, in_use: 0, opened: 7, timed_out: 1 }
    }

    fn query_metrics(&self) -> QueryMetrics {
        QueryMetrics {
            keys_examined: 10,
            docs_examined: 20,
            collection_scans: 3,
            sorts: 2,
            write_conflicts: 1,
            columns: Default::default(),
        }
    }

    fn directory_metrics(&self) -> router::DirectoryMetrics {
        router::DirectoryMetrics::default()
    }

    fn expiry_metrics(&self) -> ExpiryMetrics {
        ExpiryMetrics { deleted_documents: 3, passes: 2 }
    }

    fn change_metrics(&self) -> router::command::ChangeMetrics {
        router::command::ChangeMetrics::default()
    }

    fn transaction_metrics(&self) -> TransactionMetrics {
        TransactionMetrics::default()
    }

    fn open_transactions(&self) -> Vec<OpenTransaction> {
        Vec::new()
    }
}
