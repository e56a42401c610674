//! The rows of `$indexStats`.

use std::collections::BTreeSet;

use base::{Namespace, Result};
use bson::{DateTime, Document, doc};
use catalog::{Catalog, CollectionRecord, IndexSpec, IndexState};
use cluster::OperationContext;
use cluster::command::{CollectionStats, ReadMode};
use cluster::peer::{PeerReply, PeerRequest};
use cluster::resolve::counted_indexes;

use super::Statistics;

impl Statistics {
    /// The rows of `$indexStats`: one for each index, or for a sharded collection one for each index and each node that
    /// has primaries of it. None if the collection does not exist.
    pub(crate) async fn index_statistics_rows(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Vec<Document>> {
        let Some(record) = self.cluster.names.collection(namespace).await? else { return Ok(Vec::new()) };
        let catalog = self.cluster.catalog.copy();
        let mut by_node: Vec<(String, CollectionStats)> = match self.statistics_by_node(cx, namespace).await?
        {
            Some(by_node) => by_node.into_iter().collect(),
            None => {
                let first = record.shard_map.shards.first();
                let node = first.map(|placement| self.dispatcher.likely_primary(&catalog, placement));
                vec![(node.unwrap_or_default(), self.collection_stats(cx, namespace.clone()).await?)]
            }
        };
        if cx.reads.mode == ReadMode::Primary {
            self.add_uses_of_followers(&catalog, &record, &mut by_node).await;
        }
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

    /// Followers with read leases answer in place of their primaries, so their reads count for these. A silent node adds nothing.
    async fn add_uses_of_followers(
        &self,
        catalog: &Catalog,
        record: &CollectionRecord,
        by_node: &mut [(String, CollectionStats)],
    ) {
        let members = record.shard_map.shards.iter().flat_map(|placement| placement.members());
        let hosts = BTreeSet::from_iter(members.map(|replica| replica.node));
        let nodes = Vec::from_iter(catalog.nodes().filter(|node| hosts.contains(&node.id)));
        let here = Box::pin(async {
            Ok(PeerReply::IndexUses(self.dispatcher.local().executor.follower_index_uses(record.id)))
        });
        for reply in
            self.cluster.roster.ask_nodes(&nodes, PeerRequest::FollowerIndexUses(record.id), here).await
        {
            let Ok(PeerReply::IndexUses(uses)) = reply else { continue };
            for (shard, uses) in uses {
                let primary = catalog
                    .placement(shard)
                    .map(|(_, placement)| self.dispatcher.likely_primary(catalog, placement));
                let position = by_node.iter().position(|(node, _)| Some(node) == primary.as_ref());
                if let Some((_, stats)) = by_node.get_mut(position.unwrap_or(0))
                    && let Some(total) = stats.index_uses.iter_mut().find(|total| total.index == uses.index)
                {
                    total.reads = total.reads.saturating_add(uses.reads);
                }
            }
        }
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
