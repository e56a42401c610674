//! Resharding: replaces shards of a collection by others with the same documents. Splits, merges and new shard keys all
//! use it.
//!
//! The catalog's leader evaluates the steps, and the nodes of the shards' primaries perform the work that the record
//! describes (`controller::copy_shard`). Each step is one entry of the catalog:
//!
//! 1. `BeginReshard`: the targets are created and receive documents. The sources are copied and record their changes.
//!    Targets that are built from tables report `Born` before they get any change (`unborn`).
//! 2. `CaughtUp` from every source: few changes are left to copy. With the last one, the sources must be sealed.
//! 3. `Complete` from every source: it is sealed and completely copied. With the last one, the targets replace the
//!    sources in the shard map, and the sources are retired: their replicas are removed.
//!
//! A reshard may consist of independent groups, such as the splits of many shards (`record::groups`). They take these steps together.
//!
//! `Abort`, at any step before the last, retires the targets, and the sources continue to serve.
//!
//! Invariants: exactly one shard of the shard map owns each hash. A collection has one reshard at a time. The hash
//! range of a shard never changes.

use base::{
    Code, CollectionId, Epoch, Error, IndexId, NodeId, ReplicaId, ReshardId, Result, ShardId, Timestamp,
};
use document::HashRange;
use storage::KvBatch;

use super::drops::{Circumstance, Occasion};
use super::nodes::{forget_retired, new_replica};
use super::preconditions::active_collection;
use super::{drops, implicit, nodes, placement_key, unborn};
use crate::policy::{Policy, voters_among};
use crate::record::first_epoch;
use crate::state::{Counters, put_collection, put_counters};
use crate::{
    Birth, Catalog, CollectionRecord, Failure, IndexSpec, IndexState, ReplicaPlacement, Reply, Reshard,
    ReshardGroup, ReshardOutcome, ReshardPhase, ReshardPlan, ReshardStep, ShardPlacement, placement,
};

pub(super) fn begin_reshard(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    seen: u64,
    plan: &ReshardPlan,
    occasion: Occasion<'_>,
) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    if let Some(id) = begun_before(&record, plan.token) {
        return Ok(Reply::Reshard(id));
    }
    check_free(&record)?;
    if seen != record.reshards {
        let message = "the collection was resharded since the proposer read the catalog";
        return Err(Error::new(Code::WRITE_CONFLICT, message));
    }
    let mut groups = plan.groups(&record);
    if groups.len() == 1 {
        groups.clear();
    }
    check_plan(&record, plan, &groups)?;
    placement_key::check_plan(&record, plan)?;
    if changes_nothing(&record, plan) {
        if record.key_pattern != plan.key_pattern {
            placement_key::forget(&mut record);
        }
        record.key_pattern = plan.key_pattern.clone();
        record.load_split.take_if(|_| plan.shards_min.is_some());
        record.shards_min = plan.shards_min.unwrap_or(record.shards_min);
        implicit::drop_needless(&mut record);
        implicit::add_implicit_indexes(&mut record, IndexState::Building);
        put_collection(batch, &record);
        return Ok(Reply::Done);
    }
    let mut counters = catalog.counters;
    let policy = catalog.policies().of(&record.namespace);
    let mut targets =
        new_shards(catalog, &mut counters, &policy, record.shard_map.epoch.next(), &plan.targets)?;
    unborn::choose_builders(catalog, &record, plan, &mut targets);
    implicit::drop_needless(&mut record);
    let has_buckets = record.options.time_series.is_some();
    let stamp = occasion.stamp.filter(|_| plan.options.is_some()).cloned();
    let successor = (stamp.is_some() && drops::is_worth_keeping(catalog, &record, occasion))
        .then_some(counters.collection);
    counters.collection = successor.map_or(counters.collection, CollectionId::next);
    note_birth(&mut record, plan, groups, has_buckets, successor);
    record.reshards += 1;
    let id = ReshardId(record.reshards);
    record.reshard = Some(Box::new(Reshard {
        id,
        sources: plan.sources.clone(),
        targets,
        shard_key: plan.shard_key.clone(),
        key_pattern: plan.key_pattern.clone(),
        phase: ReshardPhase::Copying,
        caught_up: Vec::new(),
        complete: Vec::new(),
        shards_min: plan.shards_min,
        token: plan.token,
        options: plan.options.clone(),
        paused: false,
        stamp,
    }));
    put_counters(batch, &counters);
    put_collection(batch, &record);
    Ok(Reply::Reshard(id))
}

