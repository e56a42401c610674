//! Chooses the next reshard of each collection: its chosen key, splits (`split`), or the merge of small neighbours.
//!
//! Invariants: a collection has one reshard at a time. The parts of a split are too large to be merged again unless
//! they shrink, and a merged shard is far too small to be split. A collection keeps at least as many shards as its user
//! requested.

use std::ops::Range;

use super::split::Splitter;
use super::{Action, Model, Observed, Proposal};
use crate::{CollectionRecord, ReshardPlan};

/// Neighbours are merged if their total size is below this fraction of the split size.
const MERGE_PART: u64 = 4;

pub(super) fn plan(model: &mut Model<'_>, observed: &Observed) -> Vec<Proposal> {
    let mut proposals = Vec::new();
    let at_most = usize::try_from(model.settings.moves_per_node_max).unwrap_or(usize::MAX);
    let (mut splitter, mut begun, mut first) = (Splitter::new(model, observed), 0, 0);
    while let Some(shard) = model.shards.get(first) {
        // All shards of a collection are consecutive.
        let record = shard.record;
        let shards = first..first + record.shard_map.shards.len();
        first += record.kept_shards().count();
        let is_resharding = record.reshard.is_some() || model.resharding.contains(&record.id);
        if is_resharding {
            continue;
        }
        let may_begin = begun < at_most;
        let mut own = match change_key(model, record, shards.clone()) {
            Some(change) => Vec::from_iter(may_begin.then_some(change)),
            None => splitter.plan(model, shards.clone(), may_begin),
        };
        if own.is_empty() && may_begin {
            own.extend(merge(model, record, shards));
        }
        begun += usize::from(!own.is_empty());
        proposals.append(&mut own);
    }
    proposals
}

/// It copies the whole collection, so it waits for all other reshards.
fn change_key(model: &Model<'_>, record: &CollectionRecord, mut shards: Range<usize>) -> Option<Proposal> {
    let plan = ReshardPlan::of_pending_key(record).filter(|_| !record.has_failed_since_choice())?;
    let reason = record.explain_key()?;
    (model.resharding.is_empty() && shards.all(|shard| is_settled(model, shard)))
        .then_some(Proposal { action: Action::ChangeKey { shards: plan.sources }, reason })
}

/// Whether a shard is not changing, and its size and load are known.
fn is_settled(model: &Model<'_>, shard: usize) -> bool {
    let held = &model.shards[shard];
    !held.is_busy && held.is_known
}

fn merge(model: &Model<'_>, record: &CollectionRecord, shards: Range<usize>) -> Option<Proposal> {
    let kept = model.shards_kept(record);
    // Under a placement key, a merge would copy all shards. The shards of a restore are about to be filled.
    if shards.len() <= kept
        || record.placement_key().is_some()
        || record.namespace.collection.starts_with(base::namespace::RESTORE_PREFIX)
    {
        return None;
    }
    let together = |first: &usize| {
        let (one, other) = (model.shards[*first].load, model.shards[first + 1].load);
        (one.bytes + other.bytes, one.operations_per_s + other.operations_per_s)
    };
    let is_small = |first: &usize| {
        if !is_settled(model, *first) || !is_settled(model, first + 1) {
            return false;
        }
        let (bytes, operations) = together(first);
        bytes < model.settings.split_bytes / MERGE_PART
            && operations <= model.settings.split_operations_per_s / MERGE_PART
    };
    let pairs = shards.start..shards.end - 1;
    let first = pairs.filter(is_small).min_by_key(|first| (together(first), *first))?;
    let (one, other) = (model.shards[first].placement.shard, model.shards[first + 1].placement.shard);
    let reason = format!(
        "shards {} and {} of {} have {} bytes together: they are merged",
        one.get(),
        other.get(),
        record.namespace,
        together(&first).0
    );
    Some(Proposal { action: Action::Merge { shards: vec![one, other] }, reason })
}
