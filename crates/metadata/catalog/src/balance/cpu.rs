//! What the balancer remembers of the CPU time of nodes and shards (`docs/decisions/125-cpu-load.md`). All times are in cores.
//!
//! The time of a node is that of its process. It tells whether the node is busy. The time of a shard lacks the network and the router, so it
//! only tells the shard's part of the work.
//!
//! Invariants: a load that pauses for as long as it runs adds up to nothing. While a loaded cluster pauses, its shards keep their times, so
//! that the layout still fits when the load returns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{CollectionId, NodeId, ReshardId, ShardId};
use serde::{Deserialize, Serialize};

use super::work::{Mix, Work};
use crate::{Catalog, CollectionRecord, CollectionState, IndexState, ShardPlacement};

/// A node is busy from this part of its capacity on, and an owner loop from this part of a core.
pub(super) const BUSY: f64 = 0.75;
/// A cluster pauses while no node uses this part.
pub(super) const CALM: f64 = 0.5;
/// A node can take work if this part of its cores is idle.
const SPARE: f64 = 0.25;
/// Other processes cannot reduce the capacity of a node below this part of its cores. Otherwise an idle node would seem busy beside them.
const CAPACITY_MIN: f64 = 0.25;
/// A node whose shards explain less of its time is busy with routing or with background work.
const SERVING_MIN: f64 = 0.1;
/// A collection with less of a node's time is not the reason for anything.
const NOTABLE: f64 = 0.01;
/// The periods of the means.
const NODE_PERIOD: Duration = Duration::from_secs(6);
const SHARD_PERIOD: Duration = Duration::from_secs(20);
/// The times by which shards are compared have a period that is so many times longer, because a round has few samples of each shard.
const COMPARED_PERIODS: f64 = 3.0;
/// A shard's time may differ by this part from its share of the collection's time without counting as different.
const DEVIATION_MIN: f64 = 0.35;
/// A saturated node misses a round now and then. Its last report counts for this long.
const REPORT_KEPT: Duration = Duration::from_secs(10);
/// The balancer follows CPU time once nodes have differed for the first time, and until the cluster has paused for the second.
const UNEVEN_MIN: Duration = Duration::from_secs(16);
const PAUSE_MAX: Duration = Duration::from_mins(10);
/// A collection is split after it has strained a node for this long, which a burst of a minute does not reach.
pub(super) const STRAIN_DUE: Duration = Duration::from_secs(80);
/// The same for a split that reaches no further node or core. Its gain is smaller and less certain.
pub(super) const STRAIN_IN_PLACE_DUE: Duration = Duration::from_mins(3);
const STRAIN_MAX: Duration = Duration::from_secs(200);
/// For this long, a new leader takes the duration of a strain from the nodes. A saturated node is the likeliest to lose the catalog.
const TAKEOVER: Duration = Duration::from_secs(20);
/// After a reshard, the new primaries fill the key directory. That distorts their times, and a transfer or a move would delay it.
const WARM_UP: Duration = Duration::from_secs(30);
/// How long a collection is left alone after its split has failed, unless the nodes change.
const BACKOFF: Duration = Duration::from_mins(10);
/// A split waits for the answer to a [`KeyQuestion`] for the first time. It asks again after the second.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);
const ANSWER_KEPT: Duration = Duration::from_mins(5);

/// The CPU of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeCpu {
    /// Its cores, or its quota.
    pub cores: f64,
    /// What it uses.
    pub own: f64,
    /// What it could use in addition.
    pub idle: f64,
}

impl NodeCpu {
    /// What other processes leave to it.
    pub(super) fn capacity(self) -> f64 {
        (self.own + self.idle).max(self.cores * CAPACITY_MIN)
    }

    pub(super) fn busy(self) -> f64 {
        ratio(self.own, self.capacity())
    }

    /// Whether its shards, which take `serving`, make it use this part of its capacity.
    fn serves_above(self, serving: f64, part: f64) -> bool {
        self.busy() >= part && serving >= SERVING_MIN * self.own
    }
}

