//! Tells what lasting harm a drain, a removal or a new replication factor would do, so that the command line can ask first.
//!
//! Always holds: it changes nothing. Nobody is asked to agree to a change that the catalog would refuse.

use std::collections::BTreeSet;

use base::versions::Feature;
use base::{NodeId, Result};
use catalog::{Catalog, Command};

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
        let (harms, commands) = match change {
            Shrink::Drain(nodes) => {
                let mut harms = catalog.lowered_quorums(&nodes, None);
                harms.extend(released_drops(&catalog, &nodes));
                (harms, vec![Command::DrainNodes { nodes }])
            }
            Shrink::Remove(nodes) => {
                nodes.iter().try_for_each(|node| self.check_is_other(*node))?;
                let given_up = nodes.iter().copied().filter(|node| self.may_give_up(&catalog, *node));
                let marks = given_up.map(|node| Command::MarkDead { node });
                let commands = marks.chain(nodes.iter().map(|node| Command::RemoveNode { node: *node }));
                (catalog.lowered_quorums(&nodes, None), commands.collect())
            }
            Shrink::Factor(factor) => {
                let changes_seen = catalog.cluster().factor_changes;
                let command = Command::SetReplicationFactor { factor, changes_seen };
                (catalog.lowered_quorums(&[], Some(factor)), vec![command])
            }
        };
        if !harms.is_empty() {
            let mut next = Catalog::clone(&catalog);
            for command in commands {
                next = next.after(&next.evaluate(&command)?.0)?;
            }
        }
        Ok(harms)
    }
}

/// Until the cluster can move kept drops, a drain deletes those on its nodes.
fn released_drops(catalog: &Catalog, nodes: &[NodeId]) -> Option<String> {
    let shards = nodes.iter().flat_map(|node| catalog.members_on(*node)).map(|(shard, _)| shard);
    let kept = shards.filter_map(|shard| catalog.placement(shard).filter(|(record, _)| record.keeps(shard)));
    let names = BTreeSet::from_iter(kept.map(|(record, _)| record.namespace.full_name()));
    (!names.is_empty() && !catalog.has(Feature::MovedDrops)).then(|| {
        format!(
            "`psdb undo` cannot bring these dropped collections back, which a drain deletes until all nodes are upgraded: {}",
            Vec::from_iter(names).join(", ")
        )
    })
}
