//! The steps of a month that change its nodes.
//!
//! Invariant: a disk is given up only after the cluster has agreed to remove its node, or if every group has a majority without it.

use base::NodeId;
use base::id::CATALOG_SHARD;
use base::versions::SUPPORTED;
use catalog::NodeFacts;
use catalog::locality::{REGION_LABEL, ZONE_LABEL};
use router::{FIRST_NODE, OperationContext};

use super::confinement;
use super::layout::NodeLabels;
use super::operator::{LastingFault, Machine, NotDone, Operator, Step};
use crate::cluster::check::{RECOVERY_SECONDS_MAX, await_none, catalog};
use crate::world::members::RunningMember;
use crate::{boot, faults, groups};

/// The most nodes at the same time.
const NODES_MAX: usize = 7;

/// Creates the cluster with the nodes of a layout.
pub(super) async fn form(operator: &mut Operator<'_>) -> Step {
    for (number, (place, is_witness)) in (1..).zip(NodeLabels::draw_layout(operator.world)) {
        let machine = Machine { number, place, is_witness, is_draining: false };
        if number == FIRST_NODE.get() {
            start(operator, FIRST_NODE, machine).await;
            introduce(operator, FIRST_NODE).await?;
        } else {
            join(operator, machine).await?;
        }
    }
    Ok(())
}

pub(super) async fn add(operator: &mut Operator<'_>) -> Step {
    let world = operator.world;
    if operator.machines.len() >= NODES_MAX || !world.has_room() {
        return Err(NotDone::Impossible);
    }
    let is_witness = world.options.has_witnesses() && world.chance(40);
    join(
        operator,
        Machine {
            number: world.joined() + 1,
            place: NodeLabels::draw(world),
            is_witness,
            is_draining: false,
        },
    )
    .await
}

pub(super) async fn drain(operator: &mut Operator<'_>) -> Step {
    let node = operator.draw_node(|_, machine| !machine.is_draining)?;
    operator
        .command(&format!("drain {node}"), move |router| async move { router.drain_node(node).await })
        .await?;
    operator.machines.entry(node).and_modify(|machine| machine.is_draining = true);
    Ok(())
}

pub(super) async fn cancel_drain(operator: &mut Operator<'_>) -> Step {
    let node = operator.draw_node(|_, machine| machine.is_draining)?;
    let what = format!("cancel the drain of {node}");
    operator.command(&what, move |router| async move { router.cancel_drain(node).await }).await?;
    operator.machines.entry(node).and_modify(|machine| machine.is_draining = false);
    Ok(())
}

/// Removes a node that is drained or lost. The cluster must refuse if it still needs the node.
pub(super) async fn remove(operator: &mut Operator<'_>) -> Step {
    let node = operator.draw_node(|node, machine| machine.is_draining || !operator.is_up(node))?;
    let asked = operator.draw_node(|other, _| other != node && operator.is_up(other))?;
    let what = format!("remove {node}");
    let removal = operator.command_at(asked, &what, move |router| async move {
        router.remove_node(&OperationContext::default(), node).await
    });
    removal.await?;
    give_up(operator, node);
    Ok(())
}

/// Starts a lost node with an empty disk, under its former name.
pub(super) async fn replace(operator: &mut Operator<'_>) -> Step {
    let has_room = operator.world.has_room();
    let node = operator.draw_node(|node, _| has_room && !operator.is_up(node) && has_majorities(operator))?;
    let machine = Machine { is_draining: false, ..operator.machines[&node] };
    give_up(operator, node);
    join(operator, machine).await
}

/// Restarts a node with other labels.
pub(super) async fn relabel(operator: &mut Operator<'_>) -> Step {
    let place = NodeLabels::draw(operator.world);
    let node = operator.draw_node(|node, machine| operator.is_up(node) && machine.place != place)?;
    let before = operator.machines[&node];
    operator.machines.insert(node, Machine { place, ..before });
    confinement::lift_bars(operator);
    let restarted = restart(operator, node).await;
    if restarted.is_err() {
        operator.machines.insert(node, before);
    }
    restarted
}

