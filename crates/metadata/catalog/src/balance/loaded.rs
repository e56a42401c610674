//! The balancer in a closed loop with clients that saturate the busiest node. A round is two seconds.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

use base::{Code, CollectionId, Namespace, NodeId};

use super::cpu::width;
use super::testing::Cluster;
use super::{
    Action, CpuLoad, CpuReport, Disk, KeyAdvice, MoreNodes, NodeCpu, Observed, Outlook, ReplicaCpu,
    ShardLoad, WeightWatch, Work, review,
};
use crate::{BalancerSettings, CollectionRecord, Command, ReshardStep};

const ROUND: Duration = Duration::from_secs(2);
const COPY_S: u64 = 120;
const QUOTA: f64 = 0.16;
/// The parts of an operation's CPU time, which add up to 1. Every node routes in proportion to its cores.
const PRIMARY: f64 = 0.4;
const FOLLOWER: f64 = 0.15;
const ROUTER: f64 = 0.3;
/// The part of a replica's time that its node measures. It is all in the owner loop.
const MEASURED: f64 = 0.5;

const BY_ID: Work = Work { scattered: 0, targeted: 1_000, slices: 0, same_keys: 0, same_filters: 0 };
const MIX: Work = Work { scattered: 300, targeted: 700, ..BY_ID };
const BY_USER: Work = Work { scattered: 1_000, targeted: 0, ..BY_ID };

struct Rig {
    cluster: Cluster,
    cpu: CpuLoad,
    weights: WeightWatch,
    last_reports: BTreeMap<NodeId, CpuReport>,
    cores: BTreeMap<NodeId, f64>,
    /// The part of the work that each collection has, and its kind.
    shares: BTreeMap<CollectionId, f64>,
    work: Work,
    /// How busy the clients keep the busiest node.
    demand: f64,
    /// The time of a replica in a round is wrong by up to this part.
    noise: f64,
    /// Whether the replicas of each node measure the same sum, as they do when batches grow with the work.
    is_elastic: bool,
    /// Whether all nodes see the same idle time.
    is_one_machine: bool,
    has_good_key: bool,
    large_values: Vec<u64>,
    now_s: u64,
    copy_ends_s: BTreeMap<CollectionId, u64>,
    actions: Vec<(u64, Action)>,
    outlook: Outlook,
}

impl Rig {
    /// Three nodes, and collections whose sizes and loads follow Zipf's law.
    fn new(collections: u8, work: Work) -> Rig {
        let mut cluster = Cluster::new(3, &[None; 3]);
        cluster.run(&Command::ChangeBalancerSettings {
            settings: BalancerSettings { automatic_keys: true, ..Default::default() },
        });
        for number in 1..=collections {
            let namespace = Namespace::new("shop", &format!("c{number:02}")).expect("valid");
            cluster.run(&Command::CreateCollection {
                namespace,
                uuid: [number; 16],
                options: Default::default(),
                sharding: None,
                drops_seen: 0,
            });
        }
        let sum: f64 = (1..=collections).map(|rank| 1.0 / f64::from(rank)).sum();
        Rig {
            cores: cluster.catalog.nodes().map(|node| (node.id, QUOTA)).collect(),
            shares: cluster
                .catalog
                .active()
                .zip(1..)
                .map(|(record, rank)| (record.id, 1.0 / f64::from(rank) / sum))
                .collect(),
            cluster,
            cpu: CpuLoad::default(),
            weights: WeightWatch::default(),
            last_reports: BTreeMap::new(),
            work,
            demand: 1.0,
            noise: 0.0,
            is_elastic: false,
            is_one_machine: false,
            has_good_key: true,
            large_values: Vec::new(),
            now_s: 0,
            copy_ends_s: BTreeMap::new(),
            actions: Vec::new(),
            outlook: Outlook::default(),
        }
    }

    fn join(&mut self, count: usize, cores: f64, pause_s: u64) {
        for _ in 0..count {
            self.cores.insert(self.cluster.add_node(3, None), cores);
            self.run(pause_s);
        }
    }

    fn first(&self) -> &CollectionRecord {
        self.cluster.catalog.active().next().expect("created")
    }

