//! Aggregation pipelines: parsed once, run in batches.
//!
//! `shard` runs the stages that need the rows of one shard, and `coordinator` those that need the rows of
//! all shards. Each stage has its own file under `stage`, with one sorted table of names. `accumulator` has the
//! accumulators of `$group`, and `operator` passes batches through the stages.
//!
//! Invariants: a pipeline without a blocking stage holds one batch for each stage. Blocking stages count the memory of their
//! rows. Above the limit they use the disk, or fail with code 292 if the context has no place there. `$group` returns its groups in the order in which their keys
//! first appeared.

mod key_table;
pub mod accumulator;
mod needs;
mod paths;
mod halves;
mod router_stage;
pub mod operator;
pub mod stage;
mod transfer;

use base::{Code, Error, Result, limits};
use bson::Bson;

pub use crate::batch::{AnnotatedRow, Row};
pub use needs::{NeededFields, fields_of_read, needed_fields};
pub use paths::{depends_on_order, needed_paths};
pub use router_stage::graph_lookup::value_key;
pub use router_stage::{
    CollectionStatistics, Facet, FieldMatch, Fusion, GraphLookup, Lookup, Merge, Out, OutputCollection,
    OutputTimeSeries, PipelineTarget, RouterStage, RowVariables, SEARCH_META, SearchStage, SessionUsers,
    Source, SubPipeline, UnionWith, WhenMatched, WhenNotMatched, check_target, documents,
    mentions_search_meta, referenced_collections,
};
pub use stage::{
    GeoNear, Group, Stage, Step, Ties, Unwind, VectorSearch, stage_names, window_function_names,
};

use crate::context::Variables;
use crate::filter::Node;
use crate::metadata::{MetadataField, not_available};
use crate::sort::SortSpec;
use crate::value::{DocRef, Value};

const STAGE_NOT_ONE_FIELD: Code = Code(40_323);
const GEO_NEAR_NOT_FIRST: Code = Code(40_603);
const TOO_MANY_STAGES: Code = Code(7_749_501);

/// A parsed pipeline.
#[derive(Clone, Debug, Default)]
pub struct Pipeline {
    /// The stages in order. A stage that stands for several others (`$sortByCount`) was already replaced by them.
    pub stages: Vec<Stage>,
    /// For each stage, the position of the given one that it comes from. Stages without one come last.
    pub origins: Vec<usize>,
}

/// Stages that no client has written.
impl From<Vec<Stage>> for Pipeline {
    fn from(stages: Vec<Stage>) -> Pipeline {
        Pipeline { stages, origins: Vec::new() }
    }
}

impl Pipeline {
    /// Parses the array of stages.
    ///
    /// Errors are MongoDB's, for example 40324 for an unknown stage.
    pub fn parse(stages: &[Bson], vars: &Variables) -> Result<Pipeline> {
        let pipeline = Pipeline::parse_continuation(stages, vars)?;
        pipeline.check_metadata().map(|()| pipeline)
    }

    /// The same for stages that may follow others and sort by their metadata: those in a `$facet`, or those on a view.
    pub fn parse_continuation(stages: &[Bson], vars: &Variables) -> Result<Pipeline> {
        vars.folding.parse(|| {
            let pipeline = Pipeline::parse_unchecked(stages, vars)?;
            router_stage::check_positions(&pipeline.stages)?;
            Ok(pipeline)
        })
    }

    /// Fails with 40218 if a stage sorts by metadata that no earlier one gives.
    pub fn check_metadata(&self) -> Result<()> {
        missing_metadata(&self.stages)?.first().map_or(Ok(()), |field| Err(not_available(*field)))
    }

    /// Parses one stage of a pipeline that was checked as a whole. Returns the stages that it stands for.
    pub fn parse_stage(stage: DocRef<'_>, vars: &Variables) -> Result<Vec<Stage>> {
        let (name, argument) = name_and_argument(stage)?;
        vars.folding.parse(|| stage::parse(name, &argument, vars))
    }