/// The CPU time of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplicaCpu {
    /// Its shard.
    pub shard: ShardId,
    /// Whether it leads.
    pub is_primary: bool,
    /// That of its owner loop.
    pub owner: f64,
    /// That of its owner loop and its reads.
    pub total: f64,
}

/// What a node has measured in its last period.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CpuReport {
    /// The node as a whole.
    pub node: NodeCpu,
    /// Its replicas that have worked.
    pub replicas: Vec<ReplicaCpu>,
    /// For how long they have kept it busy, counted like the strain of a collection.
    #[serde(default)]
    pub busy_ms: u32,
}

impl CpuReport {
    /// The report of a period that follows the one of `before`.
    pub fn after(
        before: Option<&CpuReport>,
        period: Duration,
        node: NodeCpu,
        replicas: Vec<ReplicaCpu>,
    ) -> CpuReport {
        let is_busy = node.serves_above(replicas.iter().map(|replica| replica.total).sum(), BUSY);
        let busy_for = strain_after(before.map_or(Duration::ZERO, CpuReport::busy_for), is_busy, period);
        CpuReport { node, replicas, busy_ms: busy_for.as_millis() as u32 }
    }

    fn busy_for(&self) -> Duration {
        Duration::from_millis(self.busy_ms.into())
    }
}

/// The CPU time of a shard's primary, of the primary's owner loop, and of each follower.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct ShardCpu {
    pub(super) primary: f64,
    pub(super) owner: f64,
    pub(super) follower: f64,
}

impl ShardCpu {
    fn zip(self, other: ShardCpu, combine: impl Fn(f64, f64) -> f64) -> ShardCpu {
        ShardCpu {
            primary: combine(self.primary, other.primary),
            owner: combine(self.owner, other.owner),
            follower: combine(self.follower, other.follower),
        }
    }
}

/// Asks which placement key would pay once a collection is split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyQuestion {
    /// The collection.
    pub collection: CollectionId,
    /// The number of its shards after the split.
    pub shards: u32,
    /// The number of nodes that can lead them.
    pub nodes: u32,
}

/// A placement key that would pay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyAdvice {
    /// Its path.
    pub path: String,
    /// Why, as a clause.
    pub reason: String,
    /// The part of the scattered operations that it sends to one shard.
    pub targeted_percent: u32,
    /// The hashes of the values that are too large for one shard.
    pub spread: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct KeyInquiry {
    pub(super) question: KeyQuestion,
    pub(super) advice: Option<KeyAdvice>,
    pub(super) is_open: bool,
    age: Duration,
}

/// What is known of a collection that works, or was split for its load.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Demand {
    shards: BTreeMap<ShardId, ShardCpu>,
    /// Their sum.
    pub(super) cpu: ShardCpu,
    pub(super) mix: Mix,
    /// The busy node for which it is a reason, or the node of its busy owner loop.
    pub(super) strains: Option<NodeId>,
    /// For how long it has strained a node.
    pub(super) strained_for: Duration,
    /// For how long it has not been notable on any node.
    pub(super) quiet_for: Duration,
    pub(super) key: Option<KeyInquiry>,
    /// For how long it is still left alone, and why, as a clause.
    pub(super) backoff: Option<(Duration, String)>,
    /// For how long its last reshard still counts as recent.
    pub(super) warm_up_left: Duration,
    last_reshard: Option<ReshardId>,
}

impl Demand {
    /// The time that a shard would take on any node. Hashes spread work evenly, so small differences come from the samples, or from the
    /// nodes: an overloaded node works in larger batches, which makes its shards seem light.
    pub(super) fn shard_cpu(&self, placed: &ShardPlacement) -> Option<ShardCpu> {
        Some(self.shards.get(&placed.shard)?.zip(self.cpu, |measured, whole| {
            let share = whole * width(placed);
            share.max(measured - DEVIATION_MIN * share).min(measured + DEVIATION_MIN * share)
        }))
    }

