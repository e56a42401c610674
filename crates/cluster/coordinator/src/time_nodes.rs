//! The nodes that must open the time of a snapshot (`docs/decisions/026-snapshot-reads.md`).
//!
//! Only a copy gives a write its time, so a witness knows of no later write than the copies do. It may be far away, and is asked only
//! in place of an absent copy. Always holds: a primary may count a witness that was not asked as one that has confirmed the time.

use std::collections::BTreeSet;

use base::NodeId;
use catalog::CollectionRecord;

/// The nodes with replicas of some shards.
#[derive(Default)]
pub(crate) struct ShardNodes {
    copies: BTreeSet<NodeId>,
    /// The node of a copy, and that of a witness of the same shard.
    witnessed: BTreeSet<(NodeId, NodeId)>,
}

impl ShardNodes {
    pub(crate) fn of<'r>(records: impl IntoIterator<Item = &'r CollectionRecord>) -> ShardNodes {
        let mut nodes = ShardNodes::default();
        for shard in records.into_iter().flat_map(|record| record.all_shards()) {
            for copy in shard.members() {
                nodes.copies.insert(copy.node);
                nodes.witnessed.extend(shard.witnesses().map(|witness| (copy.node, witness.node)));
            }
        }
        nodes
    }

    /// The nodes to ask if the `absent` ones may not answer.
    pub(crate) fn needed(&self, absent: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let witnesses = self.witnessed.iter().filter(|(copy, _)| absent.contains(copy));
        witnesses.map(|(_, witness)| witness).chain(&self.copies).copied().collect()
    }
}

/// The voters of the catalog to ask. Nodes that are only witnesses are left out while the others are a majority.
pub(crate) fn needed_voters(
    mut voters: Vec<NodeId>,
    is_witness: impl Fn(NodeId) -> bool,
    absent: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    let answering = voters.iter().filter(|voter| !is_witness(**voter) && !absent.contains(voter));
    if 2 * answering.count() > voters.len() {
        voters.retain(|voter| !is_witness(*voter));
    }
    voters
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes<T: FromIterator<NodeId>>(ids: &[u32]) -> T {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_witness_is_asked_only_in_place_of_one_of_its_copies() {
        let witnessed = [1, 2].map(|copy| (NodeId(copy), NodeId(9))).into();
        let shards = ShardNodes { copies: nodes(&[1, 2, 3]), witnessed };
        let asks_witness = |absent| shards.needed(&nodes(&[absent])).contains(&NodeId(9));
        assert_eq!([1, 2, 3, 9].map(asks_witness), [true, true, false, false]);
    }

    #[test]
    fn a_witness_node_is_asked_if_the_other_voters_are_no_majority() {
        let asks_witness = |voters: &[u32], absent: &[u32]| {
            needed_voters(nodes(voters), |node| node.get() >= 8, &nodes(absent)).contains(&NodeId(9))
        };
        assert!(!asks_witness(&[1, 2, 9], &[]) && asks_witness(&[1, 2, 9], &[2]));
        assert!(!asks_witness(&[1, 2, 3, 4, 9], &[2]) && asks_witness(&[1, 2, 3, 4, 9], &[2, 4]));
        assert!(asks_witness(&[1, 8, 9], &[]) && asks_witness(&[1, 9], &[]));
    }
}
