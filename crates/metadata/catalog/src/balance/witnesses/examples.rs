//! Where witnesses go in the usual layouts, and what each command does to them.

use base::{Code, Namespace, NodeId, ReshardId};
use bson::doc;

use crate::balance::policies::{policy, set, settled_voters};
use crate::balance::testing::{Cluster, facts, spread};
use crate::balance::{Preview, repairs};
use crate::locality::Domain;
use crate::record::{decode, encode};
use crate::survival::Survival;
use crate::{ClusterRecord, Command, NodeFacts, ReshardPlan, ReshardStep, ShardPlacement, Sharding};

/// A place that ends with `!` is that of a node which is only a witness.
pub(super) fn join(cluster: &Cluster, place: &str) -> Command {
    let (name, witness) = (format!("n{}", cluster.catalog.nodes().count() + 1), place.ends_with('!'));
    let place = Some(place.trim_end_matches('!')).filter(|place| !place.is_empty());
    Command::JoinNode { facts: NodeFacts { witness, storage: !witness, ..facts(&name, place) }, token: name }
}

pub(super) fn factor(cluster: &Cluster, factor: u32) -> Command {
    Command::SetReplicationFactor { factor, changes_seen: cluster.catalog.cluster().factor_changes }
}

fn create(cluster: &mut Cluster, shards: u32) {
    cluster.run(&Command::CreateCollection {
        namespace: Namespace::new("shop", "orders").expect("valid"),
        uuid: [1; 16],
        options: Default::default(),
        sharding: Some(Box::new(Sharding { shard_key: vec!["_id".into()], key_pattern: doc! {}, shards })),
        drops_seen: 0,
    });
    cluster.loads = cluster.shards().iter().map(|placed| (placed.shard, Default::default())).collect();
    cluster.settle();
}

pub(super) fn layout(factor: u32, places: &[&str], shards: u32) -> Cluster {
    let mut cluster = Cluster::new(factor, &[Some(places[0]).filter(|place| !place.is_empty())]);
    places[1..].iter().for_each(|place| cluster.run(&join(&cluster, place)));
    create(&mut cluster, shards);
    cluster
}

/// The different placements, each as the zones or numbers of its copies' nodes, and that of its witness: "ab+c".
fn shapes(cluster: &Cluster) -> String {
    let place = |node: NodeId| {
        let zone = cluster.catalog.node(node).expect("known").facts.label(Domain::Zone);
        zone.map_or(node.get().to_string(), str::to_owned)
    };
    let shape = |(copies, witness): (Vec<NodeId>, Option<NodeId>)| {
        let mut copies = Vec::from_iter(copies.into_iter().map(place));
        copies.sort();
        copies.concat() + &witness.map_or(String::new(), |node| format!("+{}", place(node)))
    };
    let mut shapes = Vec::from_iter(cluster.shards().iter().map(ShardPlacement::copyset).map(shape));
    shapes.sort();
    shapes.dedup();
    shapes.join(" ")
}

fn balanced(cluster: &mut Cluster) -> String {
    cluster.converge(100, |_, _, _, _| {});
    shapes(cluster)
}

/// The shapes after a command and its repairs, without the balancer.
fn repaired(cluster: &mut Cluster, command: impl Fn(&Cluster) -> Command) -> String {
    cluster.run(&command(cluster));
    for _ in 0..20 {
        repairs(&cluster.catalog).iter().for_each(|repair| cluster.carry_out(&repair.action));
        cluster.settle();
    }
    assert_eq!(repairs(&cluster.catalog), []);
    shapes(cluster)
}

#[test]
fn only_two_copies_with_a_third_node_get_a_witness() {
    for (factor, places, expected) in [
        (2, &["", "", ""][..], "12+3 13+2 23+1"),
        (2, &["", "", "", "!"], "12+4 13+4 23+4"),
        (3, &["", "", "!"], "12+3"),
        (2, &["a", "a", "b", "b", "c!"], "ab+c"),
        (2, &["a", "b", "c", "a!"], "ab+c ac+b bc+a"),
        (2, &["", ""], "12"),
        (3, &["", "", "", "!"], "123"),
        (4, &["", "", "", "", "!"], "1234"),
        (1, &["", "", "!"], "1 2"),
    ] {
        let mut cluster = layout(factor, places, 12);
        assert!(!expected.contains('+') || shapes(&cluster) == expected, "{}", shapes(&cluster));
        assert_eq!(balanced(&mut cluster), expected);
    }
}

#[test]
fn a_dead_copy_is_rebuilt_on_the_node_of_its_witness_and_the_balance_returns() {
    let (mut cluster, node) = (layout(2, &[""; 3], 12), NodeId(3));
    assert_eq!(repaired(&mut cluster, |_| Command::MarkDead { node }), "12+3");
    cluster.run(&Command::MarkAlive { node });
    for nodes in [3, 4] {
        balanced(&mut cluster);
        assert_eq!(Vec::from_iter(cluster.catalog.witness_counts().into_values()), vec![12 / nodes; nodes]);
        assert_eq!(spread(&cluster.replica_counts()), 0);
        cluster.run(&join(&cluster, ""));
    }
}

