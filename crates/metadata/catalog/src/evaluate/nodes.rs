//! Evaluates the commands for nodes, and for adding, removing and moving replicas.
//!
//! [`Catalog::evaluate`] calls it. Invariants: a repeated command has no effect. A replica that loses its placement is
//! listed as leaving until its group's leader reports that it has left. A shard never loses its last replica.

use base::id::CATALOG_SHARD;
use base::{Code, Error, NodeId, ReplicaId, Result, ShardId};
use storage::KvBatch;

use super::witnesses::follow_copies;
use super::{version, witnesses};
use crate::balance::Model;
use crate::placement::REPLICATION_FACTOR_MAX;
use crate::policy::Policy;
use crate::record::encode;
use crate::state::{CLUSTER_KEY, COUNTERS_KEY, Catalog, Counters, collection_key, put_collection, put_node};
use crate::{
    BalancerSettings, ClusterRecord, CollectionRecord, CollectionState, Command, NodeRecord, NodeState,
    ReplicaPlacement, Reply, ShardPlacement,
};

pub(super) fn evaluate_nodes(catalog: &Catalog, batch: &mut KvBatch, command: &Command) -> Result<Reply> {
    match command {
        Command::DrainNode { node } => drain_node(catalog, batch, *node)?,
        Command::DrainNodes { nodes } => drain_nodes(catalog, batch, nodes)?,
        Command::CancelDrain { node } => change_node(catalog, batch, *node, |node| {
            node.state = NodeState::InUse;
        })?,
        Command::RemoveNode { node, keeps_quorums } => remove_node(catalog, batch, *node, *keeps_quorums)?,
        Command::MarkDead { node } => change_node(catalog, batch, *node, |node| node.dead = true)?,
        Command::MarkAlive { node } => change_node(catalog, batch, *node, |node| node.dead = false)?,
        Command::MarkSilent { node, is_silent } => {
            change_node(catalog, batch, *node, |node| node.is_silent = *is_silent)?
        }
        Command::MarkSpace { node, lacks_space } => {
            change_node(catalog, batch, *node, |node| node.lacks_space = *lacks_space)?
        }
        Command::MarkSlow { node, slow } => change_node(catalog, batch, *node, |node| node.slow = *slow)?,
        Command::WeighNodes { weights } => {
            for (node, weight) in weights {
                change_node(catalog, batch, *node, |node| node.weight_percent = *weight)?;
            }
        }
        Command::SetReplicationFactor { factor, changes_seen } => {
            set_replication_factor(catalog, batch, *factor, *changes_seen)?
        }
        Command::PlaceReplica { shard, node } => place_replica(catalog, batch, *shard, *node)?,
        Command::MoveReplica { shard, from, to, cancels_seen } => {
            move_replica(catalog, batch, *shard, *from, *to, *cancels_seen)?
        }
        Command::MoveWitness { shard, from, to, cancels_seen } => {
            witnesses::move_witness(catalog, batch, *shard, (*from, *to), *cancels_seen)?
        }
        Command::CancelMove { shard, replica, cancels_seen } => {
            cancel_move(catalog, batch, *shard, *replica, *cancels_seen)?
        }
        Command::RetireReplica { shard, node } => retire_replica(catalog, batch, *shard, *node)?,
        Command::ReplicaLeft { shard, replica, cancels_seen } => {
            replica_left(catalog, batch, *shard, *replica, *cancels_seen)
        }
        Command::SetBalancer { enabled } => {
            let settings = BalancerSettings { enabled: *enabled, ..catalog.cluster.balancer };
            change_balancer(catalog, batch, settings)?;
        }
        Command::ChangeBalancerSettings { settings } => change_balancer(catalog, batch, *settings)?,
        Command::RaiseVersion { to } => version::raise_version(catalog, batch, *to)?,
        other => unreachable!("{other:?} is not about nodes"),
    }
    Ok(Reply::Done)
}

