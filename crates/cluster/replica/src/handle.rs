//! How the rest of the node uses a replica.
//!
//! A write goes through the owner loop. A read does not: if the replica has a lease and has applied all entries that it has committed
//! or vouched for, a read costs a few atomic loads and a view of the store. Clones of a handle are cheap. After the end of the
//! replica they return errors.

mod compact;
mod read_at;
mod read_leases;
mod space;
mod vouches;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, Error, LogIndex, MonoTime, NodeId, ReplicaId, ShardId, Term};
use raft::eraftpb::Message;
use storage::Fault;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;

use crate::host_context::HostContext;
use crate::inbox::{Control, InboxSender, Request, Vouchee};
use crate::machine::{ReadView, StateMachine};
use crate::membership::{MemberChange, Membership};
use crate::metrics::count;
use crate::pace::Bill;
use crate::shared::{Published, Shared, nanos, wait_until};

/// How long [`ReplicaHandle::changed`] takes on a replica that has ended.
const ENDED_PAUSE: Duration = Duration::from_millis(10);

/// How long a read waits for a leader before it is refused, in milliseconds.
const LEADER_WAIT_MS: u64 = 5_000;

/// Access to one replica.
pub struct ReplicaHandle<M: StateMachine> {
    pub(crate) context: Arc<HostContext>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) published: Arc<Published<M::State>>,
    pub(crate) owner: InboxSender<M>,
}

impl<M: StateMachine> Clone for ReplicaHandle<M> {
    fn clone(&self) -> ReplicaHandle<M> {
        ReplicaHandle {
            context: self.context.clone(),
            shared: self.shared.clone(),
            published: self.published.clone(),
            owner: self.owner.clone(),
        }
    }
}

impl<M: StateMachine> ReplicaHandle<M> {
    /// The shard.
    pub fn shard(&self) -> ShardId {
        self.shared.name.shard
    }

    /// The replica.
    pub fn replica(&self) -> ReplicaId {
        self.shared.name.replica
    }

    /// Its keyspace in the store.
    pub fn keyspace(&self) -> storage::KeyspaceName {
        self.shared.name
    }

    /// Current term.
    pub fn term(&self) -> Term {
        Term(self.shared.term.get())
    }

    /// When this replica has won a term, once its first entry in that term is applied. A majority has then heard of this time before it
    /// votes again, so no later leader has an earlier time.
    pub fn elected_at(&self, term: Term) -> Option<base::Timestamp> {
        let (won, first, time) = (*self.shared.election.lock())?;
        (won == term && self.applied_index() >= first).then_some(time)
    }

    /// The term before this one and the node of its leader, if that leader has asked this replica to take over. It does not change
    /// while this replica leads.
    pub fn transferred_from(&self, term: Term) -> Option<(Term, NodeId)> {
        self.shared.transfer.lock().filter(|(before, _)| before.get().checked_add(1) == Some(term.get()))
    }

    /// Highest index known committed.
    pub fn commit_index(&self) -> LogIndex {
        self.shared.commit.index()
    }

    /// Highest index applied.
    pub fn applied_index(&self) -> LogIndex {
        self.shared.applied.index()
    }

    /// Whether this replica leads and has a lease.
    pub fn is_leader(&self) -> bool {
        self.shared.lease.holds(self.context.options.clock.as_ref())
    }

    /// The membership of the group at this replica's commit index.
    pub fn membership(&self) -> Arc<Membership> {
        self.shared.membership.load_full()
    }

    /// The replica that leads, as far as this one knows. A copy knows none while a witness leads.
    pub fn leader(&self) -> Option<ReplicaId> {
        self.shared.known_leader()
    }

    /// The node of the replica that leads, as far as this one knows.
    pub fn leader_node(&self) -> Option<NodeId> {
        self.shared.membership.load().nodes.get(&self.leader()?).copied()
    }

    /// Passes on a message of a peer on node `from`. The message is dropped if too many are waiting.
    pub fn receive(&self, from: NodeId, message: Message) {
        message.entries.iter().for_each(|entry| self.context.scheduler.count_entry(entry.data.len()));
        // Raft allows that messages are lost.
        let _ = self.owner.controls.try_send(Control::Receive(from, message));
    }

