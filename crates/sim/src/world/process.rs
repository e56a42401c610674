//! A simulated process: a replica host with simulated tasks, log writer, apply queue and network.
//!
//! Log writes are grouped, written and fsynced after random delays, and the process may crash between these steps.
//! Invariants: stopping a process stops all of its tasks immediately, wherever they wait. While it is paused, none of
//! its tasks runs.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use base::{BootId, HybridClock, NodeId, ReplicaId, ShardId};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::eraftpb::Message;
use replica::history::HistoryKeeper;
use replica::snapshot::SnapshotOffer;
use replica::spawn::{Spawner, Work};
use replica::trace::{Event, TraceSink};
use replica::{CompactionPolicy, HostOptions, Transport, Urgency};
use router::Host;
use router::Router;
use storage::memory::{MemoryRaftLog, MemoryStore};
use storage::{Fault, LogBatch, LogWriter, Store, WriteDone};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::World;
use super::network::Frame;
use crate::options::Kind;

/// Number of tasks above which finished ones are removed from the list.
const TASKS_KEPT: usize = 64;

/// Longest time until the loss of another node is detected, in milliseconds.
const PEER_LOOK_MS_MAX: u64 = 1_500;

/// Longest duration of an fsync on a fast disk, in milliseconds.
const FAST_FSYNC_MS: u64 = 2;

/// A running process.
pub(crate) struct Process {
    pub(crate) host: Host,
    pub(crate) segments: Arc<segments::Segments>,
    /// Identifies the process within the run.
    pub(crate) boot: u64,
    /// The history of its disk, in a whole cluster.
    pub(crate) keeper: Option<Arc<HistoryKeeper>>,
    /// The router for clients of a whole cluster. It is set when the process has a copy of the catalog.
    router: OnceLock<Arc<Router>>,
    environment: Arc<Environment>,
}

/// The simulated environment of the replica host.
struct Environment {
    world: Arc<World>,
    node: NodeId,
    clock: Arc<HybridClock>,
    store: Arc<MemoryStore>,
    log: MemoryRaftLog,
    fsync_ms: AtomicU64,
    /// Additional duration of the next fsync, in milliseconds.
    stall_ms: AtomicU64,
    /// The same for all further ones.
    slow_ms: AtomicU64,
    fsyncs: base::DurationHistogram,
    writes: Mutex<VecDeque<(LogBatch, WriteDone)>>,
    write_submitted: Notify,
    applying: Mutex<BTreeMap<ReplicaId, VecDeque<Work>>>,
    apply_submitted: Notify,
    tasks: Mutex<Vec<AbortHandle>>,
    gate: Arc<PauseGate>,
    /// Whether a disk fault is being injected, so that the process may stop with a fault.
    expects_fault: AtomicBool,
    /// Whether a bit of its disk was flipped.
    expects_damage: AtomicBool,
    /// Whether the process has ended. Requests from clients that still hold its host are then dropped.
    ended: AtomicBool,
}

/// Blocks the tasks of a paused process.
#[derive(Default)]
struct PauseGate {
    is_closed: AtomicBool,
    /// Whether its pauses are too short to break a connection.
    is_starved: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
}

/// A task that is blocked while its process is paused.
struct PausableTask {
    gate: Arc<PauseGate>,
    task: BoxFuture<'static, ()>,
}

impl Future for PausableTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.gate.is_closed.load(Ordering::SeqCst) {
            self.gate.waiting.lock().push(cx.waker().clone());
            return Poll::Pending;
        }
        self.task.as_mut().poll(cx)
    }
}

