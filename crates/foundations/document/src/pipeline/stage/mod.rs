//! The stages of a pipeline: one file each, and one sorted table of names.
//!
//!  A stage is parsed into a [`Stage`], which is immutable and shared.
//! Each run creates a [`Step`] from it, which has the run's state.

mod add_fields;
mod best_first;
mod bucket;
mod bucket_auto;
mod count;
mod densify;
mod fill;
mod fuse;
mod geo_near;
mod granularity;
mod group;
mod grouping;
mod limit;
mod matching;
pub(super) mod options;
mod partial_facets;
mod project;
mod queue;
pub(super) mod rank;
mod redact;
mod replace_root;
mod sample;
pub(super) mod score;
mod set;
mod skip;
mod sort;
mod sort_by_count;
mod sort_key;
mod sorter;
mod step;
mod unset;
mod unwind;
mod vector_search;
mod window;

use base::{Code, Error, Result};

pub use bucket::Buckets;
pub use bucket_auto::BucketAuto;
pub use densify::Densify;
pub use geo_near::GeoNear;
pub use group::{Group, GroupField};
pub use replace_root::ReplaceRoot;
pub use sort::Ties;
pub use step::Step;
pub use unwind::Unwind;
pub use vector_search::VectorSearch;
pub use window::{WindowFields, window_function_names};

use super::router_stage::{self, Fusion, RouterStage};

use crate::context::Variables;
use crate::expression::Expression;
use crate::filter::Filter;
use crate::projection::Projection;
use crate::sort::SortSpec;
use crate::value::Value;
use grouping::GroupStep;
use step::{RowByRow, RowStep};

/// A parsed stage.
#[derive(Clone, Debug)]
pub enum Stage {
    /// `$match`
    Match(Filter),
    /// `$project` and `$unset`
    Project(Projection),
    /// `$addFields` and `$set`
    AddFields(Projection),
    /// `$group`
    Group(Group),
    /// The shards' part of a `$group`: returns a row of states for each key. Only a split creates it.
    PartialGroup(Group),
    /// The router's part of a `$group`: merges the shards' states. Only a split creates it.
    MergeGroups(Group),
    /// The shards' part of each pipeline of a `$facet`. Only a split creates it.
    PartialFacets(Vec<Vec<Stage>>),
    /// `$sort`
    Sort {
        /// The sort order.
        spec: SortSpec,
        /// How many rows the following stages need, if they limit it.
        limit: Option<u64>,
        /// The order of rows with equal keys. Only a plan changes it.
        ties: Ties,
    },
    /// Gives sorted rows their keys as metadata. Only a plan creates it.
    SortKey(SortSpec),
    /// `$limit`
    Limit(u64),
    /// `$skip`
    Skip(u64),
    /// `$unwind`
    Unwind(Unwind),
    /// `$count`, with the name of its field
    Count(String),
    /// `$replaceRoot` and `$replaceWith`
    ReplaceRoot(ReplaceRoot),
    /// `$geoNear`
    GeoNear(Box<GeoNear>),
    /// `$bucketAuto`
    BucketAuto(BucketAuto),
    /// `$sample`, with the number of rows
    Sample(u64),
    /// The shards' part of a `$sample`: returns rows with their random ranks. Only a split creates it.
    PartialSample {
        /// The number of rows.
        size: u64,
        /// The number of the shard's documents, if its read returns only a sample of them.
        population: Option<u64>,
    },
    /// The router's part of a `$sample`: merges the shards' rows by their ranks. Only a split creates it.
    MergeSamples(u64),
    /// `$vectorSearch`
    VectorSearch(Box<VectorSearch>),
    /// The shards' part of a `$vectorSearch`: returns the best documents with their scores. Only a split creates it.
    PartialVectorSearch(Box<VectorSearch>),
    /// The router's part of a `$vectorSearch`: merges the shards' documents. Only a split creates it.
    MergeVectorSearches(Box<VectorSearch>),
    /// Numbers the rows of an input of a fusion
    Rank(rank::Rank),
    /// Combines the ranks or scores in the inputs of a fusion
    Fuse(Fusion),
    /// `$score`
    Score(score::Score),
    /// `$redact`
    Redact(Expression),
    /// `$densify`, without the sort before it
    Densify(Densify),
    /// `$setWindowFields`, without the sort before it
    SetWindowFields(WindowFields),
    /// A stage that the router runs, such as `$lookup`
    Router(RouterStage),
}

