//! Evaluates the commands that found a cluster, add a node to it, and renew the facts of a node.
//!
//! Always holds: a repeated command adds no second node.

use base::{Code, Error, NodeId, Result};
use storage::KvBatch;

use super::{confinement, nodes, settings, witnesses};
use crate::record::encode;
use crate::settings::HISTORY_ENABLED;
use crate::state::{CLUSTER_KEY, COUNTERS_KEY, Counters, put_collection, put_node};
use crate::{
    Catalog, ClusterRecord, LostWrites, NodeFacts, NodeRecord, Reply, SettingChange, ShardPlacement,
};

pub(super) fn found(
    catalog: &Catalog,
    batch: &mut KvBatch,
    name: &str,
    replication_factor: u32,
    facts: &NodeFacts,
) -> Result<Reply> {
    if let Some(first) = catalog.nodes.values().next() {
        // A founding node that restarts may repeat its request before it has applied the first one.
        return Ok(Reply::Node(Box::new(first.as_ref().clone())));
    }
    if facts.witness {
        let message =
            "a witness cannot found a cluster: start a node with data first, and let the witness join it";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    let (name, version) = (name.to_owned(), facts.versions.max);
    let balancer = crate::BalancerSettings::first();
    let cluster = ClusterRecord {
        name,
        replication_factor,
        version,
        balancer,
        has_witnesses: true,
        ..ClusterRecord::default()
    };
    batch.put(CLUSTER_KEY, encode(&cluster));
    let node =
        NodeRecord::new(NodeId(1), with_name(catalog, NodeId(1), facts).at_version(version), String::new());
    put_node(batch, &node);
    settings::put_setting(batch, &SettingChange::set(HISTORY_ENABLED.name, true)?)?;
    Ok(Reply::Node(Box::new(node)))
}

pub(super) fn join_node(
    catalog: &Catalog,
    batch: &mut KvBatch,
    token: &str,
    facts: &NodeFacts,
) -> Result<Reply> {
    if let Some(joined) = catalog.nodes.values().find(|node| node.token == token) {
        return Ok(Reply::Node(Box::new(joined.as_ref().clone())));
    }
    catalog.gate().check_supports(facts.versions)?;
    catalog.check_protections(facts.protections)?;
    let facts = &with_name(catalog, catalog.counters.node, facts).at_version(catalog.cluster.version);
    let named = catalog.nodes.values().find(|node| node.is_member() && node.facts.name == facts.name);
    if let Some(other) = named.filter(|other| other.facts.peer != facts.peer) {
        let message = format!(
            "the cluster already has a node named '{}' at {}; choose another name for this one",
            facts.name, other.facts.peer
        );
        return Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
    }
    witnesses::check_role(facts, named.map(AsRef::as_ref))?;
    let mut counters = catalog.counters;
    // From the first authority on, every node gets a certificate when it joins.
    let certified = catalog.trust.authority().is_some();
    let node = NodeRecord::new(counters.node, facts.clone(), token.to_owned());
    let node = NodeRecord { certified, ..node };
    counters.node = counters.node.next();
    let mut cluster = catalog.cluster.as_ref().clone();
    cluster.has_witnesses |= facts.witness;
    if let Some(gone) = named {
        nodes::check_stays_in_areas(catalog, gone, facts)?;
        cluster.catalog.retain(|placed| placed.node != gone.id);
        replace_node(catalog, batch, &mut counters, gone, node.id)?;
    }
    // Both steps may change the record of an archive.
    confinement::pin_policies(&catalog.after(batch)?, batch, named.map(|gone| &gone.facts), facts)?;
    cluster.catalog.push(nodes::new_replica(&mut counters, node.id));
    batch.put(COUNTERS_KEY, encode(&counters));
    batch.put(CLUSTER_KEY, encode(&cluster));
    put_node(batch, &node);
    Ok(Reply::Node(Box::new(node)))
}

/// The facts of a new node, with a short name if the operator has chosen none: that of the member which had its address, and
/// has lost its data, or else its id.
fn with_name(catalog: &Catalog, id: NodeId, facts: &NodeFacts) -> NodeFacts {
    let members = || catalog.nodes.values().filter(|node| node.is_member()).map(|node| &node.facts);
    let former = members().find(|other| other.peer == facts.peer && other.listen == facts.listen);
    let free = Some(id.to_string()).filter(|name| members().all(|other| other.name != *name));
    match former.map(|former| former.name.clone()).or(free) {
        Some(name) if !facts.is_named() => NodeFacts { name, ..facts.clone() },
        _ => facts.clone(),
    }
}

/// Replaces all replicas of a node that returned without its data by new ones on the same node. Its witnesses leave, and the
/// next repairs place others. An archive without another copy is removed, so that its readers see a gap and logs get a new archive.
fn replace_node(
    catalog: &Catalog,
    batch: &mut KvBatch,
    counters: &mut Counters,
    gone: &NodeRecord,
    node: NodeId,
) -> Result<()> {
    put_node(batch, &NodeRecord { replaced_by: Some(node), ..gone.clone() });
    let is_lost = |shard: &&ShardPlacement| {
        shard.members().next().is_some() && shard.members().all(|placed| placed.node == gone.id)
    };
    let mut has_lost_history = false;
    for record in catalog.collections.values() {
        let is_lost_archive = record.is_archive()
            && record.state == crate::CollectionState::Active
            && record.shard_map.shards.iter().any(|shard| is_lost(&shard));
        let mut lost = record.all_shards().filter(is_lost).map(|shard| shard.shard);
        has_lost_history |=
            is_lost_archive || lost.any(|shard| record.keeps(shard) || record.must_archive(shard));
        let mut record = record.as_ref().clone();
        if is_lost_archive || nodes::is_given_up_on(catalog, &record, gone.id) {
            nodes::forget_replicas(batch, &mut record, |placed| placed.node == gone.id);
            continue;
        }
        // Its replicas of ended shards were lost with its data.
        let mut changed = nodes::forget_ended(&mut record, gone.id);
        for shard in record.all_shards_mut() {
            if let Some(lost) = shard.witness.take_if(|placed| placed.node == gone.id) {
                shard.leaving_witnesses.push(lost);
                changed = true;
            }
            for placed in shard.replicas.iter_mut().filter(|placed| placed.node == gone.id) {
                let replica = counters.replica;
                let lost = std::mem::replace(placed, nodes::new_replica(counters, node)).replica;
                let taken = shard.leaving.iter_mut().filter(|leaving| leaving.successor == Some(lost));
                taken.for_each(|leaving| leaving.successor = Some(replica));
                changed = true;
            }
        }
        if changed {
            put_collection(batch, &record);
        }
    }
    if has_lost_history {
        let report = LostWrites { former: gone.id, node: gone.facts.name.clone(), data: None };
        settings::put_setting(batch, &report.record()?)?;
    }
    Ok(())
}

pub(super) fn renew_node(
    catalog: &Catalog,
    batch: &mut KvBatch,
    node: NodeId,
    facts: &NodeFacts,
) -> Result<Reply> {
    let Some(known) = catalog.nodes.get(&node).filter(|known| known.is_member()) else {
        return Ok(Reply::Done);
    };
    catalog.check_protections(facts.protections)?;
    let (witness, mut facts) = (known.facts.witness, facts.at_version(catalog.cluster.version));
    if witness || facts.witness {
        (facts.witness, facts.storage) = (witness, known.facts.storage);
    }
    if known.facts != facts {
        put_node(batch, &NodeRecord { facts: facts.clone(), ..known.as_ref().clone() });
        confinement::pin_policies(catalog, batch, Some(&known.facts), &facts)?;
    }
    Ok(Reply::Done)
}
