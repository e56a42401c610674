//! Scenarios with two copies and no witness. The first node has the vote.
//!
//! Invariant: once the second copy has caught up, a majority write is on both disks, until an operator gives a node up.

use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, NodeId};
use bson::doc;
use catalog::Command;
use futures::join;
use router::read_time::ReadAt;
use router::{ClusterBackend, FIRST_NODE, OperationContext, ShardSelector, ShardingBackend};

use super::fixture::{ANCHOR, Fixture, PARTICIPANT, expect, increment, insertion};
use super::witnesses::switch_off;
use super::{Outcome, recoveries};
use crate::cluster::client::namespace;
use crate::cluster::{check, drain};
use crate::rpc::{CallFailure, acknowledge};
use crate::world::sleep_ms;
use crate::{boot, faults, groups};

const SECOND_NODE: NodeId = NodeId(2);
const THIRD_NODE: NodeId = NodeId(3);
/// The `wtimeout` of all writes.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Creates [`PARTICIPANT`] on the first node, and then adds the others.
async fn form(fixture: &Fixture, others: &[NodeId]) -> Outcome {
    fixture.world.network.report_outages();
    await_router(fixture, FIRST_NODE).await;
    fixture.call(FIRST_NODE, |router| async move { router.set_balancer(false).await }).await?;
    create(fixture, PARTICIPANT).await?;
    for node in others {
        fixture.join(node.get(), true).await?;
    }
    sleep_ms(1_000).await;
    Ok(())
}

async fn await_router(fixture: &Fixture, node: NodeId) {
    while fixture.world.node(node).process().and_then(|process| process.router()).is_none() {
        sleep_ms(10).await;
    }
}

/// Inserts a counter with the write concern `w: 1`.
async fn create(fixture: &Fixture, collection: &str) -> Outcome {
    let counter = insertion(&doc! { "_id": 0, "n": 0 });
    Ok(fixture.write_with(FIRST_NODE, OperationContext::default(), collection, counter).await.map(drop)?)
}

/// Increments a counter through a node, and waits for a majority.
async fn write(fixture: &Fixture, node: NodeId, collection: &str) -> Result<(), CallFailure> {
    fixture.write_with(node, OperationContext::default(), collection, increment()).await?;
    acknowledge(&fixture.world, node, &[namespace(collection)], TIMEOUT).await
}

/// A write through `node` must wait in vain for the copy on `absent`, and say what to do.
async fn expect_timeout(fixture: &Fixture, node: NodeId, collection: &str, absent: NodeId) -> Outcome {
    let command = format!("psdb node remove {} --yes", boot::facts(absent.get()).name);
    match write(fixture, node, collection).await {
        Err(CallFailure::Refused(error))
            if error.code == Code::WRITE_CONCERN_FAILED && error.message.contains(&command) =>
        {
            Ok(())
        }
        other => Err(format!("without {absent}, a majority write of {collection} ends with {other:?}")),
    }
}

async fn mark_dead(fixture: &Fixture, node: NodeId) -> Outcome {
    let Some(groups::Member::Catalog(catalog)) = groups::leader(&fixture.world, CATALOG_SHARD) else {
        return Err("the catalog has no leader".to_owned());
    };
    Ok(catalog.write(Command::MarkDead { node }).await.map(drop).map_err(CallFailure::Refused)?)
}

async fn remove(fixture: &Fixture, node: NodeId, through: NodeId) -> Outcome {
    let (cx, name) = (OperationContext::default(), boot::facts(node.get()).name);
    fixture
        .call(through, |router| async move { ClusterBackend::remove_node(&*router, &cx, &name, false).await })
        .await?;
    fixture.world.remove_member(node);
    Ok(())
}

