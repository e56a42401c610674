//! The faults of a run whose shard begins with two copies and a witness.
//!
//! The run calls them. Invariant: the shard keeps three voters on three nodes, and at most one of them is a witness.

use std::sync::Arc;

use base::NodeId;

use super::{client, repair};
use crate::faults::{Ending, block_for, isolation, random_span_ms, restart_after};
use crate::groups::{self, SHARD};
use crate::world::World;

/// Moves a voter to a free node, or replaces it on its own node by a replica of the other role.
pub(super) async fn change_replicas(world: &Arc<World>) {
    let Ok(_administering) = world.administration.try_lock() else { return };
    if !repair::is_founded(world) {
        return;
    }
    let Some(membership) = repair::settled_membership(world, SHARD).await else { return };
    let witness = membership.witnesses.first().copied().filter(|_| world.chance(40));
    let old = witness.unwrap_or_else(|| world.pick(&membership.voters));
    let is_free = |node: &NodeId| !membership.nodes.values().any(|taken| taken == node);
    let (own, was_witness) = (membership.nodes[&old], membership.is_witness(old));
    let free = world.members().into_iter().find(is_free).unwrap_or(own);
    let (node, is_witness) = match membership.witnesses.is_empty() || was_witness && world.chance(40) {
        true => (world.pick(&[own, own, free]), !was_witness),
        false => (free, was_witness),
    };
    repair::add(world, SHARD, node, is_witness, Some(old)).await;
}

/// Cuts off a copy during writes, and perhaps during a change of the replicas. It returns when the primary has lost its power, so only the
/// witness can win the election.
pub(super) async fn fail_over_to_a_lagging_copy(world: &Arc<World>) {
    let Some(leader) = groups::leader(world, SHARD) else { return };
    let (membership, leading) = (leader.membership(), leader.replica());
    drop(leader);
    let other = membership.voting_copies().find(|copy| *copy != leading);
    let (Some(other), Some(&primary)) = (other, membership.nodes.get(&leading)) else { return };
    let changes = world.chance(50);
    let away_ms = random_span_ms(world) + if changes { 3_000 } else { 500 };
    let failover = async {
        block_for(world, isolation(world, membership.nodes[&other]), away_ms).await;
        restart_after(world, primary, Ending::PowerOff, 1_000 + random_span_ms(world)).await;
    };
    futures::join!(failover, async {
        client::write_burst(world, primary).await;
        match changes {
            true => change_replicas(world).await,
            false => world
                .processes()
                .iter()
                .for_each(|(_, process)| process.host.release_logs("a fault asks for it")),
        }
    });
}
