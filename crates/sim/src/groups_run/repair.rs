//! Changes the membership of groups: adds, moves and removes replicas, and replaces those whose disk was lost.
//!
//! Faults call it, and the run uses it to complete changes. Invariants: only one change is active. A disk is only
//! destroyed if all groups have three voters and no pending change, and the next one only after the lost replicas were
//! replaced.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{LogIndex, NodeId, ReplicaId, ShardId};
use replica::bugs::Bug;
use replica::{MemberChange, Membership};
use storage::RaftLog;

use super::client;
use crate::faults;
use crate::groups::{self, GROUPS, Member, SHARD, TIMEOUT_MS};
use crate::world::World;
use crate::world::members::RunningMember;

/// Number of attempts for a membership change, which faults may prevent.
const ATTEMPTS_MAX: u64 = 400;

/// Moves, adds or removes a replica of the shard.
pub(crate) async fn change_replicas(world: &Arc<World>) {
    let Ok(_administering) = world.administration.try_lock() else { return };
    if !is_founded(world) {
        return;
    }
    let Some(membership) = settled_membership(world, SHARD).await else { return };
    let taken: Vec<NodeId> = membership.nodes.values().copied().collect();
    let free: Vec<NodeId> = world.nodes.keys().copied().filter(|node| !taken.contains(node)).collect();
    let old = world.pick(&membership.replicas());
    match world.choose(3) {
        0 if membership.voters.len() > 2 => remove(world, old).await,
        1 if !free.is_empty() => add(world, SHARD, world.pick(&free), false, None).await,
        _ if !free.is_empty() => add(world, SHARD, world.pick(&free), false, Some(old)).await,
        _ => {}
    }
}

/// Destroys a node's disk, either directly or because a flipped bit made it unusable. The node restarts with an empty
/// disk and gets new replicas.
pub(crate) async fn lose_a_disk(world: &Arc<World>, flips: bool) {
    let Ok(_administering) = world.administration.try_lock() else { return };
    let nodes: Vec<NodeId> = world.nodes.keys().copied().collect();
    let node = world.pick(&nodes);
    let (mut lost, mut witnesses) = (Vec::new(), Vec::new());
    for shard in GROUPS {
        let membership = match is_founded(world) {
            true => settled_membership(world, shard).await,
            false => None,
        };
        let Some(membership) = membership.filter(|membership| membership.voters.len() >= 3) else { return };
        let replica = membership.nodes.iter().find(|(_, place)| **place == node);
        lost.extend(replica.map(|(replica, _)| (shard, *replica)));
        witnesses.extend(membership.witnesses);
    }
    let is_lost = replace_disk(world, node, flips, &lost).await;
    // Sometimes replace the replicas although their disk is intact.
    if !is_lost && world.chance(70) {
        return;
    }
    for (shard, old) in lost {
        match keeps_ids(world) {
            true => recreate_replica(world, shard, node, old).await,
            false => add(world, shard, node, witnesses.contains(&old), Some(old)).await,
        }
    }
}

/// Whether all first replicas were created.
pub(crate) fn is_founded(world: &World) -> bool {
    world.founders.iter().all(|node| world.node(*node).is_founded.load(Ordering::SeqCst))
}

/// Returns whether the disk was replaced.
async fn replace_disk(world: &Arc<World>, node: NodeId, flips: bool, lost: &[(ShardId, ReplicaId)]) -> bool {
    let place = world.node(node);
    let _busy = place.busy.lock().await;
    if flips && !flip_a_bit(world, node).await {
        return false;
    }
    world.schedule(&format!("{node}: its disk is replaced by an empty one"));
    place.kill();
    place.wipe();
    if !keeps_ids(world) {
        // The other nodes treat the empty node as a new one, so no message to the old replicas may arrive.
        lost.iter().for_each(|(_, replica)| world.network.forget(*replica));
    }
    world.pause(1_000).await;
    faults::start(world, node).await;
    true
}

/// Flips a bit in an entry of the node's Raft log, and kills the process. Returns whether the disk is damaged. If it is
/// not, the process is restarted.
async fn flip_a_bit(world: &Arc<World>, node: NodeId) -> bool {
    let place = world.node(node);
    let Some(process) = place.process() else { return false };
    let Some(member) = Member::on(&process.host, SHARD) else { return false };
    process.expect_fault();
    let (replica, applied) = (member.replica(), member.applied());
    drop(member);
    let index = LogIndex(applied.get().saturating_sub(world.choose(5)));
    if !place.disk().flip_log_bit(replica, index, 40) {
        return false;
    }
    process.expect_damage();
    drop(process);
    world.schedule(&format!("{node}: a bit of entry {index} of {replica} flips"));
    world.pause(500).await;
    place.kill();
    match place.disk().open() {
        Err(_) => true,
        Ok((_, log)) => {
            // The entry was compacted or overwritten before a process read it.
            let is_readable = log.entries(replica, index, index.next(), usize::MAX).is_ok();
            world.trace(&format!(
                "the damage is gone, the entry is {}",
                if is_readable { "new" } else { "gone" }
            ));
            faults::start(world, node).await;
            false
        }
    }
}

