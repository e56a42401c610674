//! How many voters a group must have, whatever has failed (`docs/decisions/104-full-quorums.md`).
//!
//! Always holds: that number depends only on what an operator has chosen: the replication factor, the nodes in use, and the placement.
//! A node that is dead or lacks space still counts, so a write needs as many disks on a bad day as on a good one.

use std::collections::BTreeSet;

use base::id::CATALOG_SHARD;
use base::{NodeId, ShardId};

use crate::Catalog;
use crate::policy::Policy;

/// The number of voters among `replicas` replicas, which is odd.
pub fn voters_among(replicas: usize) -> usize {
    if replicas.is_multiple_of(2) { replicas.saturating_sub(1) } else { replicas }
}

impl Catalog {
    /// The intended number of voters of a shard with this policy.
    pub fn voters_under(&self, policy: &Policy) -> usize {
        voters_among(self.replicas_under(policy) + usize::from(self.wants_witness(policy)))
    }

    /// How many of them are copies.
    pub(crate) fn voting_copies_under(&self, policy: &Policy) -> usize {
        self.voters_under(policy).min(self.replicas_under(policy))
    }

    /// Whether one copy of such a shard has no vote.
    pub fn has_idle_copy(&self, policy: &Policy) -> bool {
        self.voters_under(policy) < self.replicas_under(policy)
    }
}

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
            CATALOG_SHARD => catalog.voters_under(&Policy::default()),
            _ => catalog
                .placement(shard)
                .map_or(0, |(record, _)| catalog.voters_under(&catalog.policy_of(&record.namespace))),
        };
        let absent = catalog.nodes().filter(|node| node.dead || node.lacks_space).map(|node| node.id);
        QuorumFloor { voters_min, absent: absent.collect() }
    }
}