impl Process {
    /// Opens the node's disk and starts a replica host on it.
    pub(crate) async fn start(world: &Arc<World>, node: NodeId) -> storage::Result<Process> {
        let (store, log) = world.node(node).disk().open()?;
        let store = match world.options.seed % 11 {
            9 => store.with_cold_keys(|key| key.iter().map(|byte| u64::from(*byte)).sum::<u64>() % 3 == 0),
            _ => store,
        };
        let store = Arc::new(store.with_room(world.options.seed % 3 == 2));
        let environment = Arc::new(Environment {
            world: world.clone(),
            node,
            clock: Arc::new(HybridClock::new(world.node(node).clock.clone())),
            store: store.clone(),
            log: log.clone(),
            fsync_ms: AtomicU64::new(match world.options.kind() {
                Kind::Groups | Kind::Cluster | Kind::Keys | Kind::Search | Kind::Scenario | Kind::Month => {
                    world.pick(&[0, 2, 2, 20])
                }
                Kind::Large(_) | Kind::Calls(_) => FAST_FSYNC_MS,
            }),
            stall_ms: AtomicU64::new(0),
            slow_ms: AtomicU64::new(0),
            fsyncs: Default::default(),
            writes: Mutex::default(),
            write_submitted: Notify::new(),
            applying: Mutex::default(),
            apply_submitted: Notify::new(),
            tasks: Mutex::default(),
            gate: Arc::default(),
            expects_fault: AtomicBool::new(false),
            expects_damage: AtomicBool::new(false),
            ended: AtomicBool::new(false),
        });
        world.ledger.lock().read_disk(node, &log)?;
        environment.start();
        let compaction = match world.options.kind() {
            Kind::Groups | Kind::Cluster | Kind::Keys | Kind::Search | Kind::Scenario | Kind::Month => {
                let (entries_max, usual) = (3 + world.choose(40), CompactionPolicy::default());
                CompactionPolicy {
                    entries_max,
                    // Half of the processes keep nothing for absent replicas, so that snapshots stay frequent.
                    kept_entries_max: entries_max * [0, 3, 0, 30][entries_max as usize % 4],
                    backlog_bytes_max: 64 * entries_max,
                    unapplied_bytes_max: world
                        .options
                        .unapplied_bytes_max()
                        .unwrap_or(usual.unapplied_bytes_max),
                    flush_interval_ms: 5 + world.choose(400),
                    upkeep_interval_ms: 20 + world.choose(400),
                    witness_entries_max: world
                        .options
                        .witness_entries_max()
                        .unwrap_or(usual.witness_entries_max),
                    ..usual
                }
            }
            Kind::Large(_) | Kind::Calls(_) => CompactionPolicy::default(),
        };
        let keeper = match world.options.kind() {
            Kind::Cluster | Kind::Keys | Kind::Search | Kind::Scenario | Kind::Month => {
                let opened =
                    HistoryKeeper::open(&log, environment.clone(), BootId(world.history.lock().now()));
                Some(Arc::new(opened.inspect_err(|_| environment.end())?.with_bug(world.options.bug)))
            }
            Kind::Groups | Kind::Large(_) | Kind::Calls(_) => None,
        };
        let log_writer: Arc<dyn LogWriter> = match &keeper {
            Some(keeper) => keeper.clone(),
            None => environment.clone(),
        };
        // The cache holds nothing or everything, because what it would evict does not depend on the seed.
        let cache_bytes = if world.options.kind() == Kind::Search { world.pick(&[0, 64 << 20]) } else { 0 };
        let folder = Some(world.node(node).segment_folder());
        let segments = router::open_segments(&(store.clone() as _), folder, cache_bytes, Default::default());
        let started = Host::start(HostOptions {
            node,
            store: segments.watch(store),
            raft_log: Arc::new(log),
            log_writer,
            clock: environment.clock.clone(),
            entropy: world.clone(),
            spawner: environment.clone(),
            transport: environment.clone(),
            trace: Some(environment.clone()),
            compaction,
            bug: world.options.bug,
        });
        let started = started.await;
        // These runs have no router that would tell the host.
        if let (Ok(host), Kind::Groups) = (&started, world.options.kind()) {
            host.follow_cluster_version(base::versions::SUPPORTED.max);
        }
        match started {
            Ok(host) => Ok(Process {
                host,
                segments,
                boot: world.history.lock().now(),
                keeper,
                router: OnceLock::new(),
                environment,
            }),
            Err(fault) => {
                environment.end();
                Err(fault)
            }
        }
    }

    /// Reports when the process stops by itself, which is only allowed after an injected disk fault.
    pub(crate) fn watch(&self) {
        let (host, environment) = (self.host.clone(), self.environment.clone());
        self.spawn(Box::pin(async move {
            let Environment { world, node, .. } = environment.as_ref();
            let fault = tokio::select! {
                biased;
                fault = host.faulted() => fault,
                // Only a flipped bit damages a single replica. Any other repair would hide a bug.
                damaged = host.await_damage() => {
                    if !environment.expects_damage.load(Ordering::SeqCst) {
                        return world.violation(format!("{node} stopped a replica by itself: {damaged:?}"));
                    }
                    world.trace(&format!("{node} stops a damaged replica"));
                    host.faulted().await
                }
            };
            match environment.expects_fault.load(Ordering::SeqCst) {
                true => world.trace(&format!("{node} stops: {fault}")),
                false => world.violation(format!("{node} stopped by itself: {fault}")),
            }
        }));
    }

    /// Tells the replicas when another node was lost or restarted, as the pings between servers do.
    pub(crate) fn watch_peers(&self) {
        let (host, environment) = (self.host.clone(), self.environment.clone());
        self.spawn(Box::pin(async move {
            let Environment { world, node, .. } = environment.as_ref();
            let mut boots = BTreeMap::new();
            loop {
                world.pause(PEER_LOOK_MS_MAX).await;
                for other in world.nodes.keys().filter(|other| *other != node) {
                    let process = world.node(*other).process().filter(|process| !process.is_silent());
                    let boot = process.map(|process| process.boot);
                    let is_blocked = world.outage(*node, *other).is_some()
                        || world.network.is_blocked(*node, *other)
                        || world.network.is_blocked(*other, *node);
                    if boot.is_none() || is_blocked || boots.insert(*other, boot) != Some(boot) {
                        host.peer_lost(*other);
                    }
                }
            }
        }));
    }

