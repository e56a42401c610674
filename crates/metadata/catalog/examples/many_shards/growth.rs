//! A model of a large cluster that gets more nodes. The catalog and the balancer are real, and copies take the time that their costs give.
//!
//! The sizes of the collections follow Zipf's law. Clients saturate every node, so copies get only the guaranteed share of the CPU.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::{NodeId, ShardId};
use catalog::Command;
use catalog::balance::{self, Action, Observed};

use super::{Stored, ms, namespace, observed};

/// What `NAME=VALUE` sets. The costs are for a gigabyte on disk, from "A move" in `docs/reference/CAPACITY.md`.
const DEFAULTS: [(&str, f64); 12] = [
    ("nodes", 100.0),
    ("more-nodes", 50.0),
    ("terabytes", 100.0),
    ("collections", 200.0),
    ("stored-per-byte", 0.58),
    ("cores", 16.0),
    ("background-share", 0.2),
    ("sender-cpu-s", 2.8),
    ("receiver-cpu-s", 5.7),
    ("move-s", 8.8),
    ("link-s", 0.8),
    ("moves-per-node", 2.0),
];
const ROUND_S: f64 = 2.0;

struct Move {
    from: NodeId,
    to: NodeId,
    gigabytes_left: f64,
}

struct Growth {
    given: BTreeMap<&'static str, f64>,
    stored: Stored,
    observed: Observed,
    moves: BTreeMap<ShardId, Move>,
    moved_bytes: u64,
    plans: Vec<Duration>,
}

pub(super) fn run(arguments: impl Iterator<Item = String>) {
    let mut given = BTreeMap::from(DEFAULTS);
    for argument in arguments {
        let set = argument.split_once('=').and_then(|(name, value)| {
            *given.get_mut(name)? = value.parse().ok().filter(|value| *value > 0.0)?;
            Some(())
        });
        assert!(set.is_some(), "{argument} is no NAME=VALUE with a positive number for one of {DEFAULTS:?}");
    }
    let (nodes, more) = (given["nodes"] as u32, given["more-nodes"] as u32);
    let mut growth = Growth::new(given);
    growth.balance();
    (growth.moved_bytes, growth.stored.written_bytes, growth.plans) = (0, 0, Vec::new());
    growth.stored.join_nodes(nodes + 1..=nodes + more);
    growth.observed.alive = (1..=nodes + more).map(NodeId).collect();
    let hours = growth.balance() / 3_600.0;

    let mut held = BTreeMap::from_iter(growth.observed.alive.iter().map(|node| (*node, 0.0)));
    for placed in growth.stored.catalog.active().flat_map(|record| &record.shard_map.shards) {
        for replica in &placed.replicas {
            *held.entry(replica.node).or_default() += growth.observed.shards[&placed.shard].bytes as f64;
        }
    }
    let (mean, moved) = (held.values().sum::<f64>() / held.len() as f64, growth.moved_bytes as f64);
    let [least, most] = [f64::min, f64::max].map(|pick| held.values().copied().fold(mean, pick) / mean);
    growth.plans.sort_unstable();
    println!("{:?}", growth.given);
    println!(
        "{} shards; nodes end with {least:.2} to {most:.2} of the mean bytes",
        growth.observed.shards.len()
    );
    println!(
        "{:.1} TB move in {hours:.1} hours, {:.2} times the new nodes' share",
        moved / 1e12,
        moved / mean / f64::from(more)
    );
    println!("each node gets {:.1} GB of the catalog's entries", growth.stored.written_bytes as f64 / 1e9);
    let (count, plans) = (growth.plans.len(), &growth.plans);
    println!(
        "{count} plans: the median took {:.0} ms, the slowest {:.0} ms",
        ms(plans[count / 2]),
        ms(plans[count - 1])
    );
}

