//! What the owner loop, the apply side and the handles of one replica share.
//!
//! The owner loop writes the commit index and the lease. The apply side writes the applied index and the published
//! state. The log writer's callback writes `logged`. Always holds: the commit index is published before a write is
//! answered. So a reader that sees an applied index at or above the commit index gets a view with every write that was
//! answered before.

mod faults;
mod lease;
mod read_lease;
mod wanted_views;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{LogIndex, MonoTime, ReplicaId, Term, Timestamp};
use parking_lot::Mutex;
use storage::{Fault, KeyspaceName};
use tokio::sync::Notify;

pub(crate) use self::faults::ReplicaFaults;
use self::lease::Lease;
use self::read_lease::HeldLease;
pub use self::read_lease::{READ_LEASE_MAX, ReadLease};
use self::wanted_views::WantedViews;
use crate::load::ReplicaTimes;
use crate::machine::{Milestone, Milestones};
use crate::membership::Membership;
use crate::retention::{KeptLog, LogAmount};
use crate::vouch::EntryId;

/// A number that only increases, except by [`Mark::limit`].
#[derive(Debug, Default)]
pub(crate) struct Mark(AtomicU64);

impl Mark {
    pub(crate) fn new(value: u64) -> Mark {
        Mark(AtomicU64::new(value))
    }

    pub(crate) fn raise(&self, value: u64) {
        self.0.fetch_max(value, Ordering::SeqCst);
    }

