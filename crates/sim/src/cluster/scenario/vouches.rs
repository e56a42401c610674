//! Scenarios in which a router that votes answers a write before its leader knows of the commit. Invariant: every later read has that write.

use std::collections::BTreeSet;
use std::time::Duration;

use base::NodeId;
use router::read_time::ReadAt;
use router::{FIRST_NODE, OperationContext};
use tokio::time::timeout;

use super::Outcome;
use super::fixture::{ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, expect, increment};
use crate::cluster::{check, nodes};
use crate::faults::{self, Ending, isolation};
use crate::groups;
use crate::world::sleep_ms;

const LEADER: NodeId = PARTICIPANT_NODE;
const VOTING_ROUTER: NodeId = FIRST_NODE;
const THIRD: NodeId = ANCHOR_NODE;
/// Longer than a write takes, and shorter than a failover.
const WRITE_MS: u64 = 200;

/// The third replica lacks the entry. One of the two others loses power during its fsync, and the other one is cut off.
pub(super) async fn one_of_the_two_disks_is_late(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    warm_up(fixture).await?;
    let (late, other) = world.pick(&[(LEADER, VOTING_ROUTER), (VOTING_ROUTER, LEADER)]);
    world.network.block(&BTreeSet::from([(LEADER, THIRD)]));
    world
        .node(late)
        .process()
        .ok_or("the node is down")?
        .slow_down_disk(world.pick(&[WRITE_MS / 4, 2 * WRITE_MS]));
    let is_acknowledged =
        timeout(Duration::from_millis(WRITE_MS), write(fixture)).await.is_ok_and(|written| written.is_ok());
    world.network.heal();
    world.network.block(&isolation(world, other));
    faults::restart_after(world, late, Ending::PowerOff, 100).await;
    expect_written(fixture, is_acknowledged).await
}

/// The leader and the router are two of five voters, and are then cut off.
pub(super) async fn two_of_five_voters_have_the_entry(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    let others = [THIRD, fixture.join(6, true).await?, fixture.join(7, true).await?];
    nodes::set_factor(world, 5).await;
    let shard = fixture.shard(PARTICIPANT)?;
    let has_five = || {
        groups::leader(world, shard)
            .map(|leader| leader.membership())
            .is_some_and(|members| members.voters.len() == 5 && !members.is_joint())
    };
    check::await_none(60, || (!has_five()).then(|| "the shard lacks voters".to_owned())).await?;
    fixture.move_primary(PARTICIPANT, 0, LEADER).await?;
    warm_up(fixture).await?;
    world.network.block(&others.map(|node| (LEADER, node)).into());
    let is_acknowledged =
        timeout(Duration::from_millis(WRITE_MS), write(fixture)).await.is_ok_and(|written| written.is_ok());
    for node in [LEADER, VOTING_ROUTER] {
        world.network.block(&isolation(world, node));
    }
    expect_written(fixture, is_acknowledged).await
}

/// The acknowledgements reach the leader late, or its entries reach a follower late that reads with a lease.
pub(super) async fn other_nodes_read_at_once(fixture: &Fixture) -> Outcome {
    let network = &fixture.world.network;
    warm_up(fixture).await?;
    for counter in 2..12 {
        let (reader, late) = match counter % 2 {
            0 => (LEADER, BTreeSet::from([(VOTING_ROUTER, LEADER), (THIRD, LEADER)])),
            _ => (THIRD, BTreeSet::from([(LEADER, THIRD)])),
        };
        // The last lease ends, and these reads get another one.
        sleep_ms(500).await;
        for _ in 0..60 {
            fixture.read(reader, ReadAt::Now, PARTICIPANT).await?;
        }
        network.delay_by(&late, 60);
        write(fixture).await?;
        expect("the counter", fixture.read(reader, ReadAt::Now, PARTICIPANT).await?, vec![counter])?;
        network.remove_delay(&late);
    }
    Ok(())
}

/// Sets the counter to 1.
async fn warm_up(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    fixture.write(PARTICIPANT, increment()).await?;
    sleep_ms(100).await;
    Ok(())
}

async fn write(fixture: &Fixture) -> Outcome {
    let reply =
        fixture.write_with(VOTING_ROUTER, OperationContext::default(), PARTICIPANT, increment()).await?;
    expect("the written documents", reply.n, 1)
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