    /// What the nodes would report if the cluster used so many cores.
    fn reports(&self, used: f64) -> BTreeMap<NodeId, CpuReport> {
        let routing = ROUTER * used / self.cores.values().sum::<f64>();
        let first = |cores| CpuReport {
            node: NodeCpu { cores, own: routing * cores, idle: 0.0 },
            ..CpuReport::default()
        };
        let mut reports = BTreeMap::from_iter(self.cores.iter().map(|(node, cores)| (*node, first(*cores))));
        for record in self.cluster.catalog.active() {
            for placed in &record.shard_map.shards {
                for replica in &placed.replicas {
                    let is_primary = self.cluster.loads[&placed.shard].primary == Some(replica.node);
                    let time = used
                        * self.shares[&record.id]
                        * width(placed)
                        * if is_primary { PRIMARY } else { FOLLOWER };
                    let report = reports.get_mut(&replica.node).expect("a member");
                    report.node.own += time;
                    report.replicas.push(ReplicaCpu {
                        shard: placed.shard,
                        is_primary,
                        owner: MEASURED * time,
                        total: MEASURED * time,
                    });
                }
            }
        }
        for CpuReport { node, .. } in reports.values_mut() {
            node.idle =
                if self.is_one_machine { node.cores * (1.0 - self.demand) } else { node.cores - node.own };
        }
        reports
    }

    /// The cores that the cluster uses when a node or an owner loop is saturated.
    fn throughput(&self) -> f64 {
        let busiest = |report: &CpuReport| {
            report.replicas.iter().map(|own| own.owner).fold(report.node.own / report.node.cores, f64::max)
        };
        1.0 / self.reports(1.0).values().map(busiest).fold(0.0, f64::max)
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds / ROUND.as_secs() {
            self.now_s += ROUND.as_secs();
            self.end_copies();
            self.balance();
        }
    }

    fn end_copies(&mut self) {
        for (collection, _) in self.copy_ends_s.extract_if(.., |_, end_s| *end_s <= self.now_s) {
            let reshard = self
                .cluster
                .catalog
                .collection(collection)
                .and_then(|record| record.reshard.clone())
                .expect("it runs");
            let steps = (reshard.targets.iter().map(|target| ReshardStep::Born { target: target.shard }))
                .chain(reshard.sources.iter().map(|&source| ReshardStep::CaughtUp { source }))
                .chain(reshard.sources.iter().map(|&source| ReshardStep::Complete { source }));
            steps.for_each(|step| {
                self.cluster.run(&Command::StepReshard { collection, reshard: reshard.id, step })
            });
        }
        for record in self.cluster.catalog.active() {
            for placed in &record.shard_map.shards {
                let documents = (600_000.0 * self.shares[&record.id] * width(placed)) as u64;
                let load = ShardLoad { bytes: 1_000 * documents, documents, ..ShardLoad::default() };
                self.cluster.loads.entry(placed.shard).or_insert(load);
            }
        }
        self.cluster.settle();
    }

    fn balance(&mut self) {
        let (catalog, mut reports) =
            (self.cluster.catalog.clone(), self.reports(self.demand * self.throughput()));
        for CpuReport { node, replicas, .. } in reports.values_mut().filter(|_| self.is_elastic) {
            let sum: f64 = replicas.iter().map(|replica| replica.total).sum();
            replicas.iter_mut().for_each(|replica| replica.total *= MEASURED * node.cores / sum);
        }
        let mut random = DefaultHasher::new();
        for replica in reports.values_mut().flat_map(|report| &mut report.replicas) {
            random.write_u64(self.now_s);
            replica.total *= 1.0 + self.noise * (2.0 * random.finish() as f64 / u64::MAX as f64 - 1.0);
        }
        for (node, report) in &mut reports {
            *report =
                CpuReport::after(self.last_reports.get(node), ROUND, report.node, report.replicas.clone());
        }
        self.last_reports.clone_from(&reports);
        let work =
            catalog.active().map(|record| (record.id, record.placement_key().map_or(self.work, |_| BY_ID)));
        self.cpu.observe(&catalog, reports, &work.collect(), ROUND);
        for question in self.cpu.questions() {
            let advice = KeyAdvice {
                path: "user".to_owned(),
                reason: "it pays".to_owned(),
                targeted_percent: 100,
                spread: self.large_values.clone(),
            };
            self.cpu.answer(question, self.has_good_key.then_some(advice));
        }
        let resharding = self.copy_ends_s.keys().copied().collect();
        let review =
            review(&catalog, &Observed { cpu: self.cpu.clone(), resharding, ..self.cluster.observed() });
        review.findings.questions.iter().for_each(|question| self.cpu.ask(*question));
        let disks = self.cores.keys().map(|node| (*node, Disk { stored_bytes: 1, room_bytes: 3 })).collect();
        self.outlook = Outlook::of(&catalog, &review, &self.cpu, &disks, None);
        self.weights
            .observe(&catalog, &self.cpu, &disks)
            .iter()
            .for_each(|command| self.cluster.run(command));
        for proposal in review.proposals {
            self.cluster.carry_out(&proposal.action);
            if let Action::SplitForLoad { collection, .. } = proposal.action {
                self.copy_ends_s.insert(collection, self.now_s + COPY_S);
            }
            self.actions.push((self.now_s, proposal.action));
        }
    }