/// Restarts one node after the other with the present release. The cluster's version rises only when all nodes run it.
pub(super) async fn upgrade(operator: &mut Operator<'_>) -> Step {
    let world = operator.world;
    if std::mem::replace(&mut operator.is_upgraded, true) {
        return Err(NotDone::Impossible);
    }
    operator.mend_all().await;
    for node in world.members() {
        restart(operator, node).await?;
    }
    let is_raised = || catalog(world).is_some_and(|catalog| catalog.cluster().version == SUPPORTED.max);
    let waits = || (!is_raised()).then(|| "the cluster's version does not rise".to_owned());
    await_none(RECOVERY_SECONDS_MAX, waits).await.unwrap_or_else(|what| world.violation(what));
    Ok(())
}

fn facts(operator: &Operator<'_>, Machine { number, place, is_witness, .. }: Machine) -> NodeFacts {
    let labels = [(REGION_LABEL, place.region), (ZONE_LABEL, place.zone)];
    NodeFacts {
        labels: labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        versions: boot::older_versions(operator.world).filter(|_| !operator.is_upgraded).unwrap_or(SUPPORTED),
        storage: !is_witness,
        witness: is_witness,
        ..boot::facts(number)
    }
}

async fn join(operator: &mut Operator<'_>, machine: Machine) -> Step {
    let (facts, token) = (facts(operator, machine), format!("token {}", operator.clients.new_number()));
    let role = if machine.is_witness { " as a witness" } else { "" };
    let what = format!("machine {} joins in {}{role}", machine.number, machine.place);
    let (node, _) =
        operator.command(&what, |router| async move { router.join_node(token, facts).await }).await?;
    start(operator, node, machine).await;
    Ok(())
}

async fn start(operator: &mut Operator<'_>, node: NodeId, machine: Machine) {
    operator.machines.insert(node, machine);
    operator.world.add_member(node, machine.number);
    confinement::bar_new_node(operator, node);
    faults::start(operator.world, node).await;
}

async fn restart(operator: &mut Operator<'_>, node: NodeId) -> Step {
    operator.world.node(node).kill();
    faults::start(operator.world, node).await;
    introduce(operator, node).await
}

/// Tells the cluster the labels and the release of a node, as a server does when it starts.
async fn introduce(operator: &mut Operator<'_>, node: NodeId) -> Step {
    let machine = operator.machines[&node];
    let facts = facts(operator, machine);
    let what = format!("it starts in {} with version {}", machine.place, facts.versions.max);
    operator.command_at(node, &what, |router| async move { router.renew_node(facts).await }).await
}

/// Destroys a node with its disk.
fn give_up(operator: &mut Operator<'_>, node: NodeId) {
    let world = operator.world;
    world.schedule(&format!("the disk of {node} is destroyed"));
    world.node(node).kill();
    world.node(node).wipe();
    world.remove_member(node);
    operator.machines.remove(&node);
    operator.history.note_destroyed(node);
    operator.faults.retain(|fault| match fault {
        LastingFault::Down(other) | LastingFault::FullDisk(other) => *other != node,
        LastingFault::BrokenLink(ends, _) => !ends.contains(&node),
        LastingFault::CutOff(nodes, _) => *nodes != [node],
    });
}

/// Whether every group has a leader and a majority on the nodes that are up, by the membership of each replica there.
fn has_majorities(operator: &Operator<'_>) -> bool {
    let (world, up) = (operator.world, operator.up());
    let Some(catalog) = catalog(world) else { return false };
    let shards = catalog.collections().flat_map(|record| record.all_shards()).map(|placed| placed.shard);
    shards.chain([CATALOG_SHARD]).all(|shard| {
        let mut members = world.running_members(shard);
        members.retain(|member| up.contains(&member.node));
        let has_majority = |RunningMember { membership, .. }: &RunningMember| {
            let voting = members.iter().filter(|other| membership.voters.contains(&other.replica));
            !membership.is_joint() && 2 * voting.count() > membership.voters.len()
        };
        groups::leader_node(world, shard).is_some_and(|node| up.contains(&node))
            && members.iter().all(has_majority)
    })
}
