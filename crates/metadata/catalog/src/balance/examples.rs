//! Examples of the balancer's plans.

use base::{Code, CollectionId, NodeId, ReplicaId, ShardId};

use super::testing::{Cluster, spread};
use super::{Action, ShardLoad};
use crate::placement::for_new_shards;
use crate::record::{EncodedRecord, encode};
use crate::state::collection_key;
use crate::{BalancerSettings, Catalog, CollectionRecord, CollectionState, Command, NodeState};

const GIB: u64 = 1 << 30;

fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn placed_on(cluster: &Cluster, shard: u64) -> Vec<u32> {
    let shards = cluster.shards();
    let shard = shards.iter().find(|placed| placed.shard == ShardId(shard)).expect("there");
    shard.replicas.iter().map(|placed| placed.node.get()).collect()
}

/// Three nodes with `shards` shards on each of them, and a new fourth node.
fn grown(shards: usize) -> Cluster {
    let mut cluster = Cluster::new(3, &[None; 3]).with_shards(&vec![nodes(&[1, 2, 3]); shards]);
    cluster.add_node(3, None);
    cluster
}

#[test]
fn a_new_node_gets_replicas_of_the_fullest_nodes_two_at_a_time() {
    let mut cluster = grown(8);
    let reasons = cluster.reasons();
    assert_eq!(
        reasons.first().map(String::as_str),
        Some("n4 holds no replica and n3 holds 8: shard 100 of shop.things1 moves from n3 to n4")
    );
    let moves = |action: &Action| matches!(action, Action::MoveReplica { to: NodeId(4), .. });
    assert_eq!(cluster.plan().iter().filter(|proposal| moves(&proposal.action)).count(), 2);
    cluster.converge(20, |_, _, _, _| {});
    assert!(cluster.replica_counts().values().all(|count| *count == 6));
    assert_eq!(cluster.primary_counts().into_values().collect::<Vec<_>>(), [2, 2, 2, 2]);
    assert_eq!(cluster.reasons(), Vec::<String>::new());
}

#[test]
fn nodes_with_moving_replicas_get_no_other_moves() {
    let mut cluster = grown(8);
    let first = cluster.plan();
    first.iter().for_each(|proposal| cluster.carry_out(&proposal.action));
    let moves = |action: &Action| matches!(action, Action::MoveReplica { .. });
    assert!(!cluster.plan().iter().any(|proposal| moves(&proposal.action)));
    cluster.settle();
    assert!(cluster.plan().iter().any(|proposal| moves(&proposal.action)));
}

#[test]
fn unborn_targets_do_not_count_as_moves() {
    let mut cluster = grown(8);
    let record = cluster.catalog.active().next().expect("created");
    let plan = crate::ReshardPlan::of_splits(record, &[(ShardId(100), 16)]);
    let (collection, reshards_seen) = (record.id, record.reshards);
    cluster.run(&Command::BeginReshard { collection, reshards_seen, plan });
    let mut observed = cluster.observed();
    let shards = cluster.catalog.active().flat_map(|record| record.kept_shards());
    observed.unsettled.extend(shards.filter(|shard| shard.is_unborn()).map(|shard| shard.shard));
    assert_eq!(observed.unsettled.len(), 16);
    assert!(!super::Model::observed(&cluster.catalog, &observed).is_moving());
}

#[test]
fn a_balancer_that_is_off_still_rebuilds_replicas_and_drains_nodes() {
    let mut cluster = grown(8);
    cluster.run(&Command::SetBalancer { enabled: false });
    assert_eq!(cluster.reasons(), Vec::<String>::new());
    cluster.run(&Command::DrainNode { node: NodeId(1) });
    assert_eq!(
        cluster.reasons().first().map(String::as_str),
        Some("n1 is being drained: shard 100 of shop.things1 moves from n1 to n4")
    );
}

