//! Distributes replicas over zones and nodes: first their number, then their bytes.
//!
//! Invariants: no move makes a replica fit worse than before. Balancing bytes neither worsens
//! the balance of the numbers of replicas, nor moves such a number away from the mean.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use base::CollectionId;

use super::fit::Misfit;
use super::primaries::{Exchange, Weighed};
use super::{Action, Model, Proposal};
use crate::locality::Crowding;
use crate::policy::Policy;

/// Moves replicas to nodes that they fit better. While the balancer is off, it does so only for shards with a policy. Also returns
/// whether a move waits for a busy node.
pub(super) fn improve_fit(model: &mut Model<'_>) -> (Vec<Proposal>, bool) {
    let (mut proposals, mut waits) = (Vec::new(), false);
    for shard in 0..model.shards.len() {
        match call_back(model, shard).map(Separation::Now).or_else(|| separate(model, shard)) {
            Some(Separation::Now(proposal)) => proposals.push(proposal),
            Some(Separation::Waits) => waits = true,
            None => {}
        }
    }
    (proposals, waits)
}

/// Cancels a move out of the shard's area, which began before the policy.
fn call_back(model: &Model<'_>, shard: usize) -> Option<Proposal> {
    let (policy, placement) = (&model.fit(shard).policy, model.shards[shard].placement);
    placement.leaving.iter().find_map(|leaving| {
        let successor = placement.replacement_of(leaving)?;
        let to =
            model.catalog.node(placement.replicas.iter().find(|placed| placed.replica == successor)?.node)?;
        let from = model.catalog.node(leaving.node)?;
        (!policy.allows(&to.facts) && policy.allows(&from.facts) && from.takes_replicas()).then(|| Proposal {
            action: Action::CancelMove { shard: placement.shard, replica: leaving.replica },
            reason: format!(
                "the move of {} to {} is cancelled: its placement is {policy}",
                model.title(shard),
                to.facts.name
            ),
        })
    })
}

/// What can be done for a shard with a replica that does not fit.
enum Separation {
    Now(Proposal),
    Waits,
}

fn separate(model: &mut Model<'_>, shard: usize) -> Option<Separation> {
    let policy = &model.fit(shard).policy;
    let held = &model.shards[shard];
    // A replica outside of its area does not wait for a node that is down or lacks space.
    let may_come_home = policy.only.is_some() && held.is_settled && held.leaving.is_empty();
    if held.is_busy && !may_come_home || !model.settings.enabled && *policy == Policy::default() {
        return None;
    }
    let (misfit, from, to) =
        better_node(model, shard).filter(|(misfit, ..)| !held.is_busy || misfit.is_outside)?;
    if model.is_full(from) || model.is_full(to) {
        return Some(Separation::Waits);
    }
    let (better, name) = (model.misfit(shard, to, Some(from)), model.name(to));
    let why = match misfit.crowding {
        _ if misfit.is_outside
            || (misfit.is_away, misfit.is_off_site) > (better.is_away, better.is_off_site) =>
        {
            format!("its placement is {policy}")
        }
        Crowding { region, .. } if better.crowding.region < region => {
            format!("{} of its replicas are in the same region, and {name} is in another one", region + 1)
        }
        Crowding { zone, .. } => {
            format!("{} of its replicas are in the same zone, and {name} is in another one", zone + 1)
        }
    };
    Some(Separation::Now(model.move_replica(shard, from, to, &why)))
}

/// The replica of a shard that fits worst among those that another node suits better, and that node. Among equals, it is the one on
/// the fullest node that is not busy, and the primary last.
pub(super) fn better_node(model: &Model<'_>, shard: usize) -> Option<(Misfit, usize, usize)> {
    let held = &model.shards[shard];
    let improved = |&from: &usize| {
        let misfit =
            Some(model.misfit(shard, from, Some(from))).filter(|misfit| *misfit != Misfit::default())?;
        let to = model.best_node(shard, Some(from), true)?;
        (model.misfit(shard, to, Some(from)) < misfit).then_some((misfit, from, to))
    };
    let rank = |&(misfit, from, _): &(Misfit, usize, usize)| {
        (misfit, !model.is_full(from), held.primary != Some(from), model.nodes[from].replicas)
    };
    held.replicas.iter().filter_map(improved).max_by_key(rank)
}

