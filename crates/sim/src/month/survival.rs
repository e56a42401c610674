//! Takes the health at its word: causes a loss that it calls survivable, and uses the data that it calls available.
//!
//! Surviving means that every collection can be read and written, and that the catalog can be changed. Invariant: the nodes that a
//! check switches off run again when it ends.

use std::collections::BTreeMap;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, NodeId, ReplicaId, ShardId};
use bson::{Bson, Document};
use catalog::SettingChange;
use router::{ClusterBackend, MonitoringBackend, OperationContext};
use storage::RaftLog;
use tokio::time::Instant;

use super::layout::Area;
use super::operator::{LastingFault, Operator};
use crate::faults;
use crate::groups::Member;
use crate::rpc::CallFailure;
use crate::world::{World, sleep_ms};

/// The time within which service must return.
const FAILOVER: Duration = Duration::from_secs(30);
/// So many documents mostly reach each shard of a collection.
const PROBE_DOCUMENTS: usize = 6;

/// What must work.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Reads,
    /// Reads too.
    Writes,
}

/// Asks a node for the health, and tests one of its statements.
pub(super) async fn check(operator: &mut Operator<'_>) {
    let (world, before) = (operator.world, voters(operator.world));
    let Some(health) = ask_health(operator).await else { return world.count("check: health", "no answer") };
    let Ok(survives) = health.get_document("survives") else {
        return world.violation(format!("the health does not say what is survived: {health}"));
    };
    // The reply is about the voters of a moment that has passed.
    if before != voters(world) || has_proposed_voters(world) {
        return world.count("check: health", "outdated");
    }
    let Some((loss, lost)) = world.draw(survivable_losses(operator, survives)) else {
        let summary = health.get_str("summary").unwrap_or_default();
        if health.get_str("level").is_ok_and(|level| level == "critical") {
            return world.count("check: health", "critical");
        }
        // Unless a link is broken, a group that is said to have a majority must elect a leader.
        let has_broken_link =
            operator.faults.iter().any(|fault| matches!(fault, LastingFault::BrokenLink(..)));
        if has_broken_link && health.get_array("unavailable").is_ok_and(|groups| !groups.is_empty()) {
            return world.count("check: health", "unavailable beside a broken link");
        }
        if let Err(what) = await_service(operator, Service::Reads).await {
            if !summary.contains("all data is available") && was_catalog_behind(operator, &health).await {
                return world.count("check: health", "in doubt without the catalog's leader");
            }
            world.violation(format!("the health says {summary:?}, but {what}"));
        }
        return world.count("check: health", "available, and survives nothing");
    };
    world.schedule(&format!("  check: {lost:?} are switched off"));
    if lost == operator.up() {
        return world
            .violation(format!("the health says that it survives {survives}, but only {lost:?} are up"));
    }
    lost.iter().for_each(|node| world.node(*node).power_off(world));
    if let Err(what) = await_service(operator, Service::Writes).await {
        world.violation(format!("the health says that it survives {survives}, but without {lost:?} {what}"));
    }
    world.count(
        &format!("check: loss of {loss}"),
        if operator.has_faults() { "beside a fault" } else { "without a fault" },
    );
    for node in lost {
        faults::start(world, node).await;
    }
}

async fn ask_health(operator: &Operator<'_>) -> Option<Document> {
    operator.ask(|router| async move { router.health(&OperationContext::default(), false).await }).await.ok()
}

/// The groups that the health calls unavailable, and whether each has a majority.
fn unavailable(health: &Document) -> BTreeMap<ShardId, bool> {
    let groups = health.get_array("unavailable").into_iter().flatten().filter_map(Bson::as_document);
    let parse = |group: &Document| {
        Some((ShardId(group.get_i64("shard").ok()?.unsigned_abs()), group.get_bool("hasMajority").ok()?))
    };
    groups.filter_map(parse).collect()
}

