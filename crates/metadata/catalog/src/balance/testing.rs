//! Clusters for tests: a catalog with given nodes and shards, to which proposals can be applied.

use std::collections::{BTreeMap, BTreeSet};

use base::versions::SUPPORTED;
use base::{CollectionId, Epoch, Namespace, NodeId, ReplicaId, ShardId};
use bson::doc;
use document::HashRange;
use storage::KvBatch;

use super::{Action, Observed, Proposal, ShardLoad, plan};
use crate::record::encode;
use crate::{Catalog, CollectionRecord, Command, NodeFacts, ReplicaPlacement, ShardMap, ShardPlacement};

/// Largest number of shards of a collection.
const SHARDS_OF_COLLECTION: usize = 4;

/// A cluster whose nodes and primaries are simulated by the test.
#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) catalog: Catalog,
    pub(super) loads: BTreeMap<ShardId, ShardLoad>,
    /// Unreachable nodes.
    pub(super) down: BTreeSet<NodeId>,
    pub(super) gathered: Vec<CollectionId>,
    pub(super) spreading: BTreeSet<CollectionId>,
}

/// `zone` may begin with a region and a slash.
pub(super) fn facts(name: &str, zone: Option<&str>) -> NodeFacts {
    NodeFacts {
        name: name.to_owned(),
        listen: format!("{name}:27017"),
        peer: name.to_owned(),
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: zone.map_or_else(BTreeMap::new, |zone| {
            let labels = ["zone", "region"].into_iter().zip(zone.rsplit('/'));
            labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        }),
        versions: SUPPORTED,
    }
}

impl Cluster {
    /// Creates nodes `n1` and so on in these zones, without shards.
    pub(super) fn new(factor: u32, zones: &[Option<&str>]) -> Cluster {
        let mut cluster = Cluster {
            catalog: Catalog::default(),
            loads: BTreeMap::new(),
            down: BTreeSet::new(),
            gathered: Vec::new(),
            spreading: BTreeSet::new(),
        };
        for zone in zones {
            cluster.add_node(factor, *zone);
        }
        cluster
    }

    pub(super) fn add_node(&mut self, factor: u32, zone: Option<&str>) -> NodeId {
        let number = self.catalog.nodes().count() + 1;
        let node = facts(&format!("n{number}"), zone);
        self.run(&match number {
            1 => Command::Found { name: "shop".to_owned(), replication_factor: factor, node },
            _ => Command::JoinNode { token: node.name.clone(), facts: node },
        });
        NodeId(u32::try_from(number).expect("few nodes"))
    }

    /// Adds shards with replicas on these nodes. Their ids start at 100, and each collection has four. The first node
    /// has the primary.
    pub(super) fn with_shards(mut self, shards: &[Vec<NodeId>]) -> Cluster {
        let mut batch = KvBatch::default();
        let mut replica = 100;
        for (number, group) in shards.chunks(SHARDS_OF_COLLECTION).enumerate() {
            let first = ShardId(100 + (number * SHARDS_OF_COLLECTION) as u64);
            let record = collection(CollectionId(1 + number as u64), first, group, &mut replica);
            for placed in &record.shard_map.shards {
                let primary = placed.replicas.first().map(|first| first.node);
                let load = ShardLoad { bytes: 1 << 29, documents: 1_000, primary, ..ShardLoad::default() };
                self.loads.insert(placed.shard, load);
            }
            batch.put(collection_key(record.id), encode(&record));
        }
        let counters = doc! {
            "collection": 1_000_i64, "shard": 1_000_000_i64, "replica": 1_000_000_i64,
            "node": self.catalog.nodes().count() as i64 + 1, "drops": 0_i64,
        };
        batch.put(b"k".to_vec(), encode(&counters));
        self.catalog.apply(&batch).expect("applies");
        self
    }

    /// Sets the number of shards that the user requested, as `shardCollection` does.
    pub(super) fn ask_for_shards(&mut self, collection: CollectionId, shards_min: u32) {
        self.change_record(collection, |record| record.shards_min = shards_min);
    }

    pub(super) fn change_record(
        &mut self,
        collection: CollectionId,
        change: impl FnOnce(&mut CollectionRecord),
    ) {
        let mut record = self.catalog.collection(collection).expect("there").as_ref().clone();
        change(&mut record);
        let mut batch = KvBatch::default();
        batch.put(collection_key(collection), encode(&record));
        self.catalog.apply(&batch).expect("applies");
    }

    pub(super) fn run(&mut self, command: &Command) {
        let (batch, _) =
            self.catalog.evaluate(command).unwrap_or_else(|error| panic!("{command:?}: {error}"));
        self.catalog.apply(&batch).expect("what was evaluated applies");
    }

    pub(super) fn refusal(&self, command: &Command) -> base::Error {
        self.catalog.evaluate(command).expect_err("refused")
    }