/// The part of a stage that a step performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    /// The whole stage.
    Whole,
    /// What a shard does with its rows. The results are rows for the router's part.
    Shard,
    /// What the router does with the rows of all shards.
    Router,
}

type Parse = fn(&Value<'_>, &Variables, &mut Vec<Stage>) -> Result<()>;

static STAGES: &[(&str, Parse)] = &[
    ("$addFields", add_fields::parse),
    ("$bucket", bucket::parse),
    ("$bucketAuto", bucket_auto::parse),
    ("$changeStream", |_, _, _| {
        Err(misplaced("$changeStream", Code::STAGE_NOT_FIRST, "as the first stage in a pipeline"))
    }),
    ("$changeStreamSplitLargeEvent", |_, _, _| {
        Err(misplaced("$changeStreamSplitLargeEvent", Code::ILLEGAL_OPERATION, "in a $changeStream pipeline"))
    }),
    ("$collStats", router_stage::source::parse_collection_statistics),
    ("$count", count::parse),
    ("$currentOp", router_stage::source::parse_operations),
    ("$densify", densify::parse),
    ("$documents", router_stage::source::parse_documents),
    ("$facet", router_stage::facet::parse),
    ("$fill", fill::parse),
    ("$geoNear", geo_near::parse),
    ("$graphLookup", router_stage::graph_lookup::parse),
    ("$group", group::parse),
    ("$indexStats", router_stage::source::parse_index_statistics),
    ("$limit", limit::parse),
    ("$listClusterCatalog", router_stage::source::parse_cluster_catalog),
    ("$listLocalSessions", router_stage::source::parse_local_sessions),
    ("$listSearchIndexes", router_stage::source::parse_search_indexes),
    ("$listSessions", router_stage::source::parse_sessions),
    ("$lookup", router_stage::lookup::parse),
    ("$match", matching::parse),
    ("$merge", router_stage::merge::parse),
    ("$out", router_stage::output::parse),
    ("$planCacheStats", router_stage::source::parse_plan_cache),
    ("$project", project::parse),
    ("$querySettings", router_stage::source::parse_query_settings),
    ("$queryStats", router_stage::source::parse_query_statistics),
    ("$rankFusion", router_stage::fusion::parse_ranks),
    ("$redact", redact::parse),
    ("$replaceRoot", replace_root::parse_root),
    ("$replaceWith", replace_root::parse_with),
    ("$sample", sample::parse),
    ("$score", score::parse),
    ("$scoreFusion", router_stage::fusion::parse_scores),
    ("$search", |argument, vars, out| router_stage::search::parse(argument, false, vars, out)),
    ("$searchMeta", |argument, vars, out| router_stage::search::parse(argument, true, vars, out)),
    ("$set", set::parse),
    ("$setWindowFields", window::parse),
    ("$shardedDataDistribution", router_stage::source::parse_distribution),
    ("$skip", skip::parse),
    ("$sort", sort::parse),
    ("$sortByCount", sort_by_count::parse),
    ("$unionWith", router_stage::union_with::parse),
    ("$unset", unset::parse),
    ("$unwind", unwind::parse),
    ("$vectorSearch", vector_search::parse),
];

/// The error of a stage in a wrong place. The router parses the stages of change streams where they belong.
fn misplaced(name: &str, code: Code, place: &str) -> Error {
    Error::new(code, format!("{name} is only valid {place}"))
}

/// The names of all stages, sorted.
pub fn stage_names() -> impl Iterator<Item = &'static str> {
    STAGES.iter().map(|(name, _)| *name)
}