#[test]
fn two_sites_and_a_witness_return_to_one_voter_each() {
    let mut cluster = layout(2, &["eu/a", "eu/a", "us/b", "us/b", "ap/c!"], 12);
    for (lost, expected) in [(&[1, 2][..], "bb+c"), (&[5], "ab+a ab+b")] {
        let nodes = || lost.iter().copied().map(NodeId);
        let shapes =
            Vec::from_iter(nodes().map(|node| repaired(&mut cluster, |_| Command::MarkDead { node })));
        assert_eq!(shapes[lost.len() - 1], expected);
        nodes().for_each(|node| cluster.run(&Command::MarkAlive { node }));
        assert_eq!(balanced(&mut cluster), "ab+c");
    }
}

#[test]
fn the_catalog_has_one_witness_and_survives_either_site() {
    for places in [
        &["a", "b", "!"][..],
        &["a", "a", "b", "b", "c!"],
        &["a", "a", "a", "b", "b", "b", "c!"],
        &["a", "a", "a", "a", "b", "c!"],
        &["eu/a", "eu/b", "us/c!", "ap/d!"],
    ] {
        let mut cluster = layout(2, places, 1);
        set(&mut cluster, &policy(Some("a"), None, None));
        let (voters, mut survival) =
            (settled_voters(&cluster, &[NodeId(1)]), Survival::new(&cluster.catalog));
        survival.add(String::new, &voters, |_| true);
        let witnesses = voters.iter().filter(|node| places[node.get() as usize - 1].ends_with('!'));
        assert_eq!((survival.survives(Domain::Zone), witnesses.count()), (true, 1), "{places:?}");
    }
}

#[test]
fn a_witness_in_use_votes_in_the_catalog_without_labels() {
    for (factor, before, after) in
        [(2, [1, 2, 3], [1, 2, 3]), (2, [1, 2, 4], [1, 2, 3]), (3, [1, 2, 3], [1, 2, 5])]
    {
        let cluster = layout(factor, &["", "", "!", "", ""], 1);
        assert_eq!(settled_voters(&cluster, &before.map(NodeId)), after.map(NodeId));
    }
}

#[test]
fn a_node_that_is_given_up_leaves_one_copy_until_another_joins() {
    let (mut cluster, node) = (layout(3, &["", "", "!"], 4), NodeId(2));
    assert_eq!(repaired(&mut cluster, |_| Command::MarkDead { node }), "12+3");
    assert_eq!(repaired(&mut cluster, |_| Command::RemoveNode { node, keeps_quorums: false }), "1");
    assert_eq!(repaired(&mut cluster, |cluster| join(cluster, "")), "14+3");
    let node = NodeId(3);
    assert!(
        cluster
            .refusal(&Command::RemoveNode { node, keeps_quorums: false })
            .message
            .contains("drain it first")
    );
    assert_eq!(repaired(&mut cluster, |_| Command::DrainNode { node }), "14");
    cluster.run(&Command::RemoveNode { node, keeps_quorums: false });
}

#[test]
fn witnesses_obey_placements() {
    for (places, policy, expected) in [
        (&["a", "a", "a", "b", "c!"][..], policy(None, Some("a"), None), "aa+a"),
        (&["a", "a", "c!"], policy(None, Some("a"), None), "aa"),
        (&["a", "a", "b", "b"], policy(Some("b"), None, None), "ab+b"),
        (&["a", "a", "b", "b", "c!"], policy(Some("b"), None, None), "ab+c"),
        (&["eu/a", "eu/b", "us/c", "ap/d!"], policy(Some("eu"), None, Some(Domain::Zone)), "ab+d"),
    ] {
        let mut cluster = layout(2, places, 8);
        cluster.run(&Command::SetBalancer { enabled: false });
        set(&mut cluster, &policy);
        let left = |cluster: &Cluster| {
            let pending = Preview::of(&cluster.catalog, &cluster.observed(), |_| true).pending;
            (pending > 0, !cluster.catalog.confinement().abroad(Some("shop")).is_empty())
        };
        assert_eq!(left(&cluster), (true, policy.only.is_some()));
        assert_eq!((balanced(&mut cluster).as_str(), left(&cluster)), (expected, (false, false)));
    }
}

#[test]
fn an_upgraded_cluster_gets_witnesses_only_on_request() {
    let mut cluster = Cluster::new(2, &[]);
    cluster.run(&Command::Found { name: "shop".into(), replication_factor: 2, node: facts("n1", None) });
    std::sync::Arc::make_mut(&mut cluster.catalog.cluster).has_witnesses = false;
    (0..2).for_each(|_| cluster.run(&join(&cluster, "")));
    create(&mut cluster, 1);
    assert_eq!(balanced(&mut cluster), "12");
    assert_eq!(repaired(&mut cluster.clone(), |cluster| join(cluster, "!")), "12+4");
    assert_eq!(repaired(&mut cluster, |cluster| factor(cluster, 2)), "12+3");
}

