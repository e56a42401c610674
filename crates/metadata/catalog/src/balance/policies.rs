//! Tests of regions, placement policies, the catalog's voters and slow nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{CollectionId, NodeId, ShardId};
use proptest::prelude::*;

use super::testing::Cluster;
use super::{Preview, SlowWatch, Vitals};
use crate::locality::Domain;
use crate::placement::for_new_shards;
use crate::policy::Policy;
use crate::survival::Survival;
use crate::{Command, SlowCause, Slowness, voters};

const NINE: [&str; 9] = ["eu/a", "eu/b", "eu/c", "us/a", "us/b", "us/c", "ap/a", "ap/b", "ap/c"];
const SLOW_DISK: Slowness = Slowness { cause: SlowCause::Disk, ms: 200, usual_ms: 1 };

pub(super) fn cluster(places: &[&str], shards: usize) -> Cluster {
    let cluster = Cluster::new(
        3,
        &Vec::from_iter(places.iter().map(|place| Some(*place).filter(|place| !place.is_empty()))),
    );
    let placed = for_new_shards(&cluster.catalog, &Policy::default(), shards);
    cluster.with_shards(&placed)
}

pub(super) fn policy(home: Option<&str>, only: Option<&str>, survive: Option<Domain>) -> Policy {
    Policy { home: home.map(str::to_owned), only: only.map(str::to_owned), survive, region: None }
}

pub(super) fn set(cluster: &mut Cluster, policy: &Policy) {
    cluster.run(&Command::ChangeSettings { changes: vec![policy.change(Some("shop")).expect("encodes")] });
}

pub(super) fn groups(cluster: &Cluster) -> Vec<Vec<NodeId>> {
    cluster.shards().iter().map(|shard| shard.replicas.iter().map(|replica| replica.node).collect()).collect()
}

fn survival<'c>(cluster: &'c Cluster, groups: &[Vec<NodeId>]) -> Survival<'c> {
    let mut survival = Survival::new(&cluster.catalog);
    groups.iter().for_each(|voters| {
        survival.add(|| "a group".to_owned(), voters, |node| !cluster.down.contains(&node))
    });
    survival
}

fn leaders(cluster: &Cluster) -> BTreeSet<u32> {
    cluster.loads.values().filter_map(|load| Some(load.primary?.get())).collect()
}

/// The catalog's voters after they have followed the zones.
pub(super) fn settled_voters(cluster: &Cluster, voters: &[NodeId]) -> Vec<NodeId> {
    let (unfit, count) = (voters::unfit(&cluster.catalog, voters), (voters::count(&cluster.catalog) - 1) | 1);
    let mut nodes = Vec::from_iter(cluster.catalog.nodes().map(|node| node.id));
    nodes.sort_by_key(|node| (unfit.contains(node), !voters.contains(node), std::cmp::Reverse(*node)));
    BTreeSet::from_iter(nodes.into_iter().take(count)).into_iter().collect()
}

#[test]
fn each_policy_keeps_what_it_promises() {
    let cases = [
        (policy(Some("eu"), None, None), 1, "the loss of any one node, any one zone or any one region"),
        (
            policy(Some("eu"), None, Some(Domain::Region)),
            1,
            "the loss of any one node, any one zone or any one region",
        ),
        (policy(Some("eu"), None, Some(Domain::Zone)), 2, "the loss of any one node or any one zone"),
        (policy(None, Some("eu"), None), 3, "the loss of any one node or any one zone"),
    ];
    for (policy, at_home, survives) in cases {
        let mut cluster = cluster(&NINE, 18);
        cluster.run(&Command::SetBalancer { enabled: false });
        set(&mut cluster, &policy);
        let preview = Preview::of(&cluster.catalog, &cluster.observed(), |_| true);
        let moves = cluster.converge(100, |_, _, _, _| {}).concat();
        let moves = moves.iter().filter(|action| matches!(action, super::Action::MoveReplica { .. }));
        assert_eq!((preview.replicas, moves.count()), (18 * (at_home - 1), preview.replicas), "{policy}");
        cluster.run(&Command::SetBalancer { enabled: true });
        cluster.converge(100, |_, _, _, _| {});
        assert_eq!(Preview::of(&cluster.catalog, &cluster.observed(), |_| true).pending, 0);
        let all = [groups(&cluster), for_new_shards(&cluster.catalog, &policy, 5)].concat();
        assert!(
            all.iter().all(|nodes| nodes.iter().filter(|node| node.get() <= 3).count() == at_home),
            "{policy}"
        );
        assert!(all[18..].iter().all(|nodes| nodes[0].get() <= 3), "new shards begin at home");
        assert_eq!(
            (leaders(&cluster), survival(&cluster, &all).summary().as_str()),
            ([1, 2, 3].into(), survives)
        );
    }
}

