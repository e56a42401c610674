//! The first stages that search a collection: `$search`, `$searchMeta`, `$vectorSearch`, and the fusions of several searches.

use std::sync::Arc;

use access::{ActionSet, Securable, actions};
use base::{Code, Error, Namespace, Result};
use bson::Document;
use catalog::{CollectionRecord, SearchIndexKind, SearchIndexRecord};
use cluster::peer::SearchQuery;
use cluster::search_indexes::Definition;
use document::pipeline::operator::{Apply, Tree, Values};
use document::pipeline::{Fusion, Row, SearchStage, Stage, VectorSearch};
use document::{DocBuf, DocRef};
use fulltext::Synonyms;

use super::Reads;
use super::context::{RouterContext, Rows};
use super::hits::{Hits, IndexShards, Wanted};
use super::open::{Query, open};
use super::relation::Relation;
use super::scope::Scope;
use super::union::Union;

const FUSION_ON_TIME_SERIES: Code = Code(10_557_301);

/// The first batch of a cursor, and the row that shows whether others follow.
const USUAL_HITS: u64 = 102;
/// A scan can sort more documents than fit into memory.
const EXACT_LIMIT_MAX: u64 = 1_000;
/// Each search with synonyms reads their collection.
const SYNONYM_DOCUMENTS_MAX: usize = 100_000;

/// The search index with a name. Fails with `UnknownError` (8) if it is of another kind.
pub(super) async fn find_index(
    reads: &Reads,
    record: &CollectionRecord,
    name: &str,
    kind: SearchIndexKind,
) -> Result<Option<SearchIndexRecord>> {
    let in_catalog = |catalog: &catalog::Catalog| catalog.collection(record.id)?.search_index(name).cloned();
    let index = match in_catalog(&reads.cluster.catalog.copy()) {
        Some(index) => Some(index),
        // This node's copy of the catalog may be older than the index.
        None => in_catalog(&*reads.cluster.catalog.now().await?),
    };
    let Some(index) = index else { return Ok(None) };
    if index.kind == kind {
        return Ok(Some(index));
    }
    index.mapped_vectors().map(Some).ok_or_else(|| {
        let message = format!(
            "the search index '{name}' has the type {}, and this stage needs the type {}",
            index.kind.name(),
            kind.name()
        );
        Error::new(Code::UNKNOWN_ERROR, message)
    })
}

/// Whether a search that has not returned anything should begin again, because it has used an outdated definition.
pub(super) async fn is_outdated(
    reads: &Reads,
    record: &CollectionRecord,
    index: &SearchIndexRecord,
    error: &Error,
) -> Result<bool> {
    Ok(error.code == Code::QUERY_PLAN_KILLED
        && reads
            .cluster
            .catalog
            .now()
            .await?
            .collection(record.id)
            .and_then(|record| record.search_index(&index.name))
            .is_none_or(|current| current.parts().all(|part| *part != *index)))
}

/// The rows of a `$search` or `$searchMeta`, and the value of `$$SEARCH_META` if it is wanted. `later` are the stages after it.
pub(super) async fn text_rows(
    cx: &mut RouterContext,
    scope: &Arc<Scope>,
    (record, index): (&Arc<CollectionRecord>, &SearchIndexRecord),
    (stage, later): (&SearchStage, &[Stage]),
    wants_meta: bool,
) -> Result<(Tree<RouterContext>, Option<Document>)> {
    let cluster = &cx.reads.cluster;
    if !fulltext::is_light_index(DocRef::Tree(&index.definition)) {
        cluster.threads.offload(&cx.operation).await;
    }
    let (_, Definition::Text(definition)) =
        cluster.search.definition(&cluster.catalog.copy(), record.id, index)?
    else {
        unreachable!("the index was found by its kind")
    };
    let search = Arc::new(fulltext::Search::parse(&definition, DocRef::Tree(&stage.argument), &cx.eval)?);
    let argument = DocBuf::encode(&stage.argument)?;
    let synonyms = synonyms(cx, scope, &definition, &search).await?;
    let query = SearchQuery { stage: argument, read: Box::default(), synonyms, statistics: None };
    let expected = if stage.is_meta { 0 } else { expected_hits(later) };
    let mut hits = Hits::new(
        IndexShards::new(record, index),
        query,
        Wanted::Text(definition, Arc::clone(&search)),
        expected,
        &cx.eval,
    );
    let wants_totals = wants_meta || stage.is_meta;
    let meta = hits.fetch(cx, wants_totals).await?.filter(|_| wants_totals).map(|totals| search.meta(totals));
    Ok((if stage.is_meta { Values::tree(meta.clone().map(Row::Tree)) } else { Box::new(hits) }, meta))
}

