//! How many voters a group must have, whatever has failed (`docs/decisions/104-full-quorums.md`).
//!
//! Always holds: that number depends only on what an operator has chosen: the replication factor, the nodes in use, and the placement.
//! A node that is dead or lacks space still counts, so a write needs as many disks on a bad day as on a good one.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::id::CATALOG_SHARD;
use base::versions::Feature;
use base::{NodeId, ShardId};

use crate::policy::{Policy, voters_among};
use crate::{Catalog, NodeState, voters};

/// What the leader of a group needs to know to keep its quorum.
#[derive(Clone, Debug, Default)]
pub struct QuorumFloor {
    /// The fewest voters that the group should have.
    pub voters_min: usize,
    /// Nodes that are dead or lack space. The group does not wait for their replicas to reach `voters_min`.
    pub absent: BTreeSet<NodeId>,
}

impl QuorumFloor {
    /// The quorum of a shard, or of the catalog.
    pub fn of(catalog: &Catalog, shard: ShardId) -> QuorumFloor {
        let voters_min = match shard {
            CATALOG_SHARD => catalog.policies().voters_under(&Policy::default()),
            _ => catalog.placement(shard).map_or(0, |(record, _)| {
                catalog.policies().voters_under(&catalog.policies().of(&record.namespace))
            }),
        };
        let absent = catalog.nodes().filter(|node| node.dead || node.lacks_space).map(|node| node.id);
        QuorumFloor { voters_min, absent: absent.collect() }
    }
}

/// The voters of a group, and the disks that have each of its majority writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Quorum {
    voters: usize,
    disks: usize,
    has_witness: bool,
}

impl Quorum {
    fn new(catalog: &Catalog, copies: usize, has_witness: bool) -> Quorum {
        let voters = voters_among(copies + usize::from(has_witness));
        let is_pair = voters == 1 && copies > 1 && catalog.has(Feature::TwoDisks);
        Quorum { voters, disks: voters / 2 + 1 + usize::from(is_pair), has_witness }
    }

    fn under(catalog: &Catalog, policy: &Policy) -> Quorum {
        Quorum::new(
            catalog,
            catalog.policies().replicas_under(policy),
            catalog.policies().wants_witness(policy),
        )
    }

    /// A clause that says what the data of `whose` loses with the quorum `next`.
    fn loss(self, next: Quorum, whose: &str) -> Option<String> {
        let stop = "so majority writes stop while either copy is down";
        if next.disks < self.disks {
            Some(format!(
                "a write to {whose} is acknowledged by {} instead of {} disks",
                next.disks, self.disks
            ))
        } else if next.voters >= self.voters {
            None
        } else if self.has_witness {
            Some(format!("in {whose}, shards lose their witness, {stop}"))
        } else {
            Some(format!(
                "in {whose}, shards keep two copies and one of their {} voters, {stop}",
                self.voters
            ))
        }
    }
}

impl Catalog {
    /// A clause for each quorum that is lower without these nodes, and with this replication factor.
    pub fn lowered_quorums(&self, without: &[NodeId], factor: Option<u32>) -> Vec<String> {
        let mut next = self.clone();
        for node in next.nodes.values_mut().filter(|node| without.contains(&node.id)) {
            Arc::make_mut(node).state = NodeState::Removed;
        }
        if let Some(factor) = factor {
            let cluster = Arc::make_mut(&mut next.cluster);
            (cluster.replication_factor, cluster.has_witnesses) = (factor, true);
        }
        let own = self.policies().all().filter_map(|(database, _)| database.map(Some));
        let losses = [None].into_iter().chain(own).filter_map(|database| {
            let (policy, whose) = (self.policies().of_database(database), database.unwrap_or("the cluster"));
            let now = self.quorums_on(without, database).fold(Quorum::under(self, &policy), Quorum::max);
            now.loss(Quorum::under(&next, &policy), whose)
        });
        let mut losses = Vec::from_iter(losses);
        let voters = |catalog: &Catalog| voters_among(voters::count(catalog));
        if losses.is_empty() && voters(&next) == 1 && voters(self) > 1 {
            losses
                .push("the catalog keeps one voter, so definitions stop while that node is down".to_owned());
        }
        losses
    }

    /// The quorums of the shards with a copy on these nodes, under the placement of a database or of the cluster. A node that has
    /// left an area by a change of its labels still has its copies there, and their votes.
    fn quorums_on<'a>(
        &'a self,
        nodes: &'a [NodeId],
        database: Option<&'a str>,
    ) -> impl Iterator<Item = Quorum> + 'a {
        let is_in_use = move |node: NodeId| self.node(node).is_some_and(|node| node.is_in_use());
        let records = self.active().filter(move |record| {
            let name = record.namespace.database.as_str();
            self.policies().own(Some(name)).map(|_| name) == database
        });
        records.flat_map(|record| &record.shard_map.shards).filter_map(move |shard| {
            let held = || shard.replicas.iter().map(|placed| placed.node).filter(|node| is_in_use(*node));
            let copies = held().count().min(self.cluster.replication_factor as usize);
            held().any(|node| nodes.contains(&node)).then(|| Quorum::new(self, copies, false))
        })
    }
}
