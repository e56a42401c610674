//! Faults that target critical moments of a leader: just after its election, during its replacement, and with entries
//! that only it has. Random faults seldom reach these situations.
//!
//! The run calls these functions. Invariant: each one removes the partitions that it created.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{NodeId, ReplicaId};
use replica::MemberChange;

use super::{client, repair};
use crate::faults::{
    Ending, block_for, isolation, others, random_span_ms, restart_after, transfer_leadership,
};
use crate::groups::{self, Member, SHARD};
use crate::world::{World, sleep_ms};

/// How long a fault waits for an election or for a committed entry, in milliseconds.
const WAIT_MS: u64 = 3_000;

/// Waits for the next election, which it may trigger, and hits the winner at once. The winner is isolated before its
/// first actions as the leader reach others. It may also lose power, and so may the nodes that voted for it.
pub(crate) async fn fail_new_leader(world: &Arc<World>) {
    let elected = world.elections.notified();
    if world.chance(70) {
        transfer_leadership(world).await;
    }
    if tokio::time::timeout(Duration::from_secs(3), elected).await.is_err() {
        return;
    }
    world.pause(world.pick(&[0, 3, 30])).await;
    let Some(winner) = groups::leader_node(world, SHARD) else { return };
    let blocked_ms = 300 + random_span_ms(world);
    let crashes_winner = world.chance(30);
    let voters: Vec<NodeId> = others(world, winner).into_iter().filter(|_| world.chance(40)).collect();
    let crash = |node| restart_after(world, node, Ending::PowerOff, 1);
    futures::join!(
        block_for(world, isolation(world, winner), blocked_ms),
        async {
            if crashes_winner {
                crash(winner).await;
            }
        },
        futures::future::join_all(voters.into_iter().map(crash)),
    );
}

/// Clients only read while a leader loses the connection to one follower and, a little later, to the others. So the
/// reads show whether the leader still answers without a valid lease. The other followers may restart just before that.
pub(crate) async fn fail_over_during_reads(world: &Arc<World>) {
    let Some((leader, voters)) = leader_and_voters(world) else { return };
    let first = world.pick(&voters);
    let mut others = others(world, leader);
    others.retain(|other| *other != first);
    world.is_read_only.store(true, Ordering::SeqCst);
    world.schedule(&format!("clients only read while {leader} fails over to {first}"));
    sleep_ms(200 + world.choose(200)).await;
    let both = |other: NodeId| [(leader, other), (other, leader)];
    let total_ms = 1_500 + world.choose(1_500);
    let early = BTreeSet::from(both(first));
    let late: BTreeSet<_> = others.iter().flat_map(|other| both(*other)).collect();
    let wait_ms = world.choose(1_200);
    let restarts = world.chance(60);
    futures::join!(block_for(world, early, total_ms), async {
        sleep_ms(wait_ms).await;
        let restart =
            others.iter().filter(|_| restarts).map(|other| restart_after(world, *other, Ending::Kill, 1));
        futures::join!(block_for(world, late, total_ms.saturating_sub(wait_ms)), async {
            futures::join!(futures::future::join_all(restart), read_from_old_leader(world, leader));
            world.is_read_only.store(false, Ordering::SeqCst);
        });
    });
}

/// Clients only read while a leader is isolated from all nodes at once. As soon as a follower has replaced it, which
/// may be before the old leader's lease ends by its own clock, a client reads from the old leader.
pub(crate) async fn isolate_leader_during_reads(world: &Arc<World>) {
    let Some((leader, _)) = leader_and_voters(world) else { return };
    world.is_read_only.store(true, Ordering::SeqCst);
    world.schedule(&format!("clients only read while {leader} is isolated"));
    sleep_ms(200 + world.choose(200)).await;
    futures::join!(block_for(world, isolation(world, leader), 1_500), async {
        read_from_old_leader(world, leader).await;
        world.is_read_only.store(false, Ordering::SeqCst);
    });
}

/// Clients only read while the responses of a leader's followers are delayed more and more, until its own messages no
/// longer arrive. So its followers replace it while it still receives responses to earlier messages.
pub(crate) async fn delay_responses(world: &Arc<World>) {
    let Some((leader, _)) = leader_and_voters(world) else { return };
    let answers: BTreeSet<_> = others(world, leader).into_iter().map(|other| (other, leader)).collect();
    let questions: BTreeSet<_> = answers.iter().map(|(from, to)| (*to, *from)).collect();
    let late_ms = 300 + world.choose(300);
    world.schedule(&format!("responses to {leader} are delayed by {late_ms} ms"));
    world.is_read_only.store(true, Ordering::SeqCst);
    world.network.delay_by(&answers, late_ms);
    sleep_ms(60 + world.choose(150)).await;
    let cutting = async {
        block_for(world, questions, 1_500).await;
        // End the delay before the read of the old leader is done: with it, no node could win an election.
        world.network.remove_delay(&answers);
    };
    futures::join!(cutting, async {
        read_from_old_leader(world, leader).await;
        world.is_read_only.store(false, Ordering::SeqCst);
    });
}