#[test]
fn the_replicas_of_a_dead_node_are_rebuilt_on_suitable_nodes() {
    let mut cluster = grown(2);
    cluster.down.insert(NodeId(3));
    assert_eq!(cluster.reasons(), Vec::<String>::new(), "the node may return");
    cluster.run(&Command::MarkDead { node: NodeId(3) });
    let reason = "n3 is dead, and its replicas are rebuilt on other nodes: shard 100 of shop.things1 moves from n3 to n4";
    assert_eq!(cluster.reasons().first().map(String::as_str), Some(reason));
    cluster.converge(5, |_, _, _, _| {});
    assert_eq!(placed_on(&cluster, 100), [1, 2, 4]);
    cluster.run(&Command::MarkAlive { node: NodeId(3) });
    cluster.down.clear();
    cluster.converge(5, |_, _, _, _| {});
    assert!(spread(&cluster.replica_counts()) <= 1);
}

#[test]
fn a_new_replica_whose_node_dies_is_replaced() {
    let mut cluster = grown(1);
    cluster.add_node(3, None);
    let shard = ShardId(100);
    cluster.run(&Command::MoveReplica { shard, from: NodeId(3), to: NodeId(4), cancels_seen: 0 });
    let other = Command::MoveReplica { shard, from: NodeId(2), to: NodeId(5), cancels_seen: 0 };
    assert_eq!(cluster.refusal(&other).code, Code::CONFLICTING_OPERATION_IN_PROGRESS);
    cluster.run(&Command::MarkDead { node: NodeId(4) });
    let actions: Vec<_> = cluster.plan().into_iter().map(|proposal| proposal.action).collect();
    assert_eq!(actions, [Action::MoveReplica { shard, from: NodeId(4), to: NodeId(5) }]);
    cluster.carry_out(&actions[0]);
    let leaving: Vec<_> = cluster.shards()[0].leaving.iter().map(|placed| placed.node.get()).collect();
    assert_eq!(leaving, [3, 4]);
}

#[test]
fn a_cancelled_move_leaves_the_replica_on_its_node() {
    let mut cluster = grown(1);
    let shard = ShardId(100);
    let replicas = cluster.shards()[0].replicas.clone();
    let cancel = Command::CancelMove { shard, replica: replicas[2].replica, cancels_seen: 0 };
    cluster.run(&cancel);
    assert_eq!(cluster.shards()[0].replicas, replicas, "there was no move to cancel");
    let begin = Command::MoveReplica { shard, from: NodeId(3), to: NodeId(4), cancels_seen: 0 };
    cluster.run(&begin);
    cluster.run(&cancel);
    cluster.run(&cancel);
    assert_eq!(cluster.shards()[0].replicas, replicas);
    let leaving: Vec<_> = cluster.shards()[0].leaving.iter().map(|placed| placed.node.get()).collect();
    assert_eq!(leaving, [4]);
    let taker = cluster.shards()[0].leaving[0].replica;
    let taken_back = Command::CancelMove { shard, replica: taker, cancels_seen: 1 };
    assert_eq!(cluster.refusal(&taken_back).code, Code::ILLEGAL_OPERATION, "it replaces no other replica");
    cluster.settle();
    assert_eq!(placed_on(&cluster, 100), [1, 2, 3]);
    assert!(cluster.shards()[0].leaving.is_empty());
    // A late command for the cancelled move.
    assert_eq!(cluster.refusal(&begin).code, Code::WRITE_CONFLICT);
    cluster.run(&Command::MoveReplica { shard, from: NodeId(3), to: NodeId(4), cancels_seen: 1 });
    assert_eq!(cluster.refusal(&cancel).code, Code::WRITE_CONFLICT);
    cluster.run(&Command::ReplicaLeft { shard, replica: replicas[2].replica, cancels_seen: 0 });
    assert_eq!(cluster.shards()[0].leaving.len(), 1, "it has joined again");
    cluster.settle();
    assert_eq!(placed_on(&cluster, 100), [1, 2, 4]);
}

