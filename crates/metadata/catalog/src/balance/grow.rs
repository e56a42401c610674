//! Splits a collection that strains its nodes while other nodes or cores are idle (`docs/decisions/125-cpu-load.md`).
//!
//! A split must pass three tests: the shards are too coarse for moves to spread them, their work divides, and the idle CPU time exceeds what
//! the new shards cost. It then waits until the load has lasted and no more nodes join, and for the advice on a placement key.
//!
//! Invariants: the number of shards follows from the nodes and cores, so a split that has not helped is not repeated. A running split is
//! replaced only for half as many nodes again.

use std::ops::Range;
use std::time::Duration;

use base::ReshardId;
use document::ShardKey;

use super::cpu::{
    CpuLoad, Demand, KeyAdvice, KeyQuestion, STRAIN_DUE, STRAIN_IN_PLACE_DUE, percent, ratio, width,
};
use super::outlook::MoreNodes;
use super::{Action, Model, Proposal};
use crate::{BalancerSettings, CollectionRecord, LoadSplit, ReshardPhase};

/// For a collection that has all of the cluster's work. With two, moves alone can use twice as many nodes.
const SHARDS_OF_A_NODE: f64 = 2.0;
/// The same under a placement key with large values. Each read of such a value costs a request for each shard.
const SPREAD_SHARDS_OF_A_NODE: f64 = 1.0;
/// A collection must need so many times its shards. Up to the first factor, moves may be enough, so the second counts only after they had time.
const GROWTH_MIN: f64 = 2.2;
const LATE_GROWTH_MIN: f64 = 1.5;
const MOVES_TIME: Duration = Duration::from_mins(3);
/// Limits of one reshard, for its memory.
const TARGETS_OF_A_SOURCE_MAX: usize = 64;
const TARGETS_OF_A_NODE_MAX: usize = 16;
/// With fewer documents, single ones decide the load of a shard.
const DOCUMENTS_MIN: u64 = 1_000;
/// Most work that would remain in one shard, or that each shard would repeat.
const UNDIVIDED_MAX: f64 = 0.6;
/// What an operation costs besides its requests to shards, in such requests: its command and, on average, its replication.
const FIXED_COST: f64 = 2.0;
/// The least gain in throughput. It is higher if all nodes have a replica already: they keep their writes, and get them in smaller batches.
const GAIN_MIN: f64 = 1.25;
const GAIN_IN_PLACE_MIN: f64 = 1.6;
/// Nodes join one after the other. A split waits until none has for this long.
const MEMBERS_DUE: Duration = Duration::from_secs(20);
/// The key is asked for this long before a split is due, if at least this part of the work scatters.
const QUESTION_LEAD: Duration = Duration::from_secs(12);
const SCATTERED_MIN: f64 = 0.02;

/// What the rule has found besides its proposals.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// What it must know before it can decide.
    pub questions: Vec<KeyQuestion>,
    /// For each straining collection that is not split now, the busiest first: whether more nodes would help it, and a sentence with the reason.
    pub(super) notes: Vec<(MoreNodes, String)>,
}

/// Whether more nodes would help, and a clause that says why a collection is not split now.
type Objection = (MoreNodes, String);

