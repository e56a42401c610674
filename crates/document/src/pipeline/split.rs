//! Decides which part of a pipeline runs on the shards.
//!
//! `router` calls it for every aggregation, with the whole pipeline, including its sorts. Shards filter, compute,
//! unwind, sort and limit their own documents, group them into partial states, draw random samples of them, and find their best vectors. The
//! router merges their rows, by the sort key if there is one, and runs the rest.
//!
//! Invariant: all stages before the split point process each row independently, so a shard does with its rows exactly
//! what the whole pipeline would do.

use bson::Bson;

use super::accumulator::Accumulator;
use super::stage::{Group, GroupField, Stage};
use crate::expression::Expression;
use crate::projection::Projection;
use crate::sort::SortSpec;
use crate::value::Value;

/// A pipeline, split between the shards and the router.
#[derive(Clone, Debug, Default)]
pub struct ShardSplit {
    /// The stages that every shard runs.
    pub shard: Vec<Stage>,
    /// The order of each shard's rows, by which the router merges them. `None` if the order does not matter.
    pub merge: Option<SortSpec>,
    /// The stages that run on the merged rows. A limit is in both parts, so that no shard sends more rows than needed.
    pub router: Vec<Stage>,
}

pub(crate) fn split(stages: &[Stage]) -> ShardSplit {
    let local = stages.iter().take_while(|stage| stage.is_local()).count();
    let (shard, rest) = stages.split_at(local);
    let mut shard = shard.to_vec();
    if let Some(((partial, merging), rest)) =
        rest.split_first().and_then(|(next, rest)| Some((next.halves()?, rest)))
    {
        shard.push(partial);
        return ShardSplit { shard, merge: None, router: [&merging, rest].concat() };
    }
    match rest.split_first() {
        Some((sort @ Stage::Sort { spec, .. }, rest)) => {
            shard.push(sort.clone());
            shard.extend(leading_limit(rest).map(Stage::Limit));
            ShardSplit { shard, merge: Some(spec.clone()), router: rest.to_vec() }
        }
        _ => {
            shard.extend(leading_limit(rest).map(Stage::Limit));
            ShardSplit { shard, merge: None, router: rest.to_vec() }
        }
    }
}

impl Stage {
    /// The stage that each shard runs, and those that merge their results, if the work of this one can be shared. Its rows must have
    /// no defined order: `$first` and `$push` may process the shards one after the other.
    pub fn halves(&self) -> Option<(Stage, Vec<Stage>)> {
        Some(match self {
            Stage::Group(group) => {
                (Stage::PartialGroup(group.clone()), vec![Stage::MergeGroups(group.clone())])
            }
            Stage::Count(field) => (
                Stage::PartialGroup(count_group(field)),
                vec![Stage::MergeGroups(count_group(field)), without_id()],
            ),
            Stage::Sample(size) => {
                (Stage::PartialSample { size: *size, population: None }, vec![Stage::MergeSamples(*size)])
            }
            Stage::VectorSearch(search) => {
                (Stage::PartialVectorSearch(search.clone()), vec![Stage::MergeVectorSearches(search.clone())])
            }
            _ => return None,
        })
    }
}

/// A group of all rows that is equivalent to `$count`. Without rows it returns no group, as `$count` returns no row.
fn count_group(field: &str) -> Group {
    let argument = Expression::constant(Bson::Null);
    let count = GroupField { name: field.to_owned(), accumulator: Accumulator::Count, argument };
    Group { id: Expression::constant(Bson::Null), buckets: None, fields: vec![count] }
}

fn without_id() -> Stage {
    Stage::Project(Projection::parse_unset(&Value::String("_id")).expect("a plain field can be excluded"))
}

/// The number of rows that the leading `$skip`s and `$limit` need.
fn leading_limit(stages: &[Stage]) -> Option<u64> {
    let mut skipped = 0_u64;
    for stage in stages {
        match stage {
            Stage::Skip(count) => skipped = skipped.saturating_add(*count),
            Stage::Limit(count) => return Some(skipped.saturating_add(*count)),
            _ => return None,
        }
    }
    None
}
