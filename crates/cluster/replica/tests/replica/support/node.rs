//! One node: a process on a simulated disk, whose steps the test controls.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use base::{Clock, Entropy, HybridClock, MonoTime, NodeId, ReplicaId, ShardId};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use replica::spawn::{Spawner, Work};
use replica::trace::{Event, TraceSink};
use replica::{CompactionPolicy, HostOf, HostOptions, Membership, NoPeers, ReplicaHandle, Transport};
use storage::memory::{MemoryDisk, MemoryRaftLog};
use storage::{LogBatch, LogWriter, RaftLog, WriteDone};

use super::machine::{KvMachine, initial};

/// The shard of all tests.
pub(crate) const SHARD: ShardId = ShardId(7);
/// The shard's replica in tests with one node.
pub(crate) const REPLICA: ReplicaId = ReplicaId(70);
/// The node in tests with one node.
pub(crate) const NODE: NodeId = NodeId(1);

/// How a node is started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeOptions {
    /// Whether log writes and applying wait for [`TestNode::fsync`] and [`TestNode::apply`].
    pub(crate) manual: bool,
    /// The number of entries after which the Raft log is compacted.
    pub(crate) log_entries_max: u64,
}

/// A running node.
pub(crate) struct TestNode {
    pub(crate) disk: MemoryDisk,
    pub(crate) host: HostOf<KvMachine, KvMachine>,
    world: Arc<World>,
}

/// Simulates the operating system.
struct World {
    manual: bool,
    /// Whether the disk of the Raft log completes no writes.
    stalled: AtomicBool,
    /// Whether applying waits for [`TestNode::apply`].
    holds_applying: AtomicBool,
    log: MemoryRaftLog,
    writes: Mutex<VecDeque<(LogBatch, WriteDone)>>,
    applying: Mutex<VecDeque<Work>>,
    reading: Mutex<Vec<Work>>,
    events: Mutex<Vec<String>>,
    tasks: Mutex<Vec<tokio::task::AbortHandle>>,
    wall_ms: AtomicI64,
    /// How far the node's monotonic clock is ahead of the runtime's.
    ahead_ms: AtomicU64,
    /// By how much the next evaluation of a command advances it.
    evaluation_ms: AtomicU64,
    started: tokio::time::Instant,
    random: AtomicU64,
}

impl TestNode {
    /// Starts a node without peers.
    pub(crate) async fn start(disk: &MemoryDisk, options: NodeOptions) -> storage::Result<TestNode> {
        TestNode::start_with(
            disk,
            options,
            CompactionPolicy { kept_entries_max: 0, ..CompactionPolicy::default() },
            NODE,
            Arc::new(NoPeers),
        )
        .await
    }

    /// Creates the shard, and fsyncs the log writes that this needs.
    pub(crate) async fn create(&self) -> base::Result<ReplicaHandle<KvMachine>> {
        let membership = Membership::sole_voter(REPLICA, NODE);
        let create = self.host.create_replica(SHARD, REPLICA, &membership, initial());
        let fsync = async {
            loop {
                tokio::task::yield_now().await;
                self.fsync();
            }
        };
        tokio::select! {
            biased;
            created = create => created,
            () = fsync => unreachable!("the loop has no end"),
        }
    }

    /// Starts one of several nodes.
    pub(crate) async fn start_with(
        disk: &MemoryDisk,
        options: NodeOptions,
        policy: CompactionPolicy,
        node: NodeId,
        transport: Arc<dyn Transport>,
    ) -> storage::Result<TestNode> {
        let (store, log) = disk.open()?;
        let world = Arc::new(World {
            manual: options.manual,
            stalled: AtomicBool::new(false),
            holds_applying: AtomicBool::new(options.manual),
            log: log.clone(),
            writes: Mutex::default(),
            applying: Mutex::default(),
            reading: Mutex::default(),
            events: Mutex::default(),
            tasks: Mutex::default(),
            wall_ms: AtomicI64::new(1_000_000),
            ahead_ms: AtomicU64::new(0),
            evaluation_ms: AtomicU64::new(0),
            started: tokio::time::Instant::now(),
            random: AtomicU64::new(u64::from(node.get())),
        });
        let host = HostOf::start(HostOptions {
            node,
            store: Arc::new(store.with_cold_keys(|key| key.starts_with(b"cold"))),
            raft_log: Arc::new(log),
            log_writer: world.clone(),
            clock: Arc::new(HybridClock::new(world.clone())),
            entropy: world.clone(),
            spawner: world.clone(),
            transport,
            trace: Some(world.clone()),
            compaction: CompactionPolicy {
                entries_max: options.log_entries_max,
                bytes_max: 4 << 20,
                witness_entries_max: 500,
                witness_bytes_max: 16 << 20,
                backlog_bytes_max: 64 << 10,
                ..policy
            },
            bug: Default::default(),
        })
        .await?;
        Ok(TestNode { disk: disk.clone(), host, world })
    }

    /// The shard's replica.
    pub(crate) fn handle(&self) -> ReplicaHandle<KvMachine> {
        self.host.shard(SHARD).expect("created before")
    }