    /// Whether the owner loops of its shards are busy on average. Hashes spread work evenly, so a single busy loop has a hot document.
    pub(super) fn has_busy_loops(&self) -> bool {
        ratio(self.cpu.owner, self.shards.len() as f64) >= BUSY
    }

    /// Lets time pass, and notes the end of a reshard.
    fn advance(&mut self, record: &CollectionRecord, interval: Duration) {
        self.backoff = self.backoff.take().and_then(|(left, why)| Some((left.checked_sub(interval)?, why)));
        self.warm_up_left = self.warm_up_left.saturating_sub(interval);
        self.key.take_if(|key| {
            key.age += interval;
            key.is_open &= key.age < ANSWER_TIMEOUT;
            key.age >= ANSWER_KEPT
        });
        if let Some(last) = &record.last_reshard
            && self.last_reshard.replace(last.id) != Some(last.id)
            && record.reshard.is_none()
        {
            (self.strained_for, self.key, self.warm_up_left) = (Duration::ZERO, None, WARM_UP);
            self.backoff =
                last.failure.as_ref().map(|_| (BACKOFF, "its last reshard was aborted".to_owned()));
        }
    }

    /// Adds a round with this weight to the means. A new shard begins with its part of the collection's time.
    fn add(&mut self, record: &CollectionRecord, round: &Round, weight: f64) {
        let whole = self.cpu;
        let mean = |placed: &ShardPlacement| {
            let part = || whole.zip(whole, |time, _| time * width(placed));
            let before = self.shards.get(&placed.shard).copied().unwrap_or_else(part);
            let mut now = round.shards.get(&placed.shard).copied().unwrap_or_default();
            now.follower /= (placed.replicas.len().max(2) - 1) as f64;
            let blend = |weight: f64| before.zip(now, |before, now| before + (now - before) * weight);
            (placed.shard, ShardCpu { owner: blend(weight).owner, ..blend(weight / COMPARED_PERIODS) })
        };
        self.shards = record.shard_map.shards.iter().map(mean).collect();
        self.cpu = self.shards.values().fold(ShardCpu::default(), |sum, shard| sum.zip(*shard, |a, b| a + b));
    }
}

/// What the nodes have reported of one collection.
#[derive(Default)]
struct Round {
    /// With the sum of the followers.
    shards: BTreeMap<ShardId, ShardCpu>,
    nodes: BTreeMap<NodeId, f64>,
}

#[derive(Clone, Debug, PartialEq)]
struct NodeHistory {
    last: CpuReport,
    age: Duration,
    mean: NodeCpu,
    /// The mean of the sum of its replicas.
    serving: f64,
}

impl NodeHistory {
    fn serves_above(&self, part: f64) -> bool {
        self.mean.serves_above(self.serving, part)
    }
}

/// The memory of the catalog's leader. A new leader begins without it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CpuLoad {
    /// For how long this leader has observed.
    age: Duration,
    nodes: BTreeMap<NodeId, NodeHistory>,
    pub(super) collections: BTreeMap<CollectionId, Demand>,
    /// The nodes that take replicas, and for how long they have been the same.
    members: BTreeSet<NodeId>,
    pub(super) members_for: Duration,
    /// For how long a node has been busy while another could take work.
    uneven_for: Duration,
    /// How long the cluster may still pause and count as loaded.
    pause_left: Duration,
}

