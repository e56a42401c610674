//! The steps of a month that begin or mend a lasting fault.
//!
//! Faults add up, also beyond what the cluster survives. Invariants: one node stays up, and no fault destroys a disk.

use base::NodeId;
use base::limits::DISK_RESERVE_BYTES_DEFAULT;
use tokio::sync::oneshot;

use super::operator::{LastingFault, NotDone, Operator, Step};
use crate::cluster::check::{await_none, catalog};
use crate::faults;
use crate::world::sleep_ms;

/// After this time without an answer, a node counts as dead, in seconds.
pub(super) const DEAD_AFTER_S: u32 = 5;
/// Within this time, the ends of a broken link have found a relay, in milliseconds.
const RELAY_MS: u64 = 3_100;

pub(super) async fn lose_node(operator: &mut Operator<'_>) -> Step {
    lose(operator, vec![operator.draw_up()]).await
}

pub(super) async fn lose_area(operator: &mut Operator<'_>) -> Step {
    let area = operator.machines[&operator.draw_up()].place.draw_area(operator.world);
    lose(operator, operator.up_in(area)).await
}

/// Switches nodes off or cuts them off. Mostly waits until they count as dead.
async fn lose(operator: &mut Operator<'_>, lost: Vec<NodeId>) -> Step {
    let (world, left) = (operator.world, operator.up().len() - lost.len());
    // Little can be done without a majority, so that is rare.
    if left == 0 || 2 * left < operator.machines.len() && world.chance(80) {
        return Err(NotDone::Impossible);
    }
    if world.chance(25) {
        world.schedule(&format!("{lost:?} are cut off"));
        let others = world.nodes.keys().filter(|other| !lost.contains(other));
        let directions = others
            .flat_map(|other| lost.iter().flat_map(|node| [(*node, *other), (*other, *node)]))
            .collect();
        world.network.block(&directions);
        operator.faults.push(LastingFault::CutOff(lost.clone(), directions));
    } else {
        world.schedule(&format!("{lost:?} lose their power"));
        lost.iter().for_each(|node| world.node(*node).power_off(world));
        operator.faults.extend(lost.iter().copied().map(LastingFault::Down));
    }
    if world.chance(75) {
        let is_dead = |node: &NodeId| {
            catalog(world).is_some_and(|catalog| catalog.node(*node).is_some_and(|node| node.dead))
        };
        let alive = || lost.iter().find(|node| !is_dead(node)).map(NodeId::to_string);
        if await_none(2 * u64::from(DEAD_AFTER_S), alive).await.is_ok() {
            world.count("losses", "lasted until the nodes counted as dead");
        }
    }
    Ok(())
}

/// Another program fills a disk, so far that it stops clients' writes, replication, or everything.
pub(super) async fn fill_disk(operator: &mut Operator<'_>) -> Step {
    let (world, node) = (operator.world, operator.draw_up());
    if operator.faults.iter().any(|fault| matches!(fault, LastingFault::FullDisk(full) if *full == node)) {
        return Err(NotDone::Impossible);
    }
    let free_bytes = DISK_RESERVE_BYTES_DEFAULT / 4 * world.pick(&[3, 1, 1, 0]);
    world.schedule(&format!("the disk of {node} has only {} MiB free", free_bytes >> 20));
    world.node(node).disk().set_free_bytes(free_bytes);
    operator.faults.push(LastingFault::FullDisk(node));
    Ok(())
}

pub(super) async fn break_link(operator: &mut Operator<'_>) -> Step {
    let (world, one) = (operator.world.clone(), operator.draw_up());
    let other = operator
        .draw_node(|node, _| node != one && operator.is_up(node) && world.network.has_link(one, node))?;
    let (mends, mended) = oneshot::channel();
    tokio::spawn(async move { faults::break_link(&world, (one, other), mended).await });
    operator.faults.push(LastingFault::BrokenLink([one, other], mends));
    sleep_ms(RELAY_MS).await;
    Ok(())
}

pub(super) async fn mend_one(operator: &mut Operator<'_>) -> Step {
    let at = operator.world.draw((0..operator.faults.len()).collect()).ok_or(NotDone::Impossible)?;
    let fault = operator.faults.remove(at);
    operator.mend(fault).await;
    Ok(())
}
