//! Scenarios in which a node runs on an old disk, or on one of two copies of its disk.

use std::sync::Arc;

use base::{BootId, Code, NodeId};
use catalog::NodeFacts;
use replica::history::HistoryKeeper;
use storage::memory::{MemoryDisk, MemoryLogWriter};
use storage::{LogBatch, LogWriter};

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, OTHER_ROUTER, PARTICIPANT, PARTICIPANT_NODE, expect, increment,
};
use crate::boot;
use crate::faults::{self, Ending, isolation};
use crate::rpc::CallFailure;
use crate::world::fence::is_admitted;
use crate::world::sleep_ms;

/// Longer than a message is under way, and than an election takes.
const DOWN_MS: u64 = 3_000;
/// Longer than a follower takes to fsync and acknowledge an entry.
const ACKNOWLEDGED_MS: u64 = 300;

/// The node has acknowledged writes since the snapshot, which was taken while it ran or while it was stopped.
pub(super) async fn a_disk_snapshot_is_restored(fixture: &Fixture) -> Outcome {
    let (world, node) = (&fixture.world, fixture.world.pick(&[PARTICIPANT_NODE, ANCHOR_NODE]));
    lose_power_during_an_fsync(fixture, node).await?;
    let snapshot = world.node(node).disk().copy();
    if world.chance(50) {
        faults::restart_after(world, node, Ending::Shutdown, 100).await;
        fixture.await_replicas().await?;
    }
    increment_both(fixture).await?;
    // The other two may have committed the writes without it.
    sleep_ms(ACKNOWLEDGED_MS).await;
    start_on(fixture, node, snapshot).await?;
    await_fenced(fixture, node).await?;
    increment_both(fixture).await?;
    rebuild(fixture, node).await?;
    fixture.expect_both(2).await
}

/// A copy of a stopped node's disk becomes the node. The original cannot take its place while it runs. Later the original
/// has written more than the copy, and is fenced all the same.
pub(super) async fn a_copy_runs_before_the_original(fixture: &Fixture) -> Outcome {
    let (world, node) = (&fixture.world, fixture.world.pick(&[PARTICIPANT_NODE, ANCHOR_NODE]));
    world.node(node).kill();
    let original = world.node(node).disk();
    start_on(fixture, node, original.copy()).await?;
    increment_both(fixture).await?;
    fixture.await_replicas().await?;

    connect(fixture, node);
    let (_, log) = original.open().map_err(|fault| fault.message)?;
    let twin =
        HistoryKeeper::open(&log, Arc::new(MemoryLogWriter::new(Arc::new(log.clone()))), BootId(u64::MAX));
    let twin = twin.map_err(|fault| fault.message)?;
    expect(
        "whether a second process is admitted",
        is_admitted(&*keeper(fixture, OTHER_ROUTER)?, node, &twin),
        false,
    )?;
    let is_refused = matches!(
        ask_for_successor(fixture, node).await,
        Err(CallFailure::Refused(error)) if error.code == Code::CONFLICTING_OPERATION_IN_PROGRESS
    );
    expect("whether the replacement of a running node is refused", is_refused, true)?;

    let cut = isolation(world, node);
    world.network.block(&cut);
    let writes_of_copy = keeper(fixture, node)?.writes();
    start_on(fixture, node, original).await?;
    let own = keeper(fixture, node)?;
    (own.writes()..=writes_of_copy).for_each(|_| own.submit(LogBatch::default(), Box::new(drop)));
    increment_both(fixture).await?;
    world.network.unblock(&cut);
    await_fenced(fixture, node).await?;
    rebuild(fixture, node).await?;
    fixture.expect_both(2).await
}

/// The node may lose writes that it has begun, and must not be fenced for that.
async fn lose_power_during_an_fsync(fixture: &Fixture, node: NodeId) -> Outcome {
    let world = &fixture.world;
    world.node(node).process().ok_or("the node is down")?.stall_fsync(DOWN_MS);
    let own = keeper(fixture, node)?;
    (0..10).for_each(|_| own.submit(LogBatch::default(), Box::new(drop)));
    world.shake_hands(node, OTHER_ROUTER);
    faults::restart_after(world, node, Ending::PowerOff, DOWN_MS).await;
    fixture.await_replicas().await
}

async fn increment_both(fixture: &Fixture) -> Outcome {
    fixture.write(PARTICIPANT, increment()).await?;
    fixture.write(ANCHOR, increment()).await.map(drop)
}

fn keeper(fixture: &Fixture, node: NodeId) -> Outcome<Arc<HistoryKeeper>> {
    let keeper = fixture.world.node(node).process().and_then(|process| process.keeper.clone());
    keeper.ok_or_else(|| format!("{node} is down"))
}

/// Ends the node's process, and starts one on another disk.
async fn start_on(fixture: &Fixture, node: NodeId, disk: MemoryDisk) -> Outcome {
    let (world, place) = (&fixture.world, fixture.world.node(node));
    world.schedule(&format!("{node} gets another disk"));
    place.kill();
    sleep_ms(DOWN_MS).await;
    place.replace_disk(disk);
    boot::start(world, node).await?.expect_fault();
    Ok(())
}

/// Servers connect to all nodes, also while their groups are quiesced.
fn connect(fixture: &Fixture, node: NodeId) {
    for other in fixture.world.members().into_iter().filter(|other| *other != node) {
        fixture.world.shake_hands(node, other);
    }
}

async fn await_fenced(fixture: &Fixture, node: NodeId) -> Outcome {
    // Raft messages come first, if there are any.
    sleep_ms(DOWN_MS).await;
    connect(fixture, node);
    let process = fixture.world.node(node).process().ok_or("the node is down")?;
    expect("whether the node is fenced", process.host.fault_latch().is_set(), true)?;
    fixture.world.node(node).kill();
    Ok(())
}

async fn ask_for_successor(fixture: &Fixture, node: NodeId) -> Result<NodeId, CallFailure> {
    let facts = NodeFacts { peer: "elsewhere:27117".to_owned(), ..boot::facts(node.get()) };
    let replaced = fixture.call(OTHER_ROUTER, |router| async move {
        router.replace_node(node, "successor".to_owned(), facts).await
    });
    Ok(replaced.await?.0)
}

/// Does what the server of a fenced node does, and waits until all replicas are back.
async fn rebuild(fixture: &Fixture, node: NodeId) -> Outcome {
    let world = &fixture.world;
    let successor = loop {
        match ask_for_successor(fixture, node).await {
            // A group is electing a primary.
            Err(CallFailure::Refused(error)) if error.code == Code::HOST_UNREACHABLE => sleep_ms(200).await,
            answer => break answer?,
        }
    };
    world.remove_member(node);
    world.add_member(successor, node.get());
    faults::start(world, successor).await;
    fixture.await_replicas().await
}