impl CpuLoad {
    /// Takes the reports of a round that took `interval`, and the work of each collection in a second.
    pub fn observe(
        &mut self,
        catalog: &Catalog,
        reports: BTreeMap<NodeId, CpuReport>,
        work: &BTreeMap<CollectionId, Work>,
        interval: Duration,
    ) {
        // A leader that was paused knows nothing of that time.
        let interval = interval.min(REPORT_KEPT);
        self.age += interval;
        self.note_nodes(catalog, reports, interval);
        let is_calm = !self.nodes.values().any(|node| node.serves_above(CALM));
        self.note_imbalance(is_calm, interval);
        let weight = if is_calm && self.is_loaded() { 0.0 } else { weight_of(interval, SHARD_PERIOD) };
        let (mut rounds, mut known) = (self.rounds(catalog), std::mem::take(&mut self.collections));
        for record in catalog.active() {
            let round = rounds.remove(&record.id);
            let is_followed = round.is_some() || record.load_split.is_some();
            let first = || Demand {
                last_reshard: record.last_reshard.as_ref().map(|last| last.id),
                ..Demand::default()
            };
            let kept = known
                .remove(&record.id)
                .filter(|demand| is_followed || self.is_loaded() || demand.quiet_for < PAUSE_MAX);
            let Some(mut demand) = kept.or_else(|| is_followed.then(first)) else { continue };
            let round = round.unwrap_or_default();
            demand.advance(record, interval);
            demand.add(record, &round, weight);
            demand.mix.add(work.get(&record.id).copied().unwrap_or_default(), weight);
            self.note_strain(record, &mut demand, &round, interval);
            self.collections.insert(record.id, demand);
        }
    }

    fn note_nodes(&mut self, catalog: &Catalog, reports: BTreeMap<NodeId, CpuReport>, interval: Duration) {
        self.nodes.retain(|_, node| {
            node.age += interval;
            node.age <= REPORT_KEPT
        });
        let weight = weight_of(interval, NODE_PERIOD);
        let blend = |before: f64, now: f64| before + (now - before) * weight;
        for (node, last) in reports.into_iter().filter(|(_, report)| report.node.cores > 0.0) {
            let (mut mean, mut serving) =
                (last.node, last.replicas.iter().map(|replica| replica.total).sum());
            // Times from before a change of the quota say nothing.
            if let Some(before) =
                self.nodes.get(&node).filter(|before| before.mean.cores.total_cmp(&mean.cores).is_eq())
            {
                (mean.own, mean.idle) =
                    (blend(before.mean.own, mean.own), blend(before.mean.idle, mean.idle));
                serving = blend(before.serving, serving);
            }
            self.nodes.insert(node, NodeHistory { last, age: Duration::ZERO, mean, serving });
        }
        let members =
            BTreeSet::from_iter(catalog.nodes().filter(|node| node.takes_replicas()).map(|node| node.id));
        self.members_for += interval;
        if members != self.members {
            (self.members, self.members_for) = (members, Duration::ZERO);
            self.collections.values_mut().for_each(|demand| demand.backoff = None);
        }
    }

    fn note_imbalance(&mut self, is_calm: bool, interval: Duration) {
        let members = || self.members.iter().filter_map(|node| self.nodes.get(node));
        let is_uneven = members().any(|node| node.serves_above(BUSY))
            && members().any(|node| node.mean.idle > SPARE * node.mean.cores);
        self.uneven_for = if is_uneven { self.uneven_for + interval } else { Duration::ZERO };
        self.pause_left = match self.uneven_for >= UNEVEN_MIN || self.is_loaded() && !is_calm {
            true => PAUSE_MAX,
            false => self.pause_left.saturating_sub(interval),
        };
    }

    fn rounds(&self, catalog: &Catalog) -> BTreeMap<CollectionId, Round> {
        let mut rounds: BTreeMap<CollectionId, Round> = BTreeMap::new();
        for (node, history) in &self.nodes {
            for replica in &history.last.replicas {
                let found = catalog.placement(replica.shard);
                let Some((record, _)) = found.filter(|(record, _)| record.state == CollectionState::Active)
                else {
                    continue;
                };
                let round = rounds.entry(record.id).or_default();
                *round.nodes.entry(*node).or_default() += replica.total;
                let shard = round.shards.entry(replica.shard).or_default();
                match replica.is_primary {
                    true => (shard.primary, shard.owner) = (replica.total, replica.owner),
                    false => shard.follower += replica.total,
                }
            }
        }
        rounds
    }

