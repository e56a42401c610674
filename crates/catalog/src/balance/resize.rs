//! Splits shards that are too large or too busy, merges small neighbours, and applies chosen keys.
//!
//! Invariants: a collection has one reshard at a time. The parts of a split are too large to be merged again unless
//! they shrink, and a merged shard is far too small to be split. A collection keeps at least as many shards as its user
//! requested.

use std::ops::Range;

use super::{Action, Model, Proposal};
use crate::{CollectionRecord, ReshardPlan};

/// Neighbours are merged if their total size is below this fraction of the split size.
const MERGE_PART: u64 = 4;
/// Largest number of parts of a split.
const SPLIT_INTO_MAX: u64 = 16;
/// A shard with fewer documents is not split for its load, because a few documents would remain hot.
const SPLIT_DOCUMENTS_MIN: u64 = 1_000;

pub(super) fn plan(model: &mut Model<'_>) -> Vec<Proposal> {
    let mut proposals = Vec::new();
    let at_most = usize::try_from(model.settings.moves_per_node_max).unwrap_or(usize::MAX);
    let mut first = 0;
    while let Some(shard) = model.shards.get(first) {
        // All shards of a collection are consecutive.
        let record = shard.record;
        let shards = first..first + record.shard_map.shards.len();
        first += record.kept_shards().count();
        let is_resharding = record.reshard.is_some() || model.resharding.contains(&record.id);
        if proposals.len() < at_most && !is_resharding {
            // The order of insertion of a capped collection is that of one shard.
            let may_split = record.options.capped.is_none();
            let split = may_split.then(|| split(model, shards.clone())).flatten();
            proposals.extend(
                change_key(model, record, shards.clone()).or(split).or_else(|| merge(model, record, shards)),
            );
        }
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

/// The size above which a shard is split.
fn split_bytes(model: &Model<'_>, shard: usize) -> u64 {
    model.settings.split_bytes_of(model.shards[shard].record.shard_map.shards.len(), model.data_nodes)
}

/// How many times a shard exceeds its limit for bytes or operations, whichever is larger.
fn excess(model: &Model<'_>, shard: usize) -> u64 {
    let load = model.shards[shard].load;
    let by_bytes = load.bytes.div_ceil(split_bytes(model, shard));
    let is_divisible = load.documents >= SPLIT_DOCUMENTS_MIN;
    let by_operations = load.operations_per_s.div_ceil(model.settings.split_operations_per_s);
    by_bytes.max(if is_divisible { by_operations } else { 0 })
}

fn split(model: &Model<'_>, shards: Range<usize>) -> Option<Proposal> {
    let worst = shards
        .filter(|shard| is_settled(model, *shard))
        .max_by_key(|shard| (excess(model, *shard), usize::MAX - shard))?;
    let held = &model.shards[worst];
    let hashes = held.placement.hashes.last - held.placement.hashes.first;
    let into = excess(model, worst).next_power_of_two().min(SPLIT_INTO_MAX);
    if into < 2 || held.load.documents < into || hashes < into {
        return None;
    }
    let what = if held.load.bytes > split_bytes(model, worst) {
        format!("{} bytes, more than {}", held.load.bytes, split_bytes(model, worst))
    } else {
        format!(
            "{} operations per second, more than {}",
            held.load.operations_per_s, model.settings.split_operations_per_s
        )
    };
    let reason = format!("{} has {what}: it is split into {into}", model.title(worst));
    let into = u32::try_from(into).expect("a shard is split into a few");
    Some(Proposal { action: Action::Split { shard: held.placement.shard, into }, reason })
}

fn merge(model: &Model<'_>, record: &CollectionRecord, shards: Range<usize>) -> Option<Proposal> {
    let kept = usize::try_from(record.shards_min).unwrap_or(usize::MAX).max(1);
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