/// Whether the catalog had no leader, and the health now names a shard without a majority that it did not know then.
async fn was_catalog_behind(operator: &Operator<'_>, health: &Document) -> bool {
    let (before, now) = (unavailable(health), ask_health(operator).await.unwrap_or_default());
    before.contains_key(&CATALOG_SHARD)
        && unavailable(&now).iter().any(|(shard, has_majority)| !has_majority && !before.contains_key(shard))
}

/// One loss of each kind that is said to be survived.
fn survivable_losses(operator: &Operator<'_>, survives: &Document) -> Vec<(&'static str, Vec<NodeId>)> {
    let (mut losses, mut nodes) = (Vec::new(), operator.up());
    let count = usize::try_from(survives.get_i32("nodes").unwrap_or_default()).unwrap_or_default();
    while nodes.len() > count {
        let spared = operator.world.pick(&nodes);
        nodes.retain(|node| *node != spared);
    }
    if !nodes.is_empty() {
        losses.push((if count == 1 { "a node" } else { "several nodes" }, nodes));
    }
    let place = operator.machines[&operator.draw_up()].place;
    for (field, loss, area) in
        [("zone", "a zone", Area::Zone(place)), ("region", "a region", Area::Region(place.region))]
    {
        if survives.get_document(field).and_then(|domain| domain.get_bool("survives")).unwrap_or_default() {
            losses.push((loss, operator.up_in(area)));
        }
    }
    losses
}

/// The voters of each group, as its leader knows them.
fn voters(world: &World) -> BTreeMap<ShardId, Vec<ReplicaId>> {
    let mut voters = BTreeMap::new();
    for (_, process) in world.processes() {
        for shard in
            process.host.replicas().iter().filter(|status| status.is_leader).map(|status| status.name.shard)
        {
            voters.extend(
                Member::on(&process.host, shard).map(|leader| (shard, leader.membership().voters.clone())),
            );
        }
    }
    voters
}

/// Whether a leader has just proposed another membership, which may take effect at any moment.
fn has_proposed_voters(world: &World) -> bool {
    world.processes().iter().any(|(_, process)| {
        let log = process.engines().1;
        process.host.replicas().iter().filter(|status| status.is_leader).any(|status| {
            let Ok(Some((_, last))) = log.bounds(status.name.replica) else { return false };
            let open = log.entries(status.name.replica, status.commit.next(), last.next(), usize::MAX);
            open.is_ok_and(|entries| entries.iter().any(|entry| entry.kind != 0))
        })
    })
}

/// Waits until the service works through some node. Fails with the last error.
pub(super) async fn await_service(operator: &Operator<'_>, service: Service) -> Result<(), String> {
    let (began, mut node) = (Instant::now(), operator.draw_up());
    loop {
        // In turn, because chance could spend all the time on a node that is cut off.
        let up = operator.up();
        node = up[up.iter().position(|last| *last == node).map_or(0, |at| (at + 1) % up.len())];
        match probe(operator, node, service).await {
            Ok(()) => return Ok(()),
            Err((what, failure)) if began.elapsed() > FAILOVER => {
                return Err(format!("{what} keep failing: {failure:?}"));
            }
            // A failed unique index refuses writes until it is dropped. Quick probes would fill the small log of a witness meanwhile.
            Err((_, CallFailure::Refused(error))) if error.code == Code::DUPLICATE_KEY => {
                sleep_ms(2_000).await
            }
            Err(_) => sleep_ms(300).await,
        }
    }
}

async fn probe(
    operator: &Operator<'_>,
    node: NodeId,
    service: Service,
) -> Result<(), (&'static str, CallFailure)> {
    let clients = operator.clients;
    if service == Service::Writes {
        let number = i64::from(clients.new_number());
        let change = operator.ask(|router| async move {
            router.change_settings(vec![SettingChange::set("probe", number)?]).await
        });
        change.await.map_err(|failure| ("changes of the catalog", failure))?;
        clients
            .insert(node, &clients.names(), PROBE_DOCUMENTS)
            .await
            .map_err(|failure| ("writes", failure))?;
    }
    clients.read_all(node).await.map_err(|failure| ("reads", failure))
}
