//! All replicas of one node.
//!
//! The server and the simulator create a host once the storage engines are open. `shard` and `controller` get the handles of
//! replicas from it. Always holds: the owner loop of a listed replica runs, unless the node has a fault. Damaged
//! replicas are not listed (`damage`). A "replica of a shard" is a copy here: only [`witnesses`] shows the others.

mod damaged;
mod early_messages;
pub(crate) mod flush;
mod install;
mod loopback;
pub(crate) mod receiver;
mod removals;
pub(crate) mod seed;
pub(crate) mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwap;
use base::id::CATALOG_SHARD;
use base::versions::ClusterVersion;
use base::{Generation, HybridClock, LogIndex, NodeId, ReplicaId, ShardId, Term, Timestamp};
use bytes::Bytes;
use catalog::SharedMap;
use catalog::balance::CpuReport;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use storage::{Fault, KeyspaceName, KvBatch, LogBatch, Progress, ReplicaLogState};
use tokio::sync::oneshot;

use self::damaged::KnownDamage;
use self::early_messages::EarlyMessages;

use self::loopback::Loopback;
use self::receiver::KeptSnapshots;
use crate::clock_bound;
use crate::fault::FaultLatch;
use crate::handle::ReplicaHandle;
use crate::host_context::{HostContext, HostOptions};
use crate::load::LoadMeter;
use crate::machine::StateMachine;
use crate::membership::Membership;
use crate::metrics::HostMetrics;
use crate::open;
use crate::pace::Scheduler;
use crate::read_times::Lifetime;
use crate::shared::Shared;
use crate::witness::WitnessMachine;

/// The key among the node's values in the Raft log that every start writes.
const OPENED_KEY: &str = "opened";

/// All replicas of one node: those of shards (`S`), and the one of the catalog (`C`) if this node has one. Clones refer
/// to the same host.
pub struct HostOf<S: StateMachine, C: StateMachine> {
    pub(crate) inner: Arc<Inner<S, C>>,
}

pub(crate) struct Inner<S: StateMachine, C: StateMachine> {
    pub(crate) context: Arc<HostContext>,
    shards: Listed<S>,
    witnesses: Listed<WitnessMachine>,
    catalog: ArcSwap<Option<ReplicaHandle<C>>>,
    /// Held while a replica is created, replaced or dropped.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// The newest generation that a snapshot has used, for each replica.
    generations: Mutex<BTreeMap<ReplicaId, Generation>>,
    /// Replicas that were dropped since the node started, or are being dropped. They are never created again, although
    /// a leader that does not know of the removal may send them a snapshot.
    pub(crate) dropped: Mutex<BTreeSet<ReplicaId>>,
    /// See [`HostOf::expect_witness`].
    expected_witnesses: Mutex<BTreeSet<ReplicaId>>,
    early_messages: Mutex<EarlyMessages>,
    kept_snapshots: KeptSnapshots,
    stop_flushing: Mutex<Option<oneshot::Sender<()>>>,
}

/// The running replicas of one kind.
type Listed<M> = ArcSwap<SharedMap<ShardId, ReplicaHandle<M>>>;

/// The status of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// Shard, replica and generation.
    pub name: KeyspaceName,
    /// Current term.
    pub term: Term,
    /// Whether it leads.
    pub is_leader: bool,
    /// Whether it has a vote.
    pub is_voter: bool,
    /// Highest index known committed.
    pub commit: LogIndex,
    /// Highest index applied.
    pub applied: LogIndex,
}

impl<S: StateMachine, C: StateMachine> Clone for HostOf<S, C> {
    fn clone(&self) -> Self {
        HostOf { inner: self.inner.clone() }
    }
}

