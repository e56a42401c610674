//! The problems of witnesses: a log that fills while a copy is away, a drain that waits for that copy, two copies without their third
//! vote, and two votes in one site.
//!
//! Always holds: the advice offers to give a node up only if its shards have primaries without it, and no new copy is being built.

use std::collections::{BTreeMap, BTreeSet};

use base::NodeId;
use catalog::locality::Locality;
use catalog::policy::Policy;
use catalog::{NodeRecord, NodeState};

use super::availability::{Group, GroupRole, GroupState};
use super::verdict::{Problem, affected_among, is_shell_word, listed};
use super::{Picture, Sightings};
use crate::witness_log::{is_filling, used_percent};

/// The fullest log that waits for a copy.
pub(super) fn filling_log(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let waiting = || picture.groups.values().filter(|group| !group.lagging_copies(picture).is_empty());
    let nodes = BTreeSet::from_iter(waiting().filter_map(|group| group.witness));
    let logs =
        nodes.into_iter().filter_map(|node| Some((node, picture.witness_log(node).filter(is_filling)?)));
    let (node, log) = logs.max_by_key(|(_, log)| (log.is_full(), used_percent(log)))?;
    let groups = Vec::from_iter(waiting().filter(|group| group.witness == Some(node)));
    let lagging = BTreeSet::from_iter(groups.iter().flat_map(|group| group.lagging_copies(picture)));
    let names = listed(lagging.iter().map(|node| picture.name(*node)).collect());
    let (state, consequence) = match log.is_full() {
        true => ("full".to_owned(), ": writes are refused"),
        false => (format!("{}% full", used_percent(&log)), ""),
    };
    let (remedy, command) = match remedy_for_silence(picture, &groups, &lagging) {
        Some(remedy) => remedy,
        None if lagging.iter().any(|node| picture.is_full(*node)) => (
            format!("Give {names} more disk space, or drop a collection. A full log also refuses deletes."),
            None,
        ),
        None => (
            format!(
                "The log shrinks as the copies catch up. If it does not, check the disk and the network of {names}."
            ),
            None,
        ),
    };
    Some(Problem {
        is_critical: log.is_full(),
        what: format!(
            "The log that the witness {} keeps for {names} is {state}{consequence}",
            picture.name(node)
        ),
        duration: sightings.see("witness log", 0).0,
        advice: format!(
            "A witness keeps each write until both copies have it, and a full log stops writes. More disk space and memory on the witness give it more time. {remedy}"
        ),
        command,
    })
}

/// It names all silent nodes that may have these shards, because the copies of a removed node would wait for the next one.
fn remedy_for_silence(
    picture: &Picture<'_>,
    groups: &[&Group<'_>],
    lagging: &BTreeSet<NodeId>,
) -> Option<(String, Option<String>)> {
    let may_have = |group: &Group<'_>, node: &NodeRecord| {
        node.is_in_use()
            && group
                .record
                .is_some_and(|record| picture.catalog.policies().of(&record.namespace).allows(&node.facts))
    };
    let silent = picture.nodes.iter().filter(|seen| seen.report.is_err()).map(|seen| seen.record);
    let silent =
        silent.filter(|node| lagging.contains(&node.id) || groups.iter().any(|group| may_have(group, node)));
    let silent = Vec::from_iter(silent.map(|node| node.facts.name.clone()));
    if silent.is_empty() || lagging.iter().all(|node| picture.report(*node).is_some()) {
        return None;
    }
    let has_spare_node = |group: &&Group<'_>| {
        let mut running = picture.nodes.iter().filter(|seen| seen.report.is_ok()).map(|seen| seen.record);
        running.any(|node| may_have(group, node) && !node.lacks_space && !group.current.contains(&node.id))
    };
    let names = listed(silent.clone());
    Some(if picture.groups.values().any(Group::is_unavailable) {
        (format!("Start {names} again."), None)
    } else if groups.iter().all(has_spare_node) {
        (format!("The copies of {names} are being rebuilt on other nodes, which frees the log."), None)
    } else {
        let remedy = format!(
            "Start {names} again, or add a node to rebuild the copies on. Otherwise give {names} up, which leaves one copy until you add a node."
        );
        (
            remedy,
            silent
                .iter()
                .all(|name| is_shell_word(name))
                .then(|| format!("psdb node remove {}", silent.join(" "))),
        )
    })
}