#[test]
fn a_move_can_be_cancelled_after_its_target_has_changed_but_not_back_to_a_draining_node() {
    let mut cluster = grown(1);
    cluster.add_node(3, None);
    let (shard, replicas) = (ShardId(100), cluster.shards()[0].replicas.clone());
    cluster.run(&Command::MoveReplica { shard, from: NodeId(3), to: NodeId(4), cancels_seen: 0 });
    cluster.run(&Command::MarkDead { node: NodeId(4) });
    cluster.run(&Command::MoveReplica { shard, from: NodeId(4), to: NodeId(5), cancels_seen: 0 });
    let cancel = Command::CancelMove { shard, replica: replicas[2].replica, cancels_seen: 0 };
    cluster.run(&Command::DrainNode { node: NodeId(3) });
    assert_eq!(cluster.refusal(&cancel).message, "n3 cannot get a replica: it is being drained");
    cluster.run(&Command::CancelDrain { node: NodeId(3) });
    cluster.run(&cancel);
    assert_eq!(cluster.shards()[0].replicas, replicas);
    cluster.settle();
    assert_eq!(
        cluster.refusal(&Command::CancelMove { shard, replica: ReplicaId(99), cancels_seen: 1 }).code,
        Code::ILLEGAL_OPERATION
    );
}

#[test]
fn new_shards_avoid_a_silent_node_while_enough_others_answer() {
    let mut cluster = Cluster::new(3, &[Some("a"), Some("a"), Some("b"), Some("c")]);
    for (silent, expected) in [(4, true), (3, false)] {
        cluster.run(&Command::MarkSilent { node: NodeId(silent), is_silent: true });
        for shard in for_new_shards(&cluster.catalog, &Default::default(), 8) {
            assert!(shard.len() == 3 && shard[0].get() < silent, "{shard:?}");
            assert_eq!(shard.iter().all(|node| node.get() < silent), expected, "{shard:?}");
        }
    }
}

#[test]
fn replicas_in_the_same_zone_are_separated_and_new_ones_get_different_zones() {
    let zones = [Some("a"), Some("a"), Some("b"), Some("b"), Some("c")];
    let mut cluster = Cluster::new(3, &zones).with_shards(&[nodes(&[1, 2, 3])]);
    let reason = "2 of its replicas are in the same zone, and n5 is in another one: shard 100 of shop.things1 moves from n2 to n5";
    assert_eq!(cluster.reasons().first().map(String::as_str), Some(reason));
    cluster.converge(5, |_, _, _, _| {});
    assert_eq!(placed_on(&cluster, 100), [1, 5, 3]);
    for shard in for_new_shards(&cluster.catalog, &Default::default(), 20) {
        let zone = |node: &NodeId| zones[node.get() as usize - 1];
        let zones: std::collections::BTreeSet<_> = shard.iter().map(zone).collect();
        assert_eq!(zones.len(), 3, "{shard:?}");
    }
}

#[test]
fn with_fewer_zones_than_replicas_two_replicas_share_a_zone() {
    let zones = [Some("a"), Some("a"), Some("b"), Some("b")];
    let cluster = Cluster::new(3, &zones).with_shards(&[nodes(&[1, 2, 3])]);
    assert_eq!(cluster.reasons(), Vec::<String>::new());
}

#[test]
fn primaries_are_balanced_through_a_third_node_if_necessary() {
    let shards = [nodes(&[1, 2]), nodes(&[1, 2]), nodes(&[2, 3]), nodes(&[3, 2])];
    let mut cluster = Cluster::new(2, &[None; 3]).with_shards(&shards);
    cluster.loads.values_mut().for_each(|load| load.bytes = 1);
    cluster.loads.get_mut(&ShardId(103)).expect("there").primary = Some(NodeId(2));
    assert_eq!(cluster.primary_counts().into_values().collect::<Vec<_>>(), [2, 2, 0]);
    cluster.converge(5, |_, _, _, _| {});
    assert_eq!(spread(&cluster.primary_counts()), 1);
}

