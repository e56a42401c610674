//! A shard's part of a plan: as the router sends it, and parsed.

use std::fmt;
use std::sync::Arc;

use base::{Code, Error, Result};
use document::display::show_document;
use document::pipeline::{Group, Pipeline, Stage, Ties, needed_fields};
use document::sort::SortSpec;
use document::{DocBuf, Variables};
use minicbor::{Decode, Encode};

use super::light::light_input_bytes;
use crate::read::ReadRequest;

/// The most stages that a shard runs for one pipeline of a `$facet`. Each takes room on the stack.
pub(super) const FACET_STAGES_MAX: usize = 16;

/// A stage that a shard runs.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct StageSpec {
    /// A stage as a client writes it.
    #[n(0)]
    pub(super) text: DocBuf,
    /// Which of the stages that it stands for is meant: `$sortByCount` is a `$group` and a `$sort`.
    #[n(1)]
    pub(super) nth: u32,
    #[n(2)]
    pub(super) role: Role,
}

/// What a shard does of a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Role {
    /// All of it.
    #[n(0)]
    Whole,
    /// It returns states that the router merges.
    #[n(1)]
    Partial,
    /// Of a sort, it returns this many rows.
    #[n(2)]
    Top(#[n(0)] u64),
    /// Like `Partial`, with many groups in one row.
    #[n(3)]
    Packed,
    /// It is no stage, but begins a pipeline of a `$facet`. Each gets the rows of the stages before the first one.
    #[n(4)]
    Facet,
}

/// The parsed stages of a shard.
#[derive(Clone, Debug, Default)]
pub struct ShardStages {
    /// Each handles single documents, except perhaps the last one.
    pub stages: Vec<Stage>,
}

impl ShardStages {
    /// Parses a shard's part. Fails like the parsers of its stages, and with `InternalError` (1) if a shard cannot run them.
    pub fn parse(specs: &[StageSpec], variables: &Variables) -> Result<ShardStages> {
        let mut parts = specs
            .split(|spec| spec.role == Role::Facet)
            .map(|specs| ShardStages::parse_list(specs, variables));
        let (mut common, facets) = (parts.next().ok_or_else(invalid)??, parts.collect::<Result<Vec<_>>>()?);
        if facets.iter().any(|facet| {
            common.is_blocking() || !facet.is_blocking() || facet.stages.len() > FACET_STAGES_MAX
        }) {
            return Err(invalid());
        }
        // The read serves only the first stage, and a filter only if it has got that as its own.
        let is_served =
            matches!(common.stages.first(), Some(Stage::GeoNear(_) | Stage::PartialVectorSearch(_)));
        let of_facets = facets.iter().flat_map(|facet| &facet.stages);
        common
            .stages
            .iter()
            .skip(usize::from(is_served))
            .chain(of_facets)
            .try_for_each(Stage::check_not_leaf)?;
        if !facets.is_empty() {
            common.stages.push(Stage::PartialFacets(facets.into_iter().map(|facet| facet.stages).collect()));
        }
        Ok(common)
    }

    fn parse_list(specs: &[StageSpec], variables: &Variables) -> Result<ShardStages> {
        let mut stages = Vec::with_capacity(specs.len());
        for (position, StageSpec { text, nth, role }) in specs.iter().enumerate() {
            let stage = Pipeline::parse_stage(text.as_doc(), variables)?.into_iter().nth(*nth as usize);
            let is_last = position + 1 == specs.len();
            stages.push(match (stage.ok_or_else(invalid)?, role) {
                (stage, Role::Whole) if stage.is_local() => stage,
                (stage, Role::Partial | Role::Packed) if is_last => {
                    match stage.halves().ok_or_else(invalid)?.0 {
                        Stage::PartialGroup(group) => {
                            Stage::PartialGroup(Group { packs_states: *role == Role::Packed, ..group })
                        }
                        partial => partial,
                    }
                }
                (Stage::Sort { spec, .. }, Role::Top(limit)) if is_last => {
                    Stage::Sort { spec, limit: Some(*limit), ties: Ties::after(&stages) }
                }
                _ => return Err(invalid()),
            });
        }
        Ok(ShardStages { stages })
    }

    /// See [`light_input_bytes`].
    pub fn light_input_bytes(specs: &[StageSpec]) -> Option<usize> {
        light_input_bytes(specs.iter().map(|spec| spec.text.as_doc()))
    }

    /// Whether there are no results before the shard's last document.
    pub fn is_blocking(&self) -> bool {
        self.stages.last().is_some_and(|stage| !stage.is_local())
    }

    /// Lets a read find the documents of a first stage that searches, and leave out fields that no stage needs. `$geoNear` must know
    /// its key by then.
    pub fn direct(&self, request: &mut ReadRequest) {
        match self.stages.first() {
            Some(Stage::GeoNear(stage)) => {
                (request.filter, request.is_geo_near) = (Arc::new(stage.filter()), true);
                request.sort = (!self.is_blocking()).then(|| Arc::new(SortSpec::by_distance()));
            }
            Some(Stage::PartialVectorSearch(search)) => request.filter = Arc::clone(search.filter()),
            _ => request.need_only(None, needed_fields(self.stages.iter(), &request.context.variables)),
        }
    }
}

fn invalid() -> Error {
    Error::new(Code::INTERNAL_ERROR, "A shard cannot run its part of the pipeline")
}

impl fmt::Display for StageSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.role {
            Role::Whole | Role::Facet => {}
            Role::Partial | Role::Packed => write!(f, "partial ")?,
            Role::Top(limit) => write!(f, "first {limit} of ")?,
        }
        write!(f, "{}", show_document(self.text.as_doc()))
    }
}