/// Fails if new shards would have fewer voters than others in their area, because a node has left it by a change of its labels.
fn check_keeps_quorum(catalog: &Catalog, policy: &Policy) -> Result<()> {
    let (wanted, nodes) = (catalog.replicas_wanted(), catalog.policies().replicas_under(policy));
    let Some(area) = policy.only.as_ref().filter(|_| nodes < voters_among(wanted)) else { return Ok(()) };
    let is_there = |own: Policy| own.only == policy.only && own.region == policy.region;
    let shards = catalog
        .active()
        .filter(|record| is_there(catalog.policies().of(&record.namespace)))
        .flat_map(|record| &record.shard_map.shards);
    let voters = voters_among(shards.map(|shard| shard.replicas.len().min(wanted)).max().unwrap_or(0));
    if nodes + usize::from(catalog.policies().wants_witness(policy)) >= voters {
        return Ok(());
    }
    let message = format!(
        "shards in {area} have {voters} voters, but {area} has nodes for only {nodes}: check the --region and --zone of the nodes, or add a \
         node there"
    );
    Err(Error::new(Code::OPERATION_FAILED, message))
}

/// Fails unless a shard with voters on these nodes could elect a primary.
fn check_founders(catalog: &Catalog, nodes: &[NodeId], policy: &Policy) -> Result<()> {
    let alive = nodes.iter().filter(|node| catalog.node(**node).is_some_and(|node| !node.dead)).count();
    let majority = nodes.len() / 2 + 1;
    if alive >= majority {
        return Ok(());
    }
    let place = policy.only.as_ref().map_or("of this cluster".to_owned(), |area| format!("in {area}"));
    let message = match alive {
        0 => format!("no node {place} can hold data: each is dead, or has the role of a router only"),
        _ => format!(
            "a new shard needs {majority} of its {} replicas, but the live nodes {place} can hold only {alive}: start a dead node, or \
             add a node",
            nodes.len()
        ),
    };
    Err(Error::new(Code::OPERATION_FAILED, message))
}

/// Places new shards for these hashes, which are used from the epoch `since` on.
pub(super) fn new_shards(
    catalog: &Catalog,
    counters: &mut Counters,
    policy: &Policy,
    since: Epoch,
    ranges: &[HashRange],
) -> Result<Vec<ShardPlacement>> {
    check_keeps_quorum(catalog, policy)?;
    let mut copysets = placement::new_copysets(catalog, policy, ranges.len());
    let is_paired = catalog.pairs().begin_under(policy);
    let founders = if is_paired { 1 } else { usize::MAX };
    if let [(copies, _)] = copysets.as_mut_slice()
        && is_paired
        && since == first_epoch()
        && catalog.nodes().filter(|node| node.is_in_use() && policy.allows(&node.facts)).count()
            == copies.len()
    {
        // If all votes are on one of two nodes, the other node can be given up.
        copies.sort_by_key(|node| (catalog.node(*node).is_none_or(|node| !node.takes_replicas()), *node));
    }
    for (copies, witness) in &copysets {
        check_founders(
            catalog,
            &Vec::from_iter(copies.iter().chain(witness).copied().take(founders)),
            policy,
        )?;
    }
    let shards = ranges.iter().zip(copysets).map(|(hashes, (copies, witness))| {
        let shard = counters.shard;
        counters.shard = shard.next();
        let mut place = |node, founder| ReplicaPlacement { founder, ..new_replica(counters, node) };
        let replicas = copies.into_iter().enumerate().map(|(at, node)| place(node, at < founders)).collect();
        let witness = witness.map(|node| place(node, true));
        ShardPlacement { witness, is_paired, ..ShardPlacement::new(shard, *hashes, replicas, since) }
    });
    Ok(shards.collect())
}

pub(super) fn step_reshard(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    id: ReshardId,
    step: &ReshardStep,
    time: Timestamp,
) -> Reply {
    let Some(mut record) = resharding(catalog, collection, id) else { return Reply::Done };
    match step {
        ReshardStep::Born { target } => unborn::note_born(&mut record, *target),
        ReshardStep::Rebuild { target, builder } => {
            unborn::rebuild_target(catalog, batch, &mut record, *target, *builder)
        }
        ReshardStep::CaughtUp { source } => caught_up(&mut record, *source),
        ReshardStep::Complete { source } => complete(&mut record, *source, time),
        ReshardStep::Abort { failure } => abort(&mut record, failure),
        ReshardStep::Pause { paused } => pause(&mut record, *paused),
    }
    implicit::add_implicit_indexes(&mut record, IndexState::Building);
    forget_retired(&mut record, |placed| nodes::is_on_former_node(catalog, placed));
    keep_converted(catalog, batch, &mut record, time);
    put_collection(batch, &record);
    Reply::Done
}