#[test]
fn a_large_shard_is_exchanged_for_a_small_one_if_the_numbers_of_replicas_are_balanced() {
    let shards = [nodes(&[1]), nodes(&[1]), nodes(&[2]), nodes(&[2])];
    let mut cluster = Cluster::new(1, &[None; 2]).with_shards(&shards);
    for (load, bytes) in cluster.loads.values_mut().zip([GIB - 1, GIB - 1, 1000, 1000]) {
        load.bytes = bytes;
    }
    let reasons = cluster.reasons();
    assert_eq!(
        reasons,
        [
            "n1 holds 2147481646 bytes more than n2: shard 100 of shop.things1 moves from n1 to n2",
            "n1 holds 2147481646 bytes more than n2, and gets a smaller shard in exchange: \
             shard 102 of shop.things1 moves from n2 to n1",
        ]
    );
    cluster.converge(5, |_, _, _, _| {});
    assert_eq!(spread(&cluster.replica_counts()), 0);
}

#[test]
fn busy_primaries_are_exchanged_for_idle_ones() {
    let shards = [nodes(&[1, 2]), nodes(&[1, 2]), nodes(&[2, 1]), nodes(&[2, 1])];
    let mut cluster = Cluster::new(2, &[None; 2]).with_shards(&shards);
    for (load, operations) in cluster.loads.values_mut().zip([9_000, 8_000, 10, 20]) {
        load.operations_per_s = operations;
    }
    let reasons = cluster.reasons();
    assert_eq!(
        reasons.first().map(String::as_str),
        Some(
            "the primaries on n1 have 16970 operations per second more than those on n2: the primary of shard 101 of \
             shop.things1 moves to n2"
        )
    );
    cluster.converge(5, |_, _, _, _| {});
    assert_eq!(cluster.primary_counts().into_values().collect::<Vec<_>>(), [2, 2]);
}

/// The plan for a collection whose shards have these sizes in bytes and operations per second.
fn resized(shards: &[(u64, u64)]) -> Vec<Action> {
    resized_with(BalancerSettings { has_own_split_bytes: true, ..BalancerSettings::default() }, 1, shards)
}

fn resized_with(settings: BalancerSettings, node_count: usize, shards: &[(u64, u64)]) -> Vec<Action> {
    let mut cluster = Cluster::new(1, &vec![None; node_count]).with_shards(&vec![nodes(&[1]); shards.len()]);
    cluster.run(&Command::ChangeBalancerSettings { settings });
    for (load, (bytes, operations)) in cluster.loads.values_mut().zip(shards) {
        *load = ShardLoad { bytes: *bytes, operations_per_s: *operations, documents: 100_000, ..*load };
    }
    cluster.plan().into_iter().map(|proposal| proposal.action).collect()
}

#[test]
fn shards_that_are_too_large_or_too_busy_are_split() {
    let split = |shard, into| vec![Action::Split { shard: ShardId(shard), into }];
    assert_eq!(resized(&[(GIB, 0)]), []);
    assert_eq!(resized(&[(GIB + 1, 0)]), split(100, 2));
    assert_eq!(resized(&[(GIB + 1, 0), (5 * GIB, 0)]), [split(101, 8), split(100, 2)].concat());
    assert_eq!(resized(&[(GIB, 50_000)]), split(100, 4));
}

#[test]
fn by_default_shards_grow_larger_once_every_node_can_lead_one() {
    let split = vec![Action::Split { shard: ShardId(100), into: 2 }];
    let plan = |node_count, bytes| resized_with(BalancerSettings::default(), node_count, &[(bytes, 0)]);
    assert_eq!((plan(1, 8 * GIB), plan(1, 8 * GIB + 1)), (vec![], split.clone()));
    assert_eq!((plan(2, GIB), plan(2, GIB + 1)), (vec![], split));
}

#[test]
fn neighbours_that_are_small_together_are_merged() {
    let merge = |first| vec![Action::Merge { shards: vec![ShardId(first), ShardId(first + 1)] }];
    let small = GIB / 8 - 1;
    assert_eq!(resized(&[(small, 0), (small, 0)]), merge(100));
    assert_eq!(resized(&[(GIB / 8, 0), (GIB / 8, 0)]), []);
    assert_eq!(resized(&[(small, 0), (GIB, 0), (small, 0), (9, 0)]), merge(102));
    assert_eq!(resized(&[(small, 4_000), (small, 4_000)]), [], "they are too busy for one shard");
}