/// A node of the cluster. Fails with `NodeNotFound`.
fn member(catalog: &Catalog, node: NodeId) -> Result<&NodeRecord> {
    let record = catalog.nodes.get(&node).filter(|record| record.is_member());
    let missing = || Error::new(Code::NODE_NOT_FOUND, format!("the cluster has no node #{}", node.get()));
    record.map(AsRef::as_ref).ok_or_else(missing)
}

fn change_node(
    catalog: &Catalog,
    batch: &mut KvBatch,
    node: NodeId,
    change: impl Fn(&mut NodeRecord),
) -> Result<()> {
    let before = member(catalog, node)?;
    let mut after = before.clone();
    change(&mut after);
    if after != *before {
        put_node(batch, &after);
    }
    Ok(())
}

fn drain_nodes(catalog: &Catalog, batch: &mut KvBatch, nodes: &[NodeId]) -> Result<()> {
    let mut changed = catalog.clone();
    for node in nodes {
        let mut own = KvBatch::default();
        drain_node(&changed, &mut own, *node)?;
        changed.apply(&own).expect("an evaluated batch can be applied");
        batch.append(own);
    }
    Ok(())
}

fn drain_node(catalog: &Catalog, batch: &mut KvBatch, node: NodeId) -> Result<()> {
    let record = member(catalog, node)?;
    if record.is_in_use() {
        let name = &record.facts.name;
        let factor = usize::try_from(catalog.cluster.replication_factor).unwrap_or(usize::MAX);
        let kept = catalog.nodes.values().filter(|other| other.is_in_use()).count();
        let left = catalog.nodes.values().filter(|other| other.takes_replicas() && other.id != node).count();
        if left == 0 {
            return Err(illegal(format!("no other node can take over the replicas of {name}")));
        }
        // With fewer nodes than the replication factor, fewer replicas were accepted already.
        if left < factor && kept >= factor {
            let message = format!(
                "without {name}, {left} nodes would be left for {factor} replicas of each shard: add a node first, or lower \
                 the replication factor with `psdb node replication {left}`"
            );
            return Err(illegal(message));
        }
    }
    if record.state == NodeState::Draining {
        return Ok(());
    }
    check_areas(catalog, catalog.replicas_wanted(), Some(record))?;
    let held = u32::try_from(catalog.members_on(node).count()).unwrap_or(u32::MAX);
    let drained = NodeRecord { state: NodeState::Draining, drain_total: held, ..record.clone() };
    put_node(batch, &drained);
    Ok(())
}

/// Fails if an area that must have all replicas of a database has fewer nodes than `replicas`. With `without`, only if it has that
/// node, which is then not counted.
fn check_areas(catalog: &Catalog, replicas: usize, without: Option<&NodeRecord>) -> Result<()> {
    for (database, policy) in catalog.policies().all() {
        let Some(area) = policy
            .only
            .as_ref()
            .filter(|_| without.is_none_or(|node| node.is_in_use() && policy.allows(&node.facts)))
        else {
            continue;
        };
        let staying = catalog
            .nodes()
            .filter(|node| node.takes_replicas() && Some(node.id) != without.map(|node| node.id));
        let (there, elsewhere): (Vec<_>, Vec<_>) = staying.partition(|node| policy.allows(&node.facts));
        if there.len() < replicas && !elsewhere.is_empty() {
            return Err(illegal(format!(
                "{} must stay in {area}, which would have {} nodes for {replicas} replicas of each shard: add a node there, or change \
                 `psdb placement`",
                database.unwrap_or("the cluster's data"),
                there.len()
            )));
        }
    }
    Ok(())
}

