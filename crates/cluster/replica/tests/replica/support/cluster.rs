//! Several nodes and the network between them, which delivers each message in a millisecond unless the link is cut.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{NodeId, ReplicaId, ShardId, Timestamp};
use parking_lot::Mutex;
use raft::eraftpb::Message;
use replica::snapshot::{CHUNK_BYTES, NotInstalled, SnapshotOffer};
use replica::{CompactionPolicy, HostOf, Membership, ReplicaHandle, Transport, Urgency};
use storage::KvBatch;
use storage::memory::MemoryDisk;

use super::machine::{KvMachine, initial};
use super::node::{NodeOptions, SHARD, TestNode};

pub(crate) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LATENCY: Duration = Duration::from_millis(1);

/// Replica 10 n of the shard is on node n.
pub(crate) struct Cluster {
    network: Arc<Network>,
    nodes: BTreeMap<NodeId, TestNode>,
    disks: BTreeMap<NodeId, MemoryDisk>,
    options: NodeOptions,
    policy: CompactionPolicy,
}

/// The network between the nodes.
#[derive(Default)]
struct Network {
    /// What the nodes have measured. Messages take half of it, besides the usual latency.
    round_trip: Mutex<Duration>,
    hosts: Mutex<BTreeMap<NodeId, HostOf<KvMachine, KvMachine>>>,
    /// Directed links that lose all messages.
    cut: Mutex<BTreeSet<(NodeId, NodeId)>>,
    /// The offered snapshots, if the test sends them itself.
    kept_snapshots: Mutex<Option<Vec<SnapshotOffer>>>,
}

/// The transport of one node.
struct Link {
    from: NodeId,
    network: Weak<Network>,
}

impl Cluster {
    /// The replica of the shard on a node.
    pub(crate) fn replica_on(node: NodeId) -> ReplicaId {
        ReplicaId(u64::from(node.get()) * 10)
    }

    /// A cluster without nodes. Raft logs are compacted after `log_entries_max` entries.
    pub(crate) fn new(log_entries_max: u64) -> Cluster {
        Cluster::keeping(log_entries_max, 0)
    }

    /// The same, and each node keeps up to `kept_entries_max` entries for absent replicas.
    pub(crate) fn keeping(log_entries_max: u64, kept_entries_max: u64) -> Cluster {
        let options = NodeOptions { manual: false, log_entries_max };
        Cluster {
            network: Arc::default(),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            options,
            policy: CompactionPolicy { kept_entries_max, ..CompactionPolicy::default() },
        }
    }

    /// Sets the budget of each node for unapplied entries.
    pub(crate) fn with_budget(mut self, unapplied_bytes_max: u64) -> Cluster {
        self.policy.unapplied_bytes_max = unapplied_bytes_max;
        self
    }

    /// Starts the process of a node.
    pub(crate) async fn start(&mut self, node: NodeId) {
        let disk = self.disks.entry(node).or_default().clone();
        let link = Arc::new(Link { from: node, network: Arc::downgrade(&self.network) });
        let started = TestNode::start_with(&disk, self.options, self.policy, node, link)
            .await
            .expect("nothing is damaged");
        self.network.hosts.lock().insert(node, started.host.clone());
        self.nodes.insert(node, started);
    }

    /// Creates the shard with the state `initial` and a voter on each of the nodes.
    pub(crate) async fn create(&self, nodes: &[NodeId], initial: &KvBatch) {
        for node in nodes {
            self.create_on(*node, nodes, initial.clone()).await;
        }
    }

    /// Creates one replica of a shard that has a voter on each of the nodes `voters`.
    pub(crate) async fn create_on(&self, node: NodeId, voters: &[NodeId], initial: KvBatch) {
        let membership = Membership::of_voters(voters.iter().map(|node| (Cluster::replica_on(*node), *node)));
        let created =
            self.node(node).host.create_replica(SHARD, Cluster::replica_on(node), &membership, initial);
        created.await.expect("created");
    }

    /// Starts the nodes, and creates the shard with its usual first state on them.
    pub(crate) async fn start_group(&mut self, nodes: &[NodeId]) {
        for node in nodes {
            self.start(*node).await;
        }
        self.create(nodes, &initial()).await;
    }

    /// A running node.
    pub(crate) fn node(&self, node: NodeId) -> &TestNode {
        self.nodes.get(&node).expect("its process runs")
    }