impl<S: StateMachine, C: StateMachine> HostOf<S, C> {
    /// Opens every replica of the Raft log, and removes keyspaces without a replica. Returns when the owner loops run;
    /// there may be no leaders yet. Damaged replicas of shards are not opened. Faults if anything else on disk is
    /// damaged or inconsistent.
    pub fn start(options: HostOptions) -> BoxFuture<'static, storage::Result<Self>> {
        Self::start_with_progress(options, Arc::default())
    }

    /// The same, and reports each replica that is opened.
    pub fn start_with_progress(
        options: HostOptions,
        progress: Arc<Progress>,
    ) -> BoxFuture<'static, storage::Result<Self>> {
        Box::pin(async move {
            let context = Arc::new(HostContext::new(options));
            let host = HostOf {
                inner: Arc::new(Inner {
                    context: context.clone(),
                    shards: ArcSwap::default(),
                    witnesses: ArcSwap::default(),
                    catalog: ArcSwap::default(),
                    changing: tokio::sync::Mutex::new(()),
                    generations: Mutex::default(),
                    dropped: Mutex::default(),
                    expected_witnesses: Mutex::default(),
                    early_messages: Mutex::default(),
                    kept_snapshots: KeptSnapshots::default(),
                    stop_flushing: Mutex::new(None),
                }),
            };
            settle_log(&context)?;
            clock_bound::begin(&context)?;
            let mut found = Vec::new();
            for replica in context.options.raft_log.replicas()? {
                if let Some(state) = context.options.raft_log.state(replica)? {
                    found.push((replica, state));
                }
            }
            let named = found.iter().map(|(replica, state)| open::keyspace_of(*replica, state)).collect();
            open::remove_orphans(&context, named).await?;
            for (replica, state) in take_superseded(&mut found) {
                open::remove(&context, open::keyspace_of(replica, &state)).await?;
            }
            let known = KnownDamage::read(&context)?;
            let (mut shards, mut witnesses) = (SharedMap::default(), SharedMap::default());
            progress.begin("opening the replicas", found.len());
            for (replica, state) in found {
                if state.shard == CATALOG_SHARD {
                    host.inner.catalog.store(Arc::new(known.open(&context, replica, &state)?));
                } else if is_witness(replica, &state) == Some(true) {
                    if let Some(opened) = known.open(&context, replica, &state)? {
                        witnesses.insert(state.shard, opened);
                    }
                } else if let Some(opened) = known.open(&context, replica, &state)? {
                    shards.insert(state.shard, opened);
                }
                progress.step();
            }
            host.inner.shards.store(Arc::new(shards));
            host.inner.witnesses.store(Arc::new(witnesses));
            context.loopback.get_or_init(|| Box::new(Loopback(Arc::downgrade(&host.inner))));
            host.check_repairable()?;
            host.start_flushing();
            Ok(host)
        })
    }

    /// Creates a replica of a new shard with the state `initial`. Every member of `membership` must be created with the
    /// same state. On return, the replica is fsynced and runs. Does nothing if it exists.
    pub async fn create_replica(
        &self,
        shard: ShardId,
        replica: ReplicaId,
        membership: &Membership,
        initial: KvBatch,
    ) -> base::Result<ReplicaHandle<S>> {
        assert_ne!(shard, CATALOG_SHARD, "the catalog's replica is created by create_catalog");
        let _changing = self.inner.changing.lock().await;
        if let Some(handle) = self.shard(shard).filter(|handle| handle.replica() == replica) {
            return Ok(handle);
        }
        if self.is_damaged(replica) {
            return Err(self.inner.context.refusal(shard));
        }
        let handle = self.create_and_open(shard, replica, membership, initial).await?;
        list(&self.inner.shards, shard, handle.clone());
        self.deliver_early_messages(shard);
        Ok(handle)
    }

    fn deliver_early_messages(&self, shard: ShardId) {
        self.deliver_early_to(self.shard(shard));
        self.deliver_early_to(self.witness_handle(shard));
    }

    fn deliver_early_to<M: StateMachine>(&self, handle: Option<ReplicaHandle<M>>) {
        if let Some(handle) = handle {
            let messages = self.inner.early_messages.lock().take(handle.replica());
            messages.into_iter().for_each(|(from, message)| handle.receive(from, message));
        }
    }

    /// Waits until replicas have begun to lead, and have applied the entries of earlier leaders. Returns the groups since the last
    /// call, so only one task may use it.
    pub async fn newly_led(&self) -> BTreeSet<ShardId> {
        self.inner.context.leading_began.notified().await;
        std::mem::take(&mut self.inner.context.newly_led.lock())
    }

    /// As [`HostOf::create_replica`], for a new catalog.
    pub async fn create_catalog(
        &self,
        replica: ReplicaId,
        membership: &Membership,
        initial: KvBatch,
    ) -> base::Result<ReplicaHandle<C>> {
        let _changing = self.inner.changing.lock().await;
        if let Some(handle) = self.catalog() {
            return Ok(handle);
        }
        let handle = self.create_and_open(CATALOG_SHARD, replica, membership, initial).await?;
        self.list_catalog(handle.clone());
        Ok(handle)
    }

    /// Stops a shard's replica on this node and removes all its data. On return, the removal is fsynced. Waiting
    /// requests get an error. Does nothing if there is no replica, or if it has diverged.
    pub async fn drop_replica(&self, shard: ShardId) -> base::Result<()> {
        self.drop_listed(&self.inner.shards, shard, |_| true).await
    }

    /// The same, for the copy or the witness with this id.
    pub async fn drop_this_replica(&self, shard: ShardId, replica: ReplicaId) -> base::Result<()> {
        self.drop_listed(&self.inner.shards, shard, |listed| listed == replica).await?;
        self.drop_listed(&self.inner.witnesses, shard, |listed| listed == replica).await
    }

    async fn drop_listed<M: StateMachine>(
        &self,
        listed: &Listed<M>,
        shard: ShardId,
        is_meant: impl Fn(ReplicaId) -> bool,
    ) -> base::Result<()> {
        let _changing = self.inner.changing.lock().await;
        // After a fault, a dropped replica may be missing from the list, but not from the disk.
        if let Some(fault) = self.inner.context.latch.get() {
            return Err(self.fail(fault));
        }
        let mut shards = SharedMap::clone(&listed.load());
        let Some(running) = shards.remove(&shard) else { return Ok(()) };
        if !is_meant(running.shared.name.replica) || self.has_diverged(shard) {
            return Ok(());
        }
        self.inner.dropped.lock().insert(running.shared.name.replica);
        listed.store(Arc::new(shards));
        running.shared.abandon();
        running.shared.wait_stopped().await;
        if let Some(fault) = self.inner.context.latch.get() {
            return Err(self.fail(fault));
        }
        open::remove(&self.inner.context, running.shared.name).await.map_err(|fault| self.fail(fault))
    }

    /// Whether the replica was dropped, is being dropped, or will be because it is damaged.
    pub(crate) fn is_dropped(&self, replica: ReplicaId) -> bool {
        self.is_damaged(replica) || self.inner.dropped.lock().contains(&replica)
    }

    /// Ends the owner loop of a replica and keeps its data. Waiting requests get an error.
    pub(crate) async fn stop_replica(&self, shard: ShardId, is_witness: bool) {
        let running = match shard {
            _ if is_witness => self.inner.witnesses.load().get(&shard).map(|running| running.shared.clone()),
            CATALOG_SHARD => self.catalog().map(|running| running.shared),
            _ => self.inner.shards.load().get(&shard).map(|running| running.shared.clone()),
        };
        stop_all(running.as_slice()).await;
    }

    /// The replica of a shard on this node.
    pub fn shard(&self, shard: ShardId) -> Option<ReplicaHandle<S>> {
        self.inner.shards.load().get(&shard).filter(is_intact).cloned()
    }

    /// Looks at the replica of a shard on this node, without a copy of its handle.
    pub fn with_shard<T>(&self, shard: ShardId, look: impl FnOnce(&ReplicaHandle<S>) -> T) -> Option<T> {
        self.inner.shards.load().get(&shard).filter(is_intact).map(look)
    }

    /// The catalog's replica on this node.
    pub fn catalog(&self) -> Option<ReplicaHandle<C>> {
        self.inner.catalog.load().as_ref().as_ref().cloned()
    }

    /// The published state of the catalog's replica on this node.
    pub fn catalog_state(&self) -> Option<Arc<C::State>> {
        self.inner.catalog.load().as_ref().as_ref().map(|running| running.state())
    }

    /// The replicas of shards on this node.
    pub fn shards(&self) -> Vec<ReplicaHandle<S>> {
        self.inner.shards.load().values().filter(is_intact).cloned().collect()
    }

    /// Reads and commands that clients have sent to this node's replicas of shards since it started. Replicas that were
    /// dropped do not count.
    pub fn operations(&self) -> u64 {
        self.inner.shards.load().values().map(|running| running.operations()).sum()
    }

    /// Times the work of this node's replicas.
    pub fn load_meter(&self) -> &LoadMeter {
        &self.inner.context.load
    }

    /// Counts the CPU time of reads for the replica of a shard.
    pub fn count_read_time(&self, shard: ShardId, time: std::time::Duration) {
        self.with_shard(shard, |replica| replica.shared.times.add_read(time));
    }

    /// The recent CPU time of this node and its replicas. `None` without a meter, and at the first call.
    pub fn cpu_report(&self) -> Option<CpuReport> {
        self.load_meter().report(|period| {
            let replicas = self.shards().into_iter();
            replicas
                .map(|own| own.shared.times.take(own.shard(), own.is_leader(), own.operations(), period))
                .collect()
        })
    }

    /// The scheduler of this node's background work.
    pub fn scheduler(&self) -> &Arc<Scheduler> {
        &self.inner.context.scheduler
    }

    /// How long the fsyncs of the Raft log have taken since the node started.
    pub fn fsyncs(&self) -> base::DurationReading {
        self.inner.context.options.log_writer.fsyncs()
    }

    /// For how long the running write of the Raft log has waited for the disk.
    pub fn log_stall(&self) -> std::time::Duration {
        self.inner.context.options.log_writer.stall()
    }

    /// How long ago the last completed write of the Raft log began.
    pub fn log_write_age(&self) -> Option<std::time::Duration> {
        self.inner.context.options.log_writer.last_write_age()
    }

    /// Replicas for which this node is receiving a snapshot or building tables, each with its shard and the bytes of keys and values
    /// received so far.
    pub fn receiving(&self) -> Vec<(ShardId, ReplicaId, u64)> {
        let receiving = self.inner.context.receiving.lock();
        receiving.iter().map(|(name, bytes)| (name.shard, name.replica, *bytes)).collect()
    }

    /// All replicas of this node, by shard.
    pub fn replicas(&self) -> Vec<ReplicaStatus> {
        let catalog = self.inner.catalog.load();
        let catalog = catalog.as_ref().as_ref().map(|running| status(&running.shared));
        let shards = self.inner.shards.load();
        catalog
            .into_iter()
            .chain(shards.values().filter(is_intact).map(|running| status(&running.shared)))
            .collect()
    }

    /// Tells the replicas whose leader is on this node that the node is lost or was restarted. This is a hint: they
    /// check whether the leader responds.
    pub fn peer_lost(&self, node: NodeId) {
        for replica in self.shards().iter().filter(|replica| replica.leader_node() == Some(node)) {
            replica.peer_lost();
        }
        for witness in self.witness_handles().iter().filter(|witness| witness.leader_node() == Some(node)) {
            witness.peer_lost();
        }
        if let Some(catalog) = self.catalog().filter(|catalog| catalog.leader_node() == Some(node)) {
            catalog.peer_lost();
        }
    }

    /// Lets each replica remove the entries that it no longer needs from the Raft log, however few they are.
    pub fn compact_logs(&self) {
        self.inner.all().iter().for_each(|replica| replica.want_compaction());
    }

    /// The same, and also the entries that absent replicas lack. These replicas will get snapshots. Witnesses keep what a
    /// copy lacks.
    pub fn release_logs(&self, reason: &str) {
        for replica in self.inner.all() {
            let kept = *replica.kept.lock();
            if let Some(kept) = kept.filter(|_| !replica.is_witness) {
                self.inner.context.note_released(replica.name.shard, kept.amount, reason);
            }
            replica.release(LogIndex(u64::MAX));
            replica.want_compaction();
        }
    }

    /// Transfers the leadership of all replicas that lead to other nodes, where possible.
    pub fn transfer_leadership(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for replica in self.shards() {
                replica.transfer_leadership().await;
            }
            if let Some(catalog) = self.catalog() {
                catalog.transfer_leadership().await;
            }
        })
    }

    /// The node's clock.
    pub fn clock(&self) -> &Arc<HybridClock> {
        &self.inner.context.options.clock
    }

    /// Opens a read time for snapshot reads of this node's replicas. Returns false if the node's clock has reached it.
    pub fn open_read_time(&self, time: Timestamp, lifetime: Lifetime) -> bool {
        self.inner.context.read_times.open(time, lifetime, self.clock())
    }

    /// Keeps a read time open for longer. Returns false if it is no longer open.
    pub fn renew_read_time(&self, time: Timestamp) -> bool {
        self.inner.context.read_times.renew_open(time, self.clock().monotonic())
    }

    /// Whether a read time is open.
    pub fn keeps_read_time(&self, time: Timestamp) -> bool {
        self.inner.context.read_times.is_open(time)
    }

    /// Whether the store could cache more without evicting anything.
    pub fn has_spare_cache(&self) -> bool {
        self.inner.context.options.store.has_spare_cache()
    }

    /// The memory that the store keeps only for read views.
    pub fn pinned_bytes(&self) -> u64 {
        self.inner.context.options.store.pinned_bytes()
    }

    /// Moves what views pin beyond this to the disk. Blocks, and returns false if the disk does not take it.
    pub fn spill_pinned(&self, pinned_bytes_max: u64) -> bool {
        let spilled = self.inner.context.options.store.spill_pinned(pinned_bytes_max);
        spilled.inspect_err(|fault| tracing::debug!(%fault, "old versions stay in memory")).is_ok()
    }

    /// Closes old read times while views pin more than this.
    pub fn close_read_times_beyond(&self, pinned_bytes_max: u64) {
        self.inner.context.read_times.close_while(|| self.pinned_bytes() > pinned_bytes_max);
    }

    /// Keeps the read time of a large transaction open, however much was applied since. It has staged much of that itself.
    pub fn hold_read_time(&self, time: Timestamp) {
        self.inner.context.read_times.hold(time, self.clock().monotonic());
    }

    /// The standings of this node's replicas.
    pub fn activity(&self) -> &crate::activity::Activity {
        &self.inner.context.activity
    }

    /// The bug that a simulation injects.
    pub fn injected_bug(&self) -> crate::bugs::InjectedBug {
        self.inner.context.options.bug
    }

    /// The store of its replicas.
    pub fn store(&self) -> &dyn storage::Store {
        self.inner.context.options.store.as_ref()
    }

    /// The budget of the node's disk space.
    pub fn disk(&self) -> &storage::DiskBudget {
        &self.inner.context.disk
    }

    /// Counters.
    pub fn metrics(&self) -> Arc<HostMetrics> {
        self.inner.context.metrics.clone()
    }

    /// Resolves when the node has a fault. Then the process must end.
    pub fn faulted(&self) -> BoxFuture<'_, Fault> {
        Box::pin(async move { self.inner.context.latch.wait().await })
    }

    /// For other parts of the node, to report faults of the store.
    pub fn fault_latch(&self) -> Arc<FaultLatch> {
        self.inner.context.latch.clone()
    }

    /// Whether the bug is injected.
    pub fn has_bug(&self, bug: crate::bugs::Bug) -> bool {
        self.inner.context.has_bug(bug)
    }

    /// Lets the replicas use what all nodes of a cluster with this version can read.
    pub fn follow_cluster_version(&self, version: ClusterVersion) {
        self.inner.context.cluster_version.raise(version);
    }

    /// Refuses new requests, finishes proposed ones, and flushes the store.
    pub fn shutdown(&self) -> BoxFuture<'_, storage::Result<()>> {
        Box::pin(async move {
            let _changing = self.inner.changing.lock().await;
            self.inner.context.stopping.store(true, Ordering::SeqCst);
            self.inner.kept_snapshots.clear();
            let mut copies = shared_of(&self.inner.shards);
            copies.extend(self.catalog().map(|running| running.shared));
            stop_all(&copies).await;
            // Last, because the copies of this node may need them for their last proposals.
            stop_all(&shared_of(&self.inner.witnesses)).await;
            drop(self.inner.stop_flushing.lock().take());
            if let Some(fault) = self.inner.context.latch.get() {
                return Err(fault);
            }
            self.inner.context.blocking(crate::host_context::try_flush).await.map(drop)
        })
    }

    async fn create_and_open<M: StateMachine>(
        &self,
        shard: ShardId,
        replica: ReplicaId,
        membership: &Membership,
        initial: KvBatch,
    ) -> base::Result<ReplicaHandle<M>> {
        let context = &self.inner.context;
        let opened = async {
            let restarted = context.options.raft_log.state(replica)?.is_some();
            open::create(context, shard, replica, membership, initial).await?;
            let state = context.options.raft_log.state(replica)?;
            let state = state.ok_or_else(|| {
                Fault::corruption(format!("the new {replica} is missing from the Raft log"))
            })?;
            open::open(context, replica, &state, restarted)
        };
        opened.await.map_err(|fault| self.fail(fault))
    }

    pub(crate) fn list_catalog(&self, opened: ReplicaHandle<C>) {
        self.inner.catalog.store(Arc::new(Some(opened)));
    }

    fn start_flushing(&self) {
        let (stop, stopped) = oneshot::channel();
        *self.inner.stop_flushing.lock() = Some(stop);
        // A weak reference, so that the task does not keep the host alive.
        let inner = Arc::downgrade(&self.inner);
        let replicas = Box::new(move || inner.upgrade().map(|inner| inner.all()).unwrap_or_default());
        let task = flush::run(self.inner.context.clone(), replicas, stopped);
        self.inner.context.options.spawner.spawn(Box::pin(task));
    }

    /// Stops the node because of a fault. Returns the error for the caller.
    pub(crate) fn fail(&self, fault: Fault) -> base::Error {
        let message = format!("this node is stopping: {fault}");
        self.inner.context.latch.set(fault);
        base::Error::new(base::Code::INTERRUPTED_AT_SHUTDOWN, message)
    }
}

