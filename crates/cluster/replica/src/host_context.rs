//! What all replicas of a node share: its storage engines, its sources of time and randomness, and the threads that run
//! its work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base::versions::AtomicClusterVersion;
use base::{Code, Entropy, Error, HybridClock, NodeId, ReplicaId, ShardId};
use parking_lot::Mutex;
use storage::{DiskBudget, FaultKind, KeyspaceName, LogBatch, LogWriter, Purpose, RaftLog, Store};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::Instant;

use crate::activity::Activity;
use crate::backlog::Backlog;
use crate::bugs::{Bug, InjectedBug};
use crate::damage::Damages;
use crate::fault::FaultLatch;
use crate::load::LoadMeter;
use crate::metrics::HostMetrics;
use crate::pace::Scheduler;
use crate::read_times::ReadTimes;
use crate::retention::LogAmount;
use crate::spawn::Spawner;
use crate::trace::{Event, TraceSink};
use crate::transport::Transport;
use crate::witness::{WitnessLog, WitnessTotals};

/// Kept entries get one of this many parts of the free disk space. Their files can have as much garbage, and a purge copies them.
const KEPT_DISK_PARTS: u64 = 4;
/// So many large loads keep a disk busy. More would evict each other's blocks before their commands are evaluated.
const LARGE_LOADS_MAX: usize = 3;
/// To read one entry, the engine reads and copies all that shared its fsync: up to 32 MiB. The node of a witness may be small.
const WITNESS_READS_MAX: usize = 2;

/// What a host is made of.
pub struct HostOptions {
    /// This node.
    pub node: NodeId,
    /// The node's store.
    pub store: Arc<dyn Store>,
    /// The node's Raft log, for reading.
    pub raft_log: Arc<dyn RaftLog>,
    /// The node's Raft log, for writing.
    pub log_writer: Arc<dyn LogWriter>,
    /// The node's clock. The host raises its bound.
    pub clock: Arc<HybridClock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Runs tasks and blocking work.
    pub spawner: Arc<dyn Spawner>,
    /// Sends messages to other nodes.
    pub transport: Arc<dyn Transport>,
    /// Receives every event; `None` in production.
    pub trace: Option<Arc<dyn TraceSink>>,
    /// When Raft logs are compacted, and when old records are removed.
    pub compaction: CompactionPolicy,
    /// The bug that a simulation injects.
    pub bug: InjectedBug,
}

/// Limits of the entries that stay in a Raft log although the store durably has their changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionPolicy {
    /// A log is compacted when that removes this many entries.
    pub entries_max: u64,
    /// The same in bytes.
    pub bytes_max: usize,
    /// The most entries that all logs of the node keep for absent or lagging replicas.
    pub kept_entries_max: u64,
    /// The same in bytes, if the disk has room.
    pub kept_bytes_max: u64,
    /// The most entries that all witnesses of the node keep for lagging copies. Beyond that, the shards of these copies refuse writes.
    pub witness_entries_max: u64,
    /// The same in bytes, if the disk has room.
    pub witness_bytes_max: u64,
    /// Replicas that catch up get no more entries while this many bytes wait to be applied on their node.
    pub backlog_bytes_max: u64,
    /// The node's budget for the unapplied entries of all shards. Beyond it, clients wait.
    pub unapplied_bytes_max: u64,
    /// How often the store is flushed if entries were applied, in milliseconds.
    pub flush_interval_ms: u64,
    /// The store is flushed earlier after this many applied bytes.
    pub unflushed_bytes_max: u64,
    /// Time between two commands of a leader that remove old records, in milliseconds.
    pub upkeep_interval_ms: u64,
}

impl CompactionPolicy {
    /// The length that a log reaches although no replica needs it.
    pub(crate) fn usual_log(&self) -> LogAmount {
        LogAmount { entries: self.entries_max, bytes: self.bytes_max as u64 }
    }
}

impl Default for CompactionPolicy {
    fn default() -> CompactionPolicy {
        CompactionPolicy {
            entries_max: base::limits::RAFT_LOG_ENTRIES_MAX,
            bytes_max: base::limits::RAFT_LOG_BYTES_MAX,
            kept_entries_max: 1 << 20,
            // A start reads the whole log.
            kept_bytes_max: 8 << 30,
            witness_entries_max: 1 << 20,
            witness_bytes_max: 8 << 30,
            backlog_bytes_max: 32 << 20,
            unapplied_bytes_max: 128 << 20,
            flush_interval_ms: 5_000,
            unflushed_bytes_max: base::limits::STORE_UNFLUSHED_BYTES_MAX,
            upkeep_interval_ms: 60_000,
        }
    }
}

