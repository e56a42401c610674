//! Divides an aggregation pipeline between the shards and the coordinator, in a cluster before version 5.
//!
//! There, the shard service and the coordinator divide the same pipeline, and nodes of every such version must have the same result.
//! So this never changes. Later clusters use `query::tree`.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Code, Error, Namespace, Result};
use document::filter::Filter;
use document::pipeline::{Pipeline, Stage};
use document::sort::SortSpec;

use crate::cluster::resolve::Place;

/// A pipeline divided between the shards and the router.
pub(crate) struct Divided {
    /// The shard's executor applies this filter, the sort and the limit.
    pub(crate) filter: Arc<Filter>,
    /// See `filter`.
    pub(crate) sort: Option<Arc<SortSpec>>,
    /// See `filter`.
    pub(crate) limit: Option<u64>,
    /// The stages that the shard applies after that. Each handles single documents, except that the last one may
    /// group, or draw a sample.
    pub(crate) shard: Vec<Stage>,
    /// Whether the last of them groups or draws a sample, so that there are no results before the shard's last document.
    pub(crate) groups: bool,
    /// The stages that the router applies to the results of the shards.
    pub(crate) router: Vec<Stage>,
}

/// Assigns to the shards what they can do on their own: a leading `$match`, then a `$sort` and a `$limit`, then
/// stages that make at most one row of each document. If the pipeline can be divided at a `$group` or a `$sample`, they
/// execute everything up to it, and return partial results. So they do with a `$vectorSearch`, whose filter finds the documents.
pub(crate) fn divide(pipeline: Pipeline) -> Divided {
    let split = pipeline.split_for_shard();
    let groups = split.shard.last().is_some_and(Stage::is_partial);
    let stages = if groups { split.shard } else { pipeline.stages };
    let mut rest: VecDeque<Stage> = stages.into();
    let filter = match rest.pop_front_if(|stage| matches!(stage, Stage::Match(_))) {
        Some(Stage::Match(filter)) => filter,
        _ => match rest.front() {
            Some(Stage::PartialVectorSearch(search)) => search.filter().clone(),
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

/// As [`divide`], on a shard, which knows the indexes of its collection.
pub(crate) fn divide_on_shard(mut pipeline: Pipeline, place: Option<&Place>) -> Result<Divided> {
    choose_key(&mut pipeline.stages, place)?;
    Ok(divide(pipeline))
}

/// Lets a leading `$geoNear` find its field among the indexes of the collection.
pub(crate) fn choose_key(stages: &mut [Stage], place: Option<&Place>) -> Result<()> {
    match (stages.first_mut(), place) {
        (Some(Stage::GeoNear(stage)), Some(place)) => stage.choose_key(&place.location_fields()),
        _ => Ok(()),
    }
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
    pub(crate) fn is_annotated(&self) -> bool {
        !self.groups && !self.router.is_empty() && self.filter.is_search()
    }

    /// Fails with `NamespaceNotFound` (26) if the pipeline needs a collection, and not only its documents.
    pub(crate) fn check_without_collection(&self, namespace: &Namespace) -> Result<()> {
        match self.shard.first() {
            Some(Stage::GeoNear(_)) => {
                let message = format!("$geoNear requires a geospatial index, but {namespace} does not exist");
                Err(Error::new(Code::NAMESPACE_NOT_FOUND, message))
            }
            _ => Ok(()),
        }
    }
}

/// Whether a stage makes at most one row of each document. `$unwind` may make more than fit into a message.
fn makes_one_row(stage: &Stage) -> bool {
    stage.is_local() && !matches!(stage, Stage::Unwind(_))
}
