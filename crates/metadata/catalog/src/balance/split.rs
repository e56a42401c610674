//! Splits shards that are too large or have too many operations, as many side by side as their nodes can copy
//! (`docs/decisions/124-splits-side-by-side.md`).
//!
//! Invariants: the parts of a split are too large to be merged again unless they shrink. A lack of space splits no shard that is a
//! small part of its nodes' disks, so a disk that fills up causes no endless splits. Neither does a value that is too large for a shard.

use std::cmp::Reverse;
use std::ops::Range;

use super::{Action, Model, Observed, Proposal};
use crate::BalancerSettings;

/// Most targets for each node of the cluster, because each needs memory while it is built. Then the most of one source.
const TARGETS_PER_NODE_MAX: u64 = 16;
const SPLIT_INTO_MAX: u64 = 64;
/// A shard with fewer documents is not split for its load, because a few documents would remain hot.
const SPLIT_DOCUMENTS_MIN: u64 = 1_000;
/// Hashed shards fill together. One that lacks less than this part of the limit joins the split of another.
const NEARLY_PART: u64 = 16;
/// A shard gets twice as many parts if these would be too large again after so many seconds. That saves every second copy of a load.
const GROWTH_HORIZON_S: u64 = 3_600;
/// A shard is split early when a node has room for fewer copies of it. The source and the targets both grow during the split.
const ROOM_COPIES_MIN: u64 = 3;
/// That does not apply to a shard with less than this part of the space that the node has for shards.
const DISK_PART: u64 = 16;

/// Chooses the splits of one plan.
pub(super) struct Splitter {
    /// For each node: the sources of reshards that it leads.
    sources: Vec<u32>,
    /// The targets of all reshards.
    targets: u64,
    /// For each node that has reported it: its room, and the same with what its shards take.
    space: Vec<Option<(u64, u64)>>,
}

impl Splitter {
    pub(super) fn new(model: &Model<'_>, observed: &Observed) -> Splitter {
        let space = model.nodes.iter().map(|node| {
            let room = *observed.room_bytes.get(&node.record.id)?;
            let held = node.hosted.iter().map(|shard| model.shards[*shard].load.copy_bytes);
            Some((room, held.fold(room, u64::saturating_add)))
        });
        let mut splitter =
            Splitter { sources: vec![0; model.nodes.len()], targets: 0, space: space.collect() };
        for held in &model.shards {
            let Some(reshard) = held.record.reshard.as_ref().filter(|reshard| !reshard.paused) else {
                continue;
            };
            if let Some(primary) = held.primary.filter(|_| reshard.sources.contains(&held.placement.shard)) {
                splitter.sources[primary] += 1;
                splitter.targets += reshard.targets.len().div_ceil(reshard.sources.len()) as u64;
            }
        }
        splitter
    }

    /// The splits of a collection, the largest shard first. If it `may_exceed` the limits of the nodes, it gets at least one, so that a
    /// long reshard does not stop all other collections.
    pub(super) fn plan(
        &mut self,
        model: &Model<'_>,
        shards: Range<usize>,
        may_exceed: bool,
    ) -> Vec<Proposal> {
        let is_divisible = |shard: &usize| {
            let (held, into) = (&model.shards[*shard], parts(model, *shard));
            // The order of insertion of a capped collection is that of one shard.
            !held.is_busy
                && held.is_known
                && held.record.options.capped.is_none()
                && held.load.documents >= into
                && !held.record.shard_map.is_narrow(held.placement)
        };
        let mut judged =
            Vec::from_iter(shards.filter(is_divisible).map(|shard| (shard, self.cause(model, shard))));
        judged.sort_by_key(|(shard, cause)| (cause.is_none(), Reverse(model.shards[*shard].load.bytes)));
        let mut proposals = Vec::new();
        for (shard, cause) in judged {
            let (held, limit) = (&model.shards[shard], split_bytes(model, shard, 1));
            let joins = !proposals.is_empty() && held.load.bytes > limit - limit / NEARLY_PART;
            let nearly = || joins.then(|| format!("{} bytes, nearly {limit}", held.load.bytes));
            let Some(cause) = cause.or_else(nearly) else { continue };
            let into = parts(model, shard);
            let fits = self.targets + into <= targets_max(model)
                && held.primary.is_some_and(|node| self.sources[node] < model.settings.moves_per_node_max);
            if fits || may_exceed && proposals.is_empty() {
                self.targets += into;
                held.primary.into_iter().for_each(|node| self.sources[node] += 1);
                let reason = format!("{} has {cause}: it is split into {into}", model.title(shard));
                let into = u32::try_from(into).expect("a shard is split into a few");
                proposals
                    .push(Proposal { action: Action::Split { shard: held.placement.shard, into }, reason });
            }
        }
        proposals
    }

    /// What a shard has too much of.
    fn cause(&self, model: &Model<'_>, shard: usize) -> Option<String> {
        let (held, settings) = (&model.shards[shard], model.settings);
        let (load, limit) = (held.load, split_bytes(model, shard, 1));
        if load.bytes > limit {
            return Some(format!("{} bytes, more than {limit}", load.bytes));
        }
        if parts_for_operations(model, shard) > 1 {
            return Some(format!(
                "{} operations per second, more than {}",
                load.operations_per_s, settings.split_operations_per_s
            ));
        }
        if !settings.has_default_split_bytes() || load.bytes <= settings.split_bytes / 2 {
            return None;
        }
        let is_tight = |(room, all): (u64, u64)| {
            load.copy_bytes > all / DISK_PART && (1..ROOM_COPIES_MIN).contains(&(room / load.copy_bytes))
        };
        let node = held.replicas.iter().find(|node| self.space[**node].is_some_and(is_tight))?;
        Some(format!(
            "{} bytes, and {} would soon lack the disk space to split it",
            load.bytes,
            model.name(*node)
        ))
    }
}