/// The node's resources that every replica uses.
pub(crate) struct HostContext {
    pub(crate) options: HostOptions,
    pub(crate) disk: DiskBudget,
    pub(crate) metrics: Arc<HostMetrics>,
    pub(crate) scheduler: Arc<Scheduler>,
    pub(crate) load: LoadMeter,
    pub(crate) latch: Arc<FaultLatch>,
    pub(crate) damages: Damages,
    /// When the node started. The ticks of all groups count from here.
    pub(crate) origin: Instant,
    /// Whether the whole node is stopping, not just one replica.
    pub(crate) stopping: AtomicBool,
    /// A version that all nodes of the cluster support. Zero until this node has a catalog.
    pub(crate) cluster_version: AtomicClusterVersion,
    /// Bytes applied since the last flush.
    pub(crate) unflushed_bytes: AtomicU64,
    /// Those of them that do not count towards a flush, because deltas are quick to replay.
    pub(crate) discounted_bytes: AtomicU64,
    /// Notified when the others exceed the limit.
    pub(crate) flush_wanted: Notify,
    pub(crate) backlog: Arc<Backlog>,
    /// Has a clone for each follower that gets old entries from this node.
    pub(crate) catching_up: Arc<()>,
    /// Limits the old entries that are on their way to each node (`owner::replication::catch_up`).
    pub(crate) catch_up_windows: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
    /// The turns of witnesses that read old entries.
    pub(crate) witness_reads: Semaphore,
    /// Snapshots that this node is receiving, with the bytes received so far.
    pub(crate) receiving: Mutex<BTreeMap<KeyspaceName, u64>>,
    /// See [`crate::HostOf::newly_led`].
    pub(crate) newly_led: Mutex<BTreeSet<ShardId>>,
    pub(crate) leading_began: Notify,
    /// The turns of deferred commands that load many blocks.
    pub(crate) large_loads: Arc<Semaphore>,
    pub(crate) read_times: ReadTimes,
    pub(crate) activity: Activity,
    pub(crate) witnessed: Arc<WitnessTotals>,
    /// The transport to this node itself, once all replicas are open.
    pub(crate) loopback: OnceLock<Box<dyn Transport>>,
}

impl HostContext {
    pub(crate) fn new(options: HostOptions) -> HostContext {
        HostContext {
            disk: options.raft_log.budget(),
            backlog: Arc::new(Backlog::new(options.compaction.unapplied_bytes_max)),
            options,
            metrics: Arc::default(),
            scheduler: Arc::default(),
            load: LoadMeter::default(),
            latch: Arc::default(),
            damages: Damages::default(),
            origin: Instant::now(),
            stopping: AtomicBool::new(false),
            cluster_version: AtomicClusterVersion::default(),
            unflushed_bytes: AtomicU64::new(0),
            discounted_bytes: AtomicU64::new(0),
            flush_wanted: Notify::new(),
            catching_up: Arc::default(),
            catch_up_windows: Mutex::default(),
            witness_reads: Semaphore::new(WITNESS_READS_MAX),
            receiving: Mutex::default(),
            newly_led: Mutex::default(),
            leading_began: Notify::new(),
            large_loads: Arc::new(Semaphore::new(LARGE_LOADS_MAX)),
            read_times: ReadTimes::default(),
            activity: Activity::default(),
            witnessed: Arc::default(),
            loopback: OnceLock::new(),
        }
    }

    /// The error of a replica that takes no more requests. If only this replica was removed, the error makes the router
    /// look up where the shard is now.
    pub(crate) fn refusal(&self, shard: ShardId) -> Error {
        if let Some(fault) = self.latch.get() {
            return Error::new(Code::SHUTDOWN_IN_PROGRESS, format!("this node is stopping: {fault}"));
        }
        if self.stopping.load(Ordering::SeqCst) {
            return Error::new(Code::SHUTDOWN_IN_PROGRESS, "this node is shutting down");
        }
        Error::new(Code::STALE_CONFIG, format!("shard {shard} is not served by this node any more"))
    }