/// Fails if a node returns without its data outside of an area, so that its new replicas would take confined data there.
pub(super) fn check_stays_in_areas(
    catalog: &Catalog,
    gone: &NodeRecord,
    now: &crate::NodeFacts,
) -> Result<()> {
    let is_held = |record: &&std::sync::Arc<CollectionRecord>| {
        record.kept_shards().flat_map(|shard| &shard.replicas).any(|placed| placed.node == gone.id)
    };
    let mut policies = catalog
        .collections()
        .filter(is_held)
        .map(|record| catalog.policies().pinned(&catalog.policies().of(&record.namespace), None));
    match policies
        .find(|policy| policy.allows(&gone.facts) && !policy.allows(now))
        .and_then(|policy| policy.only)
    {
        None => Ok(()),
        Some(area) => Err(illegal(format!(
            "{} had data that must stay in {area}: start it with its former --region and --zone, or with another name and address",
            gone.facts.name
        ))),
    }
}

fn remove_node(catalog: &Catalog, batch: &mut KvBatch, node: NodeId, keeps_quorums: bool) -> Result<()> {
    if catalog.nodes.get(&node).is_some_and(|record| record.state == NodeState::Removed) {
        return Ok(());
    }
    let record = member(catalog, node)?;
    if catalog.nodes.values().all(|other| other.id == node || !other.takes_replicas()) {
        return Err(illegal(format!("{} is the last node that can hold data", record.facts.name)));
    }
    let held = catalog.members_on(node).count();
    let is_drained = record.state == NodeState::Draining && catalog.left_to_drain(record) == 0;
    if held > 0 && !record.dead && !is_drained {
        // Its drain may have ended while it was dead.
        if record.state == NodeState::Draining
            && !catalog.members_on(node).any(|(shard, _)| catalog.needs_replicas_of(shard))
        {
            let message = format!("{} is still deleting replicas: try again", record.facts.name);
            return Err(illegal(message));
        }
        let replicas = if held == 1 { "replica" } else { "replicas" };
        let message = format!(
            "{} has {held} {replicas}: drain it first, and wait until it is empty",
            record.facts.name
        );
        return Err(illegal(message));
    }
    if keeps_quorums && let Some(harm) = catalog.lowered_quorums(&[node], None).first() {
        return Err(illegal(format!(
            "{0} was not removed, because after this change, {harm}. `psdb node remove {0} --yes` does it all the same",
            record.facts.name
        )));
    }
    let mut counters = catalog.counters;
    put_node(batch, &NodeRecord { state: NodeState::Removed, ..record.clone() });
    reassign_replicas(catalog, batch, &mut counters, record)?;
    let mut cluster = catalog.cluster.as_ref().clone();
    let out = cluster.catalog.extract_if(.., |placed| placed.node == node);
    cluster.leaving.extend(out);
    batch.put(COUNTERS_KEY, encode(&counters));
    batch.put(CLUSTER_KEY, encode(&cluster));
    Ok(())
}

/// Places the replicas of a dead node on other nodes, as far as possible. `batch` has the removal of the node.
fn reassign_replicas(
    catalog: &Catalog,
    batch: &mut KvBatch,
    counters: &mut Counters,
    gone: &NodeRecord,
) -> Result<()> {
    let holds = |shard: &ShardPlacement| shard.all_members().any(|placed| placed.node == gone.id);
    let (after, mut witnesses) = (catalog.after(batch)?, catalog.witness_counts());
    let mut model = Model::new(catalog);
    for record in catalog.collections.values().filter(|record| record.all_shards().any(holds)) {
        let mut record = CollectionRecord::clone(record);
        if is_given_up_on(catalog, &record, gone.id) {
            forget_replicas(batch, &mut record, |placed| placed.node == gone.id);
            continue;
        }
        forget_ended(&mut record, gone.id);
        let (namespace, rule) = (record.namespace.clone(), witnesses::witness_rule(&after, &record));
        for shard in record.all_shards_mut().filter(|shard| holds(shard)) {
            if shard.members().any(|placed| placed.node == gone.id) && !is_elsewhere(catalog, shard, gone.id)
            {
                let message = format!(
                    "the only replica of shard {} of {} is on {}",
                    shard.shard, namespace, gone.facts.name
                );
                return Err(illegal(message));
            }
            if let Some(at) = shard.replicas.iter().position(|placed| placed.node == gone.id) {
                let taker = model.take_over(shard.shard, gone.id);
                unplace(shard, at, taker.map(|node| new_replica(counters, node)));
            }
            follow_copies(shard, &rule, &mut witnesses, counters);
        }
        put_collection(batch, &record);
    }
    Ok(())
}