    /// The second and the number of shards of each split.
    fn splits(&self) -> Vec<(u64, u32)> {
        let split = |(at_s, action): &(u64, Action)| match action {
            Action::SplitForLoad { split, .. } => Some((*at_s, split.shards)),
            _ => None,
        };
        self.actions.iter().filter_map(split).collect()
    }

    /// Checks that the cluster uses this part of its cores, and that a load which comes and goes changes nothing any more.
    fn check_settled(&mut self, part: f64) {
        let (used, known) = (self.throughput() / self.cores.values().sum::<f64>(), self.actions.len());
        assert!(used >= part, "{used}: {:?}", self.outlook);
        self.come_and_go();
        assert_eq!(self.actions[known..], []);
    }

    fn come_and_go(&mut self) {
        for demand in [0.0, 1.0].repeat(3) {
            self.demand = demand;
            self.run(60);
        }
    }
}

#[test]
fn nodes_that_join_one_by_one_cause_one_split_with_the_key() {
    for (work, key) in [(MIX, Some("user")), (BY_USER, Some("user")), (BY_ID, None)] {
        let mut rig = Rig::new(1, work);
        rig.run(120);
        assert_eq!(
            rig.outlook.more_nodes,
            if work == BY_USER { MoreNodes::WithKey } else { MoreNodes::ForCpu }
        );
        rig.join(6, QUOTA, 10);
        assert_eq!((rig.outlook.more_nodes, rig.outlook.is_balanced), (MoreNodes::AfterBalancing, false));
        rig.run(300);
        assert!(rig.actions[1].0 >= 192 + COPY_S + 30, "new shards warm up: {:?}", rig.actions);
        // The round at 172 s is the first with the last node.
        assert_eq!((rig.splits(), rig.actions[0].0), (vec![(192, 18)], 192));
        assert_eq!((rig.first().placement_key(), rig.first().has_settled_placement()), (key, key.is_some()));
        assert_eq!(
            (rig.outlook.more_nodes, rig.outlook.is_balanced, rig.outlook.full),
            (MoreNodes::ForCpu, true, Some(0.25))
        );
        assert!(rig.outlook.notes.iter().any(|note| note.starts_with("shop.c01 was split into 18 shards")));
        rig.check_settled(0.9);
        let duplicate = rig.actions[0].1.command(&rig.cluster.catalog).expect("a command");
        assert_eq!(rig.cluster.refusal(&duplicate).code, Code::WRITE_CONFLICT);
    }
}

#[test]
fn a_key_with_a_large_value_gets_one_shard_for_each_node() {
    let mut rig = Rig { large_values: vec![7], ..Rig::new(1, BY_USER) };
    rig.run(120);
    rig.join(6, QUOTA, 10);
    rig.run(900);
    assert_eq!(rig.splits(), [(192, 9)]);
    rig.check_settled(0.9);
}

#[test]
fn a_new_leader_of_the_catalog_counts_the_earlier_strain() {
    for (before_s, split_s) in [(100, 122), (20, 80)] {
        let mut rig = Rig::new(1, MIX);
        rig.run(before_s);
        rig.cpu = CpuLoad::default();
        rig.join(6, QUOTA, 0);
        rig.run(80);
        assert_eq!(rig.splits(), [(split_s, 18)]);
    }
}

#[test]
fn late_nodes_replace_a_running_split_and_keep_its_key() {
    let mut rig = Rig::new(1, MIX);
    rig.join(2, QUOTA, 50);
    rig.join(4, QUOTA, 2);
    rig.run(300);
    assert_eq!(rig.splits(), [(80, 10), (128, 18)]);
    assert!(rig.first().has_settled_placement());
    rig.check_settled(0.9);
}