    /// Runs all tasks until they wait.
    pub(crate) async fn settle(&self) {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }

    /// Writes and fsyncs all submitted log writes.
    pub(crate) fn fsync(&self) {
        let writes = std::mem::take(&mut *self.world.writes.lock());
        for (batch, done) in writes {
            done(self.world.log.write(batch));
        }
    }

    /// From now on, log writes wait until [`TestNode::resume`].
    pub(crate) fn stall(&self) {
        self.world.stalled.store(true, Ordering::SeqCst);
    }

    /// Completes all waiting log writes, and later ones at once.
    pub(crate) fn resume(&self) {
        self.world.stalled.store(false, Ordering::SeqCst);
        self.fsync();
    }

    /// Sets the node's wall clock forward or back.
    pub(crate) fn jump_wall(&self, ms: i64) {
        self.world.wall_ms.fetch_add(ms, Ordering::SeqCst);
    }

    /// Makes the evaluation of the next command take this long.
    pub(crate) fn delay_evaluation(&self, ms: u64) {
        self.world.evaluation_ms.store(ms, Ordering::SeqCst);
    }

    /// Writes all submitted log writes without an fsync, and does not report them as done.
    pub(crate) fn write_without_fsync(&self) {
        for (batch, _) in std::mem::take(&mut *self.world.writes.lock()) {
            self.world.log.append(&batch).expect("nothing fails here");
        }
    }

    /// The entries of a replica's Raft log with their times. The first ones of terms have none.
    pub(crate) fn entries(&self, replica: ReplicaId) -> Vec<replica::entry::Entry> {
        let bounds = self.world.log.bounds(replica).expect("readable").expect("it has entries");
        let (first, last) = bounds;
        let entries = self.world.log.entries(replica, first, last.next(), usize::MAX).expect("readable");
        let data = entries.into_iter().filter(|entry| entry.kind == 0 && !entry.data.is_empty());
        data.map(|entry| replica::entry::decode(&entry.data).expect("valid")).collect()
    }

    /// The number of entries in a replica's Raft log.
    pub(crate) fn log_length(&self, replica: ReplicaId) -> u64 {
        self.world
            .log
            .bounds(replica)
            .expect("readable")
            .map_or(0, |(first, last)| last.get() + 1 - first.get())
    }

    /// Decides whether large entries wait for [`TestNode::apply`].
    pub(crate) fn hold_applying(&self, holds: bool) {
        self.world.holds_applying.store(holds, Ordering::SeqCst);
    }

    /// Applies all entries that wait for it.
    pub(crate) fn apply(&self) {
        let work = std::mem::take(&mut *self.world.applying.lock());
        work.into_iter().for_each(|work| work());
    }

    /// Lets all tasks run, and then completes the reads that wait for the disk. Returns their number.
    pub(crate) async fn complete_reads(&self) -> usize {
        self.settle().await;
        let work = std::mem::take(&mut *self.world.reading.lock());
        let count = work.len();
        work.into_iter().for_each(|work| work());
        count
    }

    /// The trace events since the last call.
    pub(crate) fn take_events(&self) -> Vec<String> {
        std::mem::take(&mut *self.world.events.lock())
    }

    /// Kills the process. The disk keeps all writes.
    pub(crate) fn kill(self) -> MemoryDisk {
        self.world.tasks.lock().drain(..).for_each(|task| task.abort());
        self.disk
    }

    /// Simulates a power failure. The disk loses all writes without an fsync.
    pub(crate) fn crash(self) -> MemoryDisk {
        let disk = self.kill();
        disk.crash(&mut |_| 0);
        disk
    }
}

impl LogWriter for World {
    fn submit(&self, batch: LogBatch, done: WriteDone) {
        match self.manual || self.stalled.load(Ordering::SeqCst) {
            true => self.writes.lock().push_back((batch, done)),
            false => done(self.log.write(batch)),
        }
    }
}

impl Spawner for World {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.lock().push(tokio::spawn(task).abort_handle());
    }

    fn blocking(&self, work: Work) {
        work();
    }

    fn read(&self, work: Work) {
        self.reading.lock().push(work);
    }

    fn apply(&self, _replica: ReplicaId, work: Work) {
        match self.holds_applying.load(Ordering::SeqCst) {
            true => self.applying.lock().push_back(work),
            false => work(),
        }
    }
}

impl TraceSink for World {
    fn event(&self, _replica: ReplicaId, event: &Event) {
        self.events.lock().push(event.to_string());
    }
}

impl Clock for World {
    fn monotonic(&self) -> MonoTime {
        MonoTime(self.started.elapsed() + Duration::from_millis(self.ahead_ms.load(Ordering::SeqCst)))
    }

    fn wall_ms(&self) -> i64 {
        self.ahead_ms.fetch_add(self.evaluation_ms.swap(0, Ordering::SeqCst), Ordering::SeqCst);
        self.wall_ms.load(Ordering::SeqCst)
    }
}

impl Entropy for World {
    fn next_u64(&self) -> u64 {
        self.random.fetch_add(1, Ordering::SeqCst)
    }
}