/// Whether nothing replaces the replicas that a collection has had on a lost node: it was dropped, and is not kept or cannot be repaired.
pub(super) fn is_given_up_on(catalog: &Catalog, record: &CollectionRecord, gone: NodeId) -> bool {
    let is_lost = |placed: &&ReplicaPlacement| {
        placed.node == gone || catalog.node(placed.node).is_none_or(|node| node.dead)
    };
    let is_beyond_repair = |shard: &ShardPlacement| {
        2 * shard.all_members().filter(is_lost).count() > shard.all_members().count()
    };
    record.state == CollectionState::Dropping
        && (catalog.count_kept(record) == 0 || record.shard_map.shards.iter().any(is_beyond_repair))
}

/// Removes the replicas on a lost node from the shards of a collection that no longer need them. Returns whether there were any.
pub(super) fn forget_ended(record: &mut CollectionRecord, gone: NodeId) -> bool {
    let (lasting, mut is_changed) = (record.lasting_shards(), false);
    for shard in record.all_shards_mut().skip(lasting) {
        is_changed |= shard.all_members().any(|placed| placed.node == gone);
        shard.forget(|placed| placed.node == gone);
    }
    record.retired.retain(|shard| shard.members().next().is_some());
    is_changed
}

/// Whether a replica is on a node that was removed from the cluster. Such a replica may be a member of its group
/// for a while, and never reports its own removal.
pub(super) fn is_on_former_node(catalog: &Catalog, placed: &ReplicaPlacement) -> bool {
    catalog.nodes.get(&placed.node).is_none_or(|node| !node.is_member())
}

/// Whether another node may have the shard's data. A replica that was placed to replace a leaving one may still be
/// empty, even if it is leaving again.
fn is_elsewhere(catalog: &Catalog, shard: &ShardPlacement, node: NodeId) -> bool {
    let takers: Vec<ReplicaId> = shard.leaving.iter().filter_map(|gone| gone.successor).collect();
    let is_no_taker = |placed: &&ReplicaPlacement| !takers.contains(&placed.replica);
    let leaving = shard.leaving.iter().filter(|gone| gone.successor.is_some());
    let others = shard.replicas.iter().chain(leaving).filter(is_no_taker);
    let mut nodes =
        others.filter(|placed| placed.node != node).filter_map(|placed| catalog.nodes.get(&placed.node));
    nodes.any(|other| other.is_member() && !other.dead)
}

/// The collection of a shard that is not retired, and the shard's position in it. Fails with `ShardNotFound` (70).
pub(super) fn shard_to_change(catalog: &Catalog, shard: ShardId) -> Result<(CollectionRecord, usize)> {
    if shard == CATALOG_SHARD {
        return Err(illegal("the catalog has a replica on every node".to_owned()));
    }
    let found = catalog.placement(shard).filter(|_| catalog.kept(shard).is_some());
    let found = found.and_then(|(record, _)| {
        let position = record.kept_shards().position(|placed| placed.shard == shard)?;
        Some((record.as_ref().clone(), position))
    });
    let missing = || Error::new(Code::SHARD_NOT_FOUND, format!("there is no shard {shard}"));
    found.ok_or_else(missing)
}

fn check_takes(catalog: &Catalog, node: NodeId, shard: ShardId) -> Result<()> {
    let record = member(catalog, node)?;
    let policy = catalog
        .placement(shard)
        .map(|(owner, _)| catalog.policies().of(&owner.namespace))
        .unwrap_or_default();
    if record.takes_replicas() && policy.allows(&record.facts) {
        return Ok(());
    }
    let outside = format!("the placement of the shard's database is {policy}");
    let why = match record {
        record if record.takes_replicas() => &outside,
        record if record.facts.witness => "it is only a witness",
        record if !record.facts.storage => "it is only a router",
        record if record.state == NodeState::Draining => "it is being drained",
        _ => "it is dead",
    };
    Err(illegal(format!("{} cannot get a replica: {why}", record.facts.name)))
}

