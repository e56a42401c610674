//! Simulates a large cluster with many nodes and shards, and the loss of a node with many primaries.
//!
//! It runs the code of `replica`, `catalog` and `controller` on a good network, without other faults. So it measures the
//! effects of size: the messages of an idle cluster, how long the lost node's shards have no primary, and how the
//! balancer rebuilds and distributes the replicas. The run calls it.
//!
//! Invariant: every phase ends or is reported as a violation. The ledger checks this run as any other.

pub(crate) mod calls;
mod counts;
mod failover;
mod layout;
mod nodes;
mod rebuild;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use self::counts::Counts;
use self::layout::Layout;
use crate::options::Size;
use crate::world::World;
use crate::world::network::NetworkConditions;

/// A good network between nearby machines, with one stream for each pair, which keeps the order of messages.
const CONDITIONS: NetworkConditions = NetworkConditions {
    delay_ms: 1,
    slow_percent: 0,
    slow_ms: 0,
    loss_percent: 0,
    duplicate_percent: 0,
    keeps_order: true,
};
/// How long the cluster is idle before its traffic is measured: longer than a group stays awake without a reason.
const QUIET: Duration = Duration::from_secs(8);
/// How long the idle traffic is measured.
const COUNTED: Duration = Duration::from_secs(20);
/// Interval for checking a condition.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Creates the cluster, measures it while it is idle, destroys a node, and waits until the others have replaced it.
pub(crate) async fn run(world: &Arc<World>, size: Size) {
    world.network.set_conditions(CONDITIONS);
    let layout = Layout::new(size);
    nodes::start_all(world, &layout).await;
    if !failover::elect_all(world, &layout).await {
        return;
    }
    tokio::time::sleep(QUIET).await;
    let before = Counts::now(world);
    tokio::time::sleep(COUNTED).await;
    world.figure(format!("idle: {}", before.until(&Counts::now(world))));
    if failover::lose(world, &layout).await && size.rebuilds && rebuild::rebuild(world, &layout).await {
        rebuild::even(world, &layout).await;
    }
}

/// Waits until `find` returns `None`, and returns how long that took. After `seconds_max` seconds, it records a
/// violation.
async fn wait(
    world: &World,
    seconds_max: u64,
    every: Duration,
    mut find: impl FnMut() -> Option<String>,
) -> Option<Duration> {
    let began = Instant::now();
    loop {
        let Some(lacks) = find() else { return Some(began.elapsed()) };
        if began.elapsed().as_secs() >= seconds_max {
            world.violation(format!("after {seconds_max} seconds: {lacks}"));
            return None;
        }
        tokio::time::sleep(every).await;
    }
}
