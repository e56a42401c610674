//! Scenarios in which a router that votes answers a write before its leader knows of the commit. Invariant: every later read has that write.

use std::collections::BTreeSet;
use std::time::Duration;

use base::NodeId;
use bson::doc;
use router::read_time::ReadAt;
use router::{FIRST_NODE, OperationContext};
use tokio::time::timeout;

use super::Outcome;
use super::fixture::{ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, expect, increment};
use super::witnesses::{self, ThirdNode};
use crate::cluster::client::update_statement;
use crate::cluster::{check, nodes};
use crate::faults::{self, Ending, isolation};
use crate::groups;
use crate::world::sleep_ms;

/// The nodes of the shard's three voters.
#[derive(Clone, Copy)]
struct Voters {
    leader: NodeId,
    router: NodeId,
    /// A copy or a witness.
    third: NodeId,
}

/// Longer than a write takes, and shorter than a failover.
const WRITE_MS: u64 = 200;

/// The third replica lacks the entry. One of the two others loses power during its fsync, and the other one is cut off.
pub(super) async fn one_of_the_two_disks_is_late(fixture: &Fixture) -> Outcome {
    let (world, Voters { leader, router, third }) = (&fixture.world, warm_up(fixture).await?);
    let (late, other) = world.pick(&[(leader, router), (router, leader)]);
    world.network.block(&BTreeSet::from([(leader, third)]));
    world
        .node(late)
        .process()
        .ok_or("the node is down")?
        .slow_down_disk(world.pick(&[WRITE_MS / 4, 2 * WRITE_MS]));
    let is_acknowledged = try_write(fixture, router).await;
    world.network.heal();
    world.network.block(&isolation(world, other));
    faults::restart_after(world, late, Ending::PowerOff, 100).await;
    expect_written(fixture, is_acknowledged).await
}

/// The leader and the router are two of five voters, and are then cut off.
pub(super) async fn two_of_five_voters_have_the_entry(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let added = [fixture.join(6, true).await?, fixture.join(7, true).await?];
    nodes::set_factor(world, 5).await;
    let shard = fixture.shard(PARTICIPANT)?;
    let has_five = || {
        groups::leader(world, shard)
            .map(|leader| leader.membership())
            .is_some_and(|members| members.voters.len() == 5 && !members.is_joint())
    };
    check::await_none(60, || (!has_five()).then(|| "the shard lacks voters".to_owned())).await?;
    fixture.move_primary(PARTICIPANT, 0, PARTICIPANT_NODE).await?;
    let Voters { leader, router, third } = warm_up(fixture).await?;
    world.network.block(&added.into_iter().chain([third]).map(|node| (leader, node)).collect());
    let is_acknowledged = try_write(fixture, router).await;
    for node in [leader, router] {
        world.network.block(&isolation(world, node));
    }
    expect_written(fixture, is_acknowledged).await
}

/// The router's replica has just got the vote of another one. The two old followers do not know that yet, and elect one of themselves.
pub(super) async fn the_router_has_just_got_its_vote(fixture: &Fixture) -> Outcome {
    let (world, Voters { leader, router: leaving, third }) = (&fixture.world, warm_up(fixture).await?);
    let (shard, new) = (fixture.shard(PARTICIPANT)?, fixture.join(6, true).await?);
    let to_old = BTreeSet::from([(leader, leaving), (leader, third)]);
    world.network.delay_by(&to_old, 20);
    fixture.move_replica(shard, leaving, new).await?;
    while !groups::leader(world, shard).is_some_and(|leader| leader.membership().is_joint()) {
        sleep_ms(1).await;
    }
    world.network.block(&to_old);
    sleep_ms(20).await;
    let is_acknowledged = try_write(fixture, new).await;
    for node in [leader, new] {
        world.network.block(&isolation(world, node));
    }
    sleep_ms(3_000).await;
    world.network.heal();
    expect_written(fixture, is_acknowledged).await
}

/// The acknowledgements reach the leader late, or its entries reach a follower late that reads with a lease.
pub(super) async fn other_nodes_read_at_once(fixture: &Fixture) -> Outcome {
    let (network, Voters { leader, router, third }) = (&fixture.world.network, warm_up(fixture).await?);
    for counter in 2..12 {
        let (reader, late) = match counter % 2 {
            0 => (leader, BTreeSet::from([(router, leader), (third, leader)])),
            _ => (third, BTreeSet::from([(leader, third)])),
        };
        // A node that is only a witness serves no client.
        let reader =
            if reader == third && fixture.world.options.has_witnesses() { OTHER_ROUTER } else { reader };
        // The last lease ends, and these reads get another one.
        sleep_ms(500).await;
        for _ in 0..60 {
            fixture.read(reader, ReadAt::Now, PARTICIPANT).await?;
        }
        network.delay_by(&late, 60);
        write(fixture, router).await?;
        expect("the counter", fixture.read(reader, ReadAt::Now, PARTICIPANT).await?, vec![counter])?;
        network.remove_delay(&late);
    }
    Ok(())
}

/// Sets the counter to 1.
async fn warm_up(fixture: &Fixture) -> Outcome<Voters> {
    let voters = match fixture.world.options.has_witnesses() {
        true => {
            let group = witnesses::form(fixture, ThirdNode::Either).await?;
            Voters { leader: group.primary, router: group.secondary, third: group.witness }
        }
        false => Voters { leader: PARTICIPANT_NODE, router: FIRST_NODE, third: ANCHOR_NODE },
    };
    fixture.upgrade().await?;
    fixture.write(PARTICIPANT, increment()).await?;
    sleep_ms(100).await;
    Ok(voters)
}

async fn write(fixture: &Fixture, router: NodeId) -> Outcome {
    // By `_id`, because a scan would wait for the leader's lease.
    let update = update_statement(doc! { "_id": 0 }, doc! { "$inc": { "n": 1 } }, false);
    let reply = fixture.write_with(router, OperationContext::default(), PARTICIPANT, update).await?;
    expect("the written documents", reply.n, 1)
}

/// Returns whether the write is acknowledged before a failover.
async fn try_write(fixture: &Fixture, router: NodeId) -> bool {
    timeout(Duration::from_millis(WRITE_MS), write(fixture, router))
        .await
        .is_ok_and(|written| written.is_ok())
}

/// Reads the counter during a partition, and then ends that.
async fn expect_written(fixture: &Fixture, is_acknowledged: bool) -> Outcome {
    let counters = fixture.read(OTHER_ROUTER, ReadAt::Now, PARTICIPANT).await?;
    fixture.world.network.heal();
    match counters[..] {
        [1] if !is_acknowledged => Ok(()),
        _ => expect("the counter", counters, vec![2]),
    }
}
