//! Finds the weight of each node, by which it gets replicas: its cores against those of the median node, as far as its disk allows.
//!
//! The weights are in the catalog, because new shards and drains are placed from the catalog alone. Invariants: equal nodes cause no entry.
//! Weights change only after a large difference has lasted, because data moves for them.

use std::collections::BTreeMap;

use base::NodeId;

use super::cpu::{CpuLoad, ratio};
use crate::{Catalog, Command, NodeRecord};

/// So many rounds in a row must find a weight wrong by this factor.
const ROUNDS: u32 = 5;
const FACTOR_MIN: f64 = 1.2;
/// A disk takes the share of its cores until it is this full, or by this factor fuller than the cluster.
const FULL_MAX: f64 = 0.5;
const FULLER_MAX: f64 = 1.1;
/// With less data for each node, a disk is full of something else, and moves would free nothing.
const BYTES_MIN: f64 = (1_u64 << 30) as f64;

/// The disk of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// The size of its replicas.
    pub stored_bytes: u64,
    /// Its free space above the reserve.
    pub room_bytes: u64,
}

impl Disk {
    /// What its replicas could fill.
    pub(super) fn usable_bytes(self) -> f64 {
        self.stored_bytes as f64 + self.room_bytes as f64
    }
}

/// The memory of the catalog's leader.
#[derive(Default)]
pub struct WeightWatch {
    wrong_rounds: u32,
}

impl WeightWatch {
    /// Returns the command that changes the weights, if that is due. It waits for silent nodes, which would shift the median.
    pub fn observe(
        &mut self,
        catalog: &Catalog,
        cpu: &CpuLoad,
        disks: &BTreeMap<NodeId, Disk>,
    ) -> Option<Command> {
        let nodes = Vec::from_iter(catalog.nodes().filter(|node| node.takes_replicas()));
        let sizes = nodes.iter().map(|node| Some((cpu.node(node.id)?.cores, *disks.get(&node.id)?)));
        let weights = weights(&sizes.collect::<Option<Vec<_>>>()?);
        let is_wrong = nodes.iter().zip(&weights).any(|(node, weight)| {
            f64::from(node.weight_percent.max(*weight))
                >= FACTOR_MIN * f64::from(node.weight_percent.min(*weight))
        });
        // The targets of a reshard take room before they report a size, so their disks seem smaller.
        let counts = is_wrong && catalog.active().all(|record| record.reshard.is_none());
        self.wrong_rounds = if counts { self.wrong_rounds.saturating_add(1) } else { 0 };
        (self.wrong_rounds >= ROUNDS)
            .then(|| Command::WeighNodes { weights: nodes.iter().map(|node| node.id).zip(weights).collect() })
    }
}

/// The weights of nodes with these cores and disks.
fn weights(nodes: &[(f64, Disk)]) -> Vec<u32> {
    let mut shares = Vec::from_iter(nodes.iter().map(|(cores, _)| *cores));
    let mut bytes: f64 = nodes.iter().map(|(_, disk)| disk.stored_bytes as f64).sum();
    if bytes >= BYTES_MIN * nodes.len() as f64 {
        let full = ratio(bytes, nodes.iter().map(|(_, disk)| disk.usable_bytes()).sum());
        let most = |at: usize| nodes[at].1.usable_bytes() * FULL_MAX.max(FULLER_MAX * full);
        // The nodes with the least space for each core come first, and the others share what they cannot take.
        let (mut order, mut cores) = (Vec::from_iter(0..nodes.len()), shares.iter().sum::<f64>());
        order.sort_by(|a, b| (most(*a) / nodes[*a].0).total_cmp(&(most(*b) / nodes[*b].0)));
        for at in order {
            shares[at] = (bytes * ratio(nodes[at].0, cores)).min(most(at));
            (bytes, cores) = (bytes - shares[at], cores - nodes[at].0);
        }
    }
    let mut sorted = shares.clone();
    sorted.sort_by(f64::total_cmp);
    let median = sorted.get(sorted.len() / 2).copied().unwrap_or_default();
    let weight = |share: f64| {
        ((100.0 * ratio(share, median)).round() as u32)
            .clamp(*NodeRecord::WEIGHTS.start(), *NodeRecord::WEIGHTS.end())
    };
    shares.into_iter().map(weight).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_decide_until_a_disk_would_be_half_full() {
        let of = |stored_gib: u64, nodes: [(f64, u64); 3]| {
            weights(&nodes.map(|(cores, gib)| {
                (cores, Disk { stored_bytes: stored_gib << 30, room_bytes: (gib - stored_gib) << 30 })
            }))
        };
        let more_cores = [(4.0, 100), (4.0, 100), (8.0, 100)];
        assert_eq!(
            [0, 10, 40].map(|stored| of(stored, more_cores)),
            [[100, 100, 200], [100, 100, 200], [100, 100, 143]]
        );
        let more_space = [(4.0, 100), (4.0, 100), (4.0, 400)];
        assert_eq!([10, 80].map(|stored| of(stored, more_space)), [[100; 3], [100, 100, 280]]);
    }
}
