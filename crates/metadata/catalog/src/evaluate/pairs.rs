//! Evaluates the command that marks a group as paired (`crate::pair`).

use base::ShardId;
use base::id::CATALOG_SHARD;
use storage::KvBatch;

use crate::record::encode;
use crate::state::CLUSTER_KEY;
use crate::{Catalog, ClusterRecord, CollectionRecord, Reply};

pub(super) fn set_paired(catalog: &Catalog, batch: &mut KvBatch, shard: ShardId, is_paired: bool) -> Reply {
    if !catalog.pairs().allow(shard, is_paired) {
        return Reply::Done;
    }
    if shard == CATALOG_SHARD {
        batch.put(CLUSTER_KEY, encode(&ClusterRecord { is_paired, ..catalog.cluster().clone() }));
    } else if let Some((record, _)) = catalog.placement(shard) {
        let mut record = CollectionRecord::clone(record);
        for placed in record.all_shards_mut().filter(|placed| placed.shard == shard) {
            placed.is_paired = is_paired;
        }
        catalog.put_placements(batch, record);
    }
    Reply::Done
}

#[cfg(test)]
mod tests {
    use base::NodeId;
    use base::versions::SUPPORTED;

    use super::super::tests::{create, facts, founded_by, run};
    use super::*;
    use crate::{Command, ShardPlacement};

    fn join(catalog: &mut Catalog, name: &str) {
        let facts =
            crate::NodeFacts { listen: format!("{name}:1"), peer: format!("{name}:2"), ..facts(name) };
        run(catalog, &Command::JoinNode { token: name.to_owned(), facts }).expect("joined");
    }

    fn create_shard(catalog: &mut Catalog) -> ShardPlacement {
        run(catalog, &create()).expect("created");
        catalog.active().next().expect("created").shard_map.shards[0].clone()
    }

    /// Does what the leader of a group with this many voters would do. Returns whether the group is paired then.
    fn follow(catalog: &mut Catalog, shard: ShardId, voters: usize, has_second_copy: bool) -> bool {
        if let Some(command) = catalog.pairs().correction(shard, voters, has_second_copy) {
            run(catalog, &command).expect("corrected");
        }
        assert_eq!(catalog.pairs().correction(shard, voters, has_second_copy), None);
        catalog.pairs().is_paired(shard)
    }

    #[test]
    fn a_group_is_paired_from_its_second_copy_until_it_has_more_voters() {
        let mut catalog = founded_by(SUPPORTED);
        let groups = [create_shard(&mut catalog).shard, CATALOG_SHARD];
        join(&mut catalog, "n2");
        for shard in groups {
            assert!(!follow(&mut catalog, shard, 1, false), "the second copy is still being built");
            assert!(follow(&mut catalog, shard, 1, true));
        }
        run(&mut catalog, &Command::MarkDead { node: NodeId(2) }).expect("marked");
        join(&mut catalog, "n3");
        for shard in groups {
            assert!(catalog.pairs().exist() && follow(&mut catalog, shard, 1, false));
            assert!(!follow(&mut catalog, shard, 3, false));
        }
        assert!(!catalog.pairs().exist());
        run(&mut catalog, &Command::RemoveNode { node: NodeId(2), keeps_quorums: false }).expect("removed");
        for shard in groups {
            assert!(follow(&mut catalog, shard, 3, false), "before the group shrinks");
            run(&mut catalog, &Command::SetPaired { shard, is_paired: false }).expect("a late duplicate");
            assert!(catalog.pairs().is_paired(shard));
        }
    }

    #[test]
    fn a_quorum_is_lower_with_fewer_disks_or_voters() {
        let lowered = |nodes: u32, without: &[u32], factor| {
            let mut catalog = founded_by(SUPPORTED);
            (2..=nodes).for_each(|node| join(&mut catalog, &format!("n{node}")));
            create_shard(&mut catalog);
            catalog.lowered_quorums(&Vec::from_iter(without.iter().copied().map(NodeId)), factor).concat()
        };
        for harmless in [
            lowered(4, &[4], None),
            lowered(5, &[1, 2], None),
            lowered(3, &[], Some(2)),
            lowered(2, &[], Some(2)),
        ] {
            assert_eq!(harmless, "");
        }
        for one_disk in [lowered(2, &[2], None), lowered(4, &[2, 3, 4], None), lowered(3, &[], Some(1))] {
            assert!(one_disk.contains("by 1 instead of 2 disks"), "{one_disk}");
        }
        assert!(lowered(4, &[3, 4], None).contains("one of their 3 voters"));
    }

    #[test]
    fn a_removal_that_keeps_quorums_is_judged_after_the_removals_before_it() {
        let mut catalog = founded_by(SUPPORTED);
        (2..=4).for_each(|node| join(&mut catalog, &format!("n{node}")));
        create_shard(&mut catalog);
        for node in [3, 4].map(NodeId) {
            run(&mut catalog, &Command::MarkDead { node }).expect("marked");
            assert!(catalog.lowered_quorums(&[node], None).is_empty());
        }
        let removal = |node, keeps_quorums| Command::RemoveNode { node: NodeId(node), keeps_quorums };
        run(&mut catalog, &removal(4, true)).expect("harmless");
        let refusal = run(&mut catalog, &removal(3, true)).map(drop).expect_err("harmful");
        assert!(refusal.message.contains("one of their 3 voters"), "{refusal}");
        run(&mut catalog, &removal(3, false)).expect("agreed");
        run(&mut catalog, &removal(3, true)).expect("a repetition");
    }

    #[test]
    fn a_new_shard_is_paired_even_beside_a_dead_node_until_an_operator_gives_that_up() {
        let lower_factor = Command::SetReplicationFactor { factor: 1, changes_seen: 0 };
        let node = NodeId(1);
        for decision in
            [Command::RemoveNode { node, keeps_quorums: false }, Command::DrainNode { node }, lower_factor]
        {
            let mut catalog = founded_by(SUPPORTED);
            join(&mut catalog, "n2");
            run(&mut catalog, &Command::MarkDead { node }).expect("marked");
            let ShardPlacement { shard, replicas, .. } = create_shard(&mut catalog);
            let founders = Vec::from_iter(replicas.iter().map(|placed| (placed.node, placed.founder)));
            assert_eq!(founders, [(NodeId(2), true), (node, false)]);
            assert!(catalog.pairs().is_paired(shard) && catalog.pairs().rely_on(node));
            run(&mut catalog, &decision).expect("decided");
            assert!(!catalog.pairs().is_paired(shard), "{decision:?}");
            assert!(!follow(&mut catalog, shard, 1, true) && !catalog.pairs().exist());
        }
    }
}