pub(super) fn plan(model: &mut Model<'_>, cpu: &CpuLoad) -> (Vec<Proposal>, Findings) {
    let (mut proposals, mut findings) = (Vec::new(), Findings::default());
    let followers = model.catalog.replicas_wanted().saturating_sub(1) as f64;
    let time = |demand: &Demand| demand.cpu.primary + followers * demand.cpu.follower;
    let all: f64 = cpu.collections.values().map(time).sum();
    let mut strained = Vec::from_iter(cpu.collections.iter().filter_map(|(collection, demand)| {
        Some((demand.strains?, ratio(time(demand), all), demand, model.mapped_shards(*collection)?))
    }));
    strained.sort_by(|a, b| b.1.total_cmp(&a.1));
    for (node, share, demand, shards) in strained {
        let record = model.shards[shards.start].record;
        let name = model.catalog.node(node).map_or("", |node| node.facts.name.as_str());
        let strain = match demand.has_busy_loops() {
            true => format!("each shard of {} keeps a core busy with its writes", record.namespace),
            false => format!(
                "{name} is busy, and {} has {} of the cluster's work",
                record.namespace,
                percent(share)
            ),
        };
        let candidate = Candidate::new(model, cpu, demand, shards.clone(), share);
        match candidate.judge(&strain, &mut findings.questions) {
            Ok(proposal) => {
                proposals.push(proposal);
                model.resharding.insert(record.id);
                model.shards[shards].iter_mut().for_each(|shard| shard.is_busy = true);
            }
            Err((more_nodes, why)) => {
                // A move would only delay the split. Right after a join, the nodes that make the split pay may be yet to come.
                let may_split = more_nodes == MoreNodes::AfterBalancing
                    || more_nodes != MoreNodes::NoHelp
                        && cpu.members_for < MEMBERS_DUE
                        && demand.strained_for >= MEMBERS_DUE;
                model.shards[shards].iter_mut().for_each(|shard| shard.is_held = may_split);
                findings.notes.push((more_nodes, format!("{strain}: {why}")));
            }
        }
    }
    (proposals, findings)
}

/// A collection that strains a node.
struct Candidate<'c, 'a> {
    model: &'c Model<'a>,
    cpu: &'c CpuLoad,
    demand: &'c Demand,
    record: &'a CollectionRecord,
    shards: Range<usize>,
    /// Its part of the cluster's work.
    share: f64,
    /// The nodes that could lead its shards, their cores, and how many times their present work they could do.
    nodes: Vec<usize>,
    cores: f64,
    headroom: f64,
}

impl<'c, 'a> Candidate<'c, 'a> {
    fn new(
        model: &'c Model<'a>,
        cpu: &'c CpuLoad,
        demand: &'c Demand,
        shards: Range<usize>,
        share: f64,
    ) -> Self {
        // What the strained node leaves idle is no gain: other nodes on its machine report the same time. Only more loops can use its idle cores.
        let strained = demand.strains.and_then(|node| cpu.node(node)).unwrap_or_default();
        let unusable = if demand.has_busy_loops() && strained.idle >= 1.0 {
            0.0
        } else {
            ratio(strained.idle, strained.cores)
        };
        let (mut nodes, mut cores, mut own, mut idle) = (Vec::new(), 0.0, 0.0, 0.0);
        for (at, node) in model.nodes.iter().enumerate() {
            let is_fit = node.record.takes_replicas()
                && !node.record.lacks_space
                && model.fit(shards.start).is_home(at);
            if let Some(used) = cpu.node(node.record.id).filter(|_| is_fit) {
                nodes.push(at);
                (cores, own, idle) = (cores + used.cores, own + used.own, idle + used.idle);
            }
        }
        let record = model.shards[shards.start].record;
        Candidate {
            model,
            cpu,
            demand,
            record,
            shards,
            share,
            nodes,
            cores,
            headroom: ratio(own + idle - unusable * cores, own),
        }
    }

    fn judge(&self, strain: &str, questions: &mut Vec<KeyQuestion>) -> Result<Proposal, Objection> {
        self.check_allowed()?;
        let (wanted, key) = (self.wanted(None), self.record.pending_key());
        let may_get_key = self.model.settings.automatic_keys
            && self.record.may_get_key()
            && self.nodes.len() > self.model.factor()
            && self.scattered() >= SCATTERED_MIN;
        // First with the best key that there could be.
        self.check_helps(wanted, f64::from(may_get_key || key.is_some()))?;
        let advice = if may_get_key { self.advice(wanted, questions)? } else { None };
        if may_get_key {
            self.check_helps(
                wanted,
                advice.map_or(0.0, |advice| f64::from(advice.targeted_percent) / 100.0),
            )?;
        }
        self.check_due(Duration::ZERO)?;
        if self.record.reshard.is_none()
            && self.model.shards[self.shards.clone()].iter().any(|shard| shard.is_busy)
        {
            return Err(waits("it will be split once its replicas are settled and reachable"));
        }
        let shards = match advice.is_some() || key.is_some() {
            true => self.wanted(advice),
            false => self.record.splits_towards(wanted).map(|(_, into)| into).sum(),
        };
        let idle = percent(1.0 - ratio(1.0, self.headroom));
        let by_key = advice.map(|advice| format!(", and placed by {}", advice.path)).unwrap_or_default();
        let split = LoadSplit {
            shards,
            nodes: self.nodes.len() as u32,
            reason: format!(
                "it had {} of the cluster's work, and could not use the {idle} of the CPU time that was idle",
                percent(self.share)
            ),
            reshard: ReshardId(self.record.reshards + 1),
        };
        Ok(Proposal {
            action: Action::SplitForLoad {
                collection: self.record.id,
                split,
                key: advice.map(|advice| (advice.path.clone(), advice.reason.clone())),
                spread: advice.map(|advice| advice.spread.clone()).unwrap_or_default(),
            },
            reason: format!(
                "{strain}, while {idle} of the CPU time is idle: it is split into {shards} shards{by_key}"
            ),
        })
    }