    /// Like [`Pipeline::parse_continuation`], without checking that stages are at positions where they are allowed.
    pub(crate) fn parse_unchecked(stages: &[Bson], vars: &Variables) -> Result<Pipeline> {
        if stages.len() > limits::PIPELINE_STAGES_MAX {
            let message =
                format!("Pipeline length must be no longer than {} stages.", limits::PIPELINE_STAGES_MAX);
            return Err(Error::new(TOO_MANY_STAGES, message));
        }
        if let Some(declared) = router_stage::search::declare_search_meta(stages, vars) {
            let pipeline = declared.folding.parse(|| Pipeline::parse_unchecked(stages, &declared))?;
            vars.hold(declared.memory.used())?;
            return Ok(pipeline);
        }
        let mut pipeline = Pipeline::default();
        for (origin, stage) in stages.iter().enumerate() {
            let document = Value::from(stage).as_document().ok_or_else(|| {
                Error::type_mismatch("Each element of the 'pipeline' array must be an object")
            })?;
            let (name, argument) = name_and_argument(document)?;
            if name == "$geoNear" && !pipeline.clear_if_unfiltered() {
                return Err(Error::new(
                    GEO_NEAR_NOT_FIRST,
                    "$geoNear is only valid as the first stage in a pipeline.",
                ));
            }
            for stage in stage::parse(name, &argument, vars)? {
                if matches!(&stage, Stage::Match(filter) if filter.text().is_some())
                    && !pipeline.clear_if_unfiltered()
                {
                    let message = "$match with $text is only allowed as the first pipeline stage";
                    return Err(Error::new(Code::TEXT_MATCH_NOT_FIRST, message));
                }
                pipeline.stages.push(stage);
                pipeline.origins.push(origin);
            }
            check_reads_no_key(document)?;
        }
        Ok(pipeline)
    }

    /// Removes all stages if each is a `$match` without a condition, which query builders put first. Returns whether none is left.
    fn clear_if_unfiltered(&mut self) -> bool {
        let is_empty =
            |stage: &Stage| matches!(stage, Stage::Match(filter) if matches!(filter.root(), Node::True));
        if self.stages.iter().all(is_empty) {
            *self = Pipeline::default();
        }
        self.stages.is_empty()
    }

    /// Removes the first stage, whose rows the caller provides.
    pub fn remove_first(&mut self) -> Option<Stage> {
        self.origins.drain(..self.origins.len().min(1));
        self.stages.drain(..self.stages.len().min(1)).next()
    }
}

/// Fails if a document is no stage: with 40323 if it has not exactly one field, and with 40324 if there is no stage of this
/// name. The argument is not parsed.
pub fn check_stage(stage: DocRef<'_>) -> Result<()> {
    let (name, _) = name_and_argument(stage)?;
    stage::find(name).map(drop)
}

/// Fails with `NotImplemented` (238) if a stage asks `$meta` for a key of its rows. Keys travel beside the batch, where no stage can read them.
fn check_reads_no_key(stage: DocRef<'_>) -> Result<()> {
    let keys = [MetadataField::IndexKey, MetadataField::RecordId];
    if !MetadataField::any_is_read_in(stage) || !keys.iter().any(|key| key.is_read_in(stage)) {
        return Ok(());
    }
    let message = "$meta has no indexKey or recordId in a pipeline or on a view: use the projection of a find on the collection";
    Err(Error::new(Code::NOT_IMPLEMENTED, message))
}

fn name_and_argument(stage: DocRef<'_>) -> Result<(&str, Value<'_>)> {
    let mut fields = stage.iter();
    match (fields.next(), fields.next()) {
        (Some(field), None) => Ok(field),
        _ => {
            let message = "A pipeline stage specification object must contain exactly one field.";
            Err(Error::new(STAGE_NOT_ONE_FIELD, message))
        }
    }
}

/// The metadata by which the stages sort, and which none of them gives. Fails with 40218 if they sort by a `score` that a group has dropped.
fn missing_metadata(stages: &[Stage]) -> Result<Vec<MetadataField>> {
    use MetadataField::{GeoNearDistance, Score, TextScore};
    let mut given: Vec<MetadataField> = match stages.first() {
        Some(Stage::Match(filter)) if filter.text().is_some() => vec![TextScore, Score],
        Some(Stage::Match(filter)) if filter.near().is_some() => vec![GeoNearDistance],
        Some(Stage::GeoNear(_)) => vec![GeoNearDistance],
        Some(
            Stage::VectorSearch(_)
            | Stage::Router(RouterStage::Fusion(_) | RouterStage::Source(Source::Search(_))),
        ) => vec![Score],
        _ => Vec::new(),
    };
    let (mut missing, mut is_grouped) = (Vec::new(), false);
    for stage in stages {
        let of_facets = match stage {
            Stage::Router(RouterStage::Facet(facet)) => &facet.missing_metadata[..],
            _ => &[],
        };
        for field in stage.sorts().flat_map(SortSpec::metadata).chain(of_facets.iter().copied()) {
            match field {
                _ if given.contains(&field) => {}
                Score if is_grouped => return Err(not_available(Score)),
                TextScore | GeoNearDistance | Score => missing.push(field),
                _ => {}
            }
        }
        match stage {
            Stage::Score(_) => given.push(Score),
            // As in MongoDB 8.0, groups may be sorted by the other metadata, which is null for all of them.
            Stage::Group(_) | Stage::Count(_) => {
                given.retain(|field| *field != Score);
                is_grouped = true;
            }
            _ => {}
        }
    }
    Ok(missing)
}
