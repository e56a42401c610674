//! The first stages that search a collection: `$vectorSearch`, and `$rankFusion`, which combines several searches.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Code, Error, Namespace, Result};
use bson::Bson;
use catalog::{CollectionRecord, SearchIndexRecord};
use document::EvalContext;
use document::pipeline::{Pipeline, RankFusion, Row, Runner, Stage, VectorSearch};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::open::{PipelineInput, PipelineScope};
use super::stream::RowStream;
use crate::OperationContext;
use crate::command::buckets::check_not_buckets;
use crate::coordinator::reads::Reads;

impl Reads {
    /// The `$vectorSearch` for the shards. `None` if the collection has no search index with this name: like in MongoDB, the
    /// search finds nothing then.
    pub(super) async fn resolve_search(
        &self,
        record: &CollectionRecord,
        search: &VectorSearch,
    ) -> Result<Option<Bson>> {
        let index = match record.search_index(search.index()) {
            Some(index) => Some(index.clone()),
            // This node's copy of the catalog may be older than the index.
            None => {
                let catalog = self.cluster.catalog_now().await?;
                let current = catalog.collection(record.id);
                current.and_then(|record| record.search_index(search.index()).cloned())
            }
        };
        let resolve = |index: &SearchIndexRecord| search.resolve(&index.vectors()?).map(Bson::Document);
        index.as_ref().map(resolve).transpose()
    }

    /// Starts the pipelines of a `$rankFusion` on its input, and combines their results. Fails with 10557301 for a time
    /// series.
    pub(super) fn open_fusion<'a>(
        &'a self,
        cx: &'a OperationContext,
        context: &'a EvalContext,
        scope: &'a Arc<PipelineScope>,
        mut input: PipelineInput,
        fusion: &'a RankFusion,
    ) -> BoxFuture<'a, Result<RowStream>> {
        async move {
            let mut first_stages = Vec::new();
            if let Some(namespace) = &input.collection {
                match self.cluster.collection_for(cx, namespace).await? {
                    Some(record) => check_no_time_series(&record)?,
                    None => {
                        if let Some(view) = self.resolve_view(cx, namespace)? {
                            input.collection = Some(view.collection);
                            first_stages = view.pipeline;
                        }
                    }
                }
            }
            let mut inputs = VecDeque::new();
            for (position, ranked) in fusion.inputs.iter().enumerate() {
                let stages = [first_stages.clone(), ranked.pipeline.stages.clone()].concat();
                let variables = self.cluster.parse_context(cx, scope.variables());
                let mut parsed = Pipeline::parse_in_order(&stages, &variables)?;
                RankFusion::rank(position, &mut parsed);
                let rows =
                    self.open_parsed(cx, context, scope, input.clone(), stages, (parsed, &variables)).await?;
                inputs.push_back(rows.with_parsed(variables));
            }
            let runner = Runner::new(&fusion.combining_stages()?);
            Ok(RowStream::stages(RowStream::Chain(inputs), runner))
        }
        .boxed()
    }

    /// The rows of several streams, one after the other.
    pub(super) async fn pull_chain(
        &self,
        cx: &OperationContext,
        context: &EvalContext,
        streams: &mut VecDeque<RowStream>,
        rows_max: usize,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        let before = out.len();
        while let Some(stream) = streams.front_mut() {
            if self.pull(cx, context, stream, rows_max, out).await? {
                return Ok(true);
            }
            streams.pop_front();
            if out.len() > before {
                break;
            }
        }
        Ok(!streams.is_empty())
    }

    /// `$listSearchIndexes`. Nothing if the collection does not exist.
    pub(super) async fn search_index_rows(
        &self,
        namespace: &Namespace,
        wanted: Option<&(String, String)>,
    ) -> Result<Vec<bson::Document>> {
        check_not_buckets(namespace)?;
        let catalog = self.cluster.catalog_now().await?;
        let indexes =
            catalog.find(namespace).map(|record| record.search_indexes.as_slice()).unwrap_or_default();
        let is_wanted = |index: &&SearchIndexRecord| match wanted {
            Some((option, value)) => {
                *value == if option == "id" { index.id.as_str() } else { index.name.as_str() }
            }
            None => true,
        };
        Ok(indexes.iter().filter(is_wanted).map(described).collect())
    }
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

/// Whether the pipeline begins with a search of vectors.
pub(super) fn vector_search(pipeline: &Pipeline) -> Option<&VectorSearch> {
    match pipeline.stages.first() {
        Some(Stage::VectorSearch(search)) => Some(search),
        _ => None,
    }
}
