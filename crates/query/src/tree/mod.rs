//! The plan of an aggregation: what the shards read, which stages they run, how their rows are merged, and what is left for the
//! router.
//!
//! The router alone makes it, in three steps:
//!
//! 1. The [`rules`] rewrite the list of stages, in their order, so that as few rows as possible pass through each stage.
//! 2. `divide` turns the first stages into the read of each shard, and gives the shards what else they can do on their own.
//! 3. The router sends each shard the read and the [`StageSpec`]s of its part. The shard decides only how it reaches its documents
//!    (`plan`), so a new rule needs no agreement between the nodes.
//!
//! A `find`, a `count`, a `distinct` and the search of a write are such a read without stages. Always holds: the plan has the
//! result of the stages in the order in which the client wrote them.

mod divide;
mod operator;
mod part;
pub mod rules;

use std::fmt::Write;
use std::sync::Arc;

use base::Result;
use bson::Bson;
use document::Variables;
use document::display::show_document;
use document::filter::Filter;
use document::pipeline::{Pipeline, Stage};

pub use operator::Operator;
pub use part::{ShardStages, StageSpec};

use crate::read::ReadSpec;

/// See the module's comment.
#[derive(Debug)]
pub struct PlanTree {
    /// The read of each shard. Its skip and its limit apply to the rows of all shards together.
    pub read: ReadSpec,
    /// The condition that all documents of the read meet, by which the router chooses the shards.
    pub filter: Arc<Filter>,
    /// The stages that each shard applies to the documents of its read.
    pub shard: Vec<StageSpec>,
    /// How the router combines the rows of the shards.
    pub merge: Merge,
    /// Whether the shards send the metadata of each row, because a stage of the router reads it.
    pub is_annotated: bool,
    /// The stages that the router applies to the merged rows.
    pub router: Vec<Stage>,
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

impl PlanTree {
    /// Plans a pipeline on a collection. `parsed` is from [`Pipeline::parse_in_order`] of `given`, with these variables. `read` has
    /// the options of the command.
    pub fn new(given: &[Bson], parsed: Pipeline, read: ReadSpec, variables: &Variables) -> Result<PlanTree> {
        let mut operators = operator::of_pipeline(given, parsed);
        for (_, rule) in rules::RULES {
            rule(&mut operators, variables)?;
        }
        divide::divide(operators, read, variables)
    }

    /// The plan as text, one line for each step from the read to the result.
    pub fn describe(&self) -> Vec<String> {
        let ReadSpec { filter, sort, skip, limit, demand, .. } = &self.read;
        let mut read = "shards: read".to_owned();
        for (name, part) in [("filter", filter), ("sort", sort)] {
            let _ = part.as_ref().map(|part| write!(read, " {name} {}", show_document(part.as_doc())));
        }
        let _ = (*skip > 0).then(|| write!(read, " skip {skip}"));
        let _ = limit.map(|limit| write!(read, " limit {limit}"));
        let _ = demand.as_ref().map(|demand| write!(read, " for {demand:?}"));
        let merge = match self.merge {
            Merge::Any => "merge: in any order",
            Merge::Sorted => "merge: in the order of the read",
            Merge::Complete => "merge: complete results",
        };
        let shard = self.shard.iter().map(|stage| format!("shards: {stage}"));
        let router = self.router.iter().map(|stage| format!("router: {}", stage.name()));
        std::iter::once(read).chain(shard).chain([merge.to_owned()]).chain(router).collect()
    }
}
