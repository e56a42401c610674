//! A run of two Raft groups without a cluster around them. Clients and administrators use their replicas directly.
//!
//! The simulator itself creates, moves and removes replicas here. Most seeds run it.

mod checks_at_end;
mod client;
mod read_leases;
mod repair;
mod targeted;
mod witnesses;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::NodeId;

use self::client::Client;
use crate::faults::{
    self, degrade_network, partition, pause, restart_node, restart_several_nodes, set_wrong_clock, stall,
    transfer_leadership,
};
use crate::groups::{self, SHARD};
use crate::phases::{clients, end_in_time, run_faults};
use crate::world::World;

/// Runs the groups from their creation to the checks at the end.
pub(crate) async fn run(world: &Arc<World>) {
    groups::register_founders(world);
    for node in world.members() {
        faults::start(world, node).await;
    }
    let faulting = async {
        run_faults(world, |world| Box::pin(inject(world))).await;
        let _administering = world.administration.lock().await;
        repair::drop_removed_replicas(world).await;
    };
    futures::join!(run_clients(world), faulting);
    checks_at_end::check(world).await;
}

async fn run_clients(world: &Arc<World>) {
    let working = async {
        Client::new(world.clone(), 0).set_up().await;
        let run = |number: u8| {
            let mut client = Client::new(world.clone(), number);
            async move { client.run().await }
        };
        futures::future::join_all(clients(world).map(run)).await;
    };
    tokio::select! {
        biased;
        () = end_in_time(world, working) => {}
        () = keep_dropping_removed_replicas(world) => {}
        () = read_leases::hold_and_check(world) => {}
    }
}

/// Repeatedly drops removed replicas that a delayed snapshot created again, while clients may use them. Never returns.
async fn keep_dropping_removed_replicas(world: &Arc<World>) {
    loop {
        tokio::time::sleep(Duration::from_secs(2)).await;
        if !world.is_faulting.load(Ordering::SeqCst) {
            let _administering = world.administration.lock().await;
            repair::drop_removed_replicas(world).await;
        }
    }
}

/// Runs one fault from its start to its end.
async fn inject(world: Arc<World>) {
    let has_witnesses = world.options.has_witnesses();
    match world.choose(if has_witnesses { 36 } else { 30 }) {
        19..=20 | 26 if has_witnesses => witnesses::change_replicas(&world).await,
        30.. => witnesses::fail_over_to_a_lagging_copy(&world).await,
        0..=3 => restart_node(&world, target(&world)).await,
        4 => restart_several_nodes(&world).await,
        5..=6 => pause(&world, target(&world)).await,
        7 => stall(&world, target(&world)).await,
        8..=11 => partition(&world, target(&world)).await,
        12 => degrade_network(&world).await,
        13 => set_wrong_clock(&world, target(&world)),
        14..=15 => targeted::fail_new_leader(&world).await,
        16..=17 => targeted::fail_over_during_reads(&world).await,
        18 => transfer_leadership(&world).await,
        19..=20 => repair::change_replicas(&world).await,
        21 => repair::lose_a_disk(&world, false).await,
        22 => repair::lose_a_disk(&world, true).await,
        23 => targeted::delay_responses(&world).await,
        24 => targeted::alternate_leaders(&world).await,
        25 => targeted::return_leadership(&world).await,
        26 => targeted::remove_voters_in_two_terms(&world).await,
        27..=28 if read_leases::are_held(&world) => {
            read_leases::transfer_without_holder(&world).await.unwrap_or_default()
        }
        _ => targeted::isolate_leader_during_reads(&world).await,
    }
}

/// A node for a fault: often that of the leader.
fn target(world: &World) -> NodeId {
    let nodes = world.members();
    let leader = groups::leader_node(world, SHARD).filter(|_| world.chance(50));
    leader.unwrap_or_else(|| world.pick(&nodes))
}
