//! Determines whether a cluster matches its catalog, and checks it at the end of a run: restarts all nodes, waits until
//! the cluster matches its catalog, and checks the contents of all replicas and disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{LogIndex, NodeId, ReplicaId, ShardId};
use bson::Document;
use bytes::Bytes;
use catalog::placement::{voters_among, voters_max};
use catalog::policy::Policy;
use catalog::{Catalog, CollectionRecord, CollectionState, IndexState, ReplicaPlacement, ShardPlacement};
use document::ShardKey;
use futures::future::BoxFuture;
use query::encoding::TAG_STAGED;
use query::state::ShardState;
use router::Host;
use router::{ClusterBackend, Router};
use storage::{Direction, KeyRange};

use super::client::THINGS;
use super::shards;
use crate::boot::NEWER;
use crate::groups::{self, Member};
use crate::options::Kind;
use crate::rpc::call_router;
use crate::world::World;
use crate::world::members::RunningMember;
use crate::{check, faults};

/// Simulated time within which a healed cluster must match its catalog, in seconds.
pub(crate) const RECOVERY_SECONDS_MAX: u64 = 120;
/// Replicas of each shard, if there are enough nodes.
const REPLICATION_FACTOR: usize = 3;
/// Entries that a replica may lack and still count as up to date while clients write.
const LAG_ENTRIES_MAX: u64 = 5;
/// Timeout of a request, in milliseconds.
const TIMEOUT_MS: u64 = 10_000;
/// Simulated time within which a dropped replica must be removed, in seconds. It may first wait for a successor.
const DROP_SECONDS_MAX: u64 = 4;

/// Runs the checks at the end of a run.
pub(super) async fn check(world: &Arc<World>) {
    check::check_answers(&mut world.history.lock());
    for node in world.members() {
        let _busy = world.node(node).busy.lock().await;
        world.node(node).power_off(world);
        faults::start(world, node).await;
    }
    while !shards::pause(world, false).await {}
    // Stop the balancer, which would continue to move replicas during the checks.
    while call_router(world, world.pick(&world.members()), TIMEOUT_MS, stop_balancer).await.is_err() {
        world.pause(200).await;
    }
    if let Err(what) =
        await_none(RECOVERY_SECONDS_MAX, || unsettled(world).or_else(|| open_transaction(world))).await
    {
        return world.violation(format!("the cluster does not match its catalog: {what}"));
    }
    // Wait until dropped replicas are removed, and incomplete ones too.
    tokio::time::sleep(Duration::from_secs(DROP_SECONDS_MAX)).await;
    let Some(catalog) = catalog(world) else { return world.violation("the catalog has no leader") };
    check_catalogs(world);
    for record in catalog.collections() {
        check_collection(world, record).await;
    }
    world.members().into_iter().for_each(|node| world.node(node).kill());
    check_disks(world, &catalog);
}

fn stop_balancer(router: Arc<Router>) -> BoxFuture<'static, base::Result<()>> {
    Box::pin(async move { router.set_balancer(false).await })
}

/// Waits, while clients work, until all data that is acknowledged now has the required number of replicas. Returns
/// whether it succeeded.
pub(super) async fn is_replicated(world: &Arc<World>, seconds: u64) -> bool {
    let Some(before) = catalog(world) else { return false };
    await_none(seconds, || unreplicated(world, &before)).await.is_ok()
}

/// Whether all data in the catalog has the required number of replicas now.
pub(super) fn is_replicated_now(world: &World) -> bool {
    catalog(world).is_some_and(|now| unreplicated(world, &now).is_none())
}

