//! Tells what lasting harm a drain, a removal or a new replication factor would do, so that the command line can ask first.
//!
//! Always holds: it changes nothing. Nobody is asked to agree to a change that the catalog would refuse.

use std::collections::BTreeSet;

use base::versions::Feature;
use base::{NodeId, Result};
use catalog::{Catalog, CollectionRecord, Command, NodeState};

use super::Nodes;

/// A change that may lower a quorum. `N` stands for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shrink<N> {
    /// Drains nodes.
    Drain(Vec<N>),
    /// Removes nodes.
    Remove(Vec<N>),
    /// Sets the replication factor.
    Factor(u32),
}

impl Nodes {
    /// A clause for each harm of a change. If there is any, fails like the change.
    pub async fn preview(&self, change: Shrink<NodeId>) -> Result<Vec<String>> {
        let catalog = self.cluster.catalog.now().await?;
        let (mut harms, commands) = match change {
            Shrink::Drain(nodes) => {
                // A drain that has begun is judged too, so that a client can check it against those that began at the same time.
                let is_draining =
                    |node: &NodeId| catalog.node(*node).is_some_and(|node| node.state == NodeState::Draining);
                let cancels =
                    nodes.iter().copied().filter(is_draining).map(|node| Command::CancelDrain { node });
                let mut harms = after(&catalog, cancels.collect())?.lowered_quorums(&nodes, None);
                harms.extend(released_drops(&catalog, &nodes));
                (harms, vec![Command::DrainNodes { nodes }])
            }
            Shrink::Remove(nodes) => {
                nodes.iter().try_for_each(|node| self.check_is_other(*node))?;
                let given_up = nodes.iter().copied().filter(|node| self.may_give_up(&catalog, *node));
                let marks = given_up.map(|node| Command::MarkDead { node });
                let releases = self.releases_of_lost_drops(&catalog, &nodes).await;
                let commands = marks.chain(releases).chain(
                    nodes.iter().map(|node| Command::RemoveNode { node: *node, keeps_quorums: false }),
                );
                (catalog.lowered_quorums(&nodes, None), commands.collect())
            }
            Shrink::Factor(factor) => {
                let changes_seen = catalog.cluster().factor_changes;
                let command = Command::SetReplicationFactor { factor, changes_seen };
                (catalog.lowered_quorums(&[], Some(factor)), vec![command])
            }
        };
        match after(&catalog, commands) {
            Ok(next) => harms.extend(lost_pasts(&catalog, &next)),
            Err(error) if !harms.is_empty() => return Err(error),
            // The change itself says why, or waits until it is possible.
            Err(_) => {}
        }
        Ok(harms)
    }
}

pub(super) fn after(catalog: &Catalog, commands: Vec<Command>) -> Result<Catalog> {
    commands.iter().try_fold(catalog.clone(), |next, command| next.after(&next.evaluate(command)?.0))
}

/// A dead node may have the last replicas of a kept drop, or of a change log that is not archived yet.
fn lost_pasts(catalog: &Catalog, next: &Catalog) -> Option<String> {
    let is_lost = |record: &CollectionRecord| {
        let later = next.collection(record.id);
        record.can_be_restored() && !later.is_some_and(|later| later.can_be_restored())
            || record.logging_shards().any(|shard| !later.is_some_and(|later| later.must_archive(shard)))
    };
    let lost = catalog.collections().filter(|record| is_lost(record));
    let names = Vec::from_iter(BTreeSet::from_iter(lost.map(|record| record.namespace.full_name())));
    (!names.is_empty()).then(|| {
        format!(
            "`psdb undo` cannot bring back the drop or the earlier changes of these collections, even if the dead nodes return: {}",
            names.join(", ")
        )
    })
}

/// Until the cluster can move kept drops, a drain deletes those on its nodes.
fn released_drops(catalog: &Catalog, nodes: &[NodeId]) -> Option<String> {
    let shards = nodes.iter().flat_map(|node| catalog.members_on(*node)).map(|(shard, _)| shard);
    let kept = shards.filter_map(|shard| catalog.placement(shard).filter(|(record, _)| record.keeps(shard)));
    let names = BTreeSet::from_iter(kept.map(|(record, _)| record.namespace.full_name()));
    (!names.is_empty() && !catalog.has(Feature::MovedDrops)).then(|| {
        format!(
            "until the cluster version has risen, a drain waits for these dropped collections, or deletes them so that `psdb undo` cannot bring them back: {}",
            Vec::from_iter(names).join(", ")
        )
    })
}