#[test]
fn under_a_placement_key_one_reshard_does_all_merges_if_that_pays() {
    let merged = |sizes: [u64; 4], shards_min, is_pinned| {
        let mut cluster = Cluster::new(1, &[None]).with_shards(&vec![nodes(&[1]); 4]);
        cluster.loads.values_mut().zip(sizes).for_each(|(load, bytes)| load.bytes = bytes);
        cluster.change_record(base::CollectionId(1), |record| {
            let key = Vec::from(document::ShardKey::placing_by("user", base::Epoch(1)));
            (record.shard_key, record.shards_min) = (key.clone(), shards_min);
            record.key_choice = Some(crate::KeyChoice { key, is_pinned, ..Default::default() });
        });
        cluster.plan().pop().map(|proposal| match proposal.action {
            Action::MergeAll { targets, .. } => targets.len(),
            other => panic!("{other:?}"),
        })
    };
    assert_eq!(merged([GIB / 10; 4], 1, false), Some(2));
    assert_eq!(merged([9, 9, GIB / 2, GIB / 2], 1, false), None);
    assert_eq!([1, 3, 4].map(|shards_min| merged([9; 4], shards_min, false)), [Some(1), Some(3), None]);
    assert_eq!(merged([9; 4], 1, true), Some(2));
}

#[test]
fn the_requested_number_of_shards_is_kept_and_a_collection_has_only_one_reshard_at_a_time() {
    let mut cluster = Cluster::new(1, &[None]).with_shards(&vec![nodes(&[1]); 2]);
    cluster.loads.values_mut().for_each(|load| load.bytes = 1);
    let (shards, collection) = (cluster.shards(), cluster.catalog.active().next().expect("one").id);
    let merge = Action::Merge { shards: shards.iter().map(|shard| shard.shard).collect() };
    let plan = |cluster: &Cluster, resharding: bool| {
        let mut observed = cluster.observed();
        observed.resharding.extend(resharding.then_some(collection));
        super::plan(&cluster.catalog, &observed)
            .into_iter()
            .map(|proposal| proposal.action)
            .collect::<Vec<_>>()
    };
    assert_eq!(plan(&cluster, false), [merge]);
    assert_eq!(plan(&cluster, true), []);
    cluster.ask_for_shards(collection, 2);
    assert_eq!(plan(&cluster, false), []);
}

#[test]
fn a_node_can_only_be_drained_if_other_nodes_can_take_its_replicas() {
    let cluster = Cluster::new(3, &[None; 3]).with_shards(&[nodes(&[1, 2, 3])]);
    let refusal = cluster.refusal(&Command::DrainNode { node: NodeId(3) });
    assert_eq!(refusal.code, Code::ILLEGAL_OPERATION);
    assert_eq!(
        refusal.message,
        "without n3, 2 nodes would be left for 3 replicas of each shard: add a node first, or lower the \
         replication factor with `psdb node replication 2`"
    );
    let unknown = cluster.refusal(&Command::DrainNode { node: NodeId(9) });
    assert_eq!(unknown.code, Code::NODE_NOT_FOUND);
    let alone = Cluster::new(3, &[None]).with_shards(&[nodes(&[1])]);
    let refusal = alone.refusal(&Command::DrainNode { node: NodeId(1) });
    assert_eq!(refusal.message, "no other node can take over the replicas of n1");
}

#[test]
fn a_cluster_with_fewer_nodes_than_the_factor_may_shrink() {
    let mut cluster = Cluster::new(3, &[None; 2]).with_shards(&[nodes(&[1])]);
    cluster.run(&Command::DrainNode { node: NodeId(1) });
    cluster.converge(5, |_, _, _, _| {});
    assert_eq!(placed_on(&cluster, 100), [2]);
    cluster.run(&Command::RemoveNode { node: NodeId(1), keeps_quorums: false });
}

