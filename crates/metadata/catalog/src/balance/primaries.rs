//! Balances primaries over the nodes: first their number, then their load.
//!
//! A primary costs more than a secondary. Transferring the role takes an election, but moves no data. Invariants: a
//! role is only transferred to a node that may lead the shard. Balancing the load does not change the
//! balance of the numbers.

use std::collections::{BTreeMap, VecDeque};

use super::{Action, Model, Proposal};

/// Takes primaries from slow nodes, and brings them home. This does not wait for the shard's other nodes.
pub(super) fn prefer(model: &mut Model<'_>) -> Vec<Proposal> {
    let mut proposals = Vec::new();
    for shard in 0..model.shards.len() {
        let (held, fit) = (&model.shards[shard], model.fit(shard));
        let Some(from) = held.primary.filter(|_| held.leaving.is_empty()) else { continue };
        let suits = |to: &usize| fit.primary_rank(*to) < fit.primary_rank(from) && model.may_lead(shard, *to);
        let to = held
            .replicas
            .iter()
            .copied()
            .filter(suits)
            .min_by_key(|to| (model.nodes[*to].primary_level(), *to));
        let why = match (to, model.nodes[from].record.slow) {
            (Some(_), Some(_)) => format!("{} is slow", model.name(from)),
            (Some(_), None) if held.is_settled => format!("its placement is {}", fit.policy),
            _ => continue,
        };
        proposals.extend(to.map(|to| {
            model.lead(shard, to);
            transfer(model, shard, to, &why)
        }));
    }
    proposals
}

/// Transfers roles until no node could give one to another that has two fewer, if necessary through several nodes. All
/// transfers of a plan are proposed together, because a plan based on half of them might reverse them. While replicas
/// move, it only balances larger differences, and only directly from one node to another, because the moves may change
/// the balance.
pub(super) fn even_primaries(model: &mut Model<'_>) -> Vec<Proposal> {
    let detours = !model.is_moving();
    // Shards without a known primary may get it on any node. No such primary may force a node to give another one back.
    let open = model.shards.iter().filter(|shard| shard.is_known && shard.primary.is_none()).count();
    let moving = usize::try_from(model.settings.moves_per_node_max).unwrap_or(usize::MAX);
    let worth = 2 + open + if detours { 0 } else { moving };
    let (mut led, collections) = (led(model), collections(model));
    // If a shard occurs on several paths, its role is transferred directly to the end of the last one.
    let mut reasons: BTreeMap<usize, (usize, String)> = BTreeMap::new();
    let mut sources = model.receivers();
    let rank = |model: &Model<'_>, node: usize| (model.nodes[node].primary_level(), usize::MAX - node);
    while let Some(from) = sources.iter().copied().max_by_key(|node| rank(model, *node)) {
        let Some(way) = transfer_path(model, &led, &collections, from, worth, detours) else {
            sources.retain(|node| *node != from);
            continue;
        };
        let last = way.last().map_or(from, |step| step.to);
        let why = format!(
            "{} has {} {} and {} has {}{}",
            model.name(last),
            model.nodes[last].primaries,
            if model.nodes[last].primaries == 1 { "primary" } else { "primaries" },
            model.name(from),
            model.nodes[from].primaries,
            model.weights_text(last, from)
        );
        for step in way {
            led[step.from].retain(|shard| *shard != step.shard);
            led[step.to].push(step.shard);
            let (before, _) = reasons.remove(&step.shard).unwrap_or((step.from, String::new()));
            reasons.insert(step.shard, (before, why.clone()));
            model.lead(step.shard, step.to);
        }
    }
    let changed = reasons.into_iter().filter_map(|(shard, (before, why))| {
        let to = model.shards[shard].primary.filter(|primary| *primary != before)?;
        Some(transfer(model, shard, to, &why))
    });
    changed.collect()
}

/// For each node, the shards that it leads and can give away.
pub(super) fn led(model: &Model<'_>) -> Vec<Vec<usize>> {
    let mut led = vec![Vec::new(); model.nodes.len()];
    for (at, shard) in model.shards.iter().enumerate().filter(|(_, shard)| !shard.is_busy && !shard.is_pinned)
    {
        if let Some(primary) = shard.primary {
            led[primary].push(at);
        }
    }
    led
}

/// For each shard, the first shard of its collection.
fn collections(model: &Model<'_>) -> Vec<usize> {
    let mut first = BTreeMap::new();
    model.shards.iter().enumerate().map(|(at, shard)| *first.entry(shard.record.id).or_insert(at)).collect()
}

/// The transfer of one role to another node.
struct Transfer {
    shard: usize,
    from: usize,
    to: usize,
}

/// The shortest path from a node to the reachable one with the fewest primaries, if that has at least `worth` fewer.
fn transfer_path(
    model: &Model<'_>,
    led: &[Vec<usize>],
    collections: &[usize],
    from: usize,
    worth: usize,
    detours: bool,
) -> Option<Vec<Transfer>> {
    let mut came: Vec<Option<(usize, usize)>> = vec![None; model.nodes.len()];
    let mut waiting = VecDeque::from([from]);
    let mut unseen = model.nodes.iter().filter(|node| node.accepts_replicas).count() - 1;
    let mut best: Option<usize> = None;
    while let Some(node) = waiting.pop_front().filter(|_| unseen > 0) {
        for &shard in &led[node] {
            if unseen == 0 {
                break;
            }
            for &next in &model.shards[shard].replicas {
                if next == from || came[next].is_some() || !model.may_lead(shard, next) {
                    continue;
                }
                came[next] = Some((node, shard));
                unseen -= 1;
                if detours {
                    waiting.push_back(next);
                }
                if best
                    .is_none_or(|best| model.nodes[next].primary_level() < model.nodes[best].primary_level())
                {
                    best = Some(next);
                }
            }
        }
    }
    let mut to =
        best.filter(|best| model.nodes[*best].primary_level() + worth <= model.nodes[from].primary_level())?;
    let mut way = Vec::new();
    while let Some((before, shard)) = came[to] {
        // Each shard has only one primary, so it occurs at most once on the path.
        let shard = best_to_hand_over(model, led, collections, before, to).unwrap_or(shard);
        way.push(Transfer { shard, from: before, to });
        to = before;
    }
    way.reverse();
    Some(way)
}

