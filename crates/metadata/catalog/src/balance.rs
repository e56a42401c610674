//! Plans changes that improve the cluster: it rebuilds replicas, drains nodes, distributes replicas over zones and load
//! over nodes, and splits and merges shards.
//!
//! The node of the catalog's leader calls it. It turns each [`Proposal`] into a command, a leadership transfer or a
//! reshard, and shows the reason to users.
//!
//! Invariants: equal catalogs and observations give equal plans. No proposal takes a shard below its replication
//! factor. A balanced cluster gets no proposal. No proposal undoes the previous one, because each one reduces one of
//! these figures, in this order of importance: replicas on dead or draining nodes, primaries on slow nodes or away
//! from home, replicas that do not `fit` their policy or share a region or zone, and the sum of the squares of the nodes' replicas, of their primaries, of their bytes and of their
//! operations. Later rules never increase the figures of earlier ones. There are two exceptions: the last two rules may
//! return a shard to its previous node in exchange for a better one, and leadership may return after replicas have
//! moved.
//!
//! Each group of rules has its own file: `repair` (dead and draining nodes), `surplus` (a lowered factor), `spread` (zones, replicas, bytes),
//! `primaries` (primaries, operations), `witnesses`, `resize` (merges, and `split`). They work on a `model` of the cluster, to which each
//! proposal is applied before the next one is made. The primaries of collections whose `work` scatters are an exception: they do not
//! count for their nodes, and only `gather` transfers them. `slow` finds the slow nodes, and `preview` tells what a policy would move.
//!
//! The `cpu` time of nodes and shards adds three things. `grow` splits collections for idle nodes and cores. While the cluster is loaded, `relieve`
//! takes the place of the rules for the numbers and operations of primaries. And all numbers are balanced by the `weights` of the nodes.

mod cpu;
mod fit;
mod gather;
mod grow;
mod model;
mod outlook;
mod preview;
mod primaries;
mod relieve;
mod repair;
mod resize;
mod slow;
mod split;
mod spread;
mod surplus;
mod weights;
mod witnesses;
mod work;

use std::collections::{BTreeMap, BTreeSet};

use base::{CollectionId, NodeId, ReplicaId, ShardId};

use crate::{Catalog, CollectionRecord, Command, LoadSplit};

pub use cpu::{CpuLoad, CpuReport, KeyAdvice, KeyQuestion, NodeCpu, ReplicaCpu};
pub use grow::Findings;
pub(crate) use model::Model;
pub use outlook::{MoreNodes, MoveSpeed, NodeOutlook, Outlook};
pub use preview::Preview;
pub use slow::{SlowWatch, Vitals};
pub use weights::{Disk, WeightWatch};
pub use work::{Gathering, Work};

/// The size and load of a shard, as reported by its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ShardLoad {
    /// Size of its documents and index entries on one replica.
    pub bytes: u64,
    /// The disk space that a reshard of it is expected to need for each replica.
    pub copy_bytes: u64,
    /// How fast `bytes` has grown lately.
    pub growth_bytes_per_s: u64,
    /// Number of documents.
    pub documents: u64,
    /// Reads and writes per second, averaged over minutes.
    pub operations_per_s: u64,
    /// The node of its primary, if there is one.
    pub primary: Option<NodeId>,
    /// The node of a replica that does not vote, and so cannot become the primary.
    pub learner: Option<NodeId>,
}

