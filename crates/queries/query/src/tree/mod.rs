//! The logical plan of a `find`, a `count`, a `distinct` or an `aggregate`, and the rules that rewrite it.
//!
//! A plan begins with all of its stages at the router, above an [`Exchange`] that brings it the documents of a collection. The [`RULES`]
//! first reorder the stages, so that as few rows as possible pass through each. Then they push work below the exchange: into the read of
//! each shard, and into stages that the shards run. The router makes operators of what is above the exchange, and each shard of what is
//! below. A shard decides only how it reaches its documents (`plan`), so a new rule needs no agreement between the nodes.
//!
//! Always holds: after each rule, the plan has the result of the stages in the order in which the client wrote them.

mod light;
mod part;
mod node;
mod logical;
mod reorder;
mod translate;
mod filters;
mod pushdown;

use base::Result;
use document::Variables;

pub use light::light_input_bytes;
pub use logical::{Exchange, LogicalPlan, Merge, Summary};
pub use part::{ShardStages, StageSpec};

/// Rewrites a plan. The variables are those with which its stages were parsed.
type Rule = fn(&mut LogicalPlan<'_>, &Variables) -> Result<()>;

/// The rules, in the order in which they are applied.
const RULES: [Rule; 16] = [
    filters::filter_early,
    reorder::keep_last_sort,
    reorder::limit_early,
    reorder::sort_early,
    reorder::bound_sorts,
    reorder::keep_sort_keys,
    pushdown::filter_into_read,
    pushdown::sort_into_read,
    pushdown::limit_into_read,
    reorder::order_ties,
    pushdown::declare_demand,
    pushdown::split_blocking_stage,
    pushdown::map_on_shards,
    pushdown::send_metadata,
    pushdown::summarize_on_shards,
    pushdown::merge_in_order,
];

impl LogicalPlan<'_> {
    /// The plan after all rules.
    pub fn optimized(mut self, variables: &Variables) -> Result<Self> {
        for rule in RULES {
            rule(&mut self, variables)?;
        }
        Ok(self)
    }
}