impl Growth {
    /// Each collection has the shards that splits by size have left.
    fn new(given: BTreeMap<&'static str, f64>) -> Growth {
        let (mut stored, nodes, collections) =
            (Stored::default(), given["nodes"] as u32, given["collections"] as usize);
        stored.join_nodes(1..=nodes);
        let mut settings = stored.catalog.cluster().balancer;
        settings.moves_per_node_max = given["moves-per-node"] as u32;
        stored.run(&Command::ChangeBalancerSettings { settings });
        let sum: f64 = (1..=collections).map(|rank| 1.0 / rank as f64).sum();
        let mut sizes = BTreeMap::new();
        for rank in 1..=collections {
            let (bytes, mut shards) = ((given["terabytes"] * 1e12 / sum / rank as f64) as u64, 2);
            while bytes / shards as u64 > settings.split_bytes_of(shards, nodes as usize) {
                shards *= 2;
            }
            stored.add_collection(rank, shards);
            let record = stored.catalog.find(&namespace(rank)).expect("added");
            sizes.extend(record.shard_map.shards.iter().map(|placed| (placed.shard, bytes / shards as u64)));
        }
        let mut observed = observed(&stored.catalog);
        observed.shards.iter_mut().for_each(|(shard, load)| load.bytes = sizes[shard]);
        Growth { given, stored, observed, moves: BTreeMap::new(), moved_bytes: 0, plans: Vec::new() }
    }

    /// Runs rounds until nothing is left to do, and returns their seconds. A round after which nothing has changed needs no new plan.
    fn balance(&mut self) -> f64 {
        let (mut seconds, mut has_changed) = (0.0, true);
        while has_changed || !self.moves.is_empty() {
            has_changed = has_changed && self.plan();
            has_changed |= self.copy();
            seconds += ROUND_S;
        }
        seconds
    }

    /// Returns whether the balancer has done anything.
    fn plan(&mut self) -> bool {
        let began = Instant::now();
        let plan = balance::plan(&self.stored.catalog, &self.observed);
        self.plans.push(began.elapsed());
        for proposal in &plan {
            match proposal.action {
                Action::MoveReplica { shard, from, to } => {
                    let (bytes, command) =
                        (self.observed.shards[&shard].bytes, proposal.action.command(&self.stored.catalog));
                    self.stored.run(&command.expect("a move is a command"));
                    self.moved_bytes += bytes;
                    self.moves.insert(
                        shard,
                        Move { from, to, gigabytes_left: bytes as f64 * self.given["stored-per-byte"] / 1e9 },
                    );
                }
                Action::TransferPrimary { shard, to } => {
                    self.observed.shards.entry(shard).and_modify(|load| load.primary = Some(to));
                }
                _ => panic!("the model has no cost for this: {}", proposal.reason),
            }
        }
        !plan.is_empty()
    }

    /// Copies for one round. A shard's primary sends, and a node divides its CPU and its link among its copies. Returns whether a move has ended.
    fn copy(&mut self) -> bool {
        let (given, mut copies) = (&self.given, BTreeMap::<NodeId, f64>::new());
        let ends =
            |shard: &ShardId, own: &Move| [self.observed.shards[shard].primary.unwrap_or(own.from), own.to];
        self.moves
            .iter()
            .flat_map(|(shard, own)| ends(shard, own))
            .for_each(|node| *copies.entry(node).or_default() += 1.0);
        let cost_s = |node: NodeId, cpu: &str| {
            copies[&node] * given["link-s"].max(given[cpu] / given["cores"] / given["background-share"])
        };
        let ended = Vec::from_iter(self.moves.extract_if(.., |shard, own| {
            let [sender, receiver] = ends(shard, own);
            own.gigabytes_left -= ROUND_S
                / given["move-s"].max(cost_s(sender, "sender-cpu-s")).max(cost_s(receiver, "receiver-cpu-s"));
            own.gigabytes_left <= 0.0
        }));
        for &(shard, Move { from, .. }) in &ended {
            let placed = self.stored.catalog.placement(shard).expect("it is mapped").1.clone();
            self.stored.run(&Command::ReplicaLeft {
                shard,
                replica: placed.leaving[0].replica,
                cancels_seen: placed.cancels,
            });
            if let Some(load) = self.observed.shards.get_mut(&shard).filter(|load| load.primary == Some(from))
            {
                load.primary = Some(placed.replicas[0].node);
            }
        }
        !ended.is_empty()
    }
}