    /// Changes the membership, which must still be `from`. On success, the change is committed and in effect on this
    /// replica. A change of several voters is complete only when the membership is no longer joint.
    ///
    /// Fails with `NotWritablePrimary` if this replica does not lead. Fails with `ConflictingOperationInProgress` if
    /// the membership differs from `from`, if an earlier change is not complete, or if a replica would get a vote
    /// before it has the shard's state, or if a copy that is to vote beside a witness does not catch up at once.
    pub async fn change_membership(
        &self,
        from: Arc<Membership>,
        changes: Vec<MemberChange>,
    ) -> base::Result<LogIndex> {
        self.ask(|answer| Control::ChangeMembership(from, changes, answer)).await?
    }

    /// Waits until this many copies have fsynced everything that is committed now. Fails as stale unless this replica leads meanwhile.
    pub async fn await_copies(&self, copies: usize) -> base::Result<()> {
        if copies <= 2
            && self.is_leader()
            && self.shared.on_two_copies.index() >= self.shared.answered_index()
        {
            return Ok(());
        }
        self.ask(|answer| Control::AwaitCopies(copies, answer)).await.map_err(|_| self.not_primary())?
    }

    /// Transfers leadership to another voter, if this replica leads.
    pub async fn transfer_to(&self, replica: ReplicaId) {
        // A replica that has ended does not lead.
        let _ = self.owner.controls.send(Control::TransferTo(replica)).await;
    }

    /// Transfers leadership to the most advanced voter, if this replica leads. Does so once in a term.
    pub(crate) async fn transfer_leadership(&self) {
        // A replica that has ended does not lead.
        let _ = self.owner.controls.send(Control::TransferLeadership).await;
    }

    /// Starts an election if nobody leads. A new group then does not have to wait for a timeout.
    pub async fn campaign(&self) {
        // A replica that has ended does not lead.
        let _ = self.owner.controls.send(Control::Campaign).await;
    }

    /// Tells the replica that its leader's node is lost. It wakes if it is quiesced, and prepares for an election.
    pub(crate) fn peer_lost(&self) {
        // If the channel is full, the replica is not quiesced, and notices the loss by itself.
        let _ = self.owner.controls.try_send(Control::PeerLost);
    }

    /// Up to which index the log of each member is known to match this one's. Empty if this replica does not lead.
    pub async fn progress(&self) -> BTreeMap<ReplicaId, LogIndex> {
        self.ask(Control::Progress).await.unwrap_or_default()
    }

    /// The same, only for this replica and the members that have sent it a message within an election timeout. In a
    /// quiesced group there are none.
    pub async fn progress_of_live(&self) -> BTreeMap<ReplicaId, LogIndex> {
        self.ask(Control::ProgressOfLive).await.unwrap_or_default()
    }

    /// Sends a control to the owner loop, and waits for its answer. Fails if the loop ends before that.
    async fn ask<R>(&self, control: impl FnOnce(oneshot::Sender<R>) -> Control) -> base::Result<R> {
        let (answer, answered) = oneshot::channel();
        self.owner.controls.send(control(answer)).await.map_err(|_| self.gone())?;
        answered.await.map_err(|_| self.interrupted())
    }

    /// Wakes the group if it is quiesced.
    pub async fn wake(&self) {
        // A replica that has ended cannot be woken.
        let _ = self.owner.controls.send(Control::Wake).await;
    }

    /// Waits until this replica has applied more than `applied`, knows another leader than `leader`, or has ended. If
    /// it has ended before, this takes a moment, so that a caller in a loop does not keep a core busy.
    pub async fn changed(&self, applied: LogIndex, leader: Option<ReplicaId>) {
        if self.is_stopped() {
            return tokio::time::sleep(ENDED_PAUSE).await;
        }
        let has_changed = || self.applied_index() > applied || self.leader() != leader || self.is_stopped();
        wait_until(&self.shared.readers, has_changed).await;
    }

    /// Waits until this replica knows another leader than `leader`, or has ended.
    pub async fn leader_changed(&self, leader: Option<ReplicaId>) {
        wait_until(&self.shared.leader_changes, || self.leader() != leader || self.is_stopped()).await;
    }

    /// Waits until this replica has applied `index`, or has ended.
    pub async fn applied(&self, index: LogIndex) {
        wait_until(&self.shared.readers, || self.applied_index() >= index || self.is_stopped()).await;
    }

    /// Announces the commit index to the other replicas without delay, if this replica leads.
    pub fn announce_commit(&self) {
        if self.is_leader() {
            self.request_proof();
        }
    }

