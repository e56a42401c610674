//! Several nodes in one thread with paused time: routers over real hosts, with stores in memory that a test can damage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::versions::Versions;
use base::{
    Clock, Entropy, HybridClock, Interrupt, LogIndex, MemoryBudget, MonoTime, NodeId, ReplicaId, ShardId,
};
use bson::Document;
use catalog::{Command, NodeFacts};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::eraftpb::Message;
use replica::snapshot::{CHUNK_BYTES, NotInstalled, SnapshotOffer};
use replica::spawn::Work;
use replica::{CompactionPolicy, HostOptions, Spawner, Transport, Urgency};
use router::peer::{Outage, PeerFailure, PeerReply, PeerRequest, Peers};
use router::{Host, Router, RouterOptions, found_cluster};
use storage::memory::{MemoryDisk, MemoryLogWriter, MemoryStore};
use storage::{Fault, KeyspaceName, KvBatch, Result, Store, View};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

/// A budget that a test can fill.
pub(crate) const WITNESS_ENTRIES_MAX: u64 = 400;
const LATENCY: Duration = Duration::from_millis(1);
pub(crate) const FAR_ROUND_TRIP: Duration = Duration::from_millis(70);

/// The nodes n1, n2, ... and the network between them.
pub(crate) struct Cluster {
    running: Mutex<BTreeMap<NodeId, Arc<Process>>>,
    disks: Mutex<BTreeMap<NodeId, MemoryDisk>>,
    started: Instant,
    random: AtomicU64,
    versions: Versions,
    /// The number of Raft messages so far, for each group.
    pub(crate) messages: Mutex<BTreeMap<ShardId, usize>>,
    /// Whether messages take no time, so that time passes only while everything waits for a timer.
    pub(crate) is_instant: AtomicBool,
    /// The bytes of each request with operations so far.
    pub(crate) operations: Mutex<Vec<usize>>,
    /// A node that gets the messages of the catalog's group so much later.
    pub(crate) late_catalog: Mutex<Option<(NodeId, Duration)>>,
    /// A node that is [`FAR_ROUND_TRIP`] away from the others.
    pub(crate) far: Mutex<Option<NodeId>>,
    /// The nodes that were asked to open the time of a snapshot.
    pub(crate) opened_times: Mutex<BTreeSet<NodeId>>,
    /// When each node was last killed.
    killed: Mutex<BTreeMap<NodeId, Instant>>,
}

/// A running node.
pub(crate) struct Process {
    cluster: Arc<Cluster>,
    node: NodeId,
    pub(crate) store: Arc<FaultyStore>,
    host: OnceLock<Host>,
    router: OnceLock<Arc<Router>>,
    tasks: Mutex<Vec<AbortHandle>>,
}

type Change = Box<dyn Fn(&mut KvBatch) + Send>;

/// A store that can apply something else than it is told to.
pub(crate) struct FaultyStore {
    pub(crate) inner: MemoryStore,
    pub(crate) change: Mutex<Option<Change>>,
    pub(crate) has_spare_cache: AtomicBool,
}

impl Cluster {
    /// A cluster whose programs support these versions.
    pub(crate) async fn start(nodes: u32, versions: Versions) -> Arc<Cluster> {
        let (running, disks, random, messages, is_instant) = Default::default();
        let cluster = Arc::new(Cluster {
            running,
            disks,
            started: Instant::now(),
            random,
            versions,
            messages,
            is_instant,
            operations: Mutex::default(),
            late_catalog: Mutex::default(),
            far: Mutex::default(),
            opened_times: Mutex::default(),
            killed: Mutex::default(),
        });
        cluster.start_node(1).await;
        for number in 2..=nodes {
            cluster.add_node(number).await;
        }
        sleep(Duration::from_secs(1)).await;
        cluster
    }

    /// Lets a new node join, and starts it.
    pub(crate) async fn add_node(self: &Arc<Self>, number: u32) {
        self.node(1).router().join_node(number.to_string(), self.facts(number)).await.expect("joins");
        self.start_node(number).await;
    }

