//! The problems of witnesses: a log that fills while a copy is away, and two copies without their third vote.
//!
//! Always holds: the advice offers to give a node up only if its shards have primaries without it, and no new copy is being built.

use std::collections::BTreeSet;

use base::NodeId;
use catalog::NodeRecord;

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
                .is_some_and(|record| picture.catalog.policy_of(&record.namespace).allows(&node.facts))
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