fn place_replica(catalog: &Catalog, batch: &mut KvBatch, shard: ShardId, node: NodeId) -> Result<()> {
    let (mut record, position) = shard_to_change(catalog, shard)?;
    let policy = catalog.policies().of(&record.namespace);
    let Some(placement) = record.all_shards_mut().nth(position) else { return Ok(()) };
    let factor = usize::try_from(catalog.cluster.replication_factor).unwrap_or(usize::MAX);
    // Another command may have placed the missing replica.
    if placement.replicas.len() >= factor || placement.replicas.iter().any(|placed| placed.node == node) {
        return Ok(());
    }
    let fills_quorum = placement.replicas.len() < catalog.policies().voting_copies_under(&policy)
        && catalog.node(node).is_some_and(|node| node.is_in_use() && policy.allows(&node.facts));
    let mut counters = catalog.counters;
    let placed = match (placement.leaving.iter().position(|leaving| leaving.node == node), fills_quorum) {
        (Some(_), false) => return Ok(()),
        (Some(at), true) => take_back(placement, at),
        (None, true) => new_replica(&mut counters, node),
        (None, false) => check_takes(catalog, node, shard).map(|()| new_replica(&mut counters, node))?,
    };
    placement.replicas.push(placed);
    witnesses::put_changed_copies(catalog, batch, counters, record, position);
    Ok(())
}

fn check_cancels(catalog: &Catalog, shard: ShardId, seen: u32) -> Result<()> {
    if catalog.cancels(shard) == seen {
        return Ok(());
    }
    let message = format!("a move of shard {shard} was cancelled");
    Err(Error::new(Code::WRITE_CONFLICT, message))
}

fn move_replica(
    catalog: &Catalog,
    batch: &mut KvBatch,
    shard: ShardId,
    from: NodeId,
    to: NodeId,
    cancels_seen: u32,
) -> Result<()> {
    let (mut record, position) = shard_to_change(catalog, shard)?;
    let Some(placement) = record.all_shards_mut().nth(position) else { return Ok(()) };
    let place_of = |node: NodeId| placement.replicas.iter().position(|placed| placed.node == node);
    let Some(at) = place_of(from) else {
        let done = place_of(to).is_some();
        let refusal =
            || illegal(format!("shard {shard} has no replica on {from}", from = catalog.name_of(from)));
        return if done { Ok(()) } else { Err(refusal()) };
    };
    check_cancels(catalog, shard, cancels_seen)?;
    check_takes(catalog, to, shard)?;
    let may_take_back = placement.witness.is_some() && catalog.node(from).is_some_and(|node| node.dead);
    let kept = placement.leaving.iter().position(|leaving| may_take_back && leaving.node == to);
    if kept.is_none() && placement.members().any(|placed| placed.node == to) {
        return Err(illegal(format!(
            "shard {shard} already has a replica on {to}",
            to = catalog.name_of(to)
        )));
    }
    check_settled(catalog, placement, from)?;
    let mut counters = catalog.counters;
    let taker = kept.map_or_else(|| new_replica(&mut counters, to), |kept| take_back(placement, kept));
    unplace(placement, at, Some(taker));
    witnesses::put_changed_copies(catalog, batch, counters, record, position);
    Ok(())
}

