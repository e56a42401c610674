//! Takes CPU time from the busiest nodes of a loaded cluster: by transfers of primaries, and where these cannot help, by moves of replicas.
//!
//! The *level* of a node is the CPU time of its replicas for each of its cores. Invariants: a change lowers the level of one node, and every
//! node that gets work stays below that level by a margin. So changes end, and the noise of the measurements causes none. Moves do not worsen
//! the balance of the numbers of replicas.

use std::collections::{BTreeMap, BTreeSet};

use super::cpu::{BUSY, CpuLoad, NodeCpu, percent, ratio};
use super::primaries::{led, transfer};
use super::spread::movable;
use super::{Model, Proposal};

/// A node keeps its primaries until its level exceeds the mean by this part, which is several times the noise of a level.
const EXCESS_MIN: f64 = 0.08;
/// The margins, as parts of a level. A move costs more than a transfer.
const TRANSFER_MARGIN: f64 = 0.07;
const MOVE_MARGIN: f64 = 0.12;
/// Most transfers of a plan, and most in a chain from a busy node to an idle one.
const TRANSFERS_MAX: usize = 64;
const CHAIN_MAX: usize = 4;
/// A primary with less of the mean time of a primary is not worth an election.
const TRANSFERRED_MIN: f64 = 0.1;
/// A move must take this part of its node's time.
const MOVED_MIN: f64 = 0.02;
/// A primary's role counts with at least this part of its time. Its messages are not timed, and it has more than twice those of a follower.
const ROLE_MIN: f64 = 0.6;

/// The CPU time of the nodes of a model, by their positions.
pub(super) struct Levels {
    /// The sums of their replicas.
    times: Vec<f64>,
    /// `None` for a node that takes no part.
    measured: Vec<Option<NodeCpu>>,
    mean: f64,
}

/// Transfers, each to the node that gives the primary of the next one: the shard, and its new node.
type Chain = Vec<(usize, usize)>;

impl Levels {
    pub(super) fn of(model: &Model<'_>, cpu: &CpuLoad) -> Levels {
        let time = |node: usize| {
            model.nodes[node].hosted.iter().map(|shard| time_on(model, *shard, node)).sum::<f64>()
        };
        let times = Vec::from_iter((0..model.nodes.len()).map(time));
        let measured = Vec::from_iter(
            model.nodes.iter().map(|node| cpu.node(node.record.id).filter(|_| node.accepts_replicas)),
        );
        let total = times.iter().zip(&measured).filter_map(|(time, node)| node.and(Some(*time))).sum();
        let mean = ratio(total, measured.iter().flatten().map(|node| node.cores).sum());
        Levels { times, measured, mean }
    }

    /// The level of a node with so much more time.
    fn level(&self, node: usize, more: f64) -> f64 {
        self.measured[node].map_or(f64::INFINITY, |cpu| (self.times[node] + more) / cpu.cores)
    }

    fn busy(&self, node: usize) -> f64 {
        self.measured[node].map_or(f64::INFINITY, NodeCpu::busy)
    }

    /// The nodes that exceed the mean by this part, the highest last.
    fn above_mean(&self, part: f64) -> Vec<usize> {
        let is_above = |node: &usize| {
            self.measured[*node].is_some() && self.level(*node, 0.0) > self.mean * (1.0 + part)
        };
        let mut nodes = Vec::from_iter((0..self.times.len()).filter(is_above));
        nodes.sort_by(|a, b| self.level(*a, 0.0).total_cmp(&self.level(*b, 0.0)));
        nodes
    }

    /// Whether a node can take work of another. It may be busy with work that no shard counts, such as routing.
    fn can_relieve(&self, from: usize, to: usize) -> bool {
        self.busy(to) <= self.busy(from).max(BUSY)
    }

    fn why(&self, model: &Model<'_>, from: usize) -> String {
        let excess = percent(ratio(self.level(from, 0.0), self.mean) - 1.0);
        format!("the shards on {} take {excess} more CPU time than its share", model.name(from))
    }

    pub(super) fn transfer_primaries(&mut self, model: &mut Model<'_>) -> Vec<Proposal> {
        let mean_role =
            ratio((0..model.shards.len()).map(|shard| role(model, shard)).sum(), model.shards.len() as f64);
        let (mut led, mut stuck, mut proposals) = (led(model), BTreeSet::new(), Vec::new());
        for shards in &mut led {
            shards.retain(|shard| {
                !model.shards[*shard].is_warming_up && role(model, *shard) > TRANSFERRED_MIN * mean_role
            });
        }
        while proposals.len() < TRANSFERS_MAX
            && let Some(from) = self.above_mean(EXCESS_MIN).into_iter().rfind(|node| !stuck.contains(node))
        {
            let Some(chain) = self.best_chain(model, &led, from) else {
                stuck.insert(from);
                continue;
            };
            let why = self.why(model, from);
            // From its end, so that no node is overloaded if the round makes only a part of it.
            for (shard, to) in chain.into_iter().rev() {
                let giver = model.shards[shard].primary.expect("a chain has only shards with a primary");
                led[giver].retain(|other| *other != shard);
                self.times[giver] -= role(model, shard);
                self.times[to] += role(model, shard);
                model.lead(shard, to);
                proposals.push(transfer(model, shard, to, &why));
            }
        }
        proposals
    }

