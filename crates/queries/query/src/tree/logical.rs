//! The parts of a logical plan.

use std::fmt::Write;
use std::sync::Arc;

use bson::Bson;
use document::DocRef;
use document::display::show_document;
use document::filter::Filter;
use document::pipeline::{Pipeline, RouterStage, Stage};

use super::node::{self, Node};
use super::part::StageSpec;
use crate::read::ReadSpec;

/// What the router does for a command, from the leaf to the root. Each stage has one input, so they are a list. The pipelines within a
/// stage get plans of their own.
#[derive(Debug)]
pub struct LogicalPlan<'t> {
    /// `None` if the rows come from no collection.
    pub exchange: Option<Exchange>,
    pub(super) nodes: Vec<Node<'t>>,
    /// What the router makes of all rows. `None` if it returns them.
    pub summary: Option<Summary>,
    /// Whether it is a pipeline of a `$facet`, which does not know the order of its rows.
    pub(super) is_facet: bool,
}

/// What each shard does for a command, from the leaf to the root, and how its rows reach the router.
#[derive(Debug)]
pub struct Exchange {
    /// Its skip and its limit apply to the rows of all shards together.
    pub read: Box<ReadSpec>,
    /// The condition that all documents of the read meet, if it was parsed. The router chooses the shards by it.
    pub filter: Option<Arc<Filter>>,
    /// The stages that a shard applies to the documents of its read.
    pub stages: Vec<StageSpec>,
    /// For each of them that a shard runs whole, its position in the client's pipeline. `None` if the planner has added it.
    pub origins: Vec<Option<usize>>,
    /// What a shard returns instead of its rows.
    pub summary: Option<Summary>,
    /// How the router combines the rows of the shards.
    pub merge: Merge,
    /// Whether the shards send the metadata of each row, because a stage of the router reads it.
    pub is_annotated: bool,
}

/// The result of a command that returns no rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Summary {
    /// Their number.
    Count,
    /// Their different values at a path.
    Distinct(String),
}

/// How the router combines the rows of the shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// In any order.
    Any,
    /// In the order of the read.
    Sorted,
    /// The last stage of a shard needs all of its documents. So its rows count only if all of them arrive.
    Complete,
}

impl Exchange {
    /// The documents of a read, as they are.
    pub(super) fn new(read: Box<ReadSpec>) -> Exchange {
        Exchange {
            read,
            filter: None,
            stages: Vec::new(),
            origins: Vec::new(),
            summary: None,
            merge: Merge::Any,
            is_annotated: false,
        }
    }

    /// Adds a stage that a shard runs whole, if there is one.
    pub(super) fn push(&mut self, stage: Option<StageSpec>, origin: Option<usize>) {
        if let Some(stage) = stage {
            self.stages.push(stage);
            self.origins.push(origin);
        }
    }

    pub(super) fn is_search(&self) -> bool {
        self.filter.as_ref().is_some_and(|filter| filter.is_search())
    }

    /// Whether the read has a skip or a limit. The router applies them if it asks several shards, so these must not drop or add rows.
    pub(super) fn is_cut(&self) -> bool {
        self.read.skip > 0 || self.read.limit.is_some()
    }
}

impl<'t> LogicalPlan<'t> {
    /// The plan before any rule: the stages `parsed` of `given`, on a read of a collection or on other rows. With stages, the read has
    /// only the options of the command.
    pub fn new(
        read: Option<Box<ReadSpec>>,
        given: &'t [Bson],
        parsed: Pipeline,
        summary: Option<Summary>,
    ) -> LogicalPlan<'t> {
        LogicalPlan {
            exchange: read.map(Exchange::new),
            nodes: node::of_pipeline(given, parsed),
            summary,
            is_facet: false,
        }
    }

    /// The stages of the router.
    pub fn stages(&self) -> impl Iterator<Item = &Stage> {
        self.nodes.iter().map(|node| &node.stage)
    }

    /// Their positions in the client's pipeline. `None` for one that the planner has added.
    pub fn origins(&self) -> impl Iterator<Item = Option<usize>> {
        self.nodes.iter().map(|node| node.origin)
    }

    /// The stages of the router, owned.
    pub fn into_stages(self) -> Vec<Stage> {
        self.nodes.into_iter().map(|node| node.stage).collect()
    }

    /// The plan of a pipeline as text, one line for each step from the read to the result.
    pub fn describe(&self) -> Vec<String> {
        let router = self
            .nodes
            .iter()
            .map(|node| format!("router: {}{}", node.stage.name(), inner_filters(&node.stage)));
        self.exchange.iter().flat_map(describe).chain(router).collect()
    }
}

/// The filters that a stage applies to the documents of another collection.
fn inner_filters(stage: &Stage) -> String {
    let filters: Vec<&bson::Document> = match stage {
        Stage::Router(RouterStage::Lookup(lookup)) => lookup.filters.iter().collect(),
        Stage::Router(RouterStage::UnionWith(union)) => union
            .pipeline
            .stages
            .iter()
            .filter_map(|stage| stage.as_document()?.get_document("$match").ok())
            .collect(),
        _ => Vec::new(),
    };
    filters
        .into_iter()
        .fold(String::new(), |text, filter| format!("{text} filter {}", show_document(DocRef::Tree(filter))))
}

fn describe(exchange: &Exchange) -> impl Iterator<Item = String> {
    let ReadSpec { filter, sort, skip, limit, demand, .. } = &*exchange.read;
    let mut read = "shards: read".to_owned();
    for (name, part) in [("filter", filter), ("sort", sort)] {
        let _ = part.as_ref().map(|part| write!(read, " {name} {}", show_document(part.as_doc())));
    }
    let _ = (*skip > 0).then(|| write!(read, " skip {skip}"));
    let _ = limit.map(|limit| write!(read, " limit {limit}"));
    let _ = demand.as_ref().map(|demand| write!(read, " for {demand:?}"));
    let merge = match exchange.merge {
        Merge::Any => "merge: in any order",
        Merge::Sorted => "merge: in the order of the read",
        Merge::Complete => "merge: complete results",
    };
    std::iter::once(read)
        .chain(exchange.stages.iter().map(|stage| format!("shards: {stage}")))
        .chain([merge.to_owned()])
}