/// Neither a restart of the voter nor a new collection ends the wait. Later, the second disk alone has every acknowledged write.
pub(super) async fn the_disk_of_the_voter_is_lost(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    form(fixture, &[SECOND_NODE]).await?;
    switch_off(fixture, SECOND_NODE);
    expect_timeout(fixture, FIRST_NODE, PARTICIPANT, SECOND_NODE).await?;
    fixture.crash(FIRST_NODE).await;
    await_router(fixture, FIRST_NODE).await;
    create(fixture, ANCHOR).await?;
    for collection in [PARTICIPANT, ANCHOR] {
        expect_timeout(fixture, FIRST_NODE, collection, SECOND_NODE).await?;
    }
    let (written, ()) = join!(write(fixture, FIRST_NODE, ANCHOR), faults::start(world, SECOND_NODE));
    written?;
    await_router(fixture, SECOND_NODE).await;
    world.node(SECOND_NODE).process().ok_or("the second node is down")?.slow_down_disk(200);
    write(fixture, world.pick(&[FIRST_NODE, SECOND_NODE]), PARTICIPANT).await?;
    recoveries::recover(world, &[FIRST_NODE]).await?;
    for (collection, counter) in [(PARTICIPANT, 3), (ANCHOR, 2)] {
        expect(collection, fixture.read(SECOND_NODE, ReadAt::Now, collection).await?, vec![counter])?;
    }
    Ok(write(fixture, SECOND_NODE, PARTICIPANT).await?)
}

/// The removal ends the wait of a write that is under way. A new node makes a pair again.
pub(super) async fn the_second_node_is_given_up_and_replaced(fixture: &Fixture) -> Outcome {
    form(fixture, &[SECOND_NODE]).await?;
    create(fixture, ANCHOR).await?;
    write(fixture, SECOND_NODE, ANCHOR).await?;
    switch_off(fixture, SECOND_NODE);
    let (written, removed) = join!(write(fixture, FIRST_NODE, PARTICIPANT), async {
        sleep_ms(1_500).await;
        remove(fixture, SECOND_NODE, FIRST_NODE).await
    });
    removed?;
    written?;
    let new = fixture.join(THIRD_NODE.get(), true).await?;
    sleep_ms(1_000).await;
    switch_off(fixture, new);
    expect_timeout(fixture, FIRST_NODE, PARTICIPANT, new).await
}

/// Of three voters, one is left. The other copy fails at once.
pub(super) async fn three_nodes_shrink_to_two(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    form(fixture, &[SECOND_NODE, THIRD_NODE]).await?;
    let shard = fixture.shard(PARTICIPANT)?;
    switch_off(fixture, THIRD_NODE);
    mark_dead(fixture, THIRD_NODE).await?;
    let has_shrunk = async {
        let is_alone =
            |leader: groups::Member| !leader.membership().is_joint() && leader.membership().voters.len() == 1;
        while !groups::leader(world, shard).is_some_and(is_alone) {
            sleep_ms(1).await;
        }
        check::catalog(world).is_some_and(|catalog| catalog.pairs().is_paired(shard))
    };
    let ((), is_paired) = join!(drain::remove_dead(world, THIRD_NODE), has_shrunk);
    expect("whether the group is a pair when it has one voter", is_paired, true)?;
    world.remove_member(THIRD_NODE);
    let voter = groups::leader_node(world, shard).ok_or("the shard has no primary")?;
    let other = if voter == FIRST_NODE { SECOND_NODE } else { FIRST_NODE };
    write(fixture, other, PARTICIPANT).await?;
    switch_off(fixture, other);
    expect_timeout(fixture, voter, PARTICIPANT, other).await
}

/// The source keeps serving until its targets have their second copies.
pub(super) async fn a_shard_is_split_while_the_second_copy_is_away(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    form(fixture, &[SECOND_NODE]).await?;
    let source = fixture.shard(PARTICIPANT)?;
    switch_off(fixture, SECOND_NODE);
    mark_dead(fixture, SECOND_NODE).await?;
    let (cx, name, selector) = (OperationContext::default(), namespace(PARTICIPANT), ShardSelector::Hash(0));
    let split =
        fixture.call(FIRST_NODE, |router| async move { router.split_shard(&cx, &name, &selector, 2).await });
    let (split, waiting) = join!(split, async {
        sleep_ms(20_000).await;
        let waiting = fixture.shard(PARTICIPANT);
        faults::start(world, SECOND_NODE).await;
        waiting
    });
    expect("the shard in use while one disk has the targets", waiting?, source)?;
    split?;
    recoveries::recover(world, &[FIRST_NODE]).await?;
    expect(PARTICIPANT, fixture.read(SECOND_NODE, ReadAt::Now, PARTICIPANT).await?, vec![0])
}