    fn request_proof(&self) {
        self.shared.proof_wanted.store(true, Ordering::SeqCst);
        self.shared.owner.notify_one();
    }

    /// How long ago this replica had applied everything that its leader had announced as committed. Zero on the leader.
    pub fn staleness(&self) -> Duration {
        if self.is_leader() {
            return Duration::ZERO;
        }
        let now = nanos(self.context.options.clock.monotonic());
        Duration::from_nanos(now.saturating_sub(self.shared.fresh_ns.get()))
    }

    /// Reads and commands that clients have sent to this replica since its node started.
    pub fn operations(&self) -> u64 {
        self.shared.operations.load(Ordering::Relaxed)
    }

    /// Counts an operation of a client that does not pass through [`ReplicaHandle::write`] or [`ReplicaHandle::read`].
    pub fn counted(&self) -> &Self {
        self.count_operation();
        self
    }

    fn count_operation(&self) {
        self.shared.operations.fetch_add(1, Ordering::Relaxed);
        self.context.scheduler.count_operation();
    }

    /// The keys that commands have changed while this replica led, since its node started.
    pub fn changed_keys(&self) -> u64 {
        self.shared.changed_keys.load(Ordering::Relaxed)
    }

    /// They cover every view that was opened before the call.
    pub fn milestones(&self) -> crate::machine::Milestones {
        self.shared.milestones()
    }

    /// Whether the replica has ended: it was dropped, replaced or damaged, or its node stops.
    pub fn is_stopped(&self) -> bool {
        self.shared.is_over()
    }

    /// Evaluates a command after every earlier one and waits for its answer. On success, its changes are fsynced on a
    /// majority, and everything that it has read is committed.
    /// A command that [`StateMachine::may_overtake`] does not wait for earlier ones that wait for the disk.
    ///
    /// `ShutdownInProgress`, `NotWritablePrimary` and `StaleConfig` mean that the command was not evaluated.
    /// `InterruptedAtShutdown` and `InterruptedDueToReplStateChange` mean that its outcome is unknown.
    pub async fn write(&self, command: M::Command) -> base::Result<M::Reply> {
        self.count_operation();
        self.write_internal(command).await
    }

    /// As [`ReplicaHandle::write`], for commands of the cluster itself, which are not counted.
    pub async fn write_internal(&self, command: M::Command) -> base::Result<M::Reply> {
        self.write_at_once(command).await
    }

    /// The same, but the command is sent by this call, and not by the first poll. So the future, which callers copy, is small.
    pub fn write_at_once(&self, command: M::Command) -> impl Future<Output = base::Result<M::Reply>> {
        self.submit(command, None)
    }

    fn submit(
        &self,
        command: M::Command,
        vouchee: Option<Box<Vouchee>>,
    ) -> impl Future<Output = base::Result<M::Reply>> {
        let (answer, answered) = oneshot::channel();
        let request = Request { command, answer, deferral: None, bill: Bill::current(), vouchee };
        let sending = match self.owner.commands.try_send(request) {
            Ok(()) => None,
            Err(TrySendError::Full(request) | TrySendError::Closed(request)) => {
                Some(Box::pin(self.owner.commands.send(request)))
            }
        };
        async move {
            if let Some(sending) = sending {
                sending.await.map_err(|_| self.gone())?;
            }
            answered.await.unwrap_or_else(|_| Err(self.interrupted()))
        }
    }

    /// A view that contains every write that was answered before the call, with the published state. Waits until all
    /// committed entries are applied. Fails with `NotWritablePrimary` if this replica does not lead, or if there is no
    /// leader for a while.
    pub async fn read(&self) -> base::Result<ReadView<M::State>> {
        self.count_operation();
        self.read_internal().await
    }

    /// As [`ReplicaHandle::read`], for reads of the cluster itself, which are not counted.
    pub async fn read_internal(&self) -> base::Result<ReadView<M::State>> {
        let since = self.context.options.clock.monotonic();
        loop {
            if let Some(pair) = self.try_read_since(since)? {
                return Ok(pair);
            }
            count(&self.context.metrics.reads_delayed, 1);
            if self.shared.announced.get() > self.shared.commit.get() {
                self.shared.reads_behind.fetch_add(1, Ordering::Relaxed);
            }
            // Rare, and a large future.
            Box::pin(self.wait_readable(since)).await?;
        }
    }