fn targets_max(model: &Model<'_>) -> u64 {
    TARGETS_PER_NODE_MAX * model.data_nodes.max(1) as u64
}

/// The size above which a shard is split, once each shard of its collection has become so many.
fn split_bytes(model: &Model<'_>, shard: usize, parts: u64) -> u64 {
    let shards = model.shards[shard].record.shard_map.shards.len();
    model.settings.split_bytes_of(shards * parts as usize, model.data_nodes)
}

fn parts_for_operations(model: &Model<'_>, shard: usize) -> u64 {
    let load = model.shards[shard].load;
    // A limit that a client has set holds for any work.
    let is_default =
        model.settings.split_operations_per_s == BalancerSettings::default().split_operations_per_s;
    let is_divisible =
        load.documents >= SPLIT_DOCUMENTS_MIN && !(is_default && model.shards[shard].has_hot_key);
    if is_divisible { load.operations_per_s.div_ceil(model.settings.split_operations_per_s) } else { 1 }
}

/// The number of parts that need no further split: a power of two.
fn parts(model: &Model<'_>, shard: usize) -> u64 {
    let (load, most) = (model.shards[shard].load, SPLIT_INTO_MAX.min(targets_max(model)));
    let are_too_large = |bytes: u64, parts: u64| bytes.div_ceil(parts) > split_bytes(model, shard, parts);
    let mut parts = 2;
    while 2 * parts <= most
        && (are_too_large(load.bytes, parts) || parts < parts_for_operations(model, shard))
    {
        parts *= 2;
    }
    let expected = load.bytes.saturating_add(load.growth_bytes_per_s.saturating_mul(GROWTH_HORIZON_S));
    // Smaller ones would be merged again if the growth ended.
    let may_halve = 2 * parts <= most && load.bytes / parts > model.settings.split_bytes / 3;
    if may_halve && are_too_large(expected, parts) { 2 * parts } else { parts }
}

#[cfg(test)]
mod tests {
    use base::{CollectionId, NodeId};
    use document::HashRange;

    use super::super::testing::Cluster;
    use super::super::{ShardLoad, plan};
    use super::*;

    const GIB: u64 = 1 << 30;

    /// The parts of each split, for shards of these sizes that lie on the nodes in turn.
    fn splits(nodes: u32, sizes: &[u64], growth_bytes_per_s: u64, room: u64) -> Vec<u32> {
        let placed = Vec::from_iter((1..=nodes).cycle().take(sizes.len()).map(|node| vec![NodeId(node)]));
        let mut cluster = Cluster::new(1, &vec![None; nodes as usize]).with_shards(&placed);
        for (load, &bytes) in cluster.loads.values_mut().zip(sizes) {
            *load = ShardLoad { bytes, copy_bytes: bytes, growth_bytes_per_s, ..*load };
        }
        let room_bytes = (1..=nodes).map(|node| (NodeId(node), room)).collect();
        let into = |proposal: Proposal| match proposal.action {
            Action::Split { into, .. } => Some(into),
            _ => None,
        };
        plan(&cluster.catalog, &Observed { room_bytes, ..cluster.observed() })
            .into_iter()
            .filter_map(into)
            .collect()
    }

    #[test]
    fn more_nodes_split_more_shards_side_by_side() {
        let filled = [8 * GIB + 1, 8 * GIB, 8 * GIB - 1, 8 * GIB - 2];
        assert_eq!([1, 2].map(|nodes| splits(nodes, &filled, 0, u64::MAX).len()), [2, 4]);
        assert!(splits(3, &filled[1..], 0, u64::MAX).is_empty());
    }

    #[test]
    fn a_shard_goes_straight_to_the_number_that_its_size_and_its_growth_need() {
        assert_eq!(splits(3, &[20 * GIB], 0, u64::MAX), [4]);
        assert_eq!(splits(9, &[400 * GIB], 0, u64::MAX), [64]);
        assert_eq!([1 << 20, 30 << 20].map(|growth| splits(1, &[9 * GIB], growth, u64::MAX)), [[2], [4]]);
    }

    #[test]
    fn splits_around_one_large_value_end() {
        // Of two shards, the first has this part of all hashes.
        let is_split_again = |part: u64| {
            let mut cluster = Cluster::new(1, &[None]).with_shards(&[vec![NodeId(1)], vec![NodeId(1)]]);
            cluster.change_record(CollectionId(1), |record| {
                record.shard_map.shards[0].hashes = HashRange { first: 0, last: u64::MAX / part };
                record.shard_map.shards[1].hashes = HashRange { first: u64::MAX / part + 1, last: u64::MAX };
            });
            cluster.loads.values_mut().next().expect("the first shard").bytes = 9 * GIB;
            cluster.plan().iter().any(|proposal| matches!(proposal.action, Action::Split { .. }))
        };
        assert_eq!([2, 23, 25, 1 << 40].map(is_split_again), [true, true, false, false]);
    }

    #[test]
    fn a_large_part_of_a_disk_is_split_while_its_copy_still_fits() {
        assert_eq!([12, 11, 3].map(|room| splits(1, &[4 * GIB], 0, room * GIB).len()), [0, 1, 0]);
        assert!(splits(1, &[4 * GIB; 16], 0, 11 * GIB).is_empty());
    }
}