impl<S: StateMachine, C: StateMachine> Inner<S, C> {
    /// A generation that is newer than the `current` one, and than those of earlier snapshots.
    pub(crate) fn new_generation(&self, replica: ReplicaId, current: Generation) -> Generation {
        let mut generations = self.generations.lock();
        let newest = generations.entry(replica).or_insert(current);
        *newest = current.max(*newest).next();
        *newest
    }

    /// The catalog's replica, the copies and the witnesses.
    pub(crate) fn all(&self) -> Vec<Arc<Shared>> {
        let mut all = Vec::from_iter(self.catalog.load().iter().map(|running| running.shared.clone()));
        all.extend(shared_of(&self.shards));
        all.extend(shared_of(&self.witnesses));
        all
    }
}

fn is_intact<M: StateMachine>(replica: &&ReplicaHandle<M>) -> bool {
    !replica.shared.faults.is_damaged()
}

fn list<M: StateMachine>(listed: &Listed<M>, shard: ShardId, opened: ReplicaHandle<M>) {
    let mut shards = SharedMap::clone(&listed.load());
    shards.insert(shard, opened);
    listed.store(Arc::new(shards));
}

fn shared_of<M: StateMachine>(listed: &Listed<M>) -> Vec<Arc<Shared>> {
    listed.load().values().map(|running| running.shared.clone()).collect()
}