    /// Allows the process to stop with a fault, because a disk fault will be injected.
    pub(crate) fn expect_fault(&self) {
        self.environment.expects_fault.store(true, Ordering::SeqCst);
    }

    /// Allows the process to stop a damaged replica.
    pub(crate) fn expect_damage(&self) {
        self.environment.expects_damage.store(true, Ordering::SeqCst);
    }

    /// The node of the process.
    pub(crate) fn node(&self) -> NodeId {
        self.environment.node
    }

    /// Its store and its Raft log.
    pub(crate) fn engines(&self) -> (&MemoryStore, &MemoryRaftLog) {
        (&self.environment.store, &self.environment.log)
    }

    /// Runs a task as part of the process.
    pub(crate) fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.environment.spawn(task);
    }

    /// Starts tasks as part of the process.
    pub(crate) fn spawner(&self) -> Arc<dyn Spawner> {
        self.environment.clone()
    }

    /// Lets the process serve clients.
    pub(crate) fn serve(&self, router: Arc<Router>) {
        assert!(self.router.set(router).is_ok(), "a process has one router");
    }

    /// The router, if the process serves clients.
    pub(crate) fn router(&self) -> Option<Arc<Router>> {
        self.router.get().cloned()
    }

    /// Extends the next fsync of the Raft log.
    pub(crate) fn stall_fsync(&self, ms: u64) {
        self.environment.stall_ms.store(ms, Ordering::SeqCst);
    }

    /// Gives it a fast disk. The slowest of the usual ones is at the limit for slow nodes, beside the fastest.
    pub(crate) fn heal_disk(&self) {
        self.slow_down_disk(0);
        self.environment.fsync_ms.fetch_min(FAST_FSYNC_MS, Ordering::SeqCst);
    }

    /// Makes all further fsyncs take exactly this long.
    pub(crate) fn set_fsync(&self, ms: u64) {
        self.environment.fsync_ms.store(0, Ordering::SeqCst);
        self.slow_down_disk(ms);
    }

    /// Makes all further fsyncs take this much longer.
    pub(crate) fn slow_down_disk(&self, ms: u64) {
        self.environment.slow_ms.store(ms, Ordering::SeqCst);
    }

    /// Pauses all tasks of the process.
    pub(crate) fn pause(&self) {
        self.environment.gate.is_closed.store(true, Ordering::SeqCst);
    }

    /// Resumes the tasks.
    pub(crate) fn resume(&self) {
        let gate = &self.environment.gate;
        gate.is_closed.store(false, Ordering::SeqCst);
        gate.waiting.lock().drain(..).for_each(Waker::wake);
    }

    /// Lets it run for a tenth of each period. Does not end. If this is dropped, the process may stay paused.
    pub(crate) async fn starve(&self, period_ms: u64) {
        self.environment.gate.is_starved.store(true, Ordering::SeqCst);
        loop {
            self.pause();
            super::sleep_ms(period_ms - period_ms / 10).await;
            self.resume();
            super::sleep_ms(period_ms / 10).await;
        }
    }

    /// Whether other nodes may take it for lost.
    pub(crate) fn is_silent(&self) -> bool {
        self.is_paused() && !self.environment.gate.is_starved.load(Ordering::SeqCst)
    }

    /// Whether it is paused.
    pub(crate) fn is_paused(&self) -> bool {
        self.environment.gate.is_closed.load(Ordering::SeqCst)
    }

    /// Stops all tasks of the process.
    pub(crate) fn end(&self) {
        self.environment.end();
    }
}

impl Environment {
    fn start(self: &Arc<Self>) {
        let writer = self.clone();
        self.spawn(Box::pin(async move { writer.write_forever().await }));
        let applier = self.clone();
        self.spawn(Box::pin(async move { applier.apply_forever().await }));
    }

    fn end(&self) {
        self.ended.store(true, Ordering::SeqCst);
        self.tasks.lock().drain(..).for_each(|task| task.abort());
        self.writes.lock().clear();
        self.applying.lock().clear();
    }

    /// Group commit: writes all queued batches, then fsyncs once.
    async fn write_forever(&self) {
        loop {
            let group = self.take_writes();
            if group.is_empty() {
                self.write_submitted.notified().await;
                continue;
            }
            let (batches, waiting): (Vec<_>, Vec<_>) = group.into_iter().unzip();
            let result = self.write_group(batches).await;
            for done in waiting {
                done(result.clone());
            }
        }
    }