/// Whether the injected bug is active that wiped replicas keep their ids.
fn keeps_ids(world: &World) -> bool {
    world.options.bug.is(Bug::WipedReplicaKeepsItsId)
}

/// With the bug, recreates the wiped replica with its old id.
async fn recreate_replica(world: &Arc<World>, shard: ShardId, node: NodeId, old: ReplicaId) {
    let Some(process) = world.node(node).process() else { return };
    let membership = groups::first_members(world, shard);
    let batch = groups::initial_batch(shard);
    // The process may end in the meantime; then it recreates nothing.
    let _ = match shard == SHARD {
        true => process.host.create_replica(shard, old, &membership, batch).await.is_ok(),
        false => process.host.create_catalog(old, &membership, batch).await.is_ok(),
    };
}

/// Adds a replica on a node and makes it a voter, possibly in place of another one.
pub(super) async fn add(
    world: &Arc<World>,
    shard: ShardId,
    node: NodeId,
    is_witness: bool,
    instead_of: Option<ReplicaId>,
) {
    let new = world.new_replica(shard);
    let waits = world.chance(80);
    for _ in 0..ATTEMPTS_MAX {
        world.pause(200).await;
        let Some(membership) = settled_membership(world, shard).await else { continue };
        let old = instead_of.filter(|old| membership.nodes.contains_key(old));
        if membership.voters.contains(&new) && old.is_none() {
            return drop_removed_replicas(world).await;
        }
        if !membership.nodes.contains_key(&new) {
            let addition = if is_witness { MemberChange::AddWitness } else { MemberChange::AddLearner };
            groups::change(world, shard, vec![addition(new, node)]).await;
        } else if !waits || groups::has_caught_up(world, shard, new) {
            let may_go = transfer_away(world, shard, &membership, old).await;
            let promotion = (!membership.voters.contains(&new)).then_some(MemberChange::Promote(new));
            let removal = old.filter(|_| may_go).map(MemberChange::Remove);
            let changes: Vec<_> = promotion.into_iter().chain(removal).collect();
            if !changes.is_empty() {
                groups::change(world, shard, changes).await;
            }
        } else if !is_witness && old.is_some_and(|old| membership.nodes[&old] == node) {
            // A copy gets its state only from a leader on another node.
            transfer_away(world, shard, &membership, old).await;
        }
    }
    world.violation(format!("{shard} never got {new} on {node}"));
}

async fn remove(world: &Arc<World>, old: ReplicaId) {
    for _ in 0..ATTEMPTS_MAX {
        world.pause(200).await;
        let Some(membership) = settled_membership(world, SHARD).await else { continue };
        if !membership.nodes.contains_key(&old) {
            return drop_removed_replicas(world).await;
        }
        transfer_away(world, SHARD, &membership, Some(old)).await;
        groups::change(world, SHARD, vec![MemberChange::Remove(old)]).await;
    }
    world.violation(format!("{SHARD} never got rid of {old}"));
}

/// Transfers the leadership away from a replica that will be removed. Returns whether it no longer leads.
async fn transfer_away(
    world: &World,
    shard: ShardId,
    membership: &Membership,
    old: Option<ReplicaId>,
) -> bool {
    let leads = || groups::leader(world, shard).is_some_and(|leader| Some(leader.replica()) == old);
    let others: Vec<_> = membership.voters.iter().copied().filter(|voter| Some(*voter) != old).collect();
    if leads() && !others.is_empty() {
        groups::transfer(world, shard, world.pick(&others)).await;
        world.pause(100).await;
    }
    !leads()
}

/// Drops replicas of the shard that were removed from the group, on all reachable nodes and once no change is pending.
pub(crate) async fn drop_removed_replicas(world: &Arc<World>) {
    if let Some(membership) = settled_membership(world, SHARD).await {
        // A replica that acknowledges this entry knows that the membership is committed, and no longer needs the
        // removed replicas.
        client::barrier(world, SHARD).await;
        drop_all_but(world, &membership);
    }
}

/// Drops replicas of the shard that are not members, on all reachable nodes.
pub(crate) fn drop_all_but(world: &Arc<World>, membership: &Membership) {
    for RunningMember { node, replica, .. } in world.running_members(SHARD) {
        let Some(process) = world.node(node).process() else { continue };
        if membership.nodes.contains_key(&replica) || process.is_paused() {
            continue;
        }
        world.schedule(&format!("{node}: drops {replica}"));
        let host = process.host.clone();
        process.spawn(Box::pin(async move {
            // If the process stops in the meantime, the replica is dropped later.
            let _ = host.drop_this_replica(SHARD, replica).await;
        }));
    }
}

/// The membership of a group, once all earlier proposals are committed or lost, so that no change is pending. `None`
/// when that takes too long.
pub(crate) async fn settled_membership(world: &Arc<World>, shard: ShardId) -> Option<Membership> {
    let settled = async {
        client::barrier(world, shard).await;
        let leader = groups::leader(world, shard)?;
        leader.catch_up().await.then(|| Membership::clone(&leader.membership()))
    };
    let settled = tokio::time::timeout(Duration::from_millis(TIMEOUT_MS), settled).await;
    settled.ok().flatten().filter(|membership| !membership.is_joint())
}