    fn check_allowed(&self) -> Result<(), Objection> {
        let (record, settings, shards) =
            (self.record, self.model.settings, &self.model.shards[self.shards.clone()]);
        let documents: u64 = shards.iter().map(|shard| shard.load.documents).sum();
        let why = match &self.demand.backoff {
            _ if record.reshard.is_some() && !self.has_outgrown_its_split() => {
                return Err(waits("it is being resharded"));
            }
            _ if !settings.enabled => "the balancer is off",
            _ if settings.split_operations_per_s > BalancerSettings::default().split_operations_per_s => {
                "splitOperationsPerSecond was raised, and so decides alone"
            }
            _ if record.options.capped.is_some() => "it is capped",
            _ if record.namespace.is_temporary() => "it is temporary",
            _ if documents < DOCUMENTS_MIN && shards.iter().all(|shard| shard.is_known) => {
                "it has too few documents"
            }
            Some((_, why)) => why,
            None if self.cpu.is_loaded() && !self.demand.warm_up_left.is_zero() => {
                return Err(waits("its new shards will be balanced once they have warmed up"));
            }
            None => return Ok(()),
        };
        Err((MoreNodes::NoHelp, format!("it is not split, because {why}")))
    }

    /// Whether its running split was planned for far fewer nodes, and is not about to end.
    fn has_outgrown_its_split(&self) -> bool {
        self.record.running_load_split().is_some_and(|(split, reshard)| {
            let is_copying =
                reshard.phase == ReshardPhase::Copying && reshard.caught_up.is_empty() && !reshard.paused;
            is_copying && 2 * self.nodes.len() >= 3 * split.nodes as usize && self.wanted(None) > split.shards
        })
    }

    /// The shards that it needs for its nodes, with its present key or with a new one.
    fn for_nodes(&self, advice: Option<&KeyAdvice>) -> f64 {
        let key = ShardKey::of_names(self.record.pending_key().unwrap_or(&self.record.shard_key));
        let spread = advice.map_or(key.spread(), |advice| &advice.spread);
        let each = if spread.is_empty() { SHARDS_OF_A_NODE } else { SPREAD_SHARDS_OF_A_NODE };
        each * self.nodes.len() as f64 * self.share
    }

    /// The final number of its shards.
    fn wanted(&self, advice: Option<&KeyAdvice>) -> u32 {
        let for_nodes = self.for_nodes(advice);
        // When the nodes are saturated, each loop is then half busy.
        let for_cores = (2.0 * self.demand.cpu.owner * self.headroom).min(self.cores);
        let wanted = if self.demand.has_busy_loops() { for_nodes.max(for_cores) } else { for_nodes };
        let most =
            (TARGETS_OF_A_SOURCE_MAX * self.shards.len()).min(TARGETS_OF_A_NODE_MAX * self.nodes.len());
        wanted.ceil().min(most as f64) as u32
    }

    /// The part of its work that each shard would repeat.
    fn scattered(&self) -> f64 {
        self.demand.mix.scattered_share(self.demand.cpu.primary / self.shards.len() as f64)
    }