/// If a conversion has just ended whose targets form a new collection: makes `record` that one, and keeps the former one as dropped.
fn keep_converted(catalog: &Catalog, batch: &mut KvBatch, record: &mut CollectionRecord, time: Timestamp) {
    let successor = record.shard_map.shards.first().and_then(|shard| record.birth(shard)?.collection);
    let Some((id, former)) = successor.filter(|id| *id != record.id).zip(catalog.collection(record.id))
    else {
        return;
    };
    let mut former =
        CollectionRecord { last_reshard: record.last_reshard.clone(), ..CollectionRecord::clone(former) };
    let stamp = former.reshard.take().and_then(|reshard| reshard.stamp);
    let occasion = Occasion { time, stamp: stamp.as_ref(), large: &[] };
    drops::put_dropped(catalog, batch, &former, occasion, &Circumstance::Converted);
    put_counters(batch, &Counters { drops: catalog.counters.drops + 1, ..catalog.counters });
    (record.id, record.retired, record.log.archived) = (id, Vec::new(), Vec::new());
    // Both may be in use after an undo. The first bytes of a UUID are all random.
    record.uuid.iter_mut().zip(id.get().to_le_bytes()).for_each(|(byte, other)| *byte ^= other);
}

/// The collection, if this reshard of it is running.
fn resharding(catalog: &Catalog, collection: CollectionId, id: ReshardId) -> Option<CollectionRecord> {
    let record = active_collection(catalog, collection).ok()?;
    record.reshard.as_ref().is_some_and(|reshard| reshard.id == id).then_some(record)
}

/// Records that a replica of a retired shard was removed.
pub(super) fn retired_replica_gone(batch: &mut KvBatch, record: &CollectionRecord, replica: ReplicaId) {
    let mut record = record.clone();
    forget_retired(&mut record, |placed| placed.replica == replica);
    put_collection(batch, &record);
}

/// Records the initial state of the targets, and removes that of shards that are no longer used.
fn note_birth(
    record: &mut CollectionRecord,
    plan: &ReshardPlan,
    groups: Vec<ReshardGroup>,
    has_buckets: bool,
    collection: Option<CollectionId>,
) {
    let since = record.shard_map.epoch.next();
    let used: Vec<Epoch> = record.shard_map.shards.iter().map(|shard| shard.since).collect();
    record.births.retain(|birth| used.contains(&birth.since));
    let ready = |(spec, state): &(IndexSpec, IndexState)| {
        (*state == IndexState::Ready && spec.id != IndexId(0)).then(|| spec.clone())
    };
    let indexes =
        record.indexes.iter().filter_map(ready).chain(record.ids_to_derive(&plan.shard_key)).collect();
    let (sources, shard_key) = (plan.sources.clone(), plan.shard_key.clone());
    let options = plan.options.as_ref().unwrap_or(&record.options).clone();
    record.births.push(Birth {
        since,
        sources,
        groups,
        shard_key,
        indexes,
        options,
        log_switch: record.log.switch,
        has_buckets,
        collection,
    });
}

fn reshard_of(record: &mut CollectionRecord) -> &mut Reshard {
    record.reshard.as_mut().expect("the collection was found by its reshard")
}

fn caught_up(record: &mut CollectionRecord, source: ShardId) {
    let reshard = reshard_of(record);
    note(&mut reshard.caught_up, source, &reshard.sources);
    if reshard.caught_up.len() == reshard.sources.len() && !reshard.paused {
        reshard.phase = ReshardPhase::Sealing;
    }
}

fn complete(record: &mut CollectionRecord, source: ShardId, time: Timestamp) {
    let reshard = reshard_of(record);
    if reshard.phase != ReshardPhase::Sealing {
        return;
    }
    note(&mut reshard.complete, source, &reshard.sources);
    if reshard.complete.len() == reshard.sources.len() {
        swap(record, time);
    }
}

pub(super) fn abort(record: &mut CollectionRecord, failure: &Failure) {
    let reshard = record.reshard.take().expect("the collection was found by its reshard");
    let unused: Vec<ShardId> = reshard.targets.iter().map(|target| target.shard).collect();
    placement_key::end_reshard(record, &record.shard_key.clone(), &reshard, Some(&failure.error().message));
    record.retired.extend(reshard.targets);
    record.note_archived(unused);
    record.last_reshard = Some(ReshardOutcome {
        id: reshard.id,
        failure: Some(failure.clone()),
        token: reshard.token,
        ended_ms: None,
    });
}

fn pause(record: &mut CollectionRecord, paused: bool) {
    let reshard = reshard_of(record);
    // Sealed sources delay clients, so a pause no longer applies.
    reshard.paused = paused && reshard.phase == ReshardPhase::Copying;
    // Sources that had caught up may be far behind when copying resumes.
    reshard.caught_up.clear();
}