#[test]
fn records_of_earlier_releases_have_no_witnesses_and_get_no_new_fields() {
    let stored = doc! { "shard": 100_i64, "first": [0, 0], "last": [1, 1], "replicas": [] };
    let shard: ShardPlacement = decode(b"c", &encode(&stored)).expect("opens");
    let stored = doc! { "name": "shop", "replication_factor": 2, "catalog": [] };
    let cluster: ClusterRecord = decode(b"s", &encode(&stored)).expect("opens");
    let node: NodeFacts = decode(b"n", &encode(&doc! { "name": "n1", "listen": "n1:1" })).expect("opens");
    assert!(shard.witnesses().next().is_none() && !cluster.has_witnesses && !node.witness);
    let written = [encode(&shard), encode(&cluster), encode(&node)].concat();
    assert!(!String::from_utf8_lossy(&written).contains("witness"));
}

#[test]
fn a_node_keeps_its_role() {
    let mut cluster = layout(2, &["", "", "!"], 1);
    let again = |name: &str, witness: bool| Command::JoinNode {
        token: "again".into(),
        facts: NodeFacts { witness, storage: !witness, ..facts(name, None) },
    };
    for wrong in [again("n2", true), again("n3", false)] {
        assert_eq!(cluster.refusal(&wrong).code, Code::INVALID_OPTIONS);
    }
    cluster.run(&Command::RenewNode { node: NodeId(3), facts: facts("n3", None) });
    assert_eq!(repaired(&mut cluster, |_| again("n3", true)), "12+4");
}

#[test]
fn a_cancelled_move_keeps_the_former_witness_despite_late_commands() {
    let mut cluster = layout(2, &[""; 3], 1);
    let before = cluster.shards().remove(0);
    let (shard, witness) = (before.shard, before.witness.expect("placed").replica);
    cluster.run(&Command::MoveReplica { shard, from: NodeId(1), to: NodeId(3), cancels_seen: 0 });
    assert_eq!(shapes(&cluster), "23+1");
    cluster.run(&Command::CancelMove { shard, replica: before.replicas[0].replica, cancels_seen: 0 });
    cluster.run(&Command::ReplicaLeft { shard, replica: witness, cancels_seen: 0 });
    assert_eq!(cluster.shards()[0].witness, before.witness);
    for to in [None, Some(NodeId(2)), Some(NodeId(9))] {
        let code = |cancels_seen| {
            cluster.refusal(&Command::MoveWitness { shard, from: Some(witness), to, cancels_seen }).code
        };
        assert_eq!(
            [0, cluster.catalog.cancels(shard)].map(code),
            [Code::WRITE_CONFLICT, Code::ILLEGAL_OPERATION]
        );
    }
}

#[test]
fn a_split_without_one_copy_goes_through_the_log_and_a_witness_ends_with_the_last_copy() {
    for (dead, is_built) in [(2, false), (3, true)] {
        let mut cluster = layout(2, &["", "", "!"], 1);
        cluster.run(&Command::MarkDead { node: NodeId(dead) });
        let record = cluster.catalog.active().next().expect("created").clone();
        let (collection, old) = (record.id, cluster.shards().remove(0));
        let (source, plan) = (old.shard, ReshardPlan::of_splits(&record, &[(old.shard, 2)]));
        cluster.run(&Command::BeginReshard { collection, reshards_seen: 0, plan });
        let target = cluster.catalog.kept(source.next()).expect("placed");
        assert_eq!(target.is_unborn(), is_built);
        assert_eq!(Vec::from_iter(target.all_members().map(|placed| placed.founder)), [!is_built; 3]);
        for step in [ReshardStep::CaughtUp { source }, ReshardStep::Complete { source }] {
            cluster.run(&Command::StepReshard { collection, reshard: ReshardId(1), step });
        }
        for (copy, witnesses) in old.replicas.iter().zip([3, 2]) {
            cluster.run(&Command::ReplicaGone { collection, replica: copy.replica });
            assert_eq!(cluster.catalog.members_on(NodeId(3)).count(), witnesses);
        }
    }
}

#[test]
fn the_witnesses_of_many_shards_begin_even_and_move_in_small_batches() {
    let mut cluster = layout(2, &[""; 30], 10_000);
    assert!(spread(&cluster.catalog.witness_counts()) <= 2);
    assert_eq!(repairs(&cluster.catalog), []);
    cluster.run(&join(&cluster, "!"));
    let moves = cluster.reasons().into_iter().filter(|reason| reason.starts_with("n31 is only a witness"));
    assert_eq!(moves.count(), super::MOVES_MAX);
}