#[test]
fn no_replica_leaves_its_only_area() {
    let mut cluster = cluster(&NINE, 4);
    set(&mut cluster, &policy(None, Some("eu"), None));
    cluster.converge(100, |_, _, _, _| {});
    let refused = [
        Command::MoveReplica { shard: ShardId(100), from: NodeId(1), to: NodeId(4), cancels_seen: 0 },
        Command::DrainNode { node: NodeId(1) },
        Command::JoinNode { token: "again".to_owned(), facts: super::testing::facts("n1", Some("us/a")) },
        Command::SetReplicationFactor { factor: 5, changes_seen: 0 },
    ];
    refused
        .iter()
        .for_each(|command| assert!(cluster.refusal(command).message.contains("eu"), "{command:?}"));
    cluster.run(&Command::MarkDead { node: NodeId(3) });
    assert!(
        cluster
            .converge(100, |_, _, _, _| {})
            .concat()
            .iter()
            .all(|action| action.command(&cluster.catalog).is_none())
    );
    cluster.run(&Command::RemoveNode { node: NodeId(3), keeps_quorums: false });
    let of_other = policy(None, Some("ap"), None).change(Some("other")).expect("encodes");
    cluster.run(&Command::ChangeSettings { changes: vec![of_other] });
    cluster.run(&Command::OpenArchive { database: "other".to_owned() });
    assert!(groups(&cluster).concat().iter().all(|node| node.get() <= 2));
    let archive = cluster.catalog.confinement().open_archive_of("other").expect("created");
    assert!(archive.kept_shards().flat_map(|shard| &shard.replicas).all(|replica| replica.node.get() > 6));
}

#[test]
fn a_slow_node_leads_nothing_even_at_home_or_beside_a_silent_one() {
    let mut cluster = cluster(&["a", "b", "c"], 8);
    cluster.gathered = vec![CollectionId(1)];
    set(&mut cluster, &policy(Some("c"), None, None));
    let mut leaders_after = |command: Command, down: &[NodeId]| {
        cluster.run(&command);
        cluster.down = down.iter().copied().collect();
        cluster.converge(20, |_, _, _, _| {});
        leaders(&cluster)
    };
    let mark = |slow| Command::MarkSlow { node: NodeId(3), slow };
    assert_eq!(leaders_after(mark(None), &[]), [3].into());
    assert_eq!(leaders_after(mark(Some(SLOW_DISK)), &[NodeId(1)]), [2].into());
    assert_eq!(leaders_after(mark(Some(SLOW_DISK)), &[]), [1, 2].into());
    assert_eq!(leaders_after(mark(None), &[]), [3].into());
}

#[test]
fn the_catalog_has_five_voters_unless_one_zone_would_have_most() {
    let count = |places: &[&str]| voters::count(&cluster(places, 0).catalog);
    assert_eq!(
        [
            count(&[""; 4]),
            count(&[""; 5]),
            count(&["a", "a", "b", "b", "c"]),
            count(&["a", "a", "a", "b", "c"])
        ],
        [3, 5, 5, 3]
    );
    let cluster = cluster(&["a", "a", "b", "b", "c", "c"], 0);
    let first = survival(&cluster, &[(1..=3).map(NodeId).collect()]);
    assert_eq!(first.weakness(Domain::Zone).as_deref(), Some("zone a has 2 of the 3 voters of a group"));
    assert_eq!(first.summary(), "the loss of any one node");
}

#[test]
fn a_broken_link_depends_on_its_relays() {
    let cluster = cluster(&["a", "b", "c", "c", "a"], 0);
    let with_relays = |relays: &[u32]| {
        let mut survival = survival(&cluster, &[(1..=5).map(NodeId).collect()]);
        survival.add_task("relay", relays.iter().copied().map(NodeId), &[NodeId(1), NodeId(2)]);
        survival.summary()
    };
    assert_eq!(with_relays(&[3]), "no loss of a node");
    assert_eq!(with_relays(&[3, 4]), "the loss of any one node");
    assert_eq!(with_relays(&[3, 4, 5]), "the loss of any 2 nodes or any one zone");
}