    /// What the Raft logs have kept for other replicas at the last flush.
    pub(crate) fn kept(&self) -> LogAmount {
        let HostMetrics { kept_entries, kept_bytes, .. } = self.metrics.as_ref();
        LogAmount { entries: kept_entries.load(Ordering::Relaxed), bytes: kept_bytes.load(Ordering::Relaxed) }
    }

    /// What they may keep.
    pub(crate) fn kept_max(&self) -> LogAmount {
        let policy = &self.options.compaction;
        let room = match self.disk.allows(Purpose::Background) {
            true => self.disk.room(Purpose::Background).saturating_add(self.kept().bytes),
            false => return LogAmount::default(),
        };
        // The witnesses' entries are in the same files, and cannot be released.
        let witnessed = self.witnessed.bytes.load(Ordering::Relaxed);
        LogAmount {
            entries: policy.kept_entries_max,
            bytes: policy.kept_bytes_max.saturating_sub(witnessed).min(room / KEPT_DISK_PARTS),
        }
    }

    /// What the witnesses keep for lagging copies, and what they may keep.
    pub(crate) fn witness_log(&self) -> WitnessLog {
        let (policy, bytes) = (&self.options.compaction, self.witnessed.bytes.load(Ordering::Relaxed));
        let room = self.disk.room(Purpose::Write).saturating_add(bytes);
        WitnessLog {
            bytes,
            bytes_max: policy.witness_bytes_max.min(room / KEPT_DISK_PARTS),
            entries: self.witnessed.entries.load(Ordering::Relaxed),
            entries_max: policy.witness_entries_max,
        }
    }

    /// The transport that reaches a node, which may be this one.
    #[inline]
    pub(crate) fn transport_to(&self, node: NodeId) -> &dyn Transport {
        if node == self.options.node
            && let Some(loopback) = self.loopback.get()
        {
            return loopback.as_ref();
        }
        self.options.transport.as_ref()
    }

    /// Tells the operator that a long log is no longer kept. Followers are often a few entries behind, which is no news.
    pub(crate) fn note_released(&self, shard: ShardId, amount: LogAmount, reason: &str) {
        if amount.reaches(self.options.compaction.usual_log()) {
            self.metrics.kept_logs_released.fetch_add(1, Ordering::Relaxed);
            let LogAmount { entries, bytes } = amount;
            tracing::info!(%shard, entries, bytes, reason, "the Raft log no longer keeps the entries that a replica lacks");
        }
    }

    /// Whether the bug is injected. Always false in a release build.
    pub(crate) fn has_bug(&self, bug: Bug) -> bool {
        self.options.bug.is(bug)
    }

    pub(crate) fn trace(&self, replica: ReplicaId, event: impl FnOnce() -> Event) {
        if let Some(sink) = &self.options.trace {
            sink.event(replica, &event());
        }
    }

    /// Writes to the Raft log. On return, the write is fsynced.
    pub(crate) async fn write_log(&self, batch: LogBatch) -> storage::Result<()> {
        let (tell, told) = oneshot::channel();
        let done = Box::new(move |result| {
            // The receiver is gone if the host is being dropped.
            let _ = tell.send(result);
        });
        self.options.log_writer.submit(batch, done);
        told.await.unwrap_or_else(|_| Err(storage::Fault::io("the log writer has stopped")))
    }

    /// Runs work that may block on the disk, and waits for its result.
    pub(crate) async fn blocking<R: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Store) -> storage::Result<R> + Send + 'static,
    ) -> storage::Result<R> {
        let (tell, told) = oneshot::channel();
        let store = self.options.store.clone();
        self.options.spawner.blocking(Box::new(move || {
            // As above.
            let _ = tell.send(work(store.as_ref()));
        }));
        told.await.unwrap_or_else(|_| Err(storage::Fault::io("work on the store was abandoned")))
    }
}

/// Flushes the store. Returns false if the disk has no room for that. The Raft log then keeps what the store lacks.
pub(crate) fn try_flush(store: &dyn Store) -> storage::Result<bool> {
    match store.flush() {
        Err(fault) if fault.kind == FaultKind::Full => Ok(false),
        flushed => flushed.map(|()| true),
    }
}