    /// The running nodes.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (NodeId, &TestNode)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// A node's replica of the shard.
    pub(crate) fn handle(&self, node: NodeId) -> ReplicaHandle<KvMachine> {
        self.node(node).host.shard(SHARD).expect("there is one")
    }

    /// A power failure of a node: it loses all writes without an fsync.
    pub(crate) fn crash(&mut self, node: NodeId) {
        self.network.hosts.lock().remove(&node);
        self.nodes.remove(&node).expect("its process runs").crash();
    }

    /// Crashes a node, and starts it again.
    pub(crate) async fn restart(&mut self, node: NodeId) {
        self.crash(node);
        self.start(node).await;
    }

    /// Shuts a node down cleanly.
    pub(crate) async fn stop(&mut self, node: NodeId) {
        self.node(node).host.shutdown().await.expect("a clean end");
        self.network.hosts.lock().remove(&node);
        self.nodes.remove(&node).expect("its process runs").kill();
    }

    /// From now on, all messages from `from` to `to` are lost.
    pub(crate) fn cut(&self, from: NodeId, to: NodeId) {
        self.network.cut.lock().insert((from, to));
    }

    /// Moves the nodes apart.
    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        *self.network.round_trip.lock() = round_trip;
    }

    /// From now on, all messages arrive again.
    pub(crate) fn heal(&self) {
        self.network.cut.lock().clear();
    }

    /// From now on, the network sends no snapshots. Returns those that were offered since the last call.
    pub(crate) fn keep_snapshots(&self) -> Vec<SnapshotOffer> {
        self.network.kept_snapshots.lock().replace(Vec::new()).unwrap_or_default()
    }

    /// Installs a snapshot on a node, and returns the answer for the sender's replica.
    pub(crate) async fn install(&self, from: NodeId, to: NodeId, offer: &SnapshotOffer) -> Message {
        install(&self.node(to).host, from, offer).await
    }
}

impl Network {
    /// The time of a node's clock, or the default while it starts.
    fn clock_of(&self, node: NodeId) -> Timestamp {
        self.hosts.lock().get(&node).map(|host| host.clock().now()).unwrap_or_default()
    }

    /// The host of a node, unless the link to it is cut.
    fn reach(&self, from: NodeId, to: NodeId) -> Option<HostOf<KvMachine, KvMachine>> {
        let is_cut = self.cut.lock().contains(&(from, to));
        self.hosts.lock().get(&to).filter(|_| !is_cut).cloned()
    }
}

impl Transport for Link {
    fn round_trip(&self, _: NodeId) -> Duration {
        self.network.upgrade().map(|network| *network.round_trip.lock()).unwrap_or_default()
    }

    fn send(&self, to: NodeId, shard: ShardId, messages: Vec<Message>, _urgency: Urgency) {
        let (from, network) = (self.from, self.network.clone());
        let clock = network.upgrade().map(|network| network.clock_of(from)).unwrap_or_default();
        let delay = LATENCY + self.round_trip(to) / 2;
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            let host = network.upgrade().and_then(|network| network.reach(from, to));
            let Some(host) = host else { return };
            host.clock().hear(clock).await.expect("the clocks differ little");
            messages.into_iter().for_each(|message| host.receive(from, shard, message));
        });
    }

    fn send_snapshot(&self, to: NodeId, offer: SnapshotOffer) {
        if let Some(network) = self.network.upgrade()
            && let Some(kept) = network.kept_snapshots.lock().as_mut()
        {
            return kept.push(offer);
        }
        let (from, network) = (self.from, self.network.clone());
        tokio::spawn(async move {
            tokio::time::sleep(LATENCY).await;
            let Some(network) = network.upgrade() else { return };
            let Some(host) = network.reach(from, to) else { return };
            let shard = offer.header.shard;
            let answer = install(&host, from, &offer).await;
            if let Some(host) = network.reach(to, from) {
                host.receive(to, shard, answer);
            }
        });
    }
}

async fn install(host: &HostOf<KvMachine, KvMachine>, from: NodeId, offer: &SnapshotOffer) -> Message {
    let installed = async {
        let mut receiver = host.begin_snapshot(from, offer.header.clone()).await?;
        for chunk in offer.chunks(Default::default(), CHUNK_BYTES) {
            receiver.add(chunk.map_err(NotInstalled::Fault)?).await?;
        }
        host.install_snapshot(receiver).await
    };
    match installed.await {
        Ok(message) => message,
        Err(NotInstalled::NotNeeded(message)) => *message,
        Err(other) => panic!("a snapshot was not installed: {other:?}"),
    }
}
