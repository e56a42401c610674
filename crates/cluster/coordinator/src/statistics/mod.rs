//! Sizes of a collection by shard and by node, for `collStats`, `$collStats` and `$shardedDataDistribution`. Also `$indexStats`
//! and `validate`.
//!
//! Always holds: each shard is counted once, by its primary.

mod collection;
mod indexes;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Namespace, NodeId, Result, ShardId};
use bson::{Bson, Document, doc};
use cluster::command::CollectionStats;
use cluster::peer::{Operation, OperationReply};
use cluster::{Cluster, OperationContext};
use shard::client::unexpected;

use crate::dispatch::{Dispatcher, Reply};
use crate::route::{Kind, Request};

/// Asks the shards of a collection about themselves.
pub struct Statistics {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) dispatcher: Arc<Dispatcher>,
}

impl Statistics {
    /// `collStats`. All values are zero if the collection does not exist.
    pub async fn collection_stats(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
    ) -> Result<CollectionStats> {
        let operation = Operation::CollectionStats(namespace.clone());
        match self.total(cx, &namespace, operation).await? {
            OperationReply::CollectionStats(stats) => Ok(stats),
            other => Err(unexpected(&other)),
        }
    }

    /// `validate`: reads every document and every index entry. Fails with `NamespaceNotFound` (26).
    pub async fn validate(&self, cx: &OperationContext, namespace: Namespace) -> Result<Document> {
        let operation = Operation::Validate(namespace.clone());
        match self.total(cx, &namespace, operation).await? {
            OperationReply::Document(document) => Ok(document),
            other => Err(unexpected(&other)),
        }
    }

    /// The sum of the replies of all shards.
    async fn total(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        operation: Operation,
    ) -> Result<OperationReply> {
        let (mut total, others) = self.dispatcher.broadcast(cx, namespace, operation).await?;
        others
            .into_iter()
            .try_for_each(|other| add_reply(&mut total, other.target.first.shard, other.reply))?;
        Ok(total)
    }

    /// The statistics of a sharded collection by the names of the nodes that have its primaries. `None` if the
    /// collection is not sharded or does not exist.
    pub async fn statistics_by_node(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Option<BTreeMap<String, CollectionStats>>> {
        let record = self.cluster.names.collection(namespace).await?;
        if !record.is_some_and(|record| record.is_sharded()) {
            return Ok(None);
        }
        let mut by_node: BTreeMap<String, CollectionStats> = BTreeMap::new();
        let catalog = self.cluster.catalog.copy();
        for (node, stats) in self.statistics_by_shard(cx, namespace).await? {
            by_node.entry(catalog.name_of(node)).or_default().add(stats);
        }
        Ok(Some(by_node))
    }

    /// The rows of `$shardedDataDistribution`: one for each sharded collection.
    pub(crate) async fn data_distribution(&self, cx: &OperationContext) -> Result<Vec<Document>> {
        let catalog = self.cluster.catalog.now().await?;
        let mut rows = Vec::new();
        for record in catalog.active().filter(|record| record.is_sharded()) {
            // A collection that was dropped meanwhile has no row.
            let Some(by_node) = self.statistics_by_node(cx, &record.namespace).await? else { continue };
            let shard = |(name, stats): (&String, &CollectionStats)| {
                Bson::Document(doc! {
                    "shardName": name,
                    "numOrphanedDocs": 0,
                    "numOwnedDocuments": long(stats.documents),
                    "ownedSizeBytes": long(stats.data_bytes),
                    "orphanedSizeBytes": 0,
                })
            };
            let shards: Vec<Bson> = by_node.iter().map(shard).collect();
            rows.push(doc! { "ns": record.namespace.to_string(), "shards": shards });
        }
        Ok(rows)
    }

    /// The statistics of each shard, with the node of its primary. Retries until all have replied.
    async fn statistics_by_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Vec<(NodeId, CollectionStats)>> {
        let each = &|_| Operation::CollectionStats(namespace.clone());
        let attempt = |record| self.dispatcher.scatter(cx, Request::of_all(Kind::Each, &record), each);
        self.dispatcher
            .on_collection(cx, namespace, attempt)
            .await?
            .into_iter()
            .flatten()
            .map(stats_of)
            .collect()
    }
}

fn add_reply(total: &mut OperationReply, shard: ShardId, part: OperationReply) -> Result<()> {
    match (total, part) {
        (OperationReply::CollectionStats(total), OperationReply::CollectionStats(part)) => total.add(part),
        (OperationReply::Document(total), OperationReply::Document(part)) => {
            add_validation(total, &part, shard)
        }
        (_, other) => return Err(unexpected(&other)),
    }
    Ok(())
}

/// Adds the result of `validate` for another shard.
fn add_validation(total: &mut Document, part: &Document, shard: ShardId) {
    for (name, value) in part {
        match (total.get_mut(name), value) {
            (Some(Bson::Int32(sum)), Bson::Int32(more)) if name != "nIndexes" => *sum += more,
            (Some(Bson::Boolean(all)), Bson::Boolean(valid)) if name == "valid" => *all &= valid,
            (Some(Bson::Array(all)), Bson::Array(more)) => {
                all.extend(more.iter().map(|text| Bson::String(format!("{shard}: {text}"))));
            }
            (Some(Bson::Document(all)), Bson::Document(more)) => add_validation(all, more, shard),
            _ => {}
        }
    }
}

fn stats_of(Reply { node, reply, .. }: Reply) -> Result<(NodeId, CollectionStats)> {
    match reply {
        OperationReply::CollectionStats(stats) => Ok((node, stats)),
        other => Err(unexpected(&other)),
    }
}

fn long(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
