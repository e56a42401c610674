//! The stages that only the router can run: they read or write other collections, have pipelines of their own, or
//! create their rows themselves.
//!
//! This module parses and checks them. `coordinator` has an operator for each.
//!
//! Invariant: a stage in a parsed pipeline is at a position where it is allowed, also in pipelines within pipelines.

pub(crate) mod facet;
pub(crate) mod fields;
pub(crate) mod fusion;
pub(crate) mod graph_lookup;
pub(crate) mod lookup;
pub(crate) mod merge;
pub(crate) mod output;
pub(crate) mod position;
mod references;
pub(crate) mod row_variables;
pub(crate) mod search;
pub(crate) mod source;
pub(crate) mod sub_pipeline;
pub(crate) mod target;
pub(crate) mod union_with;

pub use facet::Facet;
pub use fusion::Fusion;
pub use graph_lookup::GraphLookup;
pub use lookup::{FieldMatch, Lookup};
pub use merge::{Merge, WhenMatched, WhenNotMatched};
pub use output::{Out, OutputCollection, OutputTimeSeries};
pub(crate) use position::check_positions;
pub use references::referenced_collections;
pub use row_variables::RowVariables;
pub use search::{SEARCH_META, SearchStage, mentions_search_meta};
pub use source::{CollectionStatistics, SessionUsers, Source, documents};
pub use sub_pipeline::SubPipeline;
pub use target::{PipelineTarget, check_target};
pub use union_with::UnionWith;

/// A stage that the router runs.
#[derive(Clone, Debug, PartialEq)]
pub enum RouterStage {
    /// A first stage that creates the rows, such as `$documents`
    Source(Source),
    /// `$lookup`
    Lookup(Box<Lookup>),
    /// `$graphLookup`
    GraphLookup(Box<GraphLookup>),
    /// `$unionWith`
    UnionWith(UnionWith),
    /// `$facet`
    Facet(Facet),
    /// `$rankFusion` and `$scoreFusion`
    Fusion(Fusion),
    /// `$merge`
    Merge(Box<Merge>),
    /// `$out`
    Out(Box<Out>),
}

impl RouterStage {
    /// The stage's name.
    pub fn name(&self) -> &'static str {
        match self {
            RouterStage::Source(source) => source.name(),
            RouterStage::Lookup(_) => "$lookup",
            RouterStage::GraphLookup(_) => "$graphLookup",
            RouterStage::UnionWith(_) => "$unionWith",
            RouterStage::Facet(_) => "$facet",
            RouterStage::Fusion(fusion) => fusion.name(),
            RouterStage::Merge(_) => "$merge",
            RouterStage::Out(_) => "$out",
        }
    }

    /// Whether only the router can run a stage with this name.
    pub fn has_name(name: &str) -> bool {
        matches!(
            name,
            "$lookup"
                | "$graphLookup"
                | "$unionWith"
                | "$facet"
                | "$rankFusion"
                | "$scoreFusion"
                | "$score"
                | "$merge"
                | "$out"
        )
    }

    /// Whether the stage writes its rows to a collection.
    pub fn writes(&self) -> bool {
        matches!(self, RouterStage::Merge(_) | RouterStage::Out(_))
    }
}
