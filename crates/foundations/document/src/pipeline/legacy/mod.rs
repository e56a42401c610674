//! How the nodes of a cluster before version 5 rewrite and split a pipeline (`query::tree::legacy`).
//!
//! Each of them does it on its own, and all must have the same result. So this never changes.

mod rearrange;
mod split;

pub use split::{ShardSplit, split};

use super::{Pipeline, Stage};

/// The pipeline with bounded sorts. The oldest clusters do not rearrange its stages before that.
pub fn arranged(Pipeline { mut stages, .. }: Pipeline, rearranges: bool) -> Pipeline {
    if rearranges {
        rearrange::filter_and_limit_early(&mut stages);
    }
    bound_sorts(&mut stages);
    stages.into()
}

/// Sets the limit of every sort that is followed by `$skip`s and a `$limit`.
fn bound_sorts(stages: &mut [Stage]) {
    for index in 0..stages.len() {
        let (head, tail) = stages.split_at_mut(index + 1);
        let Some(Stage::Sort { limit, .. }) = head.last_mut() else {
            continue;
        };
        let mut skipped = 0_u64;
        for stage in tail {
            match stage {
                Stage::Skip(count) => skipped = skipped.saturating_add(*count),
                Stage::Limit(count) => {
                    *limit = Some(skipped.saturating_add(*count));
                    break;
                }
                _ => break,
            }
        }
    }
}