    fn note_strain(&self, record: &CollectionRecord, demand: &mut Demand, round: &Round, interval: Duration) {
        let notable = || {
            let nodes =
                round.nodes.iter().filter_map(|(node, time)| Some((*node, *time, self.nodes.get(node)?)));
            nodes.filter(|(_, time, history)| *time >= NOTABLE * history.mean.capacity())
        };
        demand.quiet_for =
            if notable().next().is_some() { Duration::ZERO } else { demand.quiet_for + interval };
        // The entries of an index build pass through the owner loop too.
        let is_served = demand.mix.has_clients()
            && record.indexes.iter().all(|(_, state)| *state != IndexState::Building);
        let has_busy_loops = demand.has_busy_loops();
        let strained =
            notable().filter(|(.., node)| is_served && (has_busy_loops || node.serves_above(BUSY)));
        demand.strains = strained.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(node, ..)| node);
        demand.strained_for = strain_after(demand.strained_for, demand.strains.is_some(), interval);
        if demand.strains.is_some() && self.age <= TAKEOVER {
            // Its primary may have changed together with the catalog's.
            let nodes = round.nodes.keys().filter_map(|node| self.nodes.get(node));
            demand.strained_for =
                nodes.map(|node| node.last.busy_for()).fold(demand.strained_for, Duration::max);
        }
    }

    /// Whether primaries are balanced by their CPU time, and not by their number.
    pub fn is_loaded(&self) -> bool {
        !self.pause_left.is_zero()
    }

    /// The recent mean of a node that reports its CPU.
    pub(super) fn node(&self, node: NodeId) -> Option<NodeCpu> {
        self.nodes.get(&node).map(|node| node.mean)
    }

    /// Notes a question of the balancer's review.
    pub fn ask(&mut self, question: KeyQuestion) {
        if let Some(demand) = self.collections.get_mut(&question.collection) {
            demand.key = Some(KeyInquiry { question, advice: None, is_open: true, age: Duration::ZERO });
        }
    }

    /// The questions that wait for an answer.
    pub fn questions(&self) -> Vec<KeyQuestion> {
        let asked = self.collections.values().filter_map(|demand| demand.key.as_ref());
        asked.filter(|key| key.is_open).map(|key| key.question).collect()
    }

    /// Notes an answer, unless its question is outdated. `None` means that no key would pay.
    pub fn answer(&mut self, question: KeyQuestion, advice: Option<KeyAdvice>) {
        let asked = self.collections.get_mut(&question.collection).and_then(|demand| demand.key.as_mut());
        if let Some(key) = asked.filter(|key| key.question == question) {
            (key.advice, key.is_open) = (advice, false);
        }
    }

    /// Leaves a collection to the other rules for a while, because its split cannot begin. `why` is a clause.
    pub fn back_off(&mut self, collection: CollectionId, why: String) {
        if let Some(demand) = self.collections.get_mut(&collection) {
            demand.backoff = Some((BACKOFF, why));
        }
    }
}

/// The duration of a strain rises while it lasts, and otherwise falls twice as fast.
fn strain_after(before: Duration, lasts: bool, interval: Duration) -> Duration {
    if lasts { (before + interval).min(STRAIN_MAX) } else { before.saturating_sub(2 * interval) }
}

/// The weight of a round in a mean over a period.
fn weight_of(interval: Duration, period: Duration) -> f64 {
    interval.div_duration_f64(period).min(1.0)
}

/// The part of all hashes that a shard owns.
pub(super) fn width(placed: &ShardPlacement) -> f64 {
    (placed.hashes.last - placed.hashes.first) as f64 / u64::MAX as f64
}

/// Zero if the whole is.
pub(super) fn ratio(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole } else { 0.0 }
}

/// A part, for users.
pub(super) fn percent(part: f64) -> String {
    format!("{:.0}%", 100.0 * part)
}
