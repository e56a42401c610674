//! Followers that hold read leases during all faults of a run.
//!
//! Invariant: a view under a read lease has every entry that any replica knows to be committed, and a leader's view has every entry
//! that such a view has had. This looks at all nodes in one moment, which no client could.

use std::sync::Arc;

use base::{LogIndex, NodeId};
use replica::bugs::Bug;

use crate::faults::isolation;
use crate::groups::{self, SHARD};
use crate::rpc::call;
use crate::world::{World, sleep_ms};

/// The bugs that need leases.
const BUGS: [Bug; 4] = [
    Bug::CommitWithoutLeaseHolder,
    Bug::LeasedReadBeforeApply,
    Bug::LeaderBehindLeaseHolder,
    Bug::TransferDuringReadLease,
];
const RENEWAL_MS: u64 = 150;
const CHECK_MS: u64 = 10;

/// Whether the run has leases: a third of the seeds do.
pub(super) fn are_held(world: &World) -> bool {
    world.options.bug.0.map_or(world.options.seed % 3 == 1, |bug| BUGS.contains(&bug))
}

/// A fault: the leader hands over to one follower, while another one is cut off with its lease.
pub(super) async fn transfer_without_holder(world: &World) -> Option<()> {
    let leader = groups::leader(world, SHARD)?;
    let members = leader.membership();
    let mut followers = members.voters.iter().filter(|voter| **voter != leader.replica());
    let (holder, successor) = (*members.nodes.get(followers.next()?)?, *followers.next()?);
    world.schedule(&format!("{holder} is cut off while {successor} takes over"));
    let cut = isolation(world, holder);
    world.network.block(&cut);
    groups::transfer(world, SHARD, successor).await;
    sleep_ms(3 * RENEWAL_MS).await;
    world.network.unblock(&cut);
    Some(())
}

/// Keeps leases and checks them, if the run has any. Never returns.
pub(super) async fn hold_and_check(world: &Arc<World>) {
    if are_held(world) {
        let hold = |node: NodeId| async move {
            loop {
                sleep_ms(1 + world.choose(RENEWAL_MS)).await;
                renew(world, node).await;
            }
        };
        futures::join!(futures::future::join_all(world.nodes.keys().copied().map(hold)), check(world));
    }
    std::future::pending().await
}

/// The request passes all partitions, so that a holder may be cut off from the entries alone.
async fn renew(world: &Arc<World>, node: NodeId) -> Option<()> {
    let (replica, asked) = world
        .node(node)
        .process()
        .and_then(|process| Some((process.host.shard(SHARD)?, process.host.clock().monotonic())))?;
    let lease = call(world, replica.leader_node()?, Some(RENEWAL_MS), |host| {
        Box::pin(async move {
            let Some(leader) = host.shard(SHARD) else { return Ok(None) };
            Ok(leader.grant_read_lease(node, u64::MAX).await)
        })
    });
    let lease = lease.await.ok()??;
    world.pause(CHECK_MS).await;
    replica.accept_read_lease(lease, asked);
    Some(())
}

async fn check(world: &World) {
    let (mut committed, mut shown) = (LogIndex(0), LogIndex(0));
    loop {
        sleep_ms(CHECK_MS).await;
        let replicas = Vec::from_iter(
            world.processes().into_iter().filter_map(|(_, process)| process.host.shard(SHARD)),
        );
        committed = replicas.iter().map(|replica| replica.commit_index()).fold(committed, LogIndex::max);
        for replica in replicas {
            let (name, applied) = (replica.replica(), replica.applied_index());
            if applied < shown && replica.is_leader() && matches!(replica.try_read(), Ok(Some(_))) {
                return world.violation(format!(
                    "{name} leads and reads at {applied}, after a follower has at {shown}"
                ));
            }
            if (applied < committed || applied > shown) && matches!(replica.read_leased(), Ok(Some(_))) {
                if applied < committed {
                    return world.violation(format!(
                        "{name} reads under a lease at {applied}, and {committed} is committed"
                    ));
                }
                shown = applied;
            }
        }
    }
}
