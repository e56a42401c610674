//! A month of operation: operators' commands, definitions and lasting faults in any order, while clients work.
//!
//! Each step is drawn from the state that the last one left, and no fault ends by itself. So commands meet a cluster that is already
//! degraded, and settings are changed a second time. Four promises are checked from outside:
//!
//! - A majority is one of the replication factor. The ledger counts the disks at each acknowledgement.
//! - `only` means only. [`confinement`] searches the nodes abroad after each step.
//! - What the health calls survivable is survived. [`survival`] causes such a loss after each step.
//! - A drain keeps the history. [`history`] lists it whenever a node has become empty.
//!
//! In the end all faults are mended, every group must reach its voters, and no acknowledged write may be missing.

mod layout;
mod clients;
mod operator;
mod confinement;
mod survival;
mod history;
mod faults;
mod nodes;
mod settings;
mod definitions;
pub(crate) mod state;

use std::sync::Arc;

use self::clients::Clients;
use self::operator::{Operator, Step};
use crate::cluster::check::{RECOVERY_SECONDS_MAX, await_none};
use crate::groups;
use crate::world::network::NetworkConditions;
use crate::world::{World, sleep_ms};

/// The steps for each fault of the options.
const STEPS_PER_FAULT: u64 = 2;

/// Runs a month from the creation of its cluster to the checks at the end.
pub(crate) async fn run(world: &Arc<World>) {
    // Lost messages would be a fault that the health cannot know of.
    world
        .network
        .set_conditions(NetworkConditions { delay_ms: world.pick(&[0, 2, 5]), ..Default::default() });
    let clients = Clients::new(world);
    let mut operator = Operator::new(world, &clients);
    if let Err(what) = begin(&mut operator).await {
        return world.violation(format!("the cluster does not form: {what:?}"));
    }
    let steps = async {
        for _ in 0..world.options.faults * STEPS_PER_FAULT {
            take_step(&mut operator).await;
            world.pause(world.pick(&[0, 300, 2_500])).await;
            history::check(&mut operator).await;
            confinement::check(&mut operator).await;
            survival::check(&mut operator).await;
        }
    };
    tokio::select! {
        biased;
        () = steps => {}
        _ = futures::future::join(clients.work(1), clients.work(2)) => {}
    }
    if let Err(what) = end(&mut operator).await {
        world.violation(format!("after all faults were mended, {what}"));
    }
}

async fn begin(operator: &mut Operator<'_>) -> Step {
    nodes::form(operator).await?;
    // Two nodes with data and a witness need no setting.
    let with_data = operator.machines.values().filter(|machine| !machine.is_witness).count();
    if operator.world.options.has_witnesses() && (with_data > 2 || operator.world.chance(50)) {
        settings::set_factor(operator, 2).await?;
    }
    settings::turn_everything_on(operator).await?;
    definitions::create(operator).await
}

/// Draws steps until one is possible.
async fn take_step(operator: &mut Operator<'_>) {
    loop {
        let is_degraded = operator.has_faults();
        let (name, step) = match operator.world.choose(56) {
            0..=5 => ("confine", settings::confine(operator).await),
            6..=7 => ("set a home or a loss to survive", settings::set_home(operator).await),
            8 => ("reset a placement", settings::reset_placement(operator).await),
            9..=10 => ("change the factor", settings::change_factor(operator).await),
            11 => ("switch the balancer", settings::switch_balancer(operator).await),
            12..=13 => ("add a node", nodes::add(operator).await),
            14..=15 => ("drain a node", nodes::drain(operator).await),
            16 => ("cancel a drain", nodes::cancel_drain(operator).await),
            17..=19 => ("remove a node", nodes::remove(operator).await),
            20..=21 => ("replace a node", nodes::replace(operator).await),
            22 => ("relabel a node", nodes::relabel(operator).await),
            23..=25 => ("upgrade", nodes::upgrade(operator).await),
            26..=28 => ("create", definitions::create(operator).await),
            29..=31 => ("reshard", definitions::reshard(operator).await),
            32..=35 => ("fail a unique index", definitions::fail_index(operator).await),
            36 => ("create indexes", definitions::create_indexes(operator).await),
            37 => ("drop", definitions::drop_collection(operator, false).await),
            38..=39 => ("drop and keep", definitions::drop_collection(operator, true).await),
            40..=41 => ("undo a drop", definitions::undo_drop(operator).await),
            42 => ("rename", definitions::rename(operator).await),
            43..=45 => ("lose a node", faults::lose_node(operator).await),
            46..=48 => ("fill a disk", faults::fill_disk(operator).await),
            49 => ("break a link", faults::break_link(operator).await),
            50 => ("lose a zone or region", faults::lose_area(operator).await),
            51 => ("abandon a failing index", definitions::abandon_index(operator).await),
            _ => ("mend a fault", faults::mend_one(operator).await),
        };
        let outcome = match step {
            Err(operator::NotDone::Impossible) => continue,
            Err(operator::NotDone::Refused(_)) => "refused",
            Ok(()) if is_degraded => "beside a fault",
            Ok(()) => "without a fault",
        };
        return operator.world.count(&format!("step: {name}"), outcome);
    }
}

async fn end(operator: &mut Operator<'_>) -> Result<(), String> {
    let world = operator.world;
    operator.mend_all().await;
    if let Err(operator::NotDone::Refused(error)) = nodes::upgrade(operator).await {
        return Err(format!("the upgrade is refused: {error}"));
    }
    await_none(RECOVERY_SECONDS_MAX, || lacking_voters(world)).await?;
    confinement::check_at_end(operator).await?;
    history::check(operator).await;
    world.members().into_iter().for_each(|node| world.node(node).power_off(world));
    sleep_ms(1).await;
    for node in world.members() {
        crate::faults::start(world, node).await;
    }
    survival::await_service(operator, survival::Service::Writes).await
}

/// Describes a group that has fewer voters than the operator has asked for.
fn lacking_voters(world: &World) -> Option<String> {
    let asked = world.ledger.lock().quorums.as_ref()?.asked();
    asked.into_iter().find_map(|(shard, asked)| {
        match groups::leader(world, shard).map(|leader| leader.membership()) {
            Some(membership) if membership.voters.len() >= asked => None,
            Some(membership) => Some(format!("{shard} does not reach {asked} voters: {membership:?}")),
            None => Some(format!("{shard} has no leader")),
        }
    })
}
