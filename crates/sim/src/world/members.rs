//! The running members of a group, copies and witnesses alike, as no single node can see them.
//!
//! Checks call it. Invariant: it only reads, so it changes no run.

use std::sync::Arc;

use base::id::CATALOG_SHARD;
use base::{LogIndex, NodeId, ReplicaId, ShardId};
use replica::{Membership, ReplicaHandle, StateMachine};

use super::World;

/// What a running copy or witness knows of its group.
pub(crate) struct RunningMember {
    pub(crate) node: NodeId,
    pub(crate) replica: ReplicaId,
    pub(crate) leads: bool,
    pub(crate) applied: LogIndex,
    pub(crate) membership: Arc<Membership>,
}

impl RunningMember {
    fn of<M: StateMachine>(node: NodeId, copy: &ReplicaHandle<M>) -> RunningMember {
        let (replica, leads, applied) = (copy.replica(), copy.is_leader(), copy.applied_index());
        RunningMember { node, replica, leads, applied, membership: copy.membership() }
    }
}

impl World {
    /// The replicas of a group that run, also those that have left it.
    pub(crate) fn running_members(&self, shard: ShardId) -> Vec<RunningMember> {
        let mut members = Vec::new();
        for (node, process) in self.processes() {
            members.extend(match shard {
                CATALOG_SHARD => process.host.catalog().map(|copy| RunningMember::of(node, &copy)),
                _ => process.host.with_shard(shard, |copy| RunningMember::of(node, copy)),
            });
            members.extend(process.host.witness(shard).map(|witness| {
                let replica::WitnessStatus { replica, leads, applied, membership, .. } = witness;
                RunningMember { node, replica, leads, applied, membership }
            }));
        }
        members
    }

    pub(crate) fn running_member(&self, shard: ShardId, replica: ReplicaId) -> Option<RunningMember> {
        self.running_members(shard).into_iter().find(|member| member.replica == replica)
    }

    /// Checks the witness of a group against its copies, after this replica has written to its log.
    pub(super) fn check_witness(&self, written: ReplicaId) {
        let shard = self.ledger.lock().shard_of(written);
        let Some(shard) = shard.filter(|shard| self.ledger.lock().witnesses.is_in(*shard)) else { return };
        let Some(newest) = self.running_members(shard).into_iter().max_by_key(|member| member.applied) else {
            return;
        };
        let checked = self.ledger.lock().check_witness(shard, newest.applied, &newest.membership);
        checked.unwrap_or_else(|what| self.violation(what));
    }
}