    pub(super) fn observed(&self) -> Observed {
        let answers = |node: &NodeId| !self.down.contains(node);
        let nodes = self.catalog.nodes().filter(|node| node.is_member() && !node.dead).map(|node| node.id);
        let alive = nodes.filter(answers).collect();
        Observed {
            shards: self.loads.clone(),
            alive,
            gathered: self.gathered.clone(),
            spreading: self.spreading.clone(),
            ..Observed::default()
        }
    }

    pub(super) fn plan(&self) -> Vec<Proposal> {
        plan(&self.catalog, &self.observed())
    }

    pub(super) fn reasons(&self) -> Vec<String> {
        self.plan().into_iter().map(|proposal| proposal.reason).collect()
    }

    /// Applies a proposal to the catalog and the primaries. Ignores splits and merges.
    pub(super) fn carry_out(&mut self, action: &Action) {
        if let Some(command) = action.command(&self.catalog) {
            self.run(&command);
        }
        if let Action::TransferPrimary { shard, to } = action {
            self.loads.get_mut(shard).expect("known").primary = Some(*to);
        }
    }

    /// Completes the pending changes of all groups: leaving replicas are removed, and their leadership goes to others.
    pub(super) fn settle(&mut self) {
        for placed in self.shards() {
            for replica in placed.leaving.iter().chain(&placed.leaving_witnesses) {
                let (shard, replica, cancels_seen) = (placed.shard, replica.replica, placed.cancels);
                self.run(&Command::ReplicaLeft { shard, replica, cancels_seen });
            }
            let load = self.loads.get_mut(&placed.shard).expect("known");
            if !placed.replicas.iter().any(|replica| Some(replica.node) == load.primary) {
                load.primary = placed.replicas.first().map(|first| first.node);
            }
        }
    }

    /// Plans and applies changes until there are none, and returns the actions of each round. Fails after `rounds_max`
    /// rounds.
    pub(super) fn converge(
        &mut self,
        rounds_max: usize,
        mut check: impl FnMut(usize, &Cluster, &Cluster, &Proposal),
    ) -> Vec<Vec<Action>> {
        let mut rounds = Vec::new();
        loop {
            let mut plan = self.plan();
            plan.retain(|proposal| !matches!(proposal.action, Action::Split { .. } | Action::Merge { .. }));
            if plan.is_empty() {
                return rounds;
            }
            assert!(rounds.len() < rounds_max, "the plan is not empty after {rounds_max} rounds: {plan:?}");
            for proposal in &plan {
                let before = self.clone();
                self.carry_out(&proposal.action);
                check(rounds.len(), &before, self, proposal);
            }
            self.settle();
            rounds.push(plan.into_iter().map(|proposal| proposal.action).collect());
        }
    }

    pub(super) fn shards(&self) -> Vec<ShardPlacement> {
        self.catalog.active().flat_map(|record| record.shard_map.shards.clone()).collect()
    }

    /// The number of replicas of each node that may have some.
    pub(super) fn replica_counts(&self) -> BTreeMap<NodeId, usize> {
        let receivers = self.catalog.nodes().filter(|node| node.takes_replicas());
        let mut counts: BTreeMap<NodeId, usize> = receivers.map(|node| (node.id, 0)).collect();
        for replica in self.shards().iter().flat_map(|shard| &shard.replicas) {
            counts.entry(replica.node).and_modify(|count| *count += 1);
        }
        counts
    }

    /// The number of primaries of each node that may have some.
    pub(super) fn primary_counts(&self) -> BTreeMap<NodeId, usize> {
        let mut counts: BTreeMap<NodeId, usize> =
            self.replica_counts().into_keys().map(|node| (node, 0)).collect();
        for primary in self.loads.values().filter_map(|load| load.primary) {
            counts.entry(primary).and_modify(|count| *count += 1);
        }
        counts
    }
}

fn collection_key(collection: CollectionId) -> Vec<u8> {
    [b"c".as_slice(), &collection.get().to_be_bytes()].concat()
}

/// The difference between the largest and the smallest of these numbers.
pub(super) fn spread<K>(counts: &BTreeMap<K, usize>) -> usize {
    let (most, least) = (counts.values().max(), counts.values().min());
    most.unwrap_or(&0) - least.unwrap_or(&0)
}

fn collection(
    id: CollectionId,
    first: ShardId,
    shards: &[Vec<NodeId>],
    replica: &mut u64,
) -> CollectionRecord {
    let width = u32::MAX / SHARDS_OF_COLLECTION as u32;
    let placed = shards.iter().enumerate().map(|(at, nodes)| {
        let replicas = nodes.iter().map(|node| {
            *replica += 1;
            ReplicaPlacement { replica: ReplicaId(*replica), node: *node, founder: true, successor: None }
        });
        let begin = width * at as u32;
        let end = if at + 1 == shards.len() { u32::MAX } else { begin + width - 1 };
        let hashes = HashRange::from([(begin, 0), (end, u32::MAX)]);
        ShardPlacement::new(ShardId(first.get() + at as u64), hashes, replicas.collect(), Epoch(1))
    });
    let namespace = Namespace::new("shop", &format!("things{}", id.get())).expect("valid");
    CollectionRecord::new(id, namespace, ShardMap { epoch: Epoch(1), shards: placed.collect() })
}