    pub(crate) fn limit(&self, value: u64) {
        self.0.fetch_min(value, Ordering::SeqCst);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    pub(crate) fn index(&self) -> LogIndex {
        LogIndex(self.get())
    }

    pub(crate) fn time(&self) -> Timestamp {
        Timestamp::from_u64(self.get())
    }
}

/// A time as it is stored in the shared marks of a replica.
pub(crate) fn nanos(time: MonoTime) -> u64 {
    u64::try_from(time.0.as_nanos()).expect("a process runs for less than centuries")
}

/// The state of one replica that several tasks access.
pub(crate) struct Shared {
    /// The replica's keyspace.
    pub(crate) name: KeyspaceName,
    pub(crate) is_witness: bool,
    /// Where its faults go.
    pub(crate) faults: Arc<ReplicaFaults>,
    /// Views that scrubs wait for.
    pub(crate) wanted_views: WantedViews,
    /// The last index of the log, for the catalog only. It is set before any other replica learns of the entry from this one.
    pub(crate) appended: AtomicU64,
    /// Highest committed index.
    pub(crate) commit: Mark,
    /// Two copies have the entries up to this index. Only raised when somebody has asked.
    pub(crate) on_two_copies: Mark,
    /// Highest index that the store and the published state have.
    pub(crate) applied: Mark,
    /// At least as late as the time of every entry that the store has. It is raised before the store gets an entry.
    pub(crate) applied_time: Mark,
    /// Each [`Milestone`] in nanoseconds of the node's monotonic clock, plus one. It is raised before a view can show it.
    milestones: [Mark; 4],
    /// No entry after this index has a time up to this one, or ever gets one.
    pub(crate) closed: Mutex<(Timestamp, LogIndex)>,
    /// The node's clock when the membership last changed here, or when the replica was opened.
    pub(crate) members_since: Mark,
    /// All log writes up to this number are durable.
    pub(crate) logged: Mark,
    /// Highest applied index that is durable in the store.
    pub(crate) durable: Mark,
    /// Current term.
    pub(crate) term: Mark,
    /// The last term that this replica has won, its first entry in that term, and the node's clock then.
    pub(crate) election: Mutex<Option<(Term, LogIndex, Timestamp)>>,
    /// The term and the node of the last leader that has asked this replica to take over.
    pub(crate) transfer: Mutex<Option<(Term, base::NodeId)>>,
    /// The lease of this replica, if it leads.
    pub(crate) lease: Lease,
    /// The lease of this replica, if it follows.
    pub(crate) read_lease: HeldLease,
    /// The last entry that clients may know of before it is committed here: this leader has vouched for it, or has announced its commit to
    /// the holder of a read lease.
    pub(crate) announced: Mark,
    /// The reads that have waited for such an entry, since the leader has last looked.
    pub(crate) reads_behind: AtomicU64,
    /// The newest acknowledgement that this replica has sent, with the term of that message.
    pub(crate) acknowledged: Mutex<Option<EntryId>>,
    /// Wakes tasks that wait for one.
    pub(crate) acknowledgements: Notify,
    /// When the newest round of heartbeats was sent that a quorum has acknowledged, in nanoseconds of the node's
    /// monotonic clock, plus one. 0 if there was none. A read that began before that needs no lease.
    pub(crate) proved_ns: Mark,
    /// Whether a reader waits for such a round.
    pub(crate) proof_wanted: AtomicBool,
    /// When this replica last had applied everything that its leader had announced as committed, in nanoseconds of the
    /// node's monotonic clock.
    pub(crate) fresh_ns: Mark,
    /// The replica that leads, as far as this one knows. 0 for none.
    pub(crate) leader: AtomicU64,
    /// The membership of the group at the commit index.
    pub(crate) membership: ArcSwap<Membership>,
    /// Reads and commands that clients have sent to this replica.
    pub(crate) operations: AtomicU64,
    /// The keys that these commands have changed.
    pub(crate) changed_keys: AtomicU64,
    /// Its CPU time.
    pub(crate) times: ReplicaTimes,
    /// Whether entries were applied since the store was last flushed.
    pub(crate) unflushed: AtomicBool,
    /// Whether the owner loop must be woken when entries were applied.
    pub(crate) awaits_applied: AtomicBool,
    /// Whether the Raft log should be compacted whatever its size.
    pub(crate) compaction_wanted: AtomicBool,
    /// What the Raft log keeps for other replicas, within the node's budget.
    pub(crate) kept: Mutex<Option<KeptLog>>,
    /// On a witness: the index before its log, the size of the log, and the part of it that a copy lacks.
    pub(crate) witnessed: Mutex<(LogIndex, LogAmount, LogAmount)>,
    /// The lagging copy for which this leader refuses writes, because a witness's log is full. 0 for none.
    pub(crate) awaited_copy: AtomicU64,
    /// Nothing is kept for an absent replica that lacks the entry at this index.
    pub(crate) released: Mark,
    /// The last purpose that the group has no disk space for, if this replica leads. See `space::encode_stopped`.
    pub(crate) refused_purpose: AtomicU8,
    /// A follower that lacks the disk space for what this leader has to send. 0 for none.
    pub(crate) waits_for_space: AtomicU64,
    /// Whether the owner loop should finish its proposals and end.
    pub(crate) stopping: AtomicBool,
    /// Whether it should end at once, because the replica is being dropped.
    pub(crate) being_dropped: AtomicBool,
    /// Whether the owner loop has ended.
    pub(crate) stopped: AtomicBool,
    /// Wakes the owner loop.
    pub(crate) owner: Notify,
    /// Wakes tasks that wait for the store, for a leader, or for the end of the replica.
    pub(crate) readers: Notify,
    /// Wakes tasks that wait for another leader. Every forwarded operation does, so applied entries must not wake them.
    pub(crate) leader_changes: Notify,
    /// Wakes tasks that wait for the end of the owner loop.
    pub(crate) ended: Notify,
}

impl Shared {
    /// For a replica that is being opened.
    pub(crate) fn new(
        faults: Arc<ReplicaFaults>,
        commit: LogIndex,
        applied: LogIndex,
        term: Term,
        membership: Membership,
        is_witness: bool,
    ) -> Shared {
        Shared {
            name: faults.name,
            is_witness,
            faults,
            wanted_views: WantedViews::default(),
            appended: AtomicU64::new(0),
            commit: Mark::new(commit.get()),
            on_two_copies: Mark::default(),
            applied: Mark::new(applied.get()),
            applied_time: Mark::default(),
            milestones: Default::default(),
            closed: Mutex::new((Timestamp::default(), LogIndex(0))),
            members_since: Mark::default(),
            logged: Mark::default(),
            durable: Mark::default(),
            term: Mark::new(term.get()),
            election: Mutex::default(),
            transfer: Mutex::default(),
            lease: Lease::default(),
            read_lease: HeldLease::default(),
            announced: Mark::default(),
            reads_behind: AtomicU64::new(0),
            acknowledged: Mutex::default(),
            acknowledgements: Notify::new(),
            proved_ns: Mark::default(),
            proof_wanted: AtomicBool::new(false),
            fresh_ns: Mark::default(),
            leader: AtomicU64::new(0),
            membership: ArcSwap::from_pointee(membership),
            operations: AtomicU64::new(0),
            times: ReplicaTimes::default(),
            changed_keys: AtomicU64::new(0),
            unflushed: AtomicBool::new(true),
            awaits_applied: AtomicBool::new(true),
            compaction_wanted: AtomicBool::new(false),
            kept: Mutex::new(None),
            witnessed: Mutex::new((applied, LogAmount::default(), LogAmount::default())),
            awaited_copy: AtomicU64::new(0),
            released: Mark::default(),
            refused_purpose: AtomicU8::new(0),
            waits_for_space: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
            being_dropped: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
            owner: Notify::new(),
            readers: Notify::new(),
            leader_changes: Notify::new(),
            ended: Notify::new(),
        }
    }