    /// `targeted` is the part of the scattered operations that a new key sends to one shard.
    fn check_helps(&self, wanted: u32, targeted: f64) -> Result<(), Objection> {
        let (mix, shards) = (&self.demand.mix, &self.model.shards[self.shards.clone()]);
        let before = self.scattered();
        let (hot, scattered) =
            (mix.hot_share().max(before * targeted * mix.alike_share()), before * (1.0 - targeted));
        let scatters = || {
            let why = format!(
                "more shards would not help, because {} of its operations would ask all of them",
                percent(scattered)
            );
            Err((MoreNodes::WithKey, why))
        };
        if hot + scattered > UNDIVIDED_MAX {
            let why = format!(
                "a split would not help, because about {} of its operations go to one document or value",
                percent(hot)
            );
            return if hot > scattered { Err((MoreNodes::NoHelp, why)) } else { scatters() };
        }
        let gain_min = if self.is_everywhere() { GAIN_IN_PLACE_MIN } else { GAIN_MIN };
        if self.headroom < gain_min {
            return Err((
                MoreNodes::ForCpu,
                "a split would not help, because too little CPU time is idle".to_owned(),
            ));
        }
        if !self.is_too_coarse(wanted) {
            return Err((MoreNodes::ForCpu, "it has enough shards for these nodes".to_owned()));
        }
        // A node reads its shards as one.
        let cost = |scattered: f64, shards: usize| {
            FIXED_COST + 1.0 + scattered * (shards.min(self.nodes.len()) as f64 - 1.0)
        };
        let rise = cost(scattered, wanted as usize) / cost(before, shards.len()) - 1.0;
        if self.headroom / (1.0 + self.share * rise) < gain_min { scatters() } else { Ok(()) }
    }

    /// Whether all nodes have replicas of it.
    fn is_everywhere(&self) -> bool {
        let shards = &self.model.shards[self.shards.clone()];
        self.nodes.iter().all(|node| shards.iter().any(|shard| shard.replicas.contains(node)))
    }

    /// Whether its largest shard has too much work for a node or for a core.
    fn is_too_coarse(&self, wanted: u32) -> bool {
        let widest = self.record.shard_map.shards.iter().map(width).fold(0.0, f64::max);
        if self.demand.has_busy_loops() {
            return f64::from(wanted) * widest > LATE_GROWTH_MIN;
        }
        let moves_had_time = self.cpu.members_for >= MOVES_TIME && !self.model.is_moving();
        let growth = self.for_nodes(None) * widest;
        growth > if moves_had_time { LATE_GROWTH_MIN } else { GROWTH_MIN }
    }

    /// Fails unless the split is due within this time.
    fn check_due(&self, within: Duration) -> Result<(), Objection> {
        let due = match self.record.reshard {
            // The split that it replaces has waited already.
            Some(_) => Duration::ZERO,
            None if self.is_everywhere() && !self.demand.has_busy_loops() => STRAIN_IN_PLACE_DUE,
            None => STRAIN_DUE,
        };
        if self.demand.strained_for + within < due {
            return Err(waits("it will be split if that lasts"));
        }
        if self.cpu.members_for + within < MEMBERS_DUE {
            return Err(waits("it will be split once no further node joins"));
        }
        Ok(())
    }

    /// The key that would pay, if any. Fails until that is known.
    fn advice(
        &self,
        shards: u32,
        questions: &mut Vec<KeyQuestion>,
    ) -> Result<Option<&'c KeyAdvice>, Objection> {
        let nodes = self.nodes.len() as u32;
        match self.demand.key.as_ref().filter(|key| key.question.nodes == nodes) {
            Some(key) if !key.is_open => return Ok(key.advice.as_ref()),
            Some(_) => {}
            None => {
                self.check_due(QUESTION_LEAD)?;
                questions.push(KeyQuestion { collection: self.record.id, shards, nodes });
            }
        }
        Err(waits("its split waits for the choice of a placement key"))
    }
}

fn waits(why: &str) -> Objection {
    (MoreNodes::AfterBalancing, why.to_owned())
}
