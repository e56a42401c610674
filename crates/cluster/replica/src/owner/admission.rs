//! How an owner loop keeps to its node's budget for unapplied entries ([`crate::backlog`]).
//!
//! A leader without room leaves commands in its inbox. A follower reports its node's backlog in a field that Raft does not use in
//! responses, and its leader then holds entries back. For Raft that is only a slow network.
//!
//! Always holds: the catalog, heartbeats, votes and the proposals of membership changes never wait for the budget.

use std::sync::atomic::Ordering;

use base::ReplicaId;
use base::id::CATALOG_SHARD;
use raft::eraftpb::Message;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::Owner;
use super::space::has_report;
use crate::machine::StateMachine;
use crate::metrics::count;

/// The report of a follower that takes no entries from the leader's disk.
const NO_OLD_ENTRIES: u64 = 1;
/// The report of a follower that takes no entries at all. Older programs read it as [`NO_OLD_ENTRIES`].
const NO_ENTRIES: u64 = 2;
/// A replica without a backlog of its own accepts old entries up to this many times the node's limit, so that others do not starve it.
const IDLE_BACKLOG_FACTOR: u64 = 4;
/// The commit of an entry is overdue after so many ticks, or up to twice as many.
const OVERDUE_TICKS: u64 = 4;

impl<M: StateMachine> Owner<M> {
    /// Evaluates the waiting commands if this replica may, and has room or is first in the queue.
    pub(super) fn evaluate_if_admitted(&mut self) -> storage::Result<()> {
        // Also without commands, because the next leader waits for this permit.
        let permit = self.take_permit();
        if self.inbox.commands.waiting.is_empty() || !self.may_evaluate() || self.has_waiting_change() {
            return Ok(());
        }
        if permit.is_none() && !self.has_backlog_room() {
            self.wait_for_room();
            return Ok(());
        }
        if self.role.leader_mut().is_some_and(|leader| std::mem::take(&mut leader.lacked_room))
            && !self.deferred.is_full()
        {
            self.inbox.commands.receive_ready();
        }
        self.evaluate_commands()?;
        drop(permit);
        self.context.activity.withdraw_after(&self.slot, self.group.last_index());
        self.drive()
    }

    pub(super) fn has_backlog_room(&self) -> bool {
        !self.is_budgeted() || self.role.leader().is_some_and(|leader| leader.share.has_room())
    }

    fn take_permit(&mut self) -> Option<OwnedSemaphorePermit> {
        let leader = self.role.leader_mut()?;
        let permit = leader.admission.as_mut()?.try_recv().ok()?;
        leader.admission = None;
        Some(permit)
    }

    #[cold]
    fn wait_for_room(&mut self) {
        let Some(leader) = self.role.leader_mut() else { return };
        if !std::mem::replace(&mut leader.lacked_room, true) {
            count(&self.context.metrics.throttled, 1);
        }
        if leader.share.is_busy() || leader.admission.is_some() {
            return;
        }
        let (tell, told) = oneshot::channel();
        leader.admission = Some(told);
        let (backlog, shared) = (self.context.backlog.clone(), self.shared.clone());
        self.context.options.spawner.spawn(Box::pin(async move {
            let permit = backlog.admit().await;
            if tell.send(permit).is_ok() {
                shared.owner.notify_one();
            }
        }));
    }

    /// Called in each tick.
    pub(super) fn watch_commits(&mut self) {
        if self.ticks.now().is_multiple_of(OVERDUE_TICKS)
            && let Some(leader) = self.role.leader_mut()
        {
            leader.note_overdue(self.group.commit(), self.group.last_index());
        }
    }

    /// Whether this replica asks its leader to send no entries.
    pub(super) fn refuses_entries(&self) -> bool {
        self.is_budgeted() && self.context.backlog.is_full()
    }

    /// Whether the node has no memory for a message. The leader sends dropped entries again.
    pub(super) fn drops_entries(&self, message: &Message) -> bool {
        !message.entries.is_empty() && self.is_budgeted() && self.context.backlog.overflows()
    }

    /// Adds to a response whether this replica's node must apply entries before it gets more.
    pub(super) fn report_backlog(&self, message: &mut Message) {
        if !self.is_budgeted() || !has_report(message) {
            return;
        }
        let factor = if self.applied < self.group.commit() { 1 } else { IDLE_BACKLOG_FACTOR };
        let bytes_max = self.context.options.compaction.backlog_bytes_max * factor;
        if self.refuses_entries() {
            // The receiver refuses a message in which this field is above the term.
            message.commit_term = NO_ENTRIES.min(message.term);
        } else if self.context.backlog.committed.load(Ordering::Relaxed) > bytes_max {
            message.commit_term = NO_OLD_ENTRIES;
        }
    }

    /// Takes the report of a member's response.
    pub(super) fn note_backlog(&mut self, message: &Message) {
        if !has_report(message) {
            return;
        }
        let sender = ReplicaId(message.from);
        self.catch_ups.note_backlog(sender, message.commit_term >= NO_OLD_ENTRIES);
        if message.commit_term >= NO_ENTRIES {
            self.peers.backlogged.insert(sender);
            self.group.close_window(sender);
        } else if self.peers.backlogged.remove(&sender) {
            self.group.release_entries(sender);
        }
    }

    fn is_budgeted(&self) -> bool {
        !M::IS_WITNESS && self.shard() != CATALOG_SHARD
    }
}