/// Whether there is a stage with this name.
pub(crate) fn is_known(name: &str) -> bool {
    stage_names().any(|known| known == name)
}

/// Parses the stage called `name` to the stages that it stands for. No parser sees the stages before its own.
pub(crate) fn parse(name: &str, argument: &Value<'_>, vars: &Variables) -> Result<Vec<Stage>> {
    let mut parsed = Vec::with_capacity(1);
    find(name)?(argument, vars, &mut parsed).map(|()| parsed)
}

/// The parser of the stage called `name`. Fails with 40324 if there is none.
pub(super) fn find(name: &str) -> Result<Parse> {
    let index = STAGES.binary_search_by(|(known, _)| (*known).cmp(name)).ok();
    let parse = index.and_then(|index| STAGES.get(index)).map(|(_, parse)| *parse);
    parse.ok_or_else(|| {
        let advice = alternative(name).map(|advice| format!(". PSDB does not support it: {advice}"));
        let advice = advice.unwrap_or_default();
        Error::new(Code::UNKNOWN_STAGE, format!("Unrecognized pipeline stage name: '{name}'{advice}"))
    })
}

/// What to use instead of a stage of MongoDB that PSDB does not support.
fn alternative(name: &str) -> Option<&'static str> {
    Some(match name {
        "$listCatalog" => "use $listClusterCatalog, listCollections or listIndexes",
        "$listSampledQueries" => "use $queryStats, or the profiler",
        _ => return None,
    })
}

impl Stage {
    /// A stable sort of all rows.
    pub fn sort(spec: SortSpec) -> Stage {
        Stage::Sort { spec, limit: None, ties: Ties::Stable }
    }

    /// Whether the stage processes each row independently, so that a shard can run it.
    pub fn is_local(&self) -> bool {
        match self {
            Stage::Match(_)
            | Stage::Project(_)
            | Stage::AddFields(_)
            | Stage::Unwind(_)
            | Stage::ReplaceRoot(_)
            | Stage::GeoNear(_)
            | Stage::Redact(_) => true,
            Stage::Group(_)
            | Stage::PartialGroup(_)
            | Stage::MergeGroups(_)
            | Stage::PartialFacets(_)
            | Stage::Sort { .. }
            | Stage::SortKey(_)
            | Stage::Limit(_)
            | Stage::Skip(_)
            | Stage::Count(_)
            | Stage::BucketAuto(_)
            | Stage::Sample(_)
            | Stage::PartialSample { .. }
            | Stage::MergeSamples(_)
            | Stage::VectorSearch(_)
            | Stage::PartialVectorSearch(_)
            | Stage::MergeVectorSearches(_)
            | Stage::Rank(_)
            | Stage::Fuse(_)
            | Stage::Score(_)
            | Stage::Densify(_)
            | Stage::SetWindowFields(_)
            | Stage::Router(_) => false,
        }
    }

    /// Whether the stage finds or creates the rows. A read does that work, so the stage's step alone would ignore it.
    pub fn is_leaf(&self) -> bool {
        match self {
            Stage::Match(filter) => filter.is_search(),
            Stage::GeoNear(_)
            | Stage::VectorSearch(_)
            | Stage::PartialVectorSearch(_)
            | Stage::Router(RouterStage::Source(_) | RouterStage::Fusion(_)) => true,
            Stage::Project(_)
            | Stage::AddFields(_)
            | Stage::Group(_)
            | Stage::PartialGroup(_)
            | Stage::MergeGroups(_)
            | Stage::PartialFacets(_)
            | Stage::Sort { .. }
            | Stage::SortKey(_)
            | Stage::Limit(_)
            | Stage::Skip(_)
            | Stage::Unwind(_)
            | Stage::Count(_)
            | Stage::ReplaceRoot(_)
            | Stage::BucketAuto(_)
            | Stage::Sample(_)
            | Stage::PartialSample { .. }
            | Stage::MergeSamples(_)
            | Stage::MergeVectorSearches(_)
            | Stage::Rank(_)
            | Stage::Fuse(_)
            | Stage::Score(_)
            | Stage::Redact(_)
            | Stage::Densify(_)
            | Stage::SetWindowFields(_)
            | Stage::Router(
                RouterStage::Lookup(_)
                | RouterStage::GraphLookup(_)
                | RouterStage::UnionWith(_)
                | RouterStage::Facet(_)
                | RouterStage::Merge(_)
                | RouterStage::Out(_),
            ) => false,
        }
    }