/// Observations that the balancer needs in addition to the catalog.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observed {
    /// The shards whose primaries have reported. Other shards count as empty, and are not split or merged.
    pub shards: BTreeMap<ShardId, ShardLoad>,
    /// The reachable nodes. Other nodes get no replicas, and keep theirs unless a repair moves them.
    pub alive: BTreeSet<NodeId>,
    /// The disk space that nodes have for copies.
    pub room_bytes: BTreeMap<NodeId, u64>,
    /// Shards whose group differs from its placement, or that are being split or merged: the balancer ignores them.
    /// Shards with a leaving replica need not be listed.
    pub unsettled: BTreeSet<ShardId>,
    /// Collections that are being resharded. They get no other reshard.
    pub resharding: BTreeSet<CollectionId>,
    /// Collections whose primaries stay together, in the order in which that began ([`Gathering`]).
    pub gathered: Vec<CollectionId>,
    /// Collections whose primaries stayed together until a moment ago.
    pub spreading: BTreeSet<CollectionId>,
    /// The CPU time of nodes and shards.
    pub cpu: CpuLoad,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Add a missing replica.
    PlaceReplica {
        /// The shard.
        shard: ShardId,
        /// The node for the new replica.
        node: NodeId,
    },
    /// Move a replica.
    MoveReplica {
        /// The shard.
        shard: ShardId,
        /// The current node of the replica.
        from: NodeId,
        /// The new node.
        to: NodeId,
    },
    /// Remove a surplus replica.
    RetireReplica {
        /// The shard.
        shard: ShardId,
        /// The node of the replica.
        node: NodeId,
    },
    /// Place, move or remove a witness.
    MoveWitness {
        /// The shard.
        shard: ShardId,
        /// Its placed witness.
        from: Option<ReplicaId>,
        /// The node of its next witness.
        to: Option<NodeId>,
    },
    /// Keep a replica that is moving to another node.
    CancelMove {
        /// The shard.
        shard: ShardId,
        /// The replica that stays.
        replica: ReplicaId,
    },
    /// Transfer the primary's role to another replica.
    TransferPrimary {
        /// The shard.
        shard: ShardId,
        /// The node of the new primary.
        to: NodeId,
    },
    /// Split a shard that is too large or too busy. All splits of a collection in one plan form one reshard.
    Split {
        /// The shard.
        shard: ShardId,
        /// The number of new shards, at least two.
        into: u32,
    },
    /// Split a collection for idle nodes or cores.
    SplitForLoad {
        /// The collection.
        collection: CollectionId,
        /// The number of its shards, and the reason.
        split: LoadSplit,
        /// The path of the placement key that it gets in the same copy, and the reason for that.
        key: Option<(String, String)>,
        /// The hashes of the values that this key spreads.
        spread: Vec<u64>,
    },
    /// Replace all shards of a collection with a placement key by fewer.
    MergeAll {
        /// The shards, in the order of their hash ranges.
        shards: Vec<ShardId>,
        /// The first and the last hash of each new shard.
        targets: Vec<(u64, u64)>,
    },
    /// Merge neighbours that are small enough for one shard.
    Merge {
        /// The shards, in the order of their hash ranges, at least two.
        shards: Vec<ShardId>,
    },
    /// Give a collection the placement key that was chosen for it, or take that back.
    ChangeKey {
        /// All of its shards.
        shards: Vec<ShardId>,
    },
}

impl Action {
    /// The catalog's command for this action; `None` if the catalog does not perform it.
    pub fn command(&self, catalog: &Catalog) -> Option<Command> {
        match *self {
            Action::PlaceReplica { shard, node } => Some(Command::PlaceReplica { shard, node }),
            Action::MoveReplica { shard, from, to } => {
                Some(Command::MoveReplica { shard, from, to, cancels_seen: catalog.cancels(shard) })
            }
            Action::RetireReplica { shard, node } => Some(Command::RetireReplica { shard, node }),
            Action::MoveWitness { shard, from, to } => {
                Some(Command::MoveWitness { shard, from, to, cancels_seen: catalog.cancels(shard) })
            }
            Action::CancelMove { shard, replica } => {
                Some(Command::CancelMove { shard, replica, cancels_seen: catalog.cancels(shard) })
            }
            Action::SplitForLoad { collection, ref split, ref key, ref spread } => {
                Some(Command::SplitForLoad {
                    collection,
                    split: split.clone(),
                    key: key.clone(),
                    spread: spread.iter().map(|hash| hash.cast_signed()).collect(),
                })
            }
            Action::TransferPrimary { .. }
            | Action::Split { .. }
            | Action::Merge { .. }
            | Action::MergeAll { .. }
            | Action::ChangeKey { .. } => None,
        }
    }
}