/// The nodes that are slow after each of some rounds of two seconds. `vitals` gets the round and the node.
fn slow_nodes(
    places: &[&str],
    rounds: u32,
    vitals: impl Fn(u32, u32) -> Vitals,
) -> Vec<Vec<(u32, SlowCause)>> {
    let (mut cluster, mut watch) = (cluster(places, 0), SlowWatch::default());
    let round = |round| {
        let measured =
            BTreeMap::from_iter(cluster.catalog.nodes().map(|node| (node.id, vitals(round, node.id.get()))));
        watch
            .observe(&cluster.catalog, &measured, Duration::from_secs(2))
            .iter()
            .for_each(|command| cluster.run(command));
        cluster.catalog.nodes().filter_map(|node| Some((node.id.get(), node.slow?.cause))).collect()
    };
    (0..rounds).map(round).collect()
}

fn disk(ms: u64, cpu: f64) -> Vitals {
    Vitals { fsync: Some(Duration::from_millis(ms)), cpu, ..Vitals::default() }
}

fn links(count: u32, from: u32, ms: impl Fn(u32, u32) -> u64) -> Vitals {
    let trips =
        (1..=count).filter(|to| *to != from).map(|to| (NodeId(to), Duration::from_millis(ms(from, to))));
    Vitals { round_trips: trips.collect(), ..Vitals::default() }
}