    /// Fails with 40602 for a [leaf](Stage::is_leaf). Whoever runs stages on rows that no read has found for them checks each one.
    pub fn check_not_leaf(&self) -> Result<()> {
        if !self.is_leaf() {
            return Ok(());
        }
        let name = if matches!(self, Stage::Match(_)) { "A filter with $text or $near" } else { self.name() };
        Err(misplaced(name, Code::STAGE_NOT_FIRST, "as the first stage on a stored collection"))
    }

    /// Whether the stage makes exactly one row of each row.
    pub fn maps_rows(&self) -> bool {
        use RouterStage::{GraphLookup, Lookup};
        matches!(
            self,
            Stage::Project(_)
                | Stage::AddFields(_)
                | Stage::ReplaceRoot(_)
                | Stage::Router(Lookup(_) | GraphLookup(_))
        )
    }

    /// The orders in which the stage, or one of its accumulators or functions, compares rows.
    pub fn sorts(&self) -> impl Iterator<Item = &SortSpec> {
        let (own, fields, windows): (_, &[GroupField], _) = match self {
            Stage::Sort { spec, .. } => (Some(spec), &[], None),
            Stage::Group(group) | Stage::PartialGroup(group) => (None, &group.fields, None),
            Stage::BucketAuto(stage) => (None, &stage.fields, None),
            Stage::SetWindowFields(stage) => (None, &[], Some(stage)),
            _ => (None, &[], None),
        };
        let of_fields = fields.iter().filter_map(|field| field.accumulator.sort());
        own.into_iter().chain(of_fields).chain(windows.into_iter().flat_map(WindowFields::sorts))
    }

    /// Whether the stage writes its rows to a collection.
    pub(crate) fn writes(&self) -> bool {
        matches!(self, Stage::Router(stage) if stage.writes())
    }

    /// Whether the stage is a shard's part of one that needs all rows. Its results are known after the shard's last row,
    /// and only the router's part can read them.
    pub fn is_partial(&self) -> bool {
        matches!(
            self,
            Stage::PartialGroup(_)
                | Stage::PartialFacets(_)
                | Stage::PartialSample { .. }
                | Stage::PartialVectorSearch(_)
        )
    }