/// Moves replicas from full nodes to empty ones until their numbers differ by at most one, as far as zones allow it.
pub(super) fn even_replicas(model: &mut Model<'_>) -> Vec<Proposal> {
    let mut pairs = Pairs::new(model);
    let mut proposals = Vec::new();
    while let Some((shard, from, to)) = pairs.next_move(model) {
        let count = |node: usize| replicas_text(model.nodes[node].replicas);
        let why = format!(
            "{} holds {} and {} holds {}{}",
            model.name(to),
            count(to),
            model.name(from),
            model.nodes[from].replicas,
            model.weights_text(to, from)
        );
        proposals.push(model.move_replica(shard, from, to, &why));
    }
    proposals
}

fn replicas_text(count: usize) -> String {
    match count {
        0 => "no replica".to_owned(),
        1 => "1 replica".to_owned(),
        more => format!("{more} replicas"),
    }
}

/// Pairs of nodes between which no replica can move. They are remembered, because moves only add further ones.
struct Pairs {
    nodes: Vec<usize>,
    closed: Vec<bool>,
    /// The final number of replicas of a node, which moves do not change.
    even: RangeInclusive<usize>,
}

impl Pairs {
    fn new(model: &Model<'_>) -> Pairs {
        let nodes = model.receivers();
        let even = even_count(model, &nodes);
        Pairs { nodes, closed: vec![false; model.nodes.len() * model.nodes.len()], even }
    }

    /// A shard with the nodes between which it moves: from the fullest to the emptiest. A busy node is waited for, but
    /// nodes on the same side of the mean need not wait with it, because their replicas would move in any case.
    fn next_move(&mut self, model: &Model<'_>) -> Option<(usize, usize, usize)> {
        let count = |node: usize| model.nodes[node].replica_level();
        self.nodes.sort_by_key(|node| (count(*node), *node));
        let (low, high) = (*self.even.start(), *self.even.end());
        let mut waits_for_fuller = false;
        for &from in self.nodes.iter().rev() {
            if model.is_full(from) {
                waits_for_fuller = true;
                continue;
            }
            if waits_for_fuller && count(from) <= high {
                return None;
            }
            let mut waits_for_emptier = false;
            for &to in self.nodes.iter().take_while(|to| count(**to) + 2 <= count(from)) {
                if model.is_full(to) {
                    waits_for_emptier = true;
                    continue;
                }
                if waits_for_emptier && count(to) >= low {
                    break;
                }
                let pair = from * model.nodes.len() + to;
                if self.closed[pair] {
                    continue;
                }
                if let Some(shard) = best_to_move(model, from, to) {
                    return Some((shard, from, to));
                }
                self.closed[pair] = true;
                // A zone that suits none of the replicas is not tried node by node.
                let suits =
                    |shard: &usize| !model.shards[*shard].is_busy && model.keeps_fit(*shard, from, to);
                if !model.nodes[from].hosted.iter().any(suits) {
                    for other in self.nodes.iter().filter(|other| model.are_alike(to, **other)) {
                        self.closed[from * model.nodes.len() + other] = true;
                    }
                }
            }
        }
        None
    }
}

/// The shards that can move from one node to another.
pub(super) fn movable<'m>(model: &'m Model<'_>, from: usize, to: usize) -> impl Iterator<Item = usize> + 'm {
    model.nodes[from].hosted.iter().copied().filter(move |&shard| {
        let is_wanted = model.nodes[to].record.slow.is_none() && model.can_take(shard, to);
        !model.shards[shard].is_busy
            && !model.shards[shard].is_held
            && is_wanted
            && model.keeps_fit(shard, from, to)
    })
}