/// Isolates a leader with entries that only it has, and then its successor as well. The first leader wins again and
/// commits an entry. Then the successor is connected again.
pub(crate) async fn alternate_leaders(world: &Arc<World>) {
    let Some((first, _)) = leader_and_voters(world) else { return };
    world.schedule(&format!("{first} is replaced and leads again"));
    let around_first = isolation(world, first);
    world.network.block(&around_first);
    let alternating = async {
        let second = successor(world, first).await;
        let around_second = second.map(|second| isolation(world, second)).unwrap_or_default();
        world.network.block(&around_second);
        // Give it time to log its first entry.
        sleep_ms(30).await;
        world.network.unblock(&around_first);
        if let Some(second) = second
            && let Some(third) = successor(world, second).await
        {
            await_commit(world, third).await;
            let around_third = isolation(world, third);
            world.network.block(&around_third);
            world.network.unblock(&around_second);
            sleep_ms(1_500).await;
            world.network.unblock(&around_third);
        } else {
            world.network.unblock(&around_second);
        }
    };
    futures::join!(alternating, client::write_burst(world, first));
}

/// Isolates a leader while several clients write to it. Its successor transfers the leadership back at once.
pub(crate) async fn return_leadership(world: &Arc<World>) {
    let Some((first, _)) = leader_and_voters(world) else { return };
    let Some(leader) = groups::leader(world, SHARD) else { return };
    let replica = leader.replica();
    drop(leader);
    world.schedule(&format!("{first} is replaced briefly"));
    let around = isolation(world, first);
    world.network.block(&around);
    futures::join!(client::write_burst(world, first), async {
        let second = successor(world, first).await;
        world.network.unblock(&around);
        if second.is_some() {
            groups::transfer(world, SHARD, replica).await;
        }
    });
}

/// A leader that receives no messages removes a voter, and its successor removes another one as soon as it has won. If
/// both removals took effect at the same time, the remaining voter could not reach a node that still needs a majority
/// of all three.
pub(crate) async fn remove_voters_in_two_terms(world: &Arc<World>) {
    let Ok(_administering) = world.administration.try_lock() else { return };
    if !repair::is_founded(world) {
        return;
    }
    let Some(membership) = repair::settled_membership(world, SHARD).await else { return };
    let Some(leader) = groups::leader_node(world, SHARD) else { return };
    let on = |node: NodeId| {
        membership.voters.iter().copied().find(|voter| membership.nodes.get(voter) == Some(&node))
    };
    let Some(own) = on(leader).filter(|_| membership.voters.len() == 3) else { return };
    let rest: Vec<ReplicaId> = membership.voters.iter().copied().filter(|voter| *voter != own).collect();
    let gone = world.pick(&rest);
    let incoming: BTreeSet<_> = others(world, leader).into_iter().map(|other| (other, leader)).collect();
    world.schedule(&format!("{leader} receives no messages and removes {gone}"));
    world.network.block(&incoming);
    let removing = groups::change(world, SHARD, vec![MemberChange::Remove(gone)]);
    futures::join!(removing, async {
        let next = successor(world, leader).await;
        world.network.unblock(&incoming);
        if let Some(next) = next
            && groups::change(world, SHARD, vec![MemberChange::Remove(own)]).await
        {
            block_for(world, isolation(world, next), 2_000).await;
        }
    });
    repair::drop_removed_replicas(world).await;
}

/// The node of the shard's leader, and the nodes of the other voters, at least two.
fn leader_and_voters(world: &World) -> Option<(NodeId, Vec<NodeId>)> {
    let leader = groups::leader_node(world, SHARD)?;
    let process = world.node(leader).process()?;
    let membership = Member::on(&process.host, SHARD)?.membership();
    let nodes = membership.voters.iter().filter_map(|voter| membership.nodes.get(voter).copied());
    let voters: Vec<NodeId> = nodes.filter(|node| *node != leader).collect();
    (voters.len() >= 2).then_some((leader, voters))
}

/// Waits until the shard has a newer leader on another node.
async fn successor(world: &World, old: NodeId) -> Option<NodeId> {
    let elected = async {
        loop {
            let mut notified = std::pin::pin!(world.elections.notified());
            notified.as_mut().enable();
            match groups::leader_node(world, SHARD) {
                Some(node) if node != old => return node,
                _ => notified.await,
            }
        }
    };
    tokio::time::timeout(Duration::from_millis(WAIT_MS), elected).await.ok()
}

/// Waits until the shard's replica on a node commits an entry.
async fn await_commit(world: &World, node: NodeId) {
    let commit = || {
        let process = world.node(node).process()?;
        Some(Member::on(&process.host, SHARD)?.commit())
    };
    let before = commit();
    let committed = async {
        loop {
            let mut notified = std::pin::pin!(world.commits.notified());
            notified.as_mut().enable();
            match commit() == before {
                true => notified.await,
                false => return,
            }
        }
    };
    // An isolated or stopped replica commits nothing, so the wait is limited.
    let _ = tokio::time::timeout(Duration::from_millis(WAIT_MS), committed).await;
}

/// Waits until a leader has a successor, writes through the successor and reads from the old leader.
async fn read_from_old_leader(world: &Arc<World>, old: NodeId) {
    if let Some(new) = successor(world, old).await {
        client::write_and_read_elsewhere(world, new, old).await;
    }
}
