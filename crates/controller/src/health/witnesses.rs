//! The problems of witnesses: a log that fills while a copy is away, and two copies without their third vote.
//!
//! Always holds: the advice offers to give a node up only if its shards have primaries without it, and no new copy is being built.

use std::collections::BTreeSet;

use base::NodeId;

use super::availability::{Group, GroupRole, GroupState};
use super::verdict::{Problem, affected_among, is_shell_word, listed};
use super::{Picture, Sightings};
use crate::witness_log::{is_filling, used_percent};

/// The fullest log that waits for a copy.
pub(super) fn filling_log(picture: &Picture<'_>, sightings: &mut Sightings) -> Option<Problem> {
    let waiting = || picture.groups.values().filter(|group| group.lagging_copies().next().is_some());
    let nodes = BTreeSet::from_iter(waiting().filter_map(|group| group.witness));
    let logs =
        nodes.into_iter().filter_map(|node| Some((node, picture.witness_log(node).filter(is_filling)?)));
    let (node, log) = logs.max_by_key(|(_, log)| (log.is_full(), used_percent(log)))?;
    let groups = Vec::from_iter(waiting().filter(|group| group.witness == Some(node)));
    let lagging = BTreeSet::from_iter(groups.iter().flat_map(|group| group.lagging_copies()));
    let names = listed(lagging.iter().map(|node| picture.name(*node)).collect());
    let (state, consequence) = match log.is_full() {
        true => ("full".to_owned(), ": writes are refused"),
        false => (format!("{}% full", used_percent(&log)), ""),
    };
    let (remedy, command) = match lagging.iter().find(|node| picture.report(**node).is_none()) {
        Some(silent) => remedy_for_silence(picture, &groups, *silent),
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

fn remedy_for_silence(
    picture: &Picture<'_>,
    groups: &[&Group<'_>],
    silent: NodeId,
) -> (String, Option<String>) {
    let name = picture.name(silent);
    let has_spare_node = |group: &Group<'_>| {
        let policy =
            group.record.map(|record| picture.catalog.policy_of(&record.namespace)).unwrap_or_default();
        picture.nodes.iter().filter(|seen| seen.report.is_ok()).map(|seen| seen.record).any(|node| {
            node.takes_replicas()
                && !node.lacks_space
                && policy.allows(&node.facts)
                && !group.current.contains(&node.id)
        })
    };
    if picture.groups.values().any(Group::is_unavailable) {
        (format!("Start {name} again."), None)
    } else if groups.iter().all(|group| has_spare_node(group)) {
        (
            format!(
                "The copies of {name} are being rebuilt on other nodes, which frees the log. Starting {name} does so too."
            ),
            None,
        )
    } else {
        let remedy = format!(
            "Start {name} again, or add a node to rebuild its copies on. Otherwise give {name} up, which leaves one copy until you add a node."
        );
        (remedy, is_shell_word(&name).then(|| format!("psdb node remove {name}")))
    }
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