/// The shard whose move also spreads its collection, and gives the best balance of bytes. Avoids primaries, whose role would have to be
/// transferred.
fn best_to_move(model: &Model<'_>, from: usize, to: usize) -> Option<usize> {
    let mut shards = movable(model, from, to).peekable();
    shards.peek()?;
    let (giver, taker) = (&model.nodes[from], &model.nodes[to]);
    // With shards of this size, the bytes are even when the numbers are. Larger ones would have to be exchanged afterwards.
    let wanted = giver.byte_level().saturating_sub(taker.byte_level())
        / (giver.replica_level() - taker.replica_level()) as u64;
    let mut surplus: BTreeMap<CollectionId, i64> = BTreeMap::new();
    for (node, sign) in [(giver, 1), (taker, -1)] {
        node.hosted
            .iter()
            .for_each(|shard| *surplus.entry(model.shards[*shard].record.id).or_default() += sign);
    }
    shards.min_by_key(|&shard| {
        let held = &model.shards[shard];
        (
            surplus[&held.record.id] <= 0,
            held.primary == Some(from),
            held.load.bytes.abs_diff(wanted),
            held.placement.shard,
        )
    })
}

/// Moves or exchanges replicas between nodes with many and with few bytes.
pub(super) fn even_bytes(model: &mut Model<'_>) -> Vec<Proposal> {
    let mut nodes = model.receivers();
    let mean = nodes.iter().map(|node| model.nodes[*node].bytes).sum::<u64>() / nodes.len().max(1) as u64;
    // A smaller difference does not justify a move, because sizes change all the time.
    let tolerated = (mean / 5).max(model.settings.split_bytes / 2);
    let even = even_count(model, &nodes);
    let mut proposals = Vec::new();
    nodes.sort_by_key(|node| (model.nodes[*node].byte_level(), *node));
    for &from in nodes.iter().rev() {
        for &to in &nodes {
            let difference = model.nodes[from].byte_level().saturating_sub(model.nodes[to].byte_level());
            if model.is_full(from) || difference <= tolerated {
                break;
            }
            if !model.is_full(to) {
                proposals.extend(exchange_bytes(model, from, to, difference, &even));
            }
        }
    }
    proposals
}

/// The number of replicas of each node when they differ by at most one.
fn even_count(model: &Model<'_>, nodes: &[usize]) -> RangeInclusive<usize> {
    let total: usize = nodes.iter().map(|node| model.nodes[*node].replica_level()).sum();
    let count = nodes.len().max(1);
    total / count..=total.div_ceil(count)
}

fn exchange_bytes(
    model: &mut Model<'_>,
    from: usize,
    to: usize,
    difference: u64,
    even: &RangeInclusive<usize>,
) -> Vec<Proposal> {
    let weighed = |giver: usize, taker: usize| {
        let shards = movable(model, giver, taker);
        shards.map(|shard| Weighed { shard, weight: model.shards[shard].load.bytes }).collect::<Vec<_>>()
    };
    let (given, taken) = (weighed(from, to), weighed(to, from));
    let (full, empty) = (model.nodes[from].replica_level(), model.nodes[to].replica_level());
    let why = format!(
        "{} holds {difference} bytes more than {}{}",
        model.name(from),
        model.name(to),
        model.weights_text(from, to)
    );
    // Several one-way moves may affect a node. The next round must not have to reverse one.
    let for_nothing = full > empty && full > *even.start() && empty < *even.end();
    match Exchange::choose(&given, &taken, difference, for_nothing) {
        Some(Exchange { give, take: None }) => vec![model.move_replica(give, from, to, &why)],
        // An exchange takes two moves of each node, even if the limit is one.
        Some(Exchange { give, take: Some(take) })
            if [from, to]
                .iter()
                .all(|&node| model.nodes[node].moves + 2 <= model.settings.moves_per_node_max.max(2)) =>
        {
            let first = model.move_replica(give, from, to, &why);
            let why = format!("{why}, and gets a smaller shard in exchange");
            vec![first, model.move_replica(take, to, from, &why)]
        }
        _ => Vec::new(),
    }
}