fn cancel_move(
    catalog: &Catalog,
    batch: &mut KvBatch,
    shard: ShardId,
    replica: ReplicaId,
    cancels_seen: u32,
) -> Result<()> {
    let (mut record, position) = shard_to_change(catalog, shard)?;
    let Some(placement) = record.all_shards_mut().nth(position) else { return Ok(()) };
    if placement.replicas.iter().any(|placed| placed.replica == replica) {
        return Ok(());
    }
    check_cancels(catalog, shard, cancels_seen)?;
    let kept = placement.leaving.iter().find(|leaving| leaving.replica == replica).copied();
    let taker = kept.and_then(|kept| placement.replacement_of(&kept));
    let place = placement.replicas.iter_mut().find(|placed| Some(placed.replica) == taker);
    let (Some(kept), Some(place)) = (kept, place) else {
        let message = format!("{replica} of shard {shard} is not moving to another node");
        return Err(illegal(message));
    };
    check_takes(catalog, kept.node, shard)?;
    placement.leaving.retain(|leaving| leaving.replica != replica);
    let taker = std::mem::replace(place, ReplicaPlacement { successor: None, ..kept });
    placement.leaving.push(taker);
    placement.cancels += 1;
    witnesses::put_changed_copies(catalog, batch, catalog.counters, record, position);
    Ok(())
}

/// Fails when another replica of the shard is leaving. Does not apply to a replica on a dead or silent node, which may be the
/// successor of the leaving one.
fn check_settled(catalog: &Catalog, placement: &ShardPlacement, from: NodeId) -> Result<()> {
    if placement.leaving.is_empty() || catalog.nodes.get(&from).is_none_or(|node| node.dead || node.is_silent)
    {
        return Ok(());
    }
    let message = format!("another replica of shard {} is moving to another node", placement.shard);
    Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message))
}

fn retire_replica(catalog: &Catalog, batch: &mut KvBatch, shard: ShardId, node: NodeId) -> Result<()> {
    let (mut record, position) = shard_to_change(catalog, shard)?;
    let Some(placement) = record.all_shards_mut().nth(position) else { return Ok(()) };
    let Some(at) = placement.replicas.iter().position(|placed| placed.node == node) else {
        return Ok(());
    };
    check_settled(catalog, placement, node)?;
    let lasting = |placed: &&ReplicaPlacement| {
        catalog.nodes.get(&placed.node).is_some_and(|other| other.takes_replicas() && other.id != node)
    };
    let (left, wanted) = (placement.replicas.iter().filter(lasting).count(), catalog.replicas_wanted());
    if left < wanted.max(1) {
        let message = format!("shard {shard} would keep {left} replicas on nodes in use, and needs {wanted}");
        return Err(illegal(message));
    }
    unplace(placement, at, None);
    witnesses::put_changed_copies(catalog, batch, catalog.counters, record, position);
    Ok(())
}

fn replica_left(
    catalog: &Catalog,
    batch: &mut KvBatch,
    shard: ShardId,
    replica: ReplicaId,
    cancels_seen: u32,
) {
    if shard == CATALOG_SHARD {
        let mut cluster = catalog.cluster.as_ref().clone();
        cluster.leaving.retain(|placed| placed.replica != replica);
        if cluster != *catalog.cluster {
            batch.put(CLUSTER_KEY, encode(&cluster));
        }
        return;
    }
    let Some((record, placement)) = catalog.placement(shard) else { return };
    if placement.cancels != cancels_seen {
        return;
    }
    let mut record = record.as_ref().clone();
    for placement in record.all_shards_mut().filter(|placed| placed.shard == shard) {
        placement.leaving.retain(|placed| placed.replica != replica);
        placement.leaving_witnesses.retain(|placed| placed.replica != replica);
        // The group works, so a founding replica that has not started must not start with the reduced membership.
        // It joins from a snapshot.
        placement.all_members_mut().for_each(|placed| placed.founder = false);
    }
    if record.state == CollectionState::Dropping {
        if catalog.kept(shard).is_some() {
            record.note_shrunk(placement);
        }
        forget_replicas(batch, &mut record, |placed| placed.replica == replica);
    } else {
        forget_retired(&mut record, |placed| placed.replica == replica);
        catalog.put_placements(batch, record);
    }
}