#[test]
fn noise_moves_nothing_and_larger_batches_hide_no_surplus() {
    let mut rig = Rig::new(1, BY_ID);
    rig.join(6, QUOTA, 0);
    rig.run(300);
    let known = rig.actions.len();
    rig.noise = 0.7;
    rig.run(300);
    assert_eq!(rig.actions[known..], []);

    (rig.noise, rig.is_elastic) = (0.0, true);
    rig.cluster.run(&Command::SetBalancer { enabled: false });
    let placed = rig.first().shard_map.shards[0].clone();
    let primary = rig.cluster.loads[&placed.shard].primary;
    let to = placed.replicas.iter().map(|own| own.node).find(|node| Some(*node) != primary).expect("three");
    rig.cluster.carry_out(&Action::TransferPrimary { shard: placed.shard, to });
    rig.run(200);
    rig.cluster.run(&Command::SetBalancer { enabled: true });
    rig.run(4);
    assert!(rig.throughput() > 0.99 * 9.0 * QUOTA, "{:?}", rig.actions);
}

#[test]
fn only_the_busiest_of_forty_collections_are_split() {
    let mut rig = Rig::new(40, BY_ID);
    rig.run(60);
    rig.join(6, QUOTA, 4);
    rig.run(400);
    assert!((1..=2).contains(&rig.splits().len()), "{:?}", rig.splits());
    rig.check_settled(0.85);
}

#[test]
fn nothing_is_done_that_would_not_help() {
    type Change = fn(&mut Rig);
    let cases: [(Change, MoreNodes, &str); 6] = [
        (|rig| rig.demand = 0.0, MoreNodes::NotNeeded, "no node is busy"),
        (|rig| rig.work.same_keys = 1_000, MoreNodes::NoHelp, "100% of its operations go to one document"),
        (
            |rig| rig.work = Work { same_filters: 1_000, ..BY_USER },
            MoreNodes::NoHelp,
            "one document or value",
        ),
        (|rig| (rig.work, rig.has_good_key) = (BY_USER, false), MoreNodes::WithKey, "would ask all of them"),
        (
            |rig| (rig.is_one_machine, rig.demand) = (true, 0.95),
            MoreNodes::ForCpu,
            "too little CPU time is idle",
        ),
        (
            |rig| rig.cluster.run(&Command::SetBalancer { enabled: false }),
            MoreNodes::NoHelp,
            "the balancer is off",
        ),
    ];
    for (change, more_nodes, why) in cases {
        let mut rig = Rig::new(1, BY_ID);
        change(&mut rig);
        rig.join(6, QUOTA, 0);
        rig.run(300);
        let Outlook { notes, advice, .. } = &rig.outlook;
        assert!(notes.first().unwrap_or(advice).contains(why), "{:?}", rig.outlook);
        assert_eq!((rig.actions, rig.outlook.more_nodes), (Vec::new(), more_nodes), "{why}");
    }
    let mut rig = Rig::new(1, BY_ID);
    rig.join(6, QUOTA, 0);
    rig.come_and_go();
    assert_eq!(rig.actions, []);
}

#[test]
fn a_saturated_owner_loop_is_split_for_idle_cores() {
    let mut rig = Rig::new(1, BY_ID);
    rig.cores.values_mut().for_each(|cores| *cores = 16.0);
    rig.run(400);
    assert_eq!(rig.splits().len(), 1);
    rig.check_settled(0.9);
}

#[test]
fn larger_machines_get_more() {
    let mut rig = Rig::new(1, BY_ID);
    rig.join(3, QUOTA, 0);
    rig.join(3, 2.0 * QUOTA, 0);
    rig.run(400);
    let (replicas, large) = (rig.cluster.replica_counts(), NodeId(9));
    assert!(replicas[&large] >= 8 && replicas[&NodeId(1)] <= 5, "{replicas:?}");
    assert_eq!(rig.cluster.catalog.node(large).map(|node| node.weight_percent), Some(200));
    rig.check_settled(0.85);
}

#[test]
fn a_split_for_load_is_merged_only_after_days_without_work() {
    let mut rig = Rig::new(1, BY_ID);
    rig.join(6, QUOTA, 0);
    rig.run(300);
    rig.demand = 0.0;
    let merges = [7, 8].map(|days| {
        rig.cpu
            .collections
            .values_mut()
            .for_each(|demand| demand.quiet_for = Duration::from_hours(24 * days));
        rig.run(2);
        rig.actions.iter().any(|(_, action)| matches!(action, Action::Merge { .. }))
    });
    assert_eq!(merges, [false, true]);
}