/// A change with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// What to do.
    pub action: Action,
    /// The reason, for users.
    pub reason: String,
}

/// A plan, with what the balancer has noticed on the way.
pub struct Review {
    /// The [`plan`].
    pub proposals: Vec<Proposal>,
    /// What stands in the way of splits for load.
    pub findings: Findings,
    backlog: outlook::Backlog,
}

/// The next changes, the most important first. All of them may run at the same time. Until they are done, the plan
/// contains them again.
pub fn plan(catalog: &Catalog, observed: &Observed) -> Vec<Proposal> {
    review(catalog, observed).proposals
}

/// Makes the [`plan`].
pub fn review(catalog: &Catalog, observed: &Observed) -> Review {
    let mut model = Model::observed(catalog, observed);
    let mut proposals = repair::plan(&mut model);
    proposals.extend(surplus::plan(&mut model));
    proposals.extend(primaries::prefer(&mut model));
    let (apart, waits) = spread::improve_fit(&mut model);
    proposals.extend(apart);
    let (splits, findings) = grow::plan(&mut model, &observed.cpu);
    if catalog.cluster().balancer.enabled {
        // Pending changes may affect the balance.
        if proposals.is_empty() && !waits {
            proposals.extend(spread::even_replicas(&mut model));
        }
        proposals.extend(gather::plan(&mut model, observed));
        if observed.cpu.is_loaded() {
            let mut levels = relieve::Levels::of(&model, &observed.cpu);
            proposals.extend(levels.transfer_primaries(&mut model));
            // A split for load is about to change the levels, or has just done so.
            let will_split = !splits.is_empty()
                || model.shards.iter().any(|shard| {
                    shard.is_held || shard.is_warming_up || shard.record.running_load_split().is_some()
                });
            if proposals.is_empty() && !model.is_moving() && !will_split {
                proposals.extend(levels.move_replicas(&mut model));
            }
            levels.hold_heavy_shards(&mut model);
        } else {
            proposals.extend(primaries::even_primaries(&mut model));
        }
        // The balance of load is only known once the other figures are balanced and no replica is moving.
        if proposals.is_empty() && !model.is_moving() {
            proposals.extend(spread::even_bytes(&mut model));
        }
        if proposals.is_empty() && !model.is_moving() && !observed.cpu.is_loaded() {
            proposals.extend(primaries::even_operations(&mut model));
        }
        proposals.extend(splits);
        proposals.extend(resize::plan(&mut model, observed));
    }
    proposals.extend(witnesses::improve(&mut model, observed));
    Review { proposals, findings, backlog: outlook::Backlog::of(&model) }
}

/// The splits of a plan by their collections, each with its number of parts.
pub fn split_batches<'c>(
    catalog: &'c Catalog,
    proposals: &[Proposal],
) -> Vec<(&'c CollectionRecord, Vec<(ShardId, u32)>)> {
    let mut batches = BTreeMap::new();
    for proposal in proposals {
        if let Action::Split { shard, into } = proposal.action
            && let Some((record, _)) = catalog.placement(shard)
        {
            batches.entry(record.id).or_insert_with(|| (&**record, Vec::new())).1.push((shard, into));
        }
    }
    batches.into_values().collect()
}

/// The part of [`plan`] that only depends on the catalog: it replaces missing replicas and those on dead nodes, and
/// drains nodes. Every node that is not marked as dead counts as reachable.
pub fn repairs(catalog: &Catalog) -> Vec<Proposal> {
    if catalog.cluster().is_read_only || !repair::may_be_due(catalog) && !witnesses::may_be_due(catalog) {
        return Vec::new();
    }
    repair::plan(&mut Model::new(catalog))
}

#[cfg(test)]
mod bad_days;
#[cfg(test)]
mod examples;
#[cfg(test)]
mod loaded;
#[cfg(test)]
mod policies;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod testing;