#[test]
fn a_node_is_slow_only_beside_peers_that_are_not() {
    let last = |places: &[&str], vitals: &dyn Fn(u32, u32) -> Vitals| {
        slow_nodes(places, 9, vitals).pop().expect("nine rounds")
    };
    let late = |ms, cpu| Vitals { lateness: Some(Duration::from_millis(ms)), ..disk(ms, cpu) };
    let far_third = |_, from| links(3, from, |a, b| if a.max(b) == 3 { 150 } else { 0 });
    assert_eq!(last(&[""; 3], &|_, node| disk([1, 2, 200][node as usize - 1], 0.1)), [(3, SlowCause::Disk)]);
    assert_eq!(last(&[""; 3], &|_, node| late([1, 90, 2][node as usize - 1], 0.1)), [(2, SlowCause::Cpu)]);
    assert_eq!(last(&[""; 3], &far_third), [(3, SlowCause::Link)]);
    type Signs<'a> = &'a dyn Fn(u32, u32) -> Vitals;
    let healthy: [(&str, &[&str], Signs<'_>); 8] = [
        ("all alike", &[""; 3], &|_, _| disk(200, 0.1)),
        ("a majority", &[""; 3], &|_, node| disk(if node > 1 { 200 } else { 1 }, 0.1)),
        ("one of two", &[""; 2], &|_, node| disk(if node > 1 { 200 } else { 1 }, 0.1)),
        ("a hot shard", &[""; 3], &|_, node| if node == 1 { late(90, 2.0) } else { late(1, 0.3) }),
        ("now and then", &[""; 3], &|round, node| {
            disk(if node == 1 && round % 3 > 0 { 900 } else { 1 }, 0.1)
        }),
        ("one stall while idle", &[""; 3], &|round, node| {
            if round > 0 { Vitals::default() } else { disk([900, 1, 1][node as usize - 1], 0.0) }
        }),
        ("another region", &["eu/a", "eu/b", "us/a"], &far_third),
        ("a zone of one node", &["a", "a", "b", "b", "c"], &|_, from| {
            links(5, from, |a, b| if a.div_ceil(2) == b.div_ceil(2) { 0 } else { 70 })
        }),
    ];
    for (case, places, vitals) in healthy {
        assert_eq!(last(places, vitals), [], "{case}");
    }
}

#[test]
fn a_node_that_uses_up_its_quota_is_busy_unless_that_quota_is_tiny() {
    let last = |cpu, cores_of_others| {
        let vitals = |_, node| {
            let (ms, cpu, cores) = if node == 1 { (90, cpu, 0.16) } else { (1, 0.09, cores_of_others) };
            let round_trips = links(3, node, |a, b| if a.min(b) == 1 { 90 } else { 0 }).round_trips;
            Vitals {
                lateness: Some(Duration::from_millis(ms)),
                cores: Some(cores),
                round_trips,
                ..disk(ms, cpu)
            }
        };
        slow_nodes(&[""; 3], 9, vitals).pop().expect("nine rounds").len()
    };
    assert_eq!([last(0.16, 0.16), last(0.16, 0.64), last(0.16, 2.0), last(0.02, 0.16)], [0, 0, 1, 1]);
}

#[test]
fn jitter_below_the_limit_does_not_keep_a_mark() {
    // Beside peers with 1 ms, the limit is 24 ms.
    for (ms, rounds_of_ten, stays) in [(15, 2, false), (15, 3, true), (30, 1, true)] {
        let rounds = slow_nodes(&[""; 3], 40, |round, node| match (node, round) {
            (1, 0..3) => disk(200, 0.1),
            (1, _) if round % 10 < rounds_of_ten => disk(ms, 0.1),
            _ => disk(1, 0.1),
        });
        assert_eq!(rounds[2], [(1, SlowCause::Disk)]);
        assert_eq!(!rounds[39].is_empty(), stays, "{ms} ms in {rounds_of_ten} of ten rounds");
    }
}

#[test]
fn an_old_fsync_does_not_make_the_jitter_of_a_cpu_severe() {
    let late = |ms, rest| Vitals { lateness: Some(Duration::from_millis(ms)), ..rest };
    let rounds = slow_nodes(&[""; 3], 40, |round, node| match (node, round) {
        (1, 0..3) => late(200, disk(200, 0.1)),
        (1, _) => late(if round % 5 == 0 { 15 } else { 1 }, Vitals::default()),
        _ => late(1, disk(1, 0.1)),
    });
    assert_eq!(rounds[2], [(1, SlowCause::Cpu)]);
    assert_eq!(rounds[39], []);
}

#[test]
fn each_relapse_doubles_the_probation() {
    let rounds = slow_nodes(&[""; 3], 150, |round, node| {
        disk(if node == 1 && round % 50 < 3 && round < 60 { 200 } else { 1 }, 0.1)
    });
    let spans = rounds.chunk_by(|a, b| a == b).map(|span| (span[0].len(), span.len()));
    assert_eq!(Vec::from_iter(spans), [(0, 2), (1, 15), (0, 35), (1, 30), (0, 68)]);
}

proptest! {
    #[test]
    fn the_voters_of_the_catalog_survive_what_three_could_and_then_stay(places in prop::collection::vec(0..9_usize, 3..12)) {
        let cluster = cluster(&Vec::from_iter(places.iter().map(|at| NINE[*at])), 0);
        let voters = settled_voters(&cluster, &[1, 2, 3].map(NodeId));
        prop_assert_eq!(&settled_voters(&cluster, &voters), &voters);
        let (regions, zones) = (BTreeSet::from_iter(places.iter().map(|at| at / 3)), BTreeSet::from_iter(&places));
        let survival = survival(&cluster, &[voters]);
        prop_assert_eq!([Domain::Region, Domain::Zone].map(|domain| survival.survives(domain)), [regions.len() > 2, zones.len() > 2]);
    }

    #[test]
    fn balancing_ends_under_any_policy(
        places in prop::collection::vec(0..9_usize, 3..10), shards in 1..20_usize, slow in 1..10_u32,
        home in prop::option::of(prop::sample::select(&["eu", "a"][..])), is_confined: bool,
        survive in prop::option::of(prop::sample::select(&[Domain::Zone, Domain::Region][..])),
    ) {
        let mut cluster = cluster(&[&NINE[..3], &Vec::from_iter(places.iter().map(|at| NINE[*at]))].concat(), shards);
        set(&mut cluster, &policy(home, is_confined.then_some("eu"), survive));
        if cluster.catalog.node(NodeId(slow)).is_some() {
            cluster.run(&Command::MarkSlow { node: NodeId(slow), slow: Some(SLOW_DISK) });
        }
        cluster.converge(200, |_, _, _, _| {});
        prop_assert_eq!(Preview::of(&cluster.catalog, &cluster.observed(), |_| true).pending, 0);
        prop_assert!(!leaders(&cluster).contains(&slow));
    }
}

#[test]
fn a_confinement_cancels_a_move_out_of_its_area() {
    let home = vec![NodeId(1), NodeId(2), NodeId(3)];
    let mut cluster =
        Cluster::new(3, &["eu/a", "eu/b", "eu/c", "us/a"].map(Some)).with_shards(std::slice::from_ref(&home));
    let before = cluster.shards().remove(0);
    cluster.run(&Command::MoveReplica { shard: before.shard, from: home[2], to: NodeId(4), cancels_seen: 0 });
    set(&mut cluster, &policy(None, Some("eu"), None));
    cluster.plan().iter().for_each(|proposal| cluster.carry_out(&proposal.action));
    assert_eq!(cluster.shards()[0].replicas, before.replicas);
    assert_eq!(cluster.plan(), []);
}