    /// Starts a node on its disk.
    pub(crate) async fn start_node(self: &Arc<Self>, number: u32) {
        let node = NodeId(number);
        let (inner, log) = self.disks.lock().entry(node).or_default().open().expect("the disk opens");
        let (store, log) = (
            Arc::new(FaultyStore { inner, change: Mutex::default(), has_spare_cache: true.into() }),
            Arc::new(log),
        );
        let (host, router, tasks) = Default::default();
        let process = Arc::new(Process { cluster: self.clone(), node, store, host, router, tasks });
        let options = HostOptions {
            node,
            store: process.store.clone(),
            raft_log: log.clone(),
            log_writer: Arc::new(MemoryLogWriter::new(log)),
            clock: Arc::new(HybridClock::new(self.clone())),
            entropy: self.clone(),
            spawner: process.clone(),
            transport: process.clone(),
            trace: None,
            compaction: CompactionPolicy { witness_entries_max: WITNESS_ENTRIES_MAX, ..Default::default() },
            bug: Default::default(),
        };
        let started = Host::start(options).await.expect("the host starts");
        let host = process.host.get_or_init(|| started);
        self.running.lock().insert(node, process.clone());
        if number == 1 {
            let found =
                || Command::Found { name: "test".to_owned(), replication_factor: 3, node: self.facts(1) };
            found_cluster(host, found).await.expect("the cluster is founded");
        }
        until(|| host.catalog().is_some()).await;
        let router = Router::new(RouterOptions {
            node,
            cluster_id: "test".to_owned(),
            host: Arc::new(host.clone()),
            peers: process.clone(),
            describe: Arc::new(Document::new),
            entropy: self.clone(),
            spawner: process.clone(),
            memory: MemoryBudget::new(100 << 20),
            spill: None,
            segments: router::open_segments(&(process.store.clone() as _), None, 0, MemoryBudget::default()),
        });
        process.spawn(router.keep_reconciled());
        process.spawn(router.keep_scrubbed());
        process.router.get_or_init(|| router);
    }

    /// Ends the process of a node without a warning.
    pub(crate) fn kill(&self, number: u32) {
        let process = self.running.lock().remove(&NodeId(number)).expect("it runs");
        process.tasks.lock().iter().for_each(AbortHandle::abort);
        self.killed.lock().insert(process.node, Instant::now());
        self.disks.lock()[&process.node].crash(&mut |_| 0);
        self.running.lock().values().for_each(|other| other.host().peer_lost(process.node));
    }

    pub(crate) fn set_free_mib(&self, number: u32, mebibytes: u64) {
        self.disks.lock()[&NodeId(number)].set_free_bytes(mebibytes << 20);
    }

    /// Starts the balancer on the nodes that run.
    pub(crate) fn balance(&self) {
        self.running.lock().values().for_each(|process| process.spawn(process.router().keep_balanced()));
    }

    /// Lets a node trim its change logs, and give up kept drops.
    pub(crate) fn expire(&self, number: u32) {
        let node = self.node(number);
        node.spawn(node.router.get().expect("it has started").clone().keep_expired());
    }

    pub(crate) fn node(&self, number: u32) -> Arc<Process> {
        self.running.lock().get(&NodeId(number)).cloned().expect("it runs")
    }

    pub(crate) fn facts(&self, number: u32) -> NodeFacts {
        NodeFacts {
            name: format!("n{number}"),
            listen: format!("127.0.0.{number}:27017"),
            peer: format!("127.0.0.{number}:27117"),
            storage: true,
            witness: false,
            protections: Default::default(),
            labels: Default::default(),
            versions: self.versions,
        }
    }

    fn is_far(&self, from: NodeId, to: NodeId) -> bool {
        self.far.lock().is_some_and(|far| (from == far) != (to == far))
    }

    /// Lets a message travel to a node, if that runs.
    async fn reach(&self, from: NodeId, to: NodeId) -> Option<Arc<Process>> {
        let process = |node| self.running.lock().get(&node).cloned();
        if self.is_far(from, to) {
            sleep(FAR_ROUND_TRIP / 2).await;
        } else if self.is_instant.load(Ordering::Relaxed) {
            // The links differ, so that a node may hear of a new group from its leader first.
            for _ in 0..if from == NodeId(1) { 20 * to.get() } else { 1 } {
                tokio::task::yield_now().await;
            }
        } else {
            sleep(LATENCY).await;
        }
        let (sender, receiver) = (process(from)?, process(to)?);
        receiver.host().clock().hear(sender.host().clock().now()).await.expect("the clocks differ little");
        Some(receiver)
    }
}

/// Waits for a condition, for at most five minutes of simulated time.
pub(crate) async fn until(holds: impl Fn() -> bool) {
    let end = Instant::now() + Duration::from_secs(300);
    while !holds() {
        assert!(Instant::now() < end, "the condition does not come true");
        sleep(Duration::from_millis(10)).await;
    }
}

impl Process {
    pub(crate) fn host(&self) -> &Host {
        self.host.get().expect("it has started")
    }

    pub(crate) fn router(&self) -> &Router {
        self.router.get().expect("it has started")
    }
}

impl Clock for Cluster {
    fn monotonic(&self) -> MonoTime {
        MonoTime(self.started.elapsed())
    }

    fn wall_ms(&self) -> i64 {
        1_700_000_000_000 + i64::try_from(self.started.elapsed().as_millis()).expect("minutes")
    }
}

impl Entropy for Cluster {
    fn next_u64(&self) -> u64 {
        self.random.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9E37_79B9_7F4A_7C15)
    }
}

impl Spawner for Process {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.lock().push(tokio::spawn(task).abort_handle());
    }

    fn blocking(&self, work: Work) {
        work();
    }

    fn apply(&self, _: ReplicaId, work: Work) {
        work();
    }
}