/// Ends these owner loops together.
async fn stop_all(replicas: &[Arc<Shared>]) {
    replicas.iter().for_each(|replica| replica.stop());
    for replica in replicas {
        replica.wait_stopped().await;
    }
}

/// `None` if the replica's membership is damaged.
fn is_witness(replica: ReplicaId, state: &ReplicaLogState) -> Option<bool> {
    Membership::decode(&state.membership).ok().map(|membership| membership.is_witness(replica))
}

/// Makes the whole Raft log durable. A killed process may have left writes without an fsync. They are readable, but a
/// power failure would remove them, and all later decisions of this process rely on them.
fn settle_log(context: &HostContext) -> storage::Result<()> {
    let mark = (OPENED_KEY.to_owned(), Bytes::from_static(b"1"));
    context.options.raft_log.write(LogBatch { replicas: Vec::new(), node: vec![mark] })
}

/// Takes out replicas whose shard has a newer replica of the same kind here. They are left if the node crashed before they were removed.
fn take_superseded(found: &mut Vec<(ReplicaId, ReplicaLogState)>) -> Vec<(ReplicaId, ReplicaLogState)> {
    let place = |replica: ReplicaId, state: &ReplicaLogState| (state.shard, is_witness(replica, state));
    let newest: BTreeMap<_, ReplicaId> =
        found.iter().map(|(replica, state)| (place(*replica, state), *replica)).collect();
    let is_superseded = |(replica, state): &mut (ReplicaId, ReplicaLogState)| {
        newest.get(&place(*replica, state)).is_some_and(|newest| newest > replica)
    };
    found.extract_if(.., is_superseded).collect()
}

fn status(shared: &Shared) -> ReplicaStatus {
    ReplicaStatus {
        name: shared.name,
        term: Term(shared.term.get()),
        is_leader: shared.known_leader() == Some(shared.name.replica),
        is_voter: shared.membership.load().voters.contains(&shared.name.replica),
        commit: shared.commit.index(),
        applied: shared.applied.index(),
    }
}
