//! How many voters a group must have, whatever has failed (`docs/decisions/104-full-quorums.md`).
//!
//! Always holds: that number depends only on what an operator has chosen: the replication factor, the nodes in use, and the placement.
//! A node that is dead or lacks space still counts, so a write needs as many disks on a bad day as on a good one.

use std::collections::BTreeSet;

use base::id::CATALOG_SHARD;
use base::{NodeId, ShardId};

use crate::Catalog;
use crate::policy::Policy;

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