async fn synonyms(
    cx: &mut RouterContext,
    scope: &Arc<Scope>,
    definition: &fulltext::Definition,
    search: &fulltext::Search,
) -> Result<Synonyms> {
    let mut synonyms = Synonyms::default();
    for mapping in search.synonym_mappings() {
        let Some(collection) = definition.synonym_collection(&mapping) else { continue };
        let (query, mut documents) = (Query::of_stage(scope, Some(collection), Vec::new()), 0);
        check_may_read(cx, &mapping, &query.namespace)?;
        // A view could search with these synonyms in turn.
        let relation = Relation::named(&cx.reads.cluster, &cx.operation, &query.namespace).await?;
        if matches!(relation, Relation::View | Relation::Catalog) {
            return Err(Error::bad_value(format!(
                "the source of the synonyms '{mapping}' must be a collection, and {collection} is a view"
            )));
        }
        let mut rows = Rows::new(open(cx, scope, query, Some(relation)).await?);
        while let Some(row) = rows.next(cx).await? {
            documents += 1;
            if documents > SYNONYM_DOCUMENTS_MAX {
                return Err(Error::bad_value(format!(
                    "the source of the synonyms '{mapping}' has more than {SYNONYM_DOCUMENTS_MAX} documents"
                )));
            }
            search.add_synonyms(definition, &mapping, row.as_doc(), &mut synonyms)?;
        }
    }
    Ok(synonyms)
}

/// Hits and errors reveal the synonyms. Only here is it known which definition the search uses, so `wire` cannot check this.
fn check_may_read(cx: &RouterContext, mapping: &str, source: &Namespace) -> Result<()> {
    const FIND: ActionSet = actions("find");
    let Some(roles) = &cx.operation.roles else { return Ok(()) };
    let privileges = access::roles::privileges(cx.reads.cluster.catalog.copy().access(), &**roles);
    if privileges.allow(Securable::Collection(&source.database, &source.collection), FIND) {
        return Ok(());
    }
    let message = format!("not authorized to use the synonyms '{mapping}': that needs find on {source}");
    Err(Error::new(Code::UNAUTHORIZED, message))
}

/// How many hits these stages probably need. A wrong guess only costs time.
fn expected_hits(stages: &[Stage]) -> u64 {
    let (mut skipped, mut factor) = (0_u64, 1);
    for stage in stages {
        match stage {
            Stage::Limit(limit) => return skipped.saturating_add(*limit).saturating_mul(factor).max(1),
            Stage::Skip(count) => skipped = skipped.saturating_add(*count),
            Stage::Match(_) => factor = 4,
            Stage::Sort { .. } | Stage::Group(_) | Stage::Count(_) => return u64::MAX,
            _ => {}
        }
    }
    skipped.saturating_add(USUAL_HITS)
}

/// Whether a vector search reads its index, once that is built. Otherwise it scans.
pub(super) fn uses_segments(record: &CollectionRecord, has_hint: bool, is_exact: bool, limit: u64) -> bool {
    record.options.time_series.is_none() && !has_hint && (!is_exact || limit <= EXACT_LIMIT_MAX)
}

/// The rows of a `$vectorSearch`, of which `resolved` is the text for the shards. `None` if it needs a scan.
pub(super) async fn vector_rows(
    cx: &RouterContext,
    query: &Query,
    (record, index): (&Arc<CollectionRecord>, &SearchIndexRecord),
    (search, resolved): (&VectorSearch, &DocBuf),
) -> Result<Option<Tree<RouterContext>>> {
    let catalog = cx.reads.cluster.catalog.copy();
    let is_exact = search.candidates().is_none() || !catalog.settings().is_approximate(index);
    if !uses_segments(record, query.read.hint.is_some(), is_exact, search.limit()) {
        return Ok(None);
    }
    let mut shards = IndexShards::new(record, index);
    shards.filter = Some(Arc::clone(search.filter()));
    let query = SearchQuery {
        stage: resolved.clone(),
        read: query.read.clone(),
        synonyms: Synonyms::default(),
        statistics: None,
    };
    let mut hits = Hits::new(shards, query, Wanted::Vectors(search.limit()), search.limit(), &cx.eval);
    Ok(hits.fetch(cx, false).await?.map(|_| Box::new(hits) as _))
}

/// Runs the pipelines of a fusion on the collection of a query, and combines their results. Fails with 10557301 for a time series.
pub(super) async fn fuse(
    cx: &RouterContext,
    scope: &Arc<Scope>,
    query: &Query,
    fusion: &Fusion,
) -> Result<Tree<RouterContext>> {
    if let Some(record) = cx.reads.cluster.names.collection_for(&cx.operation, &query.namespace).await? {
        check_no_time_series(&record)?;
    }
    let inputs = fusion.inputs.iter().enumerate().map(|(number, input)| Query {
        pipeline: Some(input.pipeline.stages.clone()),
        fusion_input: Some(number),
        ..Query::of_read(query.namespace.clone(), query.read.clone())
    });
    Ok(Apply::tree(Union::tree(Values::tree([]), scope, inputs.collect()), &fusion.combining_stages()?))
}

fn check_no_time_series(record: &CollectionRecord) -> Result<()> {
    match record.options.time_series {
        None => Ok(()),
        Some(_) => {
            let message = format!(
                "$rankFusion and $scoreFusion are not supported on time series collections: {}",
                record.namespace
            );
            Err(Error::new(FUSION_ON_TIME_SERIES, message))
        }
    }
}