#[test]
fn nodes_drain_together_or_not_at_all_and_a_larger_cluster_needs_no_more_rounds() {
    for count in [9, 27] {
        let cluster = Cluster::new(3, &vec![None; count as usize]);
        let shards = for_new_shards(&cluster.catalog, &Default::default(), 2 * count as usize);
        let mut cluster = cluster.with_shards(&shards);
        let keeping = |kept: u32| Command::DrainNodes { nodes: (kept + 1..=count).map(NodeId).collect() };
        assert_eq!(cluster.refusal(&keeping(2)).code, Code::ILLEGAL_OPERATION);
        cluster.run(&Command::SetBalancer { enabled: false });
        cluster.run(&keeping(count / 3));
        // Each remaining node gets twelve replicas, two at a time.
        let actions = cluster.converge(9, |_, _, _, _| {}).concat();
        let moves = actions.iter().filter(|action| matches!(action, Action::MoveReplica { .. }));
        assert_eq!(moves.count(), 4 * count as usize, "each replica moves once");
        assert_eq!(cluster.replica_counts().values().sum::<usize>(), 6 * count as usize);
    }
}

#[test]
fn a_drain_can_be_cancelled() {
    let mut cluster = grown(4);
    cluster.run(&Command::DrainNode { node: NodeId(1) });
    cluster.run(&Command::CancelDrain { node: NodeId(1) });
    assert_eq!(cluster.catalog.node(NodeId(1)).expect("there").state, NodeState::InUse);
}

#[test]
fn an_empty_node_can_be_removed_and_its_name_can_be_used_again() {
    let mut cluster = grown(2);
    let (node, remove) = (NodeId(1), Command::RemoveNode { node: NodeId(1), keeps_quorums: false });
    let refusal = cluster.refusal(&remove);
    assert_eq!(
        (refusal.code, refusal.message.as_str()),
        (Code::ILLEGAL_OPERATION, "n1 has 2 replicas: drain it first, and wait until it is empty")
    );
    cluster.run(&Command::DrainNode { node });
    cluster.converge(5, |_, _, _, _| {});
    cluster.run(&remove);
    cluster.run(&remove);
    assert_eq!(cluster.catalog.node(node).expect("remembered").state, NodeState::Removed);
    assert!(cluster.catalog.cluster().catalog.iter().all(|placed| placed.node != node));
    assert_eq!(cluster.catalog.cluster().leaving.len(), 1);
    assert_eq!(cluster.refusal(&Command::CancelDrain { node }).code, Code::NODE_NOT_FOUND);
    let again = Command::JoinNode { token: "again".to_owned(), facts: super::testing::facts("n1", None) };
    cluster.run(&again);
    assert_eq!(cluster.catalog.nodes().filter(|node| node.facts.name == "n1" && node.is_member()).count(), 1);
}

#[test]
fn a_dead_node_can_be_removed_unless_it_has_the_only_replica_of_a_shard() {
    let mut cluster = grown(2);
    cluster.run(&Command::MarkDead { node: NodeId(1) });
    cluster.run(&Command::RemoveNode { node: NodeId(1), keeps_quorums: false });
    assert_eq!(placed_on(&cluster, 100), [4, 2, 3]);
    let mut cluster = Cluster::new(1, &[None; 2]).with_shards(&[nodes(&[1])]);
    cluster.run(&Command::MarkDead { node: NodeId(1) });
    let refusal = cluster.refusal(&Command::RemoveNode { node: NodeId(1), keeps_quorums: false });
    assert_eq!(refusal.message, "the only replica of shard s100 of shop.things1 is on n1");
    // A replica that replaces the only one is empty, and cannot get the data without it.
    let (shard, cancels_seen) = (ShardId(100), 0);
    cluster.run(&Command::MoveReplica { shard, from: NodeId(1), to: NodeId(2), cancels_seen });
    assert_eq!(placed_on(&cluster, 100), [2]);
    assert_eq!(cluster.refusal(&Command::RemoveNode { node: NodeId(1), keeps_quorums: false }), refusal);
    // The same holds for a leaving replica that was never complete.
    let mut cluster = Cluster::new(1, &[None; 2]).with_shards(&[nodes(&[1])]);
    let replica = cluster.shards()[0].replicas[0].replica;
    cluster.run(&Command::MoveReplica { shard, from: NodeId(1), to: NodeId(2), cancels_seen });
    cluster.run(&Command::CancelMove { shard, replica, cancels_seen });
    cluster.run(&Command::MarkDead { node: NodeId(1) });
    assert_eq!(cluster.refusal(&Command::RemoveNode { node: NodeId(1), keeps_quorums: false }), refusal);
}