    /// The stage's name, as `explain` shows it.
    pub fn name(&self) -> &'static str {
        match self {
            Stage::Match(_) => "$match",
            Stage::Project(_) => "$project",
            Stage::AddFields(_) => "$addFields",
            Stage::Group(_) => "$group",
            Stage::PartialGroup(_) => "partial $group",
            Stage::MergeGroups(_) => "merging $group",
            Stage::PartialFacets(_) => "partial $facet",
            Stage::Sort { .. } => "$sort",
            Stage::SortKey(_) => "keys of a $sort",
            Stage::Limit(_) => "$limit",
            Stage::Skip(_) => "$skip",
            Stage::Unwind(_) => "$unwind",
            Stage::Count(_) => "$count",
            Stage::ReplaceRoot(_) => "$replaceRoot",
            Stage::GeoNear(_) => "$geoNear",
            Stage::BucketAuto(_) => "$bucketAuto",
            Stage::Sample(_) => "$sample",
            Stage::PartialSample { .. } => "partial $sample",
            Stage::MergeSamples(_) => "merging $sample",
            Stage::VectorSearch(_) => "$vectorSearch",
            Stage::PartialVectorSearch(_) => "partial $vectorSearch",
            Stage::MergeVectorSearches(_) => "merging $vectorSearch",
            Stage::Rank(_) => "ranks of a fusion",
            Stage::Fuse(_) => "scores of a fusion",
            Stage::Score(_) => "$score",
            Stage::Redact(_) => "$redact",
            Stage::Densify(_) => "$densify",
            Stage::SetWindowFields(_) => "$setWindowFields",
            Stage::Router(stage) => stage.name(),
        }
    }

    /// Creates the state for a new run.
    ///
    /// # Panics
    ///
    /// For a stage that the router runs.
    pub fn step(&self) -> Box<dyn Step> {
        match self {
            Stage::Match(filter) => Box::new(matching::MatchStep::new(filter.clone())),
            Stage::Project(projection) | Stage::AddFields(projection) => {
                Box::new(project::ProjectStep::new(projection.clone()))
            }
            Stage::Group(group) => Box::new(GroupStep::new(group.clone(), Part::Whole)),
            Stage::PartialGroup(group) => Box::new(GroupStep::new(group.clone(), Part::Shard)),
            Stage::MergeGroups(group) => Box::new(GroupStep::new(group.clone(), Part::Router)),
            Stage::PartialFacets(pipelines) => Box::new(partial_facets::PartialFacetsStep::new(pipelines)),
            Stage::Sort { spec, limit, ties } => Box::new(sort::SortStep::new(spec.clone(), *limit, *ties)),
            Stage::SortKey(spec) => RowByRow::boxed(sort_key::SortKeyStep(spec.clone())),
            Stage::Limit(count) => Box::new(limit::LimitStep::new(*count)),
            Stage::Skip(count) => Box::new(skip::SkipStep::new(*count)),
            Stage::Unwind(unwind) => Box::new(unwind::UnwindStep::new(unwind.clone())),
            Stage::Count(field) => Box::new(count::CountStep::new(field.clone())),
            Stage::ReplaceRoot(root) => RowByRow::boxed(replace_root::ReplaceRootStep::new(root.clone())),
            Stage::GeoNear(stage) => RowByRow::boxed(geo_near::GeoNearStep::new((**stage).clone())),
            Stage::BucketAuto(stage) => RowByRow::boxed(bucket_auto::BucketAutoStep::new(stage.clone())),
            Stage::Sample(size) => RowByRow::boxed(sample::SampleStep::new(*size, Part::Whole, None)),
            Stage::PartialSample { size, population } => {
                RowByRow::boxed(sample::SampleStep::new(*size, Part::Shard, *population))
            }
            Stage::MergeSamples(size) => RowByRow::boxed(sample::SampleStep::new(*size, Part::Router, None)),
            Stage::VectorSearch(search) => vector_step(search, Part::Whole),
            Stage::PartialVectorSearch(search) => vector_step(search, Part::Shard),
            Stage::MergeVectorSearches(search) => vector_step(search, Part::Router),
            Stage::Rank(stage) => RowByRow::boxed(rank::RankStep::new(stage.clone())),
            Stage::Fuse(fusion) => RowByRow::boxed(fuse::FuseStep::new(fusion.clone())),
            Stage::Score(stage) => RowByRow::boxed(score::ScoreStep::new(stage.clone())),
            Stage::Redact(expression) => RowByRow::boxed(redact::RedactStep::new(expression.clone())),
            Stage::Densify(stage) => RowByRow::boxed(densify::DensifyStep::new(stage.clone())),
            Stage::SetWindowFields(stage) => RowByRow::boxed(window::WindowStep::new(stage.clone())),
            Stage::Router(stage) => panic!("the router runs {}", stage.name()),
        }
    }
}

fn vector_step(search: &VectorSearch, part: Part) -> Box<dyn Step> {
    RowByRow::boxed(vector_search::VectorSearchStep::new(search.clone(), part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_so_that_a_search_finds_every_stage() {
        assert!(STAGES.is_sorted_by(|a, b| a.0 < b.0));
    }
}