    /// Of the shortest chains that relieve a node, the one that leaves its two ends lowest. It may end where it begins, with a lighter primary.
    fn best_chain(&self, model: &Model<'_>, led: &[Vec<usize>], from: usize) -> Option<Chain> {
        let limit = self.level(from, 0.0) * (1.0 - TRANSFER_MARGIN);
        let time_of = |step: Option<&(usize, usize)>| step.map(|(shard, _)| role(model, *shard));
        let (mut reached, mut seen) = (BTreeMap::from([(from, Chain::new())]), BTreeSet::from([from]));
        for _ in 0..CHAIN_MAX {
            let (mut best, mut next) = (None::<(f64, Chain)>, BTreeMap::<usize, Chain>::new());
            for (&node, chain) in &reached {
                for &shard in &led[node] {
                    let time = role(model, shard);
                    if time_of(chain.last()).is_some_and(|got| self.level(node, got - time) >= limit) {
                        continue;
                    }
                    let given = time_of(chain.first()).unwrap_or(time);
                    for &to in &model.shards[shard].replicas {
                        if to == node || to != from && seen.contains(&to) || !model.may_lead(shard, to) {
                            continue;
                        }
                        let longer = || [chain.as_slice(), &[(shard, to)]].concat();
                        let end = self.level(to, if to == from { time - given } else { time });
                        let peak = end.max(self.level(from, -given));
                        if end < limit && self.can_relieve(from, to) {
                            if best.as_ref().is_none_or(|(best, _)| peak < *best) {
                                best = Some((peak, longer()));
                            }
                        } else if to != from
                            && next.get(&to).is_none_or(|known| Some(time) < time_of(known.last()))
                        {
                            next.insert(to, longer());
                        }
                    }
                }
            }
            if let Some((_, chain)) = best {
                return Some(chain);
            }
            seen.extend(next.keys().copied());
            reached = next;
        }
        None
    }

    /// Each node takes part in one exchange, because it is not known yet where the primaries will be after it.
    pub(super) fn move_replicas(&self, model: &mut Model<'_>) -> Vec<Proposal> {
        let mut proposals = Vec::new();
        for from in self.above_mean(MOVE_MARGIN).into_iter().rev().filter(|node| self.busy(*node) >= BUSY) {
            let is_free = |to: &usize| {
                model.nodes[*to].moves == 0 && self.level(*to, 0.0) < self.mean && self.can_relieve(from, *to)
            };
            let exchanges =
                (0..self.times.len()).filter(is_free).filter_map(|to| self.best_exchange(model, from, to));
            if let Some(Exchange { to, give, take, .. }) = exchanges.min_by(|a, b| a.peak.total_cmp(&b.peak))
            {
                let why = self.why(model, from);
                proposals.push(model.move_replica(give, from, to, &why));
                let why = format!("{why}, and it gets a lighter shard in exchange");
                proposals.extend(take.map(|take| model.move_replica(take, to, from, &why)));
            }
        }
        proposals
    }

    fn best_exchange(&self, model: &Model<'_>, from: usize, to: usize) -> Option<Exchange> {
        let take = match model.nodes[from].replica_level() > model.nodes[to].replica_level() {
            true => None,
            false => Some(
                movable(model, to, from)
                    .min_by(|a, b| time_on(model, *a, to).total_cmp(&time_on(model, *b, to)))?,
            ),
        };
        let back = take.map_or(0.0, |take| time_on(model, take, to));
        let exchange = |give: usize| {
            let (fit, time) = (model.fit(give), time_on(model, give, from) - back);
            let helps = time >= MOVED_MIN * self.times[from]
                && self.level(to, time) < self.level(from, 0.0) * (1.0 - MOVE_MARGIN)
                && fit.primary_rank(to) <= fit.primary_rank(from);
            helps.then(|| Exchange {
                to,
                give,
                take,
                peak: self.level(to, time).max(self.level(from, -time)),
            })
        };
        movable(model, from, to).filter_map(exchange).min_by(|a, b| a.peak.total_cmp(&b.peak))
    }

    /// Keeps later rules from taking back what [`Levels::move_replicas`] has done.
    pub(super) fn hold_heavy_shards(&self, model: &mut Model<'_>) {
        let least = MOVED_MIN
            * self.mean
            * self.measured.iter().flatten().map(|node| node.cores).fold(f64::INFINITY, f64::min);
        for shard in &mut model.shards {
            shard.is_held |= shard.cpu.primary.max(shard.cpu.follower) > least;
        }
    }
}

/// The replica that a busy node gives to another node, and the one that it gets.
struct Exchange {
    to: usize,
    give: usize,
    take: Option<usize>,
    /// The higher of the two levels afterwards.
    peak: f64,
}

/// The time that a shard's primary takes beyond that of a follower.
fn role(model: &Model<'_>, shard: usize) -> f64 {
    let cpu = model.shards[shard].cpu;
    (cpu.primary - cpu.follower).max(ROLE_MIN * cpu.primary)
}

/// The time of a shard's replica on a node. Until the shard has a primary, each replica has a part of that role.
fn time_on(model: &Model<'_>, shard: usize, node: usize) -> f64 {
    let held = &model.shards[shard];
    let part = held.primary.map_or(1.0 / held.replicas.len() as f64, |primary| f64::from(primary == node));
    held.cpu.follower + part * role(model, shard)
}