/// Calls `find` until it finds nothing. Returns its last result if that takes too long.
pub(crate) async fn await_none(seconds: u64, find: impl Fn() -> Option<String>) -> Result<(), String> {
    for _ in 0..seconds * 10 {
        if find().is_none() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    find().map_or(Ok(()), Err)
}

/// Describes a replica that has a prepared transaction, a commit record or an area.
pub(super) fn open_transaction(world: &World) -> Option<String> {
    let mut replicas = world.processes().into_iter().flat_map(|(_, process)| process.host.shards());
    let open =
        replicas.find(|replica| replica.state().has_open_transactions() || !replica.state().is_settled())?;
    Some(format!("{} has open transactions: {:?}", open.shard(), open.state()))
}

/// Describes a shard that lacks replicas, among those that existed before and still exist.
fn unreplicated(world: &World, before: &Catalog) -> Option<String> {
    let Some(now) = catalog(world) else { return Some("the catalog has no leader".to_owned()) };
    let nodes = world.members().len();
    let placed_catalog = &now.cluster().catalog;
    if placed_catalog.len() != nodes {
        return Some(format!("the catalog is on {placed_catalog:?}, and there are {nodes} nodes"));
    }
    if let Some(what) = unsettled_group(world, CATALOG_SHARD, placed_catalog, LAG_ENTRIES_MAX) {
        return Some(what);
    }
    let is_ended = |shard: &ShardId| now.kept(*shard).is_none();
    if let Some(ended) = now.collections().flat_map(|record| record.logging_shards()).find(is_ended) {
        return Some(format!("the change log of {ended} is not archived"));
    }
    let kept = now.active().filter(|record| before.collection(record.id).is_some()).chain(now.archives());
    kept.flat_map(|record| record.kept_shards()).find_map(|placement| {
        let lacking = (!is_complete(&now, placement))
            .then(|| format!("{} lacks replicas: {placement:?}", placement.shard));
        lacking.or_else(|| unsettled_group(world, placement.shard, &with_witness(placement), LAG_ENTRIES_MAX))
    })
}

/// Whether the catalog has placed all copies of a shard, and its witness if it needs one.
fn is_complete(catalog: &Catalog, placement: &ShardPlacement) -> bool {
    placement.replicas.len() == catalog.replicas_wanted()
        && placement.witness.is_some() == catalog.policies().wants_witness(&Policy::default())
}

fn with_witness(placement: &ShardPlacement) -> Vec<ReplicaPlacement> {
    placement.replicas.iter().chain(&placement.witness).cloned().collect()
}

/// Describes a difference between the cluster and its catalog.
fn unsettled(world: &World) -> Option<String> {
    let members = world.members();
    let is_serving =
        |node: &NodeId| world.node(*node).process().and_then(|process| process.router()).is_some();
    if let Some(node) = members.iter().find(|node| !is_serving(node)) {
        return Some(format!("{node} does not serve"));
    }
    let catalog = match catalog(world) {
        Some(catalog) => catalog,
        None => return Some("the catalog has no leader".to_owned()),
    };
    let version = catalog.cluster().version;
    if version != NEWER.max {
        return Some(format!("the cluster is at version {version}, and every node has been upgraded"));
    }
    let placed_catalog = &catalog.cluster().catalog;
    if placed_catalog.len() != members.len() {
        return Some(format!("the catalog is on {placed_catalog:?}, and the nodes are {members:?}"));
    }
    let mut placed = BTreeMap::from([(CATALOG_SHARD, placed_catalog.clone())]);
    for record in catalog.collections() {
        if record.state == CollectionState::Dropping {
            return Some(format!("{} is not removed yet", record.namespace));
        }
        if let Some(reshard) = &record.reshard {
            return Some(format!("{} is still being resharded: {reshard:?}", record.namespace));
        }
        if !record.retired.is_empty() {
            return Some(format!("shards of {} are not removed yet: {:?}", record.namespace, record.retired));
        }
        if record.indexes.iter().any(|(_, state)| *state != IndexState::Ready) {
            return Some(format!("indexes of {} are not complete: {:?}", record.namespace, record.indexes));
        }
        for placement in &record.shard_map.shards {
            if !is_complete(&catalog, placement)
                || !placement.leaving.is_empty()
                || !placement.leaving_witnesses.is_empty()
            {
                return Some(format!("{} lacks replicas: {placement:?}", placement.shard));
            }
            placed.insert(placement.shard, with_witness(placement));
        }
    }
    let of_group = |(shard, replicas): (&ShardId, &Vec<_>)| unsettled_group(world, *shard, replicas, 0);
    let groups = placed.iter().find_map(of_group);
    groups.or_else(|| members.iter().find_map(|node| unplaced_replica(world, *node, &placed)))
}

fn unsettled_group(
    world: &World,
    shard: ShardId,
    placed: &[ReplicaPlacement],
    lag_entries_max: u64,
) -> Option<String> {
    let Some(leader) = groups::leader(world, shard) else { return Some(format!("{shard} has no leader")) };
    let membership = leader.membership();
    let wanted: BTreeMap<ReplicaId, NodeId> =
        placed.iter().map(|placed| (placed.replica, placed.node)).collect();
    let most = catalog(world).filter(|_| shard == CATALOG_SHARD).map(|catalog| voters_max(&catalog, shard));
    let voters = voters_among(placed.len().min(most.unwrap_or(REPLICATION_FACTOR)));
    if membership.is_joint() || membership.nodes != wanted || membership.voters.len() != voters {
        return Some(format!("{shard} has {membership:?}, and placed are {placed:?}"));
    }
    let behind = wanted.iter().find(|(replica, _)| {
        // A replica that does not know yet that a change is committed may still need the vote of a removed replica.
        let is_close = |member: RunningMember| {
            member.applied.get() + lag_entries_max >= leader.commit().get()
                && member.membership.voters == membership.voters
                && !member.membership.is_joint()
        };
        !world.running_member(shard, **replica).is_some_and(is_close)
    });
    behind.map(|(replica, node)| format!("{replica} of {shard} on {node} is behind"))
}

/// Finds a replica that the catalog did not place on the node.
fn unplaced_replica(
    world: &World,
    node: NodeId,
    placed: &BTreeMap<ShardId, Vec<ReplicaPlacement>>,
) -> Option<String> {
    let process = world.node(node).process()?;
    let is_placed = |shard: &ShardId| {
        placed.get(shard).is_some_and(|replicas| replicas.iter().any(|replica| replica.node == node))
    };
    let witnesses = process.host.witnesses().into_iter().map(|witness| witness.shard);
    let unplaced = process
        .host
        .replicas()
        .into_iter()
        .map(|status| status.name.shard)
        .chain(witnesses)
        .find(|shard| !is_placed(shard));
    unplaced.map(|shard| format!("{node} has a replica of {shard} that the catalog did not place there"))
}

/// The catalog's state on its leader.
pub(crate) fn catalog(world: &World) -> Option<Arc<Catalog>> {
    match groups::leader(world, CATALOG_SHARD)? {
        Member::Catalog(handle) => Some(handle.state()),
        Member::Shard(_) => None,
    }
}

/// Checks every copy of the catalog against the history.
fn check_catalogs(world: &World) {
    for node in world.members() {
        let Some(catalog) = world.node(node).process().and_then(|process| process.host.catalog_state())
        else {
            continue;
        };
        let found: BTreeSet<String> =
            catalog.active().map(|record| record.namespace.collection.clone()).collect();
        check::check_collections(&mut world.history.lock(), &found);
    }
}

/// Checks every replica of a collection's shards against the history, itself and the shard map, and the replicas of
/// each shard against each other.
async fn check_collection(world: &Arc<World>, record: &CollectionRecord) {
    // The documents of the first replicas of all shards, then those of the second ones, and so on.
    let mut copies: Vec<Vec<Document>> = Vec::new();
    for placement in &record.shard_map.shards {
        let mut seen: BTreeMap<LogIndex, (ReplicaId, Vec<(Bytes, Bytes)>)> = BTreeMap::new();
        for (at, ReplicaPlacement { replica, node, .. }) in placement.replicas.iter().enumerate() {
            let Some(process) = world.node(*node).process() else { continue };
            let contents = match read_all(world, &process.host, record, placement).await {
                Ok(contents) => contents,
                Err(error) => {
                    world.violation(format!("reading {replica} of {}: {error}", placement.shard));
                    continue;
                }
            };
            let Contents { applied, pairs, mut documents } = contents;
            let (other, first) = seen.entry(applied).or_insert_with(|| (*replica, pairs.clone()));
            if *first != pairs {
                world.violation(format!("{replica} and {other} of {} differ at {applied}", placement.shard));
            }
            copies.resize_with(copies.len().max(at + 1), Vec::new);
            copies[at].append(&mut documents);
        }
    }
    let is_in_history = record.namespace.collection == THINGS && world.options.kind() == Kind::Cluster;
    for documents in copies.iter().filter(|_| is_in_history) {
        check::check_documents(&mut world.history.lock(), documents);
    }
}

/// The contents of a replica.
struct Contents {
    applied: LogIndex,
    pairs: Vec<(Bytes, Bytes)>,
    documents: Vec<Document>,
}

async fn read_all(
    world: &World,
    host: &Host,
    record: &CollectionRecord,
    placement: &ShardPlacement,
) -> base::Result<Contents> {
    let gone = || base::Error::new(base::Code::STALE_CONFIG, "the replica is missing");
    let handle = host.shard(placement.shard).ok_or_else(gone)?;
    let (view, state) = handle.read_behind().await?;
    let documents = check::read_documents(view.as_ref()).map_err(|fault| handle.report(fault))?;
    check_owned(world, record, placement, &state, &documents);
    check::check_indexes(&mut world.history.lock(), &state, view.as_ref());
    if state.staged.is_empty()
        && view.scan(KeyRange::prefix(vec![TAG_STAGED]), Direction::Forward).next().is_some()
    {
        world.violation(format!("{} has staged keys without an area", placement.shard));
    }
    let users = KeyRange { start: Bytes::from_static(&[2]), end: None };
    let pairs = view.scan(users, Direction::Forward).collect::<storage::Result<_>>();
    let applied = view.applied_index().map_err(|fault| handle.report(fault))?;
    Ok(Contents { applied, pairs: pairs.map_err(|fault| handle.report(fault))?, documents })
}

/// Checks a shard's state and documents against the shard map.
fn check_owned(
    world: &World,
    record: &CollectionRecord,
    placement: &ShardPlacement,
    state: &ShardState,
    documents: &[Document],
) {
    let shard = placement.shard;
    let range = placement.hashes;
    let key = ShardKey::from(record.shard_key.clone());
    if !state.serves() || state.noting.is_some() || state.hash_range != range || state.shard_key != key {
        world.violation(format!("{shard} is {state:?}, and the shard map has {placement:?} by {key:?}"));
    }
    for document in documents.iter().filter(|_| key.generation().is_none()) {
        let hash = key.hash(document::DocRef::Tree(document));
        if !hash.as_ref().is_ok_and(|hash| range.contains(*hash)) {
            world.violation(format!("{document} is in {shard}, which does not own {hash:?}"));
        }
    }
}

/// Checks the contents of every disk against the placements in the catalog.
fn check_disks(world: &World, catalog: &Catalog) {
    let shards = catalog.collections().flat_map(|record| &record.shard_map.shards);
    let all = shards
        .flat_map(|placement| placement.replicas.iter().chain(&placement.witness))
        .chain(&catalog.cluster().catalog);
    let placed: Vec<ReplicaPlacement> = all.cloned().collect();
    for node in world.members() {
        let here = placed.iter().filter(|placed| placed.node == node);
        check::check_disk(world, node, &here.map(|placed| placed.replica).collect());
    }
}
