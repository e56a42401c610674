//! Scenarios of nodes that are slow but alive (`docs/decisions/091-slow-nodes.md`). Invariant: they soon slow nobody else.

use std::time::Duration;

use base::NodeId;
use base::id::CATALOG_SHARD;
use catalog::SlowCause;
use router::{ClusterBackend, FIRST_NODE};
use tokio::time::Instant;

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, increment,
};
use crate::cluster::check;
use crate::faults::isolation;
use crate::groups;
use crate::world::{World, sleep_ms};

/// The time within which a slow node must lead nothing.
const REACTION: Duration = Duration::from_secs(15);
const SLOW_MS: u64 = 300;

/// Writes to both collections for a time.
async fn work(fixture: &Fixture, time: Duration) -> Outcome {
    let until = Instant::now() + time;
    while Instant::now() < until {
        fixture.write(PARTICIPANT, increment()).await?;
        fixture.write(ANCHOR, increment()).await?;
        sleep_ms(300).await;
    }
    Ok(())
}

/// Keeps a node slow. Does not end.
async fn slow_down(world: &World, node: NodeId, cause: SlowCause) -> Outcome {
    let process = world.node(node).process().ok_or("the node is down")?;
    match cause {
        SlowCause::Disk => process.slow_down_disk(SLOW_MS),
        SlowCause::Link => world.network.set_distance(&isolation(world, node), SLOW_MS / 2),
        SlowCause::Cpu => process.starve(SLOW_MS + SLOW_MS / 10).await,
    }
    std::future::pending().await
}

fn marks(world: &World) -> Outcome<Vec<(NodeId, SlowCause)>> {
    let catalog = check::catalog(world).ok_or("the catalog has no leader")?;
    Ok(catalog.nodes().filter_map(|node| Some((node.id, node.slow?.cause))).collect())
}

pub(super) async fn one_gives_up_its_primaries_and_gets_some_back(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    fixture.upgrade().await?;
    let node = groups::leader_node(world, CATALOG_SHARD).ok_or("the catalog has no leader")?;
    fixture.move_primary(PARTICIPANT, 0, node).await?;
    work(fixture, Duration::from_secs(4)).await?;
    let cause = world.pick(&[SlowCause::Disk, SlowCause::Link, SlowCause::Cpu]);
    let shards = [CATALOG_SHARD, fixture.shard(PARTICIPANT)?, fixture.shard(ANCHOR)?];
    let led = || shards.iter().filter(|shard| groups::leader_node(world, **shard) == Some(node)).count();
    let meanwhile = async {
        work(fixture, REACTION).await?;
        expect(
            "the slow nodes, and the groups of that one",
            (marks(world)?, led()),
            (vec![(node, cause)], 0),
        )?;
        let mut fastest = Duration::MAX;
        for number in 1..=3 {
            let began = Instant::now();
            fixture.begin(number).await?;
            fixture.write(PARTICIPANT, increment()).await?;
            fastest = fastest.min(began.elapsed());
        }
        expect(
            "whether a snapshot and a write wait for it",
            fastest.as_millis() >= u128::from(SLOW_MS / 2),
            false,
        )
    };
    tokio::select! {
        biased;
        outcome = slow_down(world, node, cause) => outcome?,
        outcome = meanwhile => outcome?,
    }
    world.network.heal();
    world.node(node).process().iter().for_each(|process| {
        process.heal_disk();
        process.resume();
    });
    let other =
        [FIRST_NODE, ANCHOR_NODE].into_iter().find(|other| *other != node).ok_or("one of two differs")?;
    fixture.split(PARTICIPANT).await?;
    for (collection, hash) in [(PARTICIPANT, 0), (PARTICIPANT, u64::MAX), (ANCHOR, 0)] {
        fixture.move_primary(collection, hash, other).await?;
    }
    fixture.call(ROUTER, |router| async move { router.set_balancer(true).await }).await?;
    let process = world.node(node).process().ok_or("the node is down")?;
    let is_idle = || process.host.shards().iter().all(|replica| !replica.is_leader());
    let is_marked = || !marks(world).is_ok_and(|marks| marks.is_empty());
    check::await_none(60, || (is_idle() || is_marked()).then(|| format!("{node} gets no primary back"))).await
}

pub(super) async fn none_is_marked_if_all_are(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    fixture.upgrade().await?;
    world.processes().iter().for_each(|(_, process)| process.slow_down_disk(SLOW_MS / 2));
    work(fixture, 2 * REACTION).await?;
    expect("the slow nodes", marks(world)?, Vec::new())?;
    expect("the primary", groups::leader_node(world, fixture.shard(PARTICIPANT)?), Some(PARTICIPANT_NODE))
}