/// Shards that have their copies, and could not fail over.
pub(super) fn missing(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let is_meant = |group: &&Group<'_>| {
        group.role == GroupRole::Data
            && group.state == GroupState::Ok
            && group.lacks_witness
            && !group.lacks_voters
    };
    let affected = affected_among(picture, picture.groups.values().filter(is_meant))?;
    Some(Problem {
        is_critical: false,
        what: format!("{} no up-to-date witness", affected.subject("has", "have")),
        duration: affected.silences(picture).max().unwrap_or_default().max(sightings.see("no witness", 0).0),
        advice: "Without its witness, a shard needs both copies. Do not stop another node until the witness is back.".to_owned(),
        command: None,
    })
}

/// A witness that cannot be replaced yet. Its successor would lack the entries that it keeps for a copy.
pub(super) fn waiting_drain(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let (witness, copy) = picture.groups.values().find_map(|group| {
        let witness =
            picture.catalog.node(group.witness?).filter(|node| node.state == NodeState::Draining)?;
        let is_away = |node: &NodeId| picture.report(*node).is_none() || picture.is_full(*node);
        let copy = group.lagging_copies(picture).into_iter().find(is_away)?;
        Some((picture.name(witness.id), picture.name(copy)))
    })?;
    Some(Problem {
        is_critical: false,
        what: format!(
            "The drain of {witness} waits for {copy}, because a new witness would not have the writes that {copy} lacks"
        ),
        duration: sightings.see("drain of a witness", 0).0,
        advice: format!(
            "Keep all witnesses running until {copy} has caught up, or its copies are rebuilt on another node."
        ),
        command: None,
    })
}

/// Shards with two votes in one site, which only the stopped balancer would separate. Repairs during the outage of a site leave them so.
pub(super) fn crowded(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let catalog = picture.catalog;
    if catalog.cluster().balancer.enabled {
        return None;
    }
    let localities = Locality::of_all(catalog);
    let crowding = |node: NodeId, others: &[NodeId]| {
        let others = others.iter().filter_map(|other| localities.get(other).copied());
        localities.get(&node).map(|own| own.crowding(others))
    };
    let could_move = |from: NodeId, others: &[NodeId], suits: fn(&NodeRecord) -> bool| {
        let mut running = picture.nodes.iter().filter(|seen| seen.report.is_ok()).map(|seen| seen.record);
        running.any(|to| {
            suits(to) && !others.contains(&to.id) && crowding(to.id, others) < crowding(from, others)
        })
    };
    let mut judged = BTreeMap::new();
    let is_meant = |group: &&Group<'_>| {
        let ([one, other], Some((record, shard))) = (group.placed, catalog.placement(group.shard)) else {
            return false;
        };
        let Some(witness) = shard.witness else { return false };
        group.role == GroupRole::Data
            && *judged.entry([one.node, other.node, witness.node]).or_insert_with(|| {
                could_move(one.node, &[other.node], NodeRecord::takes_replicas)
                    || could_move(witness.node, &[one.node, other.node], NodeRecord::may_witness)
            })
            && catalog.policies().of(&record.namespace) == Policy::default()
    };
    let affected = affected_among(picture, picture.groups.values().filter(is_meant))?;
    Some(Problem {
        is_critical: false,
        what: format!("{} two votes in one zone or region, and the balancer is stopped", affected.subject("has", "have")),
        duration: sightings.see("crowded votes", 0).0,
        advice: "Such a shard does not survive the loss of that site. The balancer moves its copies and its witness apart.".to_owned(),
        command: Some("psdb balancer start".to_owned()),
    })
}