/// The shard whose transfer also evens out the primaries of its collection most. Then the
/// one that gives the best balance of the two nodes' operations.
fn best_to_hand_over(
    model: &Model<'_>,
    led: &[Vec<usize>],
    collections: &[usize],
    from: usize,
    to: usize,
) -> Option<usize> {
    let wanted = model.nodes[from].operations.saturating_sub(model.nodes[to].operations) / 2;
    let mut surplus = vec![0_i64; collections.len()];
    for (node, sign) in [(from, 1), (to, -1)] {
        led[node].iter().for_each(|shard| surplus[collections[*shard]] += sign);
    }
    let mut best = None;
    for &at in &led[from] {
        let rank = (-surplus[collections[at]], model.shards[at].load.operations_per_s.abs_diff(wanted), at);
        // This runs for each shard and each transfer, and `may_lead` costs most.
        if best.is_none_or(|best| rank < best) && model.may_lead(at, to) {
            best = Some(rank);
        }
    }
    best.map(|(.., at)| at)
}

pub(super) fn transfer(model: &mut Model<'_>, shard: usize, to: usize, why: &str) -> Proposal {
    model.shards[shard].is_busy = true;
    let reason = format!("{why}: the primary of {} moves to {}", model.title(shard), model.name(to));
    let (shard, to) = (model.shards[shard].placement.shard, model.nodes[to].record.id);
    Proposal { action: Action::TransferPrimary { shard, to }, reason }
}

/// Transfers or exchanges roles between busy and idle nodes.
pub(super) fn even_operations(model: &mut Model<'_>) -> Vec<Proposal> {
    let mut nodes = model.receivers();
    let total = nodes.iter().map(|node| model.nodes[*node].operations).sum::<u64>();
    // A smaller difference does not justify an election, because the load changes all the time.
    let tolerated = (total / nodes.len().max(1) as u64 / 5).max(model.settings.split_operations_per_s / 10);
    let led = led(model);
    let mut proposals = Vec::new();
    nodes.sort_by_key(|node| (model.nodes[*node].operations, *node));
    for &from in nodes.iter().rev() {
        for &to in &nodes {
            let difference = model.nodes[from].operations.saturating_sub(model.nodes[to].operations);
            if difference <= tolerated {
                break;
            }
            let Some(exchange) = exchange_roles(model, &led, from, to, difference) else { continue };
            let why = format!(
                "the primaries on {} have {difference} operations per second more than those on {}",
                model.name(from),
                model.name(to)
            );
            let given = [(exchange.give, to)].into_iter().chain(exchange.take.map(|take| (take, from)));
            for (shard, to) in given {
                model.lead(shard, to);
                proposals.push(transfer(model, shard, to, &why));
            }
            // Each node takes part in one exchange at a time, because the resulting load is not known yet.
            break;
        }
    }
    proposals
}

fn exchange_roles(
    model: &Model<'_>,
    led: &[Vec<usize>],
    from: usize,
    to: usize,
    difference: u64,
) -> Option<Exchange> {
    let weighed = |giver: usize, taker: usize| {
        let shards = led[giver].iter().copied().filter(|&shard| {
            let held = &model.shards[shard];
            !held.is_busy && held.primary == Some(giver) && model.may_lead(shard, taker)
        });
        shards
            .map(|shard| Weighed { shard, weight: model.shards[shard].load.operations_per_s })
            .collect::<Vec<_>>()
    };
    let has_more = model.nodes[from].primary_level() > model.nodes[to].primary_level();
    Exchange::choose(&weighed(from, to), &weighed(to, from), difference, has_more)
}

/// A shard that a node could give to another, with its weight.
pub(super) struct Weighed {
    pub(super) shard: usize,
    pub(super) weight: u64,
}

/// The shards that one node gives and gets.
pub(super) struct Exchange {
    pub(super) give: usize,
    pub(super) take: Option<usize>,
}

impl Exchange {
    /// The exchange that best balances two nodes which differ by `difference`. If the giver has more shards, it gets
    /// none back, and otherwise the lightest suitable one. `None` if most of the difference would remain.
    pub(super) fn choose(
        given: &[Weighed],
        taken: &[Weighed],
        difference: u64,
        has_more: bool,
    ) -> Option<Exchange> {
        let light =
            if has_more { None } else { Some(taken.iter().min_by_key(|taken| (taken.weight, taken.shard))?) };
        let back = light.map_or(0, |light| light.weight);
        let (least, most) = (difference / 8, difference - difference / 8);
        let moved = |given: &Weighed| given.weight.saturating_sub(back);
        let enough = given.iter().filter(|given| (least.max(1)..=most).contains(&moved(given)));
        let best = enough.min_by_key(|given| (moved(given).abs_diff(difference / 2), given.shard))?;
        Some(Exchange { give: best.shard, take: light.map(|light| light.shard) })
    }
}
