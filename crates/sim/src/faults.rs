//! Injects faults while clients run: in processes, disks, clocks and the network, and combinations of them.
//!
//! Each fault is random, runs concurrently with the clients and other faults, and ends by itself: partitions are
//! removed, and stopped processes restarted. The run calls it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use replica::bugs::Bug;
use storage::memory::DiskPart;

use crate::world::network::NetworkConditions;
use crate::world::process::Process;
use crate::world::{World, sleep_ms};
use crate::{boot, groups};

/// How a process is stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ending {
    PowerOff,
    Kill,
    FailedFsync,
    FullDisk,
    Shutdown,
}

const ENDINGS: [Ending; 7] = [
    Ending::PowerOff,
    Ending::PowerOff,
    Ending::Kill,
    Ending::Kill,
    Ending::FailedFsync,
    Ending::FullDisk,
    Ending::Shutdown,
];

/// Random network conditions for the whole run.
pub(crate) fn random_conditions(world: &World) -> NetworkConditions {
    NetworkConditions {
        delay_ms: world.pick(&[0, 2, 10]),
        slow_percent: world.pick(&[0, 0, 5]),
        slow_ms: world.pick(&[50, 400]),
        loss_percent: world.pick(&[0, 0, 1]),
        duplicate_percent: world.pick(&[0, 2, 20]),
        keeps_order: false,
    }
}

/// A random duration: usually short, sometimes longer than every timeout.
pub(crate) fn random_span_ms(world: &World) -> u64 {
    let max_ms = world.pick(&[50, 300, 1_000, 1_000, 5_000]);
    world.choose(max_ms) + 1
}

pub(crate) async fn restart_node(world: &Arc<World>, node: NodeId) {
    let ending = world.pick(&ENDINGS);
    let down_ms = random_span_ms(world);
    restart_after(world, node, ending, down_ms).await;
}

pub(crate) async fn restart_several_nodes(world: &Arc<World>) {
    let ending = world.pick(&ENDINGS);
    let nodes: Vec<NodeId> = world.members().into_iter().filter(|_| world.chance(70)).collect();
    let downs: Vec<_> = nodes.into_iter().map(|node| (node, random_span_ms(world))).collect();
    let ending_all = downs.into_iter().map(|(node, down_ms)| restart_after(world, node, ending, down_ms));
    futures::future::join_all(ending_all).await;
}

/// Stops a node's process, and starts a new one on its disk after a while.
pub(crate) async fn restart_after(world: &Arc<World>, node: NodeId, ending: Ending, down_ms: u64) {
    let Ok(_busy) = world.node(node).busy.try_lock() else { return };
    let Some(process) = world.node(node).process() else { return };
    world.schedule(&format!("{node}: {ending:?}, down for {down_ms} ms"));
    end(world, node, &process, ending).await;
    drop(process);
    sleep_ms(down_ms).await;
    start(world, node).await;
}

/// Starts a node's process. A failure to start is a violation.
pub(crate) async fn start(world: &Arc<World>, node: NodeId) {
    if let Err(what) = boot::start(world, node).await {
        world.violation(what);
    }
}

async fn end(world: &World, node: NodeId, process: &Process, ending: Ending) {
    let place = world.node(node);
    match ending {
        Ending::PowerOff => place.power_off(world),
        Ending::Kill => place.kill(),
        Ending::FailedFsync => {
            let part = if world.chance(70) { DiskPart::RaftLog } else { DiskPart::Store };
            process.expect_fault();
            match world.chance(70) {
                true => place.disk().fail_next_fsync(part),
                false => place.disk().fail_next_write(part),
            }
            await_fault(process).await;
            place.power_off(world);
        }
        Ending::FullDisk => {
            process.expect_fault();
            let disk = place.disk();
            disk.set_capacity_bytes(Some(disk.used_bytes() + world.choose(2_000)));
            await_fault(process).await;
            place.kill();
            disk.set_capacity_bytes(None);
        }
        Ending::Shutdown => {
            let ended = tokio::time::timeout(Duration::from_secs(60), process.host.shutdown()).await;
            match ended {
                Ok(Ok(())) => {}
                Ok(Err(fault)) => world.violation(format!("shutting down {node}: {fault}")),
                Err(_) => world.violation(format!("shutting down {node} does not end")),
            }
            process.segments.close();
            place.kill();
        }
    }
}

/// Waits until the process detects the injected fault. It may never use that part of the disk.
async fn await_fault(process: &Process) {
    let _ = tokio::time::timeout(Duration::from_secs(2), process.host.faulted()).await;
}