/// Replaces the sources by the targets in the shard map.
fn swap(record: &mut CollectionRecord, time: Timestamp) {
    let reshard = record.reshard.take().expect("a reshard that is complete is there");
    let before = std::mem::replace(&mut record.shard_key, reshard.shard_key.clone());
    placement_key::end_reshard(record, &before, &reshard, None);
    if record.key_pattern != reshard.key_pattern {
        placement_key::forget(record);
    }
    let map = &mut record.shard_map;
    let is_source = |shard: &mut ShardPlacement| reshard.sources.contains(&shard.shard);
    record.retired.extend(map.shards.extract_if(.., is_source));
    map.shards.extend(reshard.targets.into_iter().map(|target| ShardPlacement { builder: None, ..target }));
    map.shards.sort_by_key(|shard| shard.hashes.first);
    map.epoch = map.epoch.next();
    assert!(map.covers_every_hash_once(), "a reshard keeps every hash owned by exactly one shard");
    record
        .load_split
        .take_if(|split| reshard.shards_min.is_some() || map.shards.len() < split.shards as usize);
    record.shards_min = reshard.shards_min.unwrap_or(record.shards_min);
    record.key_pattern = reshard.key_pattern;
    record.options = reshard.options.unwrap_or_else(|| std::mem::take(&mut record.options));
    record.adopt_derived_ids();
    placement_key::forget_if_excluded(record);
    record.last_reshard = Some(ReshardOutcome {
        id: reshard.id,
        failure: None,
        token: reshard.token,
        ended_ms: Some(time.millis()),
    });
}

fn note(list: &mut Vec<ShardId>, source: ShardId, sources: &[ShardId]) {
    if sources.contains(&source) && !list.contains(&source) {
        list.push(source);
    }
}

/// The reshard that a plan with this token started, if it is the last one.
fn begun_before(record: &CollectionRecord, token: u64) -> Option<ReshardId> {
    let under_way = record.reshard.as_ref().map(|reshard| (reshard.id, reshard.token));
    let over = record.last_reshard.as_ref().map(|last| (last.id, last.token));
    let known = [under_way, over].into_iter().flatten().find(|(_, known)| *known == token && token != 0);
    known.map(|(id, _)| id)
}

/// Fails when the collection is being resharded or indexed.
fn check_free(record: &CollectionRecord) -> Result<()> {
    let conflict = |message: String| Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
    let namespace = &record.namespace;
    if record.is_fenced {
        return conflict(format!("an undo is replacing {namespace}; retry in a moment"));
    }
    if record.reshard.is_some() {
        return conflict(format!(
            "{namespace} is already being resharded; wait for that reshard, or abort it"
        ));
    }
    match record.indexes.iter().find(|(_, state)| *state == IndexState::Building) {
        Some((spec, _)) => conflict(format!(
            "index {} of {namespace} is being built; reshard the collection after that",
            spec.name
        )),
        None => Ok(()),
    }
}

/// Whether the plan would change nothing.
fn changes_nothing(record: &CollectionRecord, plan: &ReshardPlan) -> bool {
    let owned: Vec<HashRange> = sources(record, &plan.sources).iter().map(|shard| shard.hashes).collect();
    plan.shard_key == record.shard_key
        && owned == plan.targets
        && plan.options.as_ref().is_none_or(|options| *options == record.options)
}

fn check_plan(record: &CollectionRecord, plan: &ReshardPlan, groups: &[ReshardGroup]) -> Result<()> {
    let refuse = |message: &str| Err(Error::new(Code::CANNOT_SPLIT, message));
    let shards = &record.shard_map.shards;
    let sources = sources(record, &plan.sources);
    if sources.is_empty() {
        return refuse("a reshard needs a source");
    }
    if sources.len() != plan.sources.len() {
        return refuse("these shards do not exist any more");
    }
    if groups.is_empty() {
        let Some(owned) = HashRange::join(sources.iter().map(|shard| shard.hashes)) else {
            return refuse("only neighbours can be merged");
        };
        if HashRange::join(plan.targets.iter().copied()) != Some(owned) {
            return refuse("the new shards must own the same hashes as the old ones");
        }
    }
    let changes_all = plan.shard_key != record.shard_key || plan.options.is_some();
    if changes_all && sources.len() != shards.len() {
        return refuse("a new shard key and new options need a reshard of all shards");
    }
    if shards.len() - sources.len() + plan.targets.len() > 1 {
        let options = plan.options.as_ref().unwrap_or(&record.options);
        if options.capped.is_some() {
            let message = format!(
                "can't shard the capped collection {}: its documents have one order of insertion",
                record.namespace
            );
            return Err(Error::new(Code::INVALID_OPTIONS, message));
        }
    }
    Ok(())
}

/// The shards with these ids, in the order of the shard map.
fn sources<'a>(record: &'a CollectionRecord, ids: &[ShardId]) -> Vec<&'a ShardPlacement> {
    record.shard_map.shards.iter().filter(|shard| ids.contains(&shard.shard)).collect()
}
