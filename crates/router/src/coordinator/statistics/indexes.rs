//! The rows of `$indexStats`.

use base::{Namespace, Result};
use bson::{DateTime, Document, doc};
use catalog::{Catalog, IndexSpec, IndexState};

use super::Statistics;
use crate::OperationContext;
use crate::cluster::resolve::counted_indexes;
use crate::command::CollectionStats;

impl Statistics {
    /// The rows of `$indexStats`: one for each index, or for a sharded collection one for each index and each node that
    /// has primaries of it. None if the collection does not exist.
    pub(crate) async fn index_statistics_rows(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Vec<Document>> {
        let Some(record) = self.cluster.collection(namespace).await? else { return Ok(Vec::new()) };
        let catalog = self.cluster.catalog_copy();
        let by_node: Vec<(String, CollectionStats)> = match self.statistics_by_node(cx, namespace).await? {
            Some(by_node) => by_node.into_iter().collect(),
            None => {
                let first = record.shard_map.shards.first();
                let node = first.map(|placement| self.client.likely_primary(&catalog, placement));
                vec![(node.unwrap_or_default(), self.collection_stats(cx, namespace.clone()).await?)]
            }
        };
        let mut rows = Vec::new();
        for (node, stats) in &by_node {
            for spec in counted_indexes(&record) {
                let mut row = described(spec, stats);
                row.insert("host", address_of(&catalog, node));
                if record.is_sharded() {
                    row.insert("shard", node);
                }
                let is_building = |(index, state): &(IndexSpec, IndexState)| {
                    index.id == spec.id && *state == IndexState::Building
                };
                if record.indexes.iter().any(is_building) {
                    row.insert("building", true);
                }
                rows.push(row);
            }
        }
        Ok(rows)
    }
}

fn described(spec: &IndexSpec, stats: &CollectionStats) -> Document {
    let uses = stats.index_uses.iter().find(|uses| uses.index == spec.name);
    let (reads, since_ms) = uses.map_or((0, 0), |uses| (uses.reads, uses.since_ms));
    doc! {
        "name": &spec.name,
        "key": spec.key_document(),
        "accesses": {
            "ops": i64::try_from(reads).unwrap_or(i64::MAX),
            "since": DateTime::from_millis(since_ms),
        },
        "spec": spec.definition(),
    }
}

/// The address of a node for clients.
fn address_of(catalog: &Catalog, name: &str) -> String {
    let node = catalog.nodes().find(|node| node.facts.name == name);
    node.map_or_else(|| name.to_owned(), |node| node.facts.listen.clone())
}