    fn has_ended(&self) -> bool {
        self.ended.load(Ordering::SeqCst)
    }

    fn take_writes(&self) -> VecDeque<(LogBatch, WriteDone)> {
        std::mem::take(&mut *self.writes.lock())
    }

    async fn write_group(&self, batches: Vec<LogBatch>) -> Result<(), Fault> {
        if self.world.options.kind() != Kind::Groups {
            self.world.ledger.lock().register_all(&self.store.keyspaces()?);
        }
        for batch in &batches {
            if self.world.chance(10) {
                self.world.pause(1).await;
            }
            self.world.ledger.lock().note_logged(batch);
            for (replica, writes) in &batch.replicas {
                for entry in &writes.entries {
                    self.world.check_arrival(
                        self.node,
                        &entry.data,
                        format_args!("the Raft log of {replica}"),
                    );
                }
            }
            self.log.append(batch)?;
        }
        let began = tokio::time::Instant::now();
        self.world.pause(self.fsync_ms.load(Ordering::SeqCst)).await;
        let stall_ms = self.stall_ms.swap(0, Ordering::SeqCst) + self.slow_ms.load(Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(stall_ms)).await;
        self.fsyncs.record(began.elapsed());
        self.log.sync()?;
        batches.iter().for_each(|batch| self.world.ledger.lock().note_synced(self.node, batch));
        batches
            .iter()
            .flat_map(|batch| &batch.replicas)
            .for_each(|(replica, _)| self.world.check_witness(*replica));
        Ok(())
    }

    async fn apply_forever(&self) {
        loop {
            let next = self.next_to_apply();
            let Some(work) = next else {
                self.apply_submitted.notified().await;
                continue;
            };
            let max_ms = if self.world.chance(5) { 30 } else { 0 };
            self.world.pause(max_ms).await;
            work();
        }
    }

    /// The next work item of a random replica. The items of each replica stay in order.
    fn next_to_apply(&self) -> Option<Work> {
        let mut applying = self.applying.lock();
        applying.retain(|_, queue| !queue.is_empty());
        let count = applying.len() as u64;
        if count == 0 {
            return None;
        }
        let chosen = usize::try_from(self.world.choose(count)).expect("a handful");
        applying.values_mut().nth(chosen)?.pop_front()
    }
}

impl Spawner for Environment {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        if self.has_ended() {
            return;
        }
        let mut tasks = self.tasks.lock();
        if tasks.len() >= TASKS_KEPT {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(tokio::spawn(PausableTask { gate: self.gate.clone(), task }).abort_handle());
    }

    fn blocking(&self, work: Work) {
        let world = self.world.clone();
        self.spawn(Box::pin(async move {
            world.pause(5).await;
            work();
        }));
    }

    fn apply(&self, replica: ReplicaId, work: Work) {
        if self.has_ended() {
            return;
        }
        self.applying.lock().entry(replica).or_default().push_back(work);
        self.apply_submitted.notify_one();
    }
}

impl LogWriter for Environment {
    fn fsyncs(&self) -> base::DurationReading {
        self.fsyncs.read()
    }

    fn submit(&self, batch: LogBatch, done: WriteDone) {
        if self.has_ended() {
            return;
        }
        self.writes.lock().push_back((batch, done));
        self.write_submitted.notify_one();
    }
}

impl Transport for Environment {
    fn send(&self, to: NodeId, shard: ShardId, messages: Vec<Message>, urgency: Urgency) {
        if !self.has_ended() && self.world.shake_hands(self.node, to) {
            let clock = self.world.tell_clock(self.node, &self.clock);
            self.world.send_frame(self.node, to, shard, Frame { clock, messages }, urgency);
        }
    }

    fn send_snapshot(&self, to: NodeId, offer: SnapshotOffer) {
        self.spawn(Box::pin(self.world.clone().transfer_snapshot(self.node, to, offer)));
    }

    fn round_trip(&self, to: NodeId) -> std::time::Duration {
        self.world.network.round_trip(self.node, to)
    }
}

impl TraceSink for Environment {
    fn event(&self, replica: ReplicaId, event: &Event) {
        self.world.trace(&format!("{} {replica} {event}", self.node));
        match event {
            Event::Leads { .. } => self.world.elections.notify_waiters(),
            Event::Committed { .. } => self.world.commits.notify_waiters(),
            // All replicas of the simulation are correct.
            Event::Refused { .. } | Event::Panicked => {
                self.world.violation(format!("{} {replica} {event}", self.node))
            }
            _ => {}
        }
        let observed = self.world.ledger.lock().observe(replica, event, &self.store, &self.log);
        if let Err(what) = observed {
            self.world.violation(format!("{} {what}", self.node));
        }
    }
}
