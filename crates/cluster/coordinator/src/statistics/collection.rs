//! The rows of `$collStats`.

use std::collections::BTreeMap;

use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document, doc};
use cluster::command::{CollectionStats, number};
use cluster::{ClientRequest, OperationContext};
use document::pipeline::CollectionStatistics;

use super::Statistics;

impl Statistics {
    /// The rows of `$collStats`: one, or for a sharded collection one for each node that has primaries of it. Fails with
    /// `NamespaceNotFound` (26) and `CommandNotSupportedOnView` (166) if a part needs a collection.
    pub(crate) async fn statistics_rows(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        parts: &CollectionStatistics,
    ) -> Result<Vec<Document>> {
        let latencies = match parts.latency_histograms {
            None => None,
            Some(histograms) => Some(self.latencies(namespace, histograms).await?),
        };
        let needs_collection = parts.count || parts.executions || parts.storage_scale.is_some();
        if !needs_collection {
            return Ok(vec![self.statistics_row(namespace, None, None, latencies.as_ref(), parts)]);
        }
        if self.cluster.names.collection(namespace).await?.is_none() {
            self.cluster.catalog.copy().check_no_view(namespace)?;
            let message = format!("Collection [{namespace}] not found.");
            return Err(Error::new(Code::NAMESPACE_NOT_FOUND, message));
        }
        if parts.executions {
            let message = "$collStats.queryExecStats is not supported: use $indexStats or explain";
            return Err(Error::new(Code::NOT_IMPLEMENTED, message));
        }
        let by_node = match self.statistics_by_node(cx, namespace).await? {
            Some(by_node) => by_node.into_iter().map(|(name, stats)| (Some(name), stats)).collect(),
            None => vec![(None, self.collection_stats(cx, namespace.clone()).await?)],
        };
        let row = |(node, stats): (Option<String>, CollectionStats)| {
            self.statistics_row(namespace, node, Some(&stats), latencies.as_ref(), parts)
        };
        Ok(by_node.into_iter().map(row).collect())
    }

    /// `latencyStats`: the time of commands on the collection in microseconds, from the same counters as `top`. They begin
    /// when somebody asks for them.
    async fn latencies(&self, namespace: &Namespace, histograms: bool) -> Result<Document> {
        let name = namespace.full_name();
        let mut usages = self.cluster.clients.execute(None, ClientRequest::ListUsage).await?;
        usages.retain(|usage| usage.get_str("ns").ok() == Some(name.as_str()));
        let names =
            [("reads", "readLock"), ("writes", "writeLock"), ("commands", "commands"), ("transactions", "")];
        let kind = |(shown, name): (&str, &str)| {
            (shown.to_owned(), Bson::Document(latency_of(&usages, name, histograms)))
        };
        Ok(names.into_iter().map(kind).collect())
    }

    fn statistics_row(
        &self,
        namespace: &Namespace,
        node: Option<String>,
        stats: Option<&CollectionStats>,
        latencies: Option<&Document>,
        parts: &CollectionStatistics,
    ) -> Document {
        let mut row = doc! { "ns": namespace.to_string() };
        if let Some(node) = node {
            row.insert("shard", node);
        }
        row.insert("host", self.cluster.roster.host_name());
        row.insert("localTime", bson::DateTime::from_millis(self.cluster.clock.wall_ms()));
        if let Some(latencies) = latencies {
            row.insert("latencyStats", latencies.clone());
        }
        if let (Some(stats), Some(scale)) = (stats, parts.storage_scale) {
            row.insert("storageStats", storage_stats(stats, u64::try_from(scale).unwrap_or(1).max(1)));
        }
        if let (Some(stats), true) = (stats, parts.count) {
            row.insert("count", number(stats.documents));
        }
        row
    }
}

/// The sum of a kind of commands on all nodes. `name` is that of `top`.
fn latency_of(usages: &[Document], name: &str, histograms: bool) -> Document {
    let sum = |field: &str| -> i64 {
        let numbers = usages.iter().filter_map(|usage| usage.get_document(name).ok()?.get_i64(field).ok());
        numbers.fold(0, i64::saturating_add)
    };
    let mut latency = doc! { "latency": sum("time"), "ops": sum("count") };
    if histograms {
        latency.insert("histogram", histogram_of(usages, name));
    }
    latency
}

/// The number of commands by the shortest time of their bucket.
fn histogram_of(usages: &[Document], name: &str) -> Vec<Bson> {
    let mut sums: BTreeMap<i64, i64> = BTreeMap::new();
    let parts =
        usages.iter().filter_map(|usage| usage.get_document("histograms").ok()?.get_document(name).ok());
    for (micros, count) in parts.flatten() {
        let (Ok(micros), Some(count)) = (micros.parse(), count.as_i64()) else { continue };
        *sums.entry(micros).or_default() += count;
    }
    sums.into_iter().map(|(micros, count)| doc! { "micros": micros, "count": count }.into()).collect()
}

fn storage_stats(stats: &CollectionStats, scale: u64) -> Document {
    let sizes: Document =
        stats.indexes.iter().map(|(name, bytes)| (name.clone(), number(bytes / scale))).collect();
    let mut document = doc! { "size": number(stats.data_bytes / scale), "count": number(stats.documents) };
    document.extend(stats.series.map(|series| ("timeseries".to_owned(), series.to_document().into())));
    if let Some(average) = stats.data_bytes.checked_div(stats.documents) {
        document.insert("avgObjSize", number(average));
    }
    document.extend(doc! {
        "storageSize": number(stats.document_bytes() / scale),
        "capped": stats.capped.is_some(),
        "nindexes": number(stats.indexes.len() as u64),
        "indexBuilds": [],
        "totalIndexSize": number(stats.index_bytes() / scale),
        "totalSize": number(stats.storage_bytes / scale),
        "psdbChangeLogSize": number(stats.log_bytes.unwrap_or(0) / scale),
        "indexSizes": sizes,
        "scaleFactor": number(scale),
    });
    if let Some(compressor) = &stats.compressor {
        document.insert("psdbCompressor", compressor);
    }
    if let Some(columns) = stats.columns_document(scale) {
        document.insert("psdbColumns", columns);
    }
    if let Some(limits) = stats.capped {
        document.insert("max", number(limits.documents_max.unwrap_or(0)));
        document.insert("maxSize", number(limits.size_bytes / scale));
    }
    document
}
