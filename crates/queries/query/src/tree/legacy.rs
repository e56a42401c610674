//! Divides an aggregation pipeline between the shards and the coordinator, in a cluster before version 5.
//!
//! There, the router sends the text of the pipeline, and both sides divide it. Nodes of every such version must have the same result, so
//! this never changes.

use std::collections::VecDeque;
use std::sync::Arc;

use bson::Bson;
use document::filter::Filter;
use document::pipeline::{Pipeline, RouterStage, Stage, legacy};
use document::sort::SortSpec;

use super::logical::{Exchange, LogicalPlan, Merge, Summary};
use super::part::ShardStages;
use crate::read::{ReadRequest, ReadSpec};

/// The router's plan. `rearranges` says whether the nodes of the cluster move filters and limits.
pub fn plan(
    read: Box<ReadSpec>,
    parsed: Pipeline,
    summary: Option<Summary>,
    rearranges: bool,
) -> LogicalPlan<'static> {
    let divided = divide(legacy::arranged(parsed, rearranges));
    let merge = match (divided.groups, &divided.sort) {
        (true, _) => Merge::Complete,
        (false, Some(_)) => Merge::Sorted,
        (false, None) => Merge::Any,
    };
    let exchange = Exchange {
        is_annotated: divided.is_annotated(),
        filter: Some(divided.filter),
        merge,
        ..Exchange::new(read)
    };
    LogicalPlan { exchange: Some(exchange), ..LogicalPlan::new(None, &[], divided.router.into(), summary) }
}

/// What the router sends: the stages before the first one that only it can run.
pub fn sent_stages(given: &[Bson]) -> Vec<Bson> {
    let needs_router = |stage: &Bson| {
        let name = stage.as_document().and_then(|stage| stage.keys().next());
        name.is_some_and(|name| RouterStage::has_name(name))
    };
    given.iter().take_while(|stage| !needs_router(stage)).cloned().collect()
}

/// Gives a shard's read its part of these stages. Returns the stages after the read, and whether their rows are sent with metadata.
pub fn shard_part(parsed: Pipeline, rearranges: bool, request: &mut ReadRequest) -> (ShardStages, bool) {
    let divided = divide(legacy::arranged(parsed, rearranges));
    let is_annotated = divided.is_annotated();
    (request.filter, request.sort) = (divided.filter, divided.sort);
    request.limit = request.limit.into_iter().chain(divided.limit).min();
    (ShardStages { stages: divided.shard }, is_annotated)
}

/// A pipeline divided between the shards and the router.
struct Divided {
    /// The shard's read applies this filter, the sort and the limit.
    filter: Arc<Filter>,
    /// See `filter`.
    sort: Option<Arc<SortSpec>>,
    /// See `filter`.
    limit: Option<u64>,
    /// The stages that the shard applies after that. Each handles single documents, except that the last one may
    /// group, or draw a sample.
    shard: Vec<Stage>,
    /// Whether the last of them groups or draws a sample, so that there are no results before the shard's last document.
    groups: bool,
    /// The stages that the router applies to the results of the shards.
    router: Vec<Stage>,
}

/// Assigns to the shards what they can do on their own: a leading `$match`, then a `$sort` and a `$limit`, then
/// stages that make at most one row of each document. If the pipeline can be divided at a `$group` or a `$sample`, they
/// execute everything up to it, and return partial results. So they do with a `$vectorSearch`, whose filter finds the documents.
fn divide(pipeline: Pipeline) -> Divided {
    let split = legacy::split(&pipeline.stages);
    let groups = split.shard.last().is_some_and(Stage::is_partial);
    let stages = if groups { split.shard } else { pipeline.stages };
    let mut rest: VecDeque<Stage> = stages.into();
    let filter = match rest.pop_front_if(|stage| matches!(stage, Stage::Match(_))) {
        Some(Stage::Match(filter)) => filter,
        _ => match rest.front() {
            Some(Stage::PartialVectorSearch(search)) => Filter::clone(search.filter()),
            _ => Filter::everything(),
        },
    };
    if let Some(Stage::GeoNear(stage)) = rest.front() {
        return divide_near(stage.filter(), rest, groups, split.router);
    }
    let (sort, mut limit) = match rest.pop_front_if(|stage| matches!(stage, Stage::Sort { .. })) {
        Some(Stage::Sort { spec, limit }) => (Some(Arc::new(spec)), limit),
        _ => (None, None),
    };
    if let Some(Stage::Limit(first)) = rest.front() {
        limit = Some(limit.map_or(*first, |limit| limit.min(*first)));
    }
    let stages_on_shards = rest.iter().take_while(|stage| groups || makes_one_row(stage)).count();
    let router = if groups { split.router } else { rest.split_off(stages_on_shards).into() };
    Divided { filter: Arc::new(filter), sort, limit, shard: rest.into(), groups, router }
}

/// Assigns the search of a `$geoNear` to the shards, and what `divide` does of the stages after it. `router` are the
/// router's stages if the pipeline is divided at a `$group`.
fn divide_near(filter: Filter, mut stages: VecDeque<Stage>, groups: bool, router: Vec<Stage>) -> Divided {
    let limit = match stages.get(1) {
        Some(Stage::Limit(limit)) => Some(*limit),
        _ => None,
    };
    let on_shards = stages.iter().take_while(|stage| groups || makes_one_row(stage)).count();
    let router = if groups { router } else { stages.split_off(on_shards).into() };
    let sort = (!groups).then(|| Arc::new(SortSpec::by_distance()));
    Divided { filter: Arc::new(filter), sort, limit, shard: stages.into(), groups, router }
}

impl Divided {
    /// Whether the shards return metadata with each document, because the router's stages may need it.
    fn is_annotated(&self) -> bool {
        !self.groups && !self.router.is_empty() && self.filter.is_search()
    }
}

/// Whether a stage makes at most one row of each document. `$unwind` may make more than fit into a message.
fn makes_one_row(stage: &Stage) -> bool {
    stage.is_local() && !matches!(stage, Stage::Unwind(_))
}
