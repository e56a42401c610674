//! Checks that the values of a confined database are on no node outside of its area.
//!
//! Once `psdbPlacement` says that nothing is pending, the stores and Raft logs of the nodes abroad are searched for the database's marks.
//! A node without any is barred from the database (`world::marks`). Invariant: only the operator lifts a bar, by a command that makes
//! the node part of the area, or that brings data from elsewhere into the database.

use base::NodeId;
use bytes::Bytes;
use router::{ClusterBackend, PlacementRequest};
use storage::{Direction, KeyRange, RaftLog, Store};

use super::clients::DATABASES;
use super::operator::Operator;
use crate::cluster::check::RECOVERY_SECONDS_MAX;
use crate::world::{World, sleep_ms};

/// How long a running node may take to delete a replica that has left its group, in seconds.
const DELETION_SECONDS_MAX: u64 = 15;

/// Searches the nodes abroad for each confined database that is said to be in place.
pub(super) async fn check(operator: &mut Operator<'_>) {
    for database in DATABASES {
        if operator.area_of(database).is_some() {
            let outcome =
                if check_database(operator, database).await { "in place" } else { "pending or unknown" };
            operator.world.count("check: confined databases", outcome);
        }
    }
}

/// Without faults, each database must get into its area, if the area has enough nodes.
pub(super) async fn check_at_end(operator: &mut Operator<'_>) -> Result<(), String> {
    for database in DATABASES {
        if operator.area_of(database).is_none_or(|area| operator.nodes_given(area) < operator.factor as usize)
        {
            continue;
        }
        let mut seconds = 0..RECOVERY_SECONDS_MAX;
        while !check_database(operator, database).await {
            seconds.next().ok_or_else(|| format!("the placement of {database} stays pending"))?;
            sleep_ms(1_000).await;
        }
    }
    Ok(())
}

/// Lifts the bars of the nodes that are not abroad by what the operator is about to command.
pub(super) fn lift_bars(operator: &mut Operator<'_>) {
    operator.in_place.clear();
    operator.world.marks.lock().barred.retain(|(node, database)| is_abroad(operator, *node, database));
}

/// Bars an empty node from the databases that are in place elsewhere.
pub(super) fn bar_new_node(operator: &Operator<'_>, node: NodeId) {
    let elsewhere = operator.in_place.iter().filter(|database| is_abroad(operator, node, database));
    operator.world.marks.lock().barred.extend(elsewhere.map(|database| (node, *database)));
}

fn is_abroad(operator: &Operator<'_>, node: NodeId, database: &'static str) -> bool {
    let known = operator.area_of(database).zip(operator.machines.get(&node));
    known.is_some_and(|(area, machine)| !area.contains(machine.place))
}

/// Returns whether the database is said to be in place.
async fn check_database(operator: &mut Operator<'_>, database: &'static str) -> bool {
    let world = operator.world;
    let request = PlacementRequest { database: Some(database.to_owned()), ..Default::default() };
    let reply = operator.ask(|router| async move { router.placement(request).await }).await;
    world.trace(&format!("the placement of {database}: {reply:?}"));
    if !reply.is_ok_and(|reply| reply.get_i64("pending").is_ok_and(|pending| pending == 0)) {
        return false;
    }
    operator.in_place.insert(database);
    let up = operator.up();
    // A node whose last link is broken is cut off, and does not learn that its replicas have left.
    let is_linked =
        |node: NodeId| up.iter().any(|other| *other != node && world.network.has_link(node, *other));
    for node in up.iter().copied().filter(|node| is_abroad(operator, *node, database) && is_linked(*node)) {
        let is_barred = world.marks.lock().barred.contains(&(node, database));
        let mut seconds = 0..if is_barred { 0 } else { DELETION_SECONDS_MAX };
        while let Some(found) = search(world, node, database).unwrap_or_else(|fault| Some(fault.to_string()))
        {
            if seconds.next().is_none() {
                world.violation(format!(
                    "a value is abroad: nothing of {database} is pending, but {node} has {found}"
                ));
                break;
            }
            sleep_ms(1_000).await;
        }
        world.marks.lock().barred.insert((node, database));
        world.count("check: confined databases", "nodes abroad searched");
    }
    true
}

/// Describes a mark of the database in the store or the Raft log of a running node.
fn search(world: &World, node: NodeId, database: &str) -> storage::Result<Option<String>> {
    let Some(process) = world.node(node).process() else { return Ok(None) };
    let ((store, log), marks) = (process.engines(), world.marks.lock());
    let find = |bytes: &Bytes| marks.find(bytes).into_iter().find(|(_, owner)| *owner == database);
    for name in store.keyspaces()? {
        for pair in store.view(name)?.scan(KeyRange::prefix(Bytes::new()), Direction::Forward) {
            let (key, value) = pair?;
            if let Some((mark, _)) = find(&key).or_else(|| find(&value)) {
                let catalog = process.host.catalog_state();
                let owner =
                    catalog.and_then(|catalog| Some(catalog.placement(name.shard)?.0.namespace.to_string()));
                return Ok(Some(format!(
                    "{mark} in the store of {} ({})",
                    name.shard,
                    owner.unwrap_or_default()
                )));
            }
        }
    }
    for replica in log.replicas()? {
        let Some((first, last)) = log.bounds(replica)? else { continue };
        if let Some((mark, _)) =
            log.entries(replica, first, last.next(), usize::MAX)?.iter().find_map(|entry| find(&entry.data))
        {
            return Ok(Some(format!("{mark} in the Raft log of {replica}")));
        }
    }
    Ok(None)
}
