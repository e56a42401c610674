//! What keeps missing copies from being rebuilt, so that the advice promises no rebuild that cannot come.
//!
//! Always holds: a copy needs a node that answers, is in use, is allowed by the placement, has room, and has no other copy of the shard.

use base::NodeId;
use base::words::listed;

use super::Picture;
use super::availability::{Group, GroupState};

/// The advice if the whole cluster has too few running nodes.
pub(super) const ADD_NODE: &str = "If a machine is lost, add a node to rebuild its copies on.";

/// What the operator must do before all shards can have their copies without the silent nodes, as sentences. `None` if waiting is enough.
pub(super) fn obstacle(picture: &Picture<'_>) -> Option<String> {
    picture
        .groups
        .values()
        .filter(|group| group.state != GroupState::Ok)
        .find_map(|group| of_group(picture, group))
}

fn of_group(picture: &Picture<'_>, group: &Group<'_>) -> Option<String> {
    let (namespace, wanted) = (&group.record?.namespace, picture.copies_wanted);
    let policy = picture.catalog.policies().of(namespace);
    let allowed = picture
        .nodes
        .iter()
        .filter(|seen| seen.report.is_ok() && seen.record.is_in_use() && policy.allows(&seen.record.facts));
    let allowed = Vec::from_iter(allowed.map(|seen| seen.record.id));
    if allowed.len() < wanted {
        return Some(match &policy.only {
            Some(area) => format!(
                "{namespace} must stay in {area}, which has too few running nodes for {wanted} copies. Add a node in {area}, or change the \
                 placement with `psdb placement`."
            ),
            None => ADD_NODE.to_owned(),
        });
    }
    let lacks_room = |node: &&NodeId| picture.is_full(**node) && !group.current.contains(node);
    let full = Vec::from_iter(allowed.iter().filter(lacks_room).copied());
    // A replica stays on its node when the disk fills up, even if another node has room.
    let is_placed = group.placed.iter().any(|replica| full.contains(&replica.node));
    let names = listed(&Vec::from_iter(full.iter().map(|node| picture.name(*node))));
    let remedy = if is_placed { "add a node and drain the full one" } else { "add a node" };
    (is_placed || allowed.len() - full.len() < wanted).then(|| {
        format!(
            "The missing copies of {namespace} have no room on {names}. Free disk space there, or {remedy}."
        )
    })
}
