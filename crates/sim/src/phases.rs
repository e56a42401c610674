//! The phases of a run with random faults: clients work during the faults, and must finish soon after all are healed.

use std::future::Future;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};

use crate::world::World;

/// Simulated time that clients and repairs may take after the last fault, in seconds. If it takes longer, they are
/// stuck.
const HEALED_SECONDS_MAX: u64 = 120;

/// The numbers of the clients in a run.
pub(crate) fn clients(world: &World) -> RangeInclusive<u8> {
    1..=2 + u8::try_from(world.choose(u64::from(world.options.clients) - 1)).expect("few")
}

/// Waits for clients, which must finish soon after the faults are over.
pub(crate) async fn end_in_time(world: &World, working: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = working => {}
        () = healed_time_is_over(world) => world.violation("the clients are stuck"),
    }
}

/// Starts the faults one after the other, waits until all are over, and heals everything.
pub(crate) async fn run_faults(world: &Arc<World>, inject: impl Fn(Arc<World>) -> BoxFuture<'static, ()>) {
    let mut running: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
    for _ in 0..world.options.faults {
        let gap_ms = world.pick(&[50, 600, 1_500]);
        let gap = world.pause(gap_ms);
        tokio::pin!(gap);
        loop {
            tokio::select! {
                biased;
                () = &mut gap => break,
                Some(()) = running.next(), if !running.is_empty() => {}
            }
        }
        running.push(inject(world.clone()));
    }
    heal_all(world);
    let ending = async { while running.next().await.is_some() {} };
    tokio::select! {
        biased;
        () = ending => {}
        () = tokio::time::sleep(Duration::from_secs(HEALED_SECONDS_MAX)) => {
            world.violation("a fault or a repair does not end");
        }
    }
    world.is_faulting.store(false, Ordering::SeqCst);
    heal_all(world);
}

fn heal_all(world: &World) {
    world.schedule("peace");
    world.network.heal();
    world.nodes.values().for_each(|node| node.clock.correct_time());
    world
        .network
        .set_conditions(crate::world::network::NetworkConditions { delay_ms: 2, ..Default::default() });
}

/// Waits until clients must have finished: some time after the last fault.
async fn healed_time_is_over(world: &World) {
    while world.is_faulting.load(Ordering::SeqCst) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    tokio::time::sleep(Duration::from_secs(HEALED_SECONDS_MAX)).await;
}