#[test]
fn a_replica_only_moves_to_a_suitable_node_and_a_repeated_command_has_no_effect() {
    let mut cluster = grown(1);
    let shard = ShardId(100);
    let moved =
        |from, to| Command::MoveReplica { shard, from: NodeId(from), to: NodeId(to), cancels_seen: 0 };
    assert_eq!(cluster.refusal(&moved(1, 2)).code, Code::ILLEGAL_OPERATION);
    assert_eq!(cluster.refusal(&moved(1, 9)).code, Code::NODE_NOT_FOUND);
    cluster.run(&moved(1, 4));
    let after = format!("{:?}", cluster.catalog);
    cluster.run(&moved(1, 4));
    assert_eq!(format!("{:?}", cluster.catalog), after);
    assert_eq!(placed_on(&cluster, 100), [4, 2, 3]);
    let back = cluster.refusal(&moved(4, 1));
    assert_eq!(back.message, "shard s100 already has a replica on n1");
}

#[test]
fn invalid_settings_are_refused_and_old_records_get_the_default_ones() {
    let cluster = grown(1);
    let settings = BalancerSettings { moves_per_node_max: 0, ..BalancerSettings::default() };
    assert_eq!(cluster.refusal(&Command::ChangeBalancerSettings { settings }).code, Code::BAD_VALUE);
    let old = bson::doc! { "name": "shop", "replication_factor": 3, "catalog": [] };
    let read: crate::ClusterRecord = bson::deserialize_from_document(old).expect("reads");
    assert_eq!(read.balancer, BalancerSettings::default());
}

#[test]
fn a_draining_node_gets_new_shards_only_while_all_others_are_dead() {
    let mut cluster = Cluster::new(3, &[None, None]);
    let placed =
        |cluster: &Cluster| crate::placement::for_new_shards(&cluster.catalog, &Default::default(), 1);
    cluster.run(&Command::DrainNode { node: NodeId(1) });
    assert_eq!(placed(&cluster), [[NodeId(2)]]);
    cluster.run(&Command::MarkDead { node: NodeId(2) });
    assert_eq!(placed(&cluster), [[NodeId(1)]]);
}

#[test]
fn changes_of_single_placements_leave_the_same_records_and_indexes_as_whole_ones() {
    let check = |catalog: &Catalog| {
        let pairs =
            catalog.collections().map(|record| Ok((collection_key(record.id).into(), encode(&**record))));
        let loaded = Catalog::load(pairs).expect("intact");
        assert!(catalog.copysets.iter().eq(loaded.copysets.iter()));
        for shard in (100..108).map(ShardId) {
            assert_eq!(
                (catalog.placement(shard), catalog.kept(shard)),
                (loaded.placement(shard), loaded.kept(shard))
            );
        }
    };
    let mut cluster = grown(8);
    let changes: [fn(&mut CollectionRecord); 5] = [
        |record| record.shard_map.shards[2].replicas[0].node = NodeId(4),
        |record| record.shard_map.shards.swap(0, 3),
        |record| record.retired.extend(record.shard_map.shards.pop()),
        |record| record.state = CollectionState::Dropping,
        |record| record.retired.clear(),
    ];
    for change in changes {
        let before = cluster.catalog.collection(CollectionId(1)).expect("there").clone();
        let (mut next, value) = (CollectionRecord::clone(&before), encode(&*before));
        change(&mut next);
        let is_spliced = next.shard_map.shards.len() == before.shard_map.shards.len();
        let (former, whole) = (EncodedRecord::new(before, &value).expect("enough shards"), encode(&next));
        assert_eq!(former.encode_next(&mut next), is_spliced.then(|| whole.clone()));
        assert_eq!(former.decode_next(&whole), is_spliced.then_some(next));
        let mut damaged = whole.to_vec();
        damaged[1] ^= 1;
        assert_eq!(former.decode_next(&damaged), None);
        cluster.change_record(CollectionId(1), change);
        check(&cluster.catalog);
    }
}