impl Transport for Process {
    fn send(&self, to: NodeId, shard: ShardId, messages: Vec<Message>, urgency: Urgency) {
        let (cluster, from) = (self.cluster.clone(), self.node);
        *cluster.messages.lock().entry(shard).or_default() += messages.len();
        tokio::spawn(async move {
            if let (Urgency::By(departure), true) = (urgency, cluster.is_instant.load(Ordering::Relaxed)) {
                tokio::time::sleep_until(departure).await;
            }
            let late = cluster.late_catalog.lock().filter(|(node, _)| *node == to && shard == CATALOG_SHARD);
            if let Some((_, delay)) = late {
                sleep(delay).await;
            }
            if let Some(receiver) = cluster.reach(from, to).await {
                messages.into_iter().for_each(|message| receiver.host().receive(from, shard, message));
            }
        });
    }

    fn send_snapshot(&self, to: NodeId, offer: SnapshotOffer) {
        let (cluster, from) = (self.cluster.clone(), self.node);
        tokio::spawn(async move {
            let Some(receiver) = cluster.reach(from, to).await else { return };
            let installed = async {
                let mut snapshot = receiver.host().begin_snapshot(from, offer.header.clone()).await?;
                for chunk in offer.chunks(Default::default(), CHUNK_BYTES) {
                    let chunk = chunk.inspect_err(|fault| assert!(offer.contain(fault), "{fault}"));
                    snapshot.add(chunk.map_err(NotInstalled::Fault)?).await?;
                }
                receiver.host().install_snapshot(snapshot).await
            };
            let answer = match installed.await {
                Ok(message) => message,
                Err(NotInstalled::NotNeeded(message)) => *message,
                Err(_) => return,
            };
            receiver.send(from, offer.header.shard, vec![answer], Urgency::Now);
        });
    }
}

impl Peers for Process {
    fn round_trip(&self, to: NodeId) -> Duration {
        if self.cluster.is_far(self.node, to) { FAR_ROUND_TRIP } else { Duration::ZERO }
    }

    fn longest_round_trip(&self) -> Duration {
        self.cluster.far.lock().map_or(Duration::ZERO, |_| FAR_ROUND_TRIP)
    }

    fn outage(&self, node: NodeId) -> Option<Outage> {
        let since = *self.cluster.killed.lock().get(&node)?;
        let outage =
            Outage { reason: "it was killed".to_owned(), is_refused: false, duration: since.elapsed() };
        (!self.cluster.running.lock().contains_key(&node)).then_some(outage)
    }

    fn call(
        &self,
        to: NodeId,
        request: PeerRequest,
        limit: Duration,
    ) -> BoxFuture<'_, std::result::Result<PeerReply, PeerFailure>> {
        Box::pin(async move {
            if matches!(request, PeerRequest::Operation(_) | PeerRequest::Operations(_)) {
                self.cluster.operations.lock().push(base::cbor::encode(&request).expect("encodes").len());
            }
            self.cluster
                .opened_times
                .lock()
                .extend(matches!(request, PeerRequest::OpenReadTime(_)).then_some(to));
            let down = || PeerFailure::Unreachable(format!("{to} does not answer"));
            let receiver = self.cluster.reach(self.node, to).await.ok_or_else(down)?;
            let served =
                receiver.router.get().ok_or_else(down)?.serve_peer(self.node, request, Interrupt::default());
            let reply = tokio::time::timeout(limit, served).await.map_err(|_| down())?;
            self.cluster.reach(to, self.node).await.ok_or_else(down)?;
            reply
        })
    }
}

impl Store for FaultyStore {
    fn apply(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        let mut batch = batch.clone();
        self.change.lock().iter().for_each(|change| change(&mut batch));
        self.inner.apply(name, &batch, applied)
    }

    fn create_keyspace(&self, name: KeyspaceName) -> Result<()> {
        self.inner.create_keyspace(name)
    }

    fn drop_keyspace(&self, name: KeyspaceName) -> Result<()> {
        self.inner.drop_keyspace(name)
    }

    fn keyspaces(&self) -> Result<Vec<KeyspaceName>> {
        self.inner.keyspaces()
    }

    fn contains(&self, name: KeyspaceName) -> Result<bool> {
        self.inner.contains(name)
    }

    fn fill(&self, name: KeyspaceName, batch: &KvBatch) -> Result<()> {
        self.inner.fill(name, batch)
    }

    fn applied_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.inner.applied_index(name)
    }

    fn durable_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.inner.durable_index(name)
    }

    fn flush(&self) -> Result<()> {
        self.inner.flush()
    }

    fn view(&self, name: KeyspaceName) -> Result<Arc<dyn View>> {
        self.inner.view(name)
    }

    fn size_bytes(&self, name: KeyspaceName) -> Result<u64> {
        self.inner.size_bytes(name)
    }

    fn has_spare_cache(&self) -> bool {
        self.has_spare_cache.load(Ordering::Relaxed)
    }

    fn damaged(&self) -> Vec<(KeyspaceName, Fault)> {
        self.inner.damaged()
    }

    fn verify(&self, bytes_max: u64) -> Result<bool> {
        self.inner.verify(bytes_max)
    }
}