    pub(crate) fn pass(&self, milestone: Milestone, now: MonoTime) {
        self.milestones[milestone as usize].raise(nanos(now) + 1);
    }

    pub(crate) fn milestones(&self) -> Milestones {
        self.milestones
            .each_ref()
            .map(|mark| Some(MonoTime(Duration::from_nanos(mark.get().checked_sub(1)?))))
    }

    /// The replica that leads, as far as this one knows.
    pub(crate) fn known_leader(&self) -> Option<ReplicaId> {
        Some(self.leader.load(Ordering::SeqCst)).filter(|&leader| leader != 0).map(ReplicaId)
    }

    /// On a leader: an index that covers every write that was acknowledged to a client.
    pub(crate) fn answered_index(&self) -> LogIndex {
        self.commit.index().max(self.announced.index())
    }

    /// Whether the replica serves no more: its owner loop has ended, or is about to because of damage.
    pub(crate) fn is_over(&self) -> bool {
        self.stopped.load(Ordering::SeqCst) || self.faults.is_damaged()
    }

    /// Stops the replica if the fault concerns it alone. Returns whether it does.
    pub(crate) fn contain(&self, fault: &Fault) -> bool {
        let is_contained = self.faults.contain(fault);
        self.owner.notify_one();
        is_contained
    }

    /// Stops the replica, or the node if the fault concerns more than the replica.
    pub(crate) fn report(&self, fault: Fault) {
        self.faults.report(fault);
        self.owner.notify_one();
    }

    /// Asks the owner loop to finish its proposals and to end.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.owner.notify_one();
    }

    /// Asks the owner loop to compact the Raft log, however few entries that removes.
    pub(crate) fn want_compaction(&self) {
        self.compaction_wanted.store(true, Ordering::SeqCst);
        self.owner.notify_one();
    }

    /// Keeps nothing more for absent replicas that lack an applied entry up to `index`.
    pub(crate) fn release(&self, index: LogIndex) {
        self.released.raise(index.min(self.applied.index()).get());
        self.owner.notify_one();
    }

    /// Asks the owner loop to end at once.
    pub(crate) fn abandon(&self) {
        self.being_dropped.store(true, Ordering::SeqCst);
        self.stop();
    }

    /// Resolves when the owner loop has ended.
    pub(crate) async fn wait_stopped(&self) {
        wait_until(&self.ended, || self.stopped.load(Ordering::SeqCst)).await;
    }

    /// Called when the owner loop has ended.
    pub(crate) fn mark_stopped(&self) {
        self.lease.revoke();
        self.faults.end();
        self.stopped.store(true, Ordering::SeqCst);
        self.ended.notify_waiters();
        self.leader_changes.notify_waiters();
        self.readers.notify_waiters();
    }
}

/// What a replica's state machine publishes of the entries that are applied.
pub(crate) struct Published<S> {
    state: ArcSwap<S>,
    /// Odd while the store and the published state are changed together.
    state_version: AtomicU64,
}

impl<S> Published<S> {
    pub(crate) fn new(state: S) -> Published<S> {
        Published { state: ArcSwap::from_pointee(state), state_version: AtomicU64::new(0) }
    }

    pub(crate) fn state(&self) -> Arc<S> {
        self.state.load_full()
    }

    /// Changes the store and the published state. [`Published::read_together`] sees both changes or none.
    pub(crate) fn change_together(
        &self,
        state: S,
        change: impl FnOnce() -> storage::Result<()>,
    ) -> storage::Result<()> {
        self.state_version.fetch_add(1, Ordering::SeqCst);
        let result = change();
        if result.is_ok() {
            self.state.store(Arc::new(state));
        }
        self.state_version.fetch_add(1, Ordering::SeqCst);
        result
    }

    /// Whether the store and the published state are being changed together.
    pub(crate) fn is_changing(&self) -> bool {
        !self.state_version.load(Ordering::SeqCst).is_multiple_of(2)
    }

    /// The result of `view` with the published state at the same applied index, or `None` if both changed meanwhile.
    pub(crate) fn read_together<V>(
        &self,
        view: impl FnOnce() -> storage::Result<V>,
    ) -> storage::Result<Option<(V, Arc<S>)>> {
        let version = self.state_version.load(Ordering::SeqCst);
        let pair = (view()?, self.state.load_full());
        let same = version.is_multiple_of(2) && version == self.state_version.load(Ordering::SeqCst);
        Ok(same.then_some(pair))
    }
}

/// Waits until a condition holds. Whoever makes it hold then notifies the waiters of `changes`.
pub(crate) async fn wait_until(changes: &Notify, holds: impl Fn() -> bool) {
    loop {
        let mut changed = std::pin::pin!(changes.notified());
        changed.as_mut().enable();
        if holds() {
            return;
        }
        changed.await;
    }
}