fn set_replication_factor(
    catalog: &Catalog,
    batch: &mut KvBatch,
    factor: u32,
    changes_seen: u32,
) -> Result<()> {
    if !(1..=REPLICATION_FACTOR_MAX).contains(&factor) {
        return Err(Error::bad_value(format!(
            "the replication factor must be from 1 to {REPLICATION_FACTOR_MAX}, not {factor}"
        )));
    }
    if factor == catalog.cluster.replication_factor && catalog.cluster.has_witnesses {
        return Ok(());
    }
    if changes_seen != catalog.cluster.factor_changes {
        let message = "the replication factor was changed since the proposer read the catalog";
        return Err(Error::new(Code::WRITE_CONFLICT, message));
    }
    let cluster = ClusterRecord {
        replication_factor: factor,
        factor_changes: changes_seen + 1,
        has_witnesses: true,
        ..catalog.cluster.as_ref().clone()
    };
    batch.put(CLUSTER_KEY, encode(&cluster));
    let after = catalog.after(batch)?;
    let lacks_vote =
        |policy: Policy| policy.needs_all_votes() && (factor > 2 || !after.policies().wants_witness(&policy));
    if factor != catalog.cluster.replication_factor
        && factor.is_multiple_of(2)
        && catalog.policies().all().any(|(_, policy)| lacks_vote(policy))
    {
        return Err(illegal(format!("{}: see `psdb placement`", crate::policy::EVEN_REPLICAS)));
    }
    if factor > catalog.cluster.replication_factor {
        check_areas(catalog, factor as usize, None)?;
    }
    Ok(())
}

fn change_balancer(catalog: &Catalog, batch: &mut KvBatch, settings: BalancerSettings) -> Result<()> {
    settings.check()?;
    if settings != catalog.cluster.balancer {
        let cluster = ClusterRecord { balancer: settings, ..catalog.cluster.as_ref().clone() };
        batch.put(CLUSTER_KEY, encode(&cluster));
    }
    Ok(())
}

/// Removes replicas from the record of a dropped collection, and the record with the last one.
pub(super) fn forget_replicas(
    batch: &mut KvBatch,
    record: &mut CollectionRecord,
    is_gone: impl Fn(&ReplicaPlacement) -> bool,
) {
    for shard in record.all_shards_mut() {
        shard.forget(&is_gone);
    }
    if record.all_shards().all(|shard| shard.members().next().is_none()) {
        batch.delete(collection_key(record.id));
    } else {
        put_collection(batch, record);
    }
}

/// Removes replicas from the records of retired shards, and each of these shards with its last one. Returns whether
/// there were any.
pub(super) fn forget_retired(
    record: &mut CollectionRecord,
    is_gone: impl Fn(&ReplicaPlacement) -> bool,
) -> bool {
    let is_changed = record.retired.iter().flat_map(ShardPlacement::all_members).any(&is_gone);
    for shard in &mut record.retired {
        shard.forget(&is_gone);
    }
    record.retired.retain(|shard| shard.members().next().is_some());
    is_changed
}

pub(super) fn new_replica(counters: &mut Counters, node: NodeId) -> ReplicaPlacement {
    let replica = counters.replica;
    counters.replica = replica.next();
    ReplicaPlacement { replica, node, founder: false, successor: None }
}

/// Returns the leaving replica at `at`, for the caller to place again.
fn take_back(shard: &mut ShardPlacement, at: usize) -> ReplicaPlacement {
    // As after a cancelled move, a report that the replica has left must not count.
    shard.cancels += 1;
    ReplicaPlacement { successor: None, ..shard.leaving.remove(at) }
}

/// Marks the replica at `at` as leaving, and puts its successor in its place.
fn unplace(shard: &mut ShardPlacement, at: usize, taker: Option<ReplicaPlacement>) {
    let successor = taker.map(|taker| taker.replica);
    let gone = match (shard.replicas.get_mut(at), taker) {
        (Some(place), Some(taker)) => std::mem::replace(place, taker),
        (Some(_), None) => shard.replicas.remove(at),
        (None, _) => return,
    };
    shard.leaving.push(ReplicaPlacement { successor, ..gone });
}

fn illegal(message: String) -> Error {
    Error::new(Code::ILLEGAL_OPERATION, message)
}
