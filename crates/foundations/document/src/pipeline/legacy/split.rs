//! Decides which part of a pipeline runs on the shards.
//!
//! It gets the whole pipeline, including its sorts. Shards filter, compute,
//! unwind, sort and limit their own documents, group them into partial states, draw random samples of them, and find their best vectors. The
//! router merges their rows, by the sort key if there is one, and runs the rest.
//!
//! Invariant: all stages before the split point process each row independently, so a shard does with its rows exactly
//! what the whole pipeline would do.

use crate::pipeline::Stage;
use crate::sort::SortSpec;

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

/// Divides stages between the shards and the router.
pub fn split(stages: &[Stage]) -> ShardSplit {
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
