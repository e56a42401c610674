//! The first stages that search a collection: `$vectorSearch`, and `$rankFusion`, which combines several searches.

use std::sync::Arc;

use base::{Code, Error, Namespace, Result};
use bson::Bson;
use catalog::{CollectionRecord, SearchIndexRecord};
use document::pipeline::operator::{Apply, Tree, Values};
use document::pipeline::{RankFusion, VectorSearch};

use super::Reads;
use super::context::RouterContext;
use super::open::Query;
use super::scope::Scope;
use super::union::Union;
use crate::command::buckets::check_not_buckets;

/// The `$vectorSearch` for the shards. `None` if the collection has no search index with this name.
pub(super) async fn resolve_search(
    reads: &Reads,
    record: &CollectionRecord,
    search: &VectorSearch,
) -> Result<Option<Bson>> {
    let index = match record.search_index(search.index()) {
        Some(index) => Some(index.clone()),
        // This node's copy of the catalog may be older than the index.
        None => {
            let catalog = reads.cluster.catalog_now().await?;
            let current = catalog.collection(record.id);
            current.and_then(|record| record.search_index(search.index()).cloned())
        }
    };
    let resolve = |index: &SearchIndexRecord| search.resolve(&index.vectors()?).map(Bson::Document);
    index.as_ref().map(resolve).transpose()
}

/// Runs the pipelines of a `$rankFusion` on the collection of a query, and combines their results. Fails with 10557301 for a time series.
pub(super) async fn fuse(
    cx: &RouterContext,
    scope: &Arc<Scope>,
    query: &Query,
    fusion: &RankFusion,
) -> Result<Tree<RouterContext>> {
    if let Some(record) = cx.reads.cluster.collection_for(&cx.operation, &query.namespace).await? {
        check_no_time_series(&record)?;
    }
    let inputs = fusion.inputs.iter().enumerate().map(|(number, input)| Query {
        pipeline: Some(input.pipeline.stages.clone()),
        fusion_input: Some(number),
        ..Query::of_read(query.namespace.clone(), query.read.clone())
    });
    Ok(Apply::tree(Union::tree(Values::tree([]), scope, inputs.collect()), &fusion.combining_stages()?))
}

/// `$listSearchIndexes`. Nothing if the collection does not exist.
pub(super) async fn search_index_rows(
    reads: &Reads,
    namespace: &Namespace,
    wanted: Option<&(String, String)>,
) -> Result<Vec<bson::Document>> {
    check_not_buckets(namespace)?;
    let catalog = reads.cluster.catalog_now().await?;
    let indexes = catalog.find(namespace).map(|record| record.search_indexes.as_slice()).unwrap_or_default();
    let is_wanted = |index: &&SearchIndexRecord| match wanted {
        Some((option, value)) => {
            *value == if option == "id" { index.id.as_str() } else { index.name.as_str() }
        }
        None => true,
    };
    Ok(indexes.iter().filter(is_wanted).map(described).collect())
}

fn described(index: &SearchIndexRecord) -> bson::Document {
    bson::doc! {
        "id": &index.id,
        "name": &index.name,
        "type": "vectorSearch",
        "status": "READY",
        "queryable": true,
        "latestVersion": index.version,
        "latestDefinition": index.definition.clone(),
    }
}

fn check_no_time_series(record: &CollectionRecord) -> Result<()> {
    match record.options.time_series {
        None => Ok(()),
        Some(_) => {
            let message =
                format!("$rankFusion is not supported on time series collections: {}", record.namespace);
            Err(Error::new(Code(10_557_301), message))
        }
    }
}
