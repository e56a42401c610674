//! Chooses the next reshard of each collection: its chosen key, splits (`split`), or the merge of small neighbours.
//!
//! Invariants: a collection has one reshard at a time. The parts of a split are too large to be merged again unless
//! they shrink, and a merged shard is far too small to be split. A collection keeps at least as many shards as its user
//! requested.

use std::ops::Range;

use document::HashRange;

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
        first += record.lasting_shards();
        let is_resharding = record.reshard.is_some() || model.resharding.contains(&record.id);
        if is_resharding || record.kept_drop.is_some() {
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

/// Whether shards with these bytes and operations per second should be one.
fn is_small(model: &Model<'_>, (bytes, operations): (u64, u64)) -> bool {
    bytes < model.settings.split_bytes / MERGE_PART
        && operations <= model.settings.split_operations_per_s / MERGE_PART
}

/// Under a placement key, any merge copies all shards. So one reshard does all merges, when they halve the number of shards, or when
/// the whole collection is no larger than a merged shard.
fn merge_all(
    model: &Model<'_>,
    record: &CollectionRecord,
    shards: Range<usize>,
    kept: usize,
) -> Option<Proposal> {
    (record.has_settled_placement() && shards.clone().all(|shard| is_settled(model, shard))).then_some(())?;
    // A single shard has no placement key.
    let kept = kept.max(if record.key_choice.as_ref()?.is_pinned { 2 } else { 1 });
    let held = &model.shards[shards];
    let mut parts = Vec::from_iter(
        held.iter().map(|own| (own.placement.hashes, own.load.bytes, own.load.operations_per_s)),
    );
    // Each pass merges pairs, which keeps the parts even.
    let mut before = usize::MAX;
    while std::mem::replace(&mut before, parts.len()) > parts.len() {
        let (mut count, mut has_merged) = (parts.len(), false);
        parts.dedup_by(|upper, lower| {
            let (bytes, operations) = (lower.1 + upper.1, lower.2 + upper.2);
            has_merged = !has_merged && count > kept && is_small(model, (bytes, operations));
            if has_merged {
                *lower = (HashRange { last: upper.0.last, ..lower.0 }, bytes, operations);
                count -= 1;
            }
            has_merged
        });
    }
    let (count, into, bytes) = (held.len(), parts.len(), held.iter().map(|own| own.load.bytes).sum::<u64>());
    (2 * into <= count || into < count && is_small(model, (bytes, 0))).then(|| Proposal {
        action: Action::MergeAll {
            shards: held.iter().map(|own| own.placement.shard).collect(),
            targets: parts.iter().map(|(hashes, ..)| (hashes.first, hashes.last)).collect(),
        },
        reason: format!(
            "the {count} shards of {} have {bytes} bytes together: they are merged into {into}",
            record.namespace
        ),
    })
}

fn merge(model: &Model<'_>, record: &CollectionRecord, shards: Range<usize>) -> Option<Proposal> {
    let kept = model.shards_kept(record);
    // The shards of a restore are about to be filled.
    if shards.len() <= kept || record.namespace.collection.starts_with(base::namespace::RESTORE_PREFIX) {
        return None;
    }
    if record.placement_key().is_some() {
        return merge_all(model, record, shards, kept);
    }
    let together = |first: &usize| {
        let (one, other) = (model.shards[*first].load, model.shards[first + 1].load);
        (one.bytes + other.bytes, one.operations_per_s + other.operations_per_s)
    };
    let may_merge = |first: &usize| {
        is_settled(model, *first) && is_settled(model, first + 1) && is_small(model, together(first))
    };
    let pairs = shards.start..shards.end - 1;
    let first = pairs.filter(may_merge).min_by_key(|first| (together(first), *first))?;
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