pub(crate) async fn pause(world: &Arc<World>, node: NodeId) {
    let Ok(_busy) = world.node(node).busy.try_lock() else { return };
    let Some(process) = world.node(node).process() else { return };
    let pause_ms = random_span_ms(world);
    world.schedule(&format!("{node}: is paused for {pause_ms} ms"));
    process.pause();
    sleep_ms(pause_ms).await;
    world.trace(&format!("{node} continues"));
    process.resume();
}

pub(crate) async fn stall(world: &World, node: NodeId) {
    let stall_ms = random_span_ms(world);
    world.schedule(&format!("{node}: an fsync hangs for {stall_ms} ms"));
    if let Some(process) = world.node(node).process() {
        process.stall_fsync(stall_ms);
    }
}

pub(crate) fn set_wrong_clock(world: &World, node: NodeId) {
    if let Some(ahead_ms) = world.node(node).set_wrong_time(world) {
        world.schedule(&format!("{node}: the wall clock is {ahead_ms} ms ahead from now on"));
    }
}

pub(crate) async fn degrade_network(world: &World) {
    let conditions = NetworkConditions {
        delay_ms: world.pick(&[5, 40]),
        slow_percent: 20,
        slow_ms: world.pick(&[200, 1_000]),
        loss_percent: world.pick(&[0, 10, 30]),
        duplicate_percent: world.pick(&[0, 30]),
        keeps_order: false,
    };
    let duration_ms = 500 + random_span_ms(world);
    world.schedule(&format!("{conditions:?} for {duration_ms} ms"));
    world.network.set_conditions(conditions);
    sleep_ms(duration_ms).await;
    world.network.set_conditions(random_conditions(world));
}

/// Blocks messages in some directions for a while.
pub(crate) async fn block_for(world: &World, directions: BTreeSet<(NodeId, NodeId)>, blocked_ms: u64) {
    world.schedule(&format!("blocked for {blocked_ms} ms: {directions:?}"));
    world.network.block(&directions);
    sleep_ms(blocked_ms).await;
    world.trace(&format!("mended: {directions:?}"));
    world.network.unblock(&directions);
}

/// Breaks the link between two nodes until `mended` ends. As in `rpc::link::detour`, its ends soon use a node that reaches both.
pub(crate) async fn break_link<T>(
    world: &World,
    (a, b): (NodeId, NodeId),
    mended: impl Future<Output = T>,
) -> T {
    let (network, directions) = (&world.network, [(a, b), (b, a)].into());
    let running = |node| world.node(node).process().filter(|process| !process.is_silent());
    let reaches_both = |node: &NodeId| {
        ![a, b].contains(node)
            && running(*node).is_some()
            && network.has_link(a, *node)
            && network.has_link(*node, b)
    };
    let relay = async {
        loop {
            sleep_ms(1_000).await;
            world.pause(2_000).await;

            let found = world.members().into_iter().find(reaches_both);
            let found = found.filter(|_| !world.options.bug.is(Bug::LinkNotRelayed));
            network.set_relay((a, b), found);
            while found.as_ref().is_some_and(reaches_both) {
                sleep_ms(50).await;
            }
            network.set_relay((a, b), None);
        }
    };
    world.schedule(&format!("the link between {a} and {b} breaks"));
    network.block(&directions);
    let outcome = tokio::select! {
        biased;
        outcome = mended => outcome,
        never = relay => never,
    };
    world.trace(&format!("mended: {directions:?}"));
    network.set_relay((a, b), None);
    network.unblock(&directions);
    outcome
}

pub(crate) fn others(world: &World, node: NodeId) -> Vec<NodeId> {
    world.members().into_iter().filter(|other| *other != node).collect()
}

/// The directions between a node and all others.
pub(crate) fn isolation(world: &World, node: NodeId) -> BTreeSet<(NodeId, NodeId)> {
    others(world, node).into_iter().flat_map(|other| [(node, other), (other, node)]).collect()
}

pub(crate) async fn partition(world: &World, node: NodeId) {
    let others = others(world, node);
    if others.is_empty() {
        return;
    }
    let other = world.pick(&others);
    let directions = match world.choose(6) {
        0 | 1 => isolation(world, node),
        2 => others.iter().map(|other| (node, *other)).collect(),
        3 => others.iter().map(|other| (*other, node)).collect(),
        4 => [(node, other), (other, node)].into(),
        _ => [world.pick(&[(node, other), (other, node)])].into(),
    };
    let blocked_ms = 200 + random_span_ms(world);
    block_for(world, directions, blocked_ms).await;
}

pub(crate) async fn transfer_leadership(world: &World) {
    let shard = world.pick(&groups::GROUPS);
    let Some(leader) = groups::leader(world, shard) else { return };
    let voters = leader.membership().voters.clone();
    groups::transfer(world, shard, world.pick(&voters)).await;
}