    /// As [`ReplicaHandle::read`], but returns `None` if the caller would have to wait.
    pub fn try_read(&self) -> base::Result<Option<ReadView<M::State>>> {
        self.try_read_since(self.context.options.clock.monotonic())
    }

    fn try_read_since(&self, since: MonoTime) -> base::Result<Option<ReadView<M::State>>> {
        if self.context.latch.is_set() || self.shared.is_over() {
            return Err(self.gone());
        }
        if !self.is_readable(since) {
            return Ok(None);
        }
        self.view_with_state()
    }

    /// A view of what this replica has applied, with the published state. It may be stale, but never older than an
    /// earlier view of the same replica.
    pub async fn read_behind(&self) -> base::Result<ReadView<M::State>> {
        loop {
            if self.context.latch.is_set() || self.shared.is_over() {
                return Err(self.gone());
            }
            if let Some(pair) = self.view_with_state()? {
                return Ok(pair);
            }
            tokio::task::yield_now().await;
        }
    }

    fn view_with_state(&self) -> base::Result<Option<ReadView<M::State>>> {
        let view = || self.context.options.store.view(self.shared.name);
        self.published.read_together(view).map_err(|fault| self.gone_or_fault(fault))
    }

    /// The current published state of this replica, which may be stale.
    pub fn state(&self) -> Arc<M::State> {
        self.published.state()
    }

    /// The approximate size of the shard's keyspace on disk.
    pub fn size_bytes(&self) -> base::Result<u64> {
        self.context.options.store.size_bytes(self.shared.name).map_err(|fault| self.gone_or_fault(fault))
    }

    /// Reports a fault that a caller got from a view, which stops this replica or the node (`damage`). Returns the error
    /// for the caller's client.
    pub fn report(&self, fault: Fault) -> Error {
        self.shared.report(fault);
        self.interrupted()
    }

    /// The error for a fault of the store. If the owner loop has ended, the replica's keyspace may have been dropped:
    /// then the fault is not one of the store.
    fn gone_or_fault(&self, fault: Fault) -> Error {
        match self.shared.is_over() {
            true => self.gone(),
            false => self.report(fault),
        }
    }

    fn is_readable(&self, since: MonoTime) -> bool {
        // The lease is checked first: the commit index that is read after it covers every write that an earlier leader
        // has answered.
        self.may_serve(since) && {
            let acknowledged = self.shared.answered_index();
            self.applied_index() >= acknowledged && !self.published.is_changing()
        }
    }

    /// Whether this replica has a lease, or has proved that it led after `since`.
    fn may_serve(&self, since: MonoTime) -> bool {
        self.is_leader() || self.shared.proved_ns.get() > nanos(since)
    }

    async fn wait_readable(&self, since: MonoTime) -> base::Result<()> {
        let wait = async {
            loop {
                let mut notified = std::pin::pin!(self.shared.readers.notified());
                notified.as_mut().enable();
                let over = self.context.latch.is_set() || self.shared.is_over();
                if over || self.is_readable(since) {
                    return Ok(());
                }
                let leader = self.shared.known_leader();
                if leader.is_some_and(|leader| leader != self.replica()) {
                    return Err(self.not_primary());
                }
                if !self.may_serve(since) && leader.is_some() {
                    self.request_proof();
                }
                notified.await;
            }
        };
        let limit = Duration::from_millis(LEADER_WAIT_MS);
        tokio::time::timeout(limit, wait).await.unwrap_or_else(|_| Err(self.not_primary()))
    }

    fn not_primary(&self) -> Error {
        let message = format!("shard {} has no primary on this node right now", self.shard());
        Error::new(Code::NOT_WRITABLE_PRIMARY, message)
    }

    /// The error of a request that was not evaluated because the replica has ended.
    pub(crate) fn gone(&self) -> Error {
        self.context.refusal(self.shard())
    }

    /// The error of a request whose outcome is unknown.
    pub(crate) fn interrupted(&self) -> Error {
        if self.shared.faults.is_damaged() && !self.context.latch.is_set() {
            let message =
                format!("a replica of shard {} is damaged, and another one takes over", self.shard());
            return Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, message);
        }
        let reason = match self.context.latch.get() {
            Some(fault) => fault.message,
            None => "it was shut down".to_owned(),
        };
        let message = format!("this node stopped before the outcome was known: {reason}");
        Error::new(Code::INTERRUPTED_AT_SHUTDOWN, message)
    }
}
