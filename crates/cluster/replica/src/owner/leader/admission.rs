//! How a leader keeps to its node's budget for unapplied entries ([`crate::backlog`]).
//!
//! A leader without room leaves commands in its inbox. Always holds: the catalog and the proposals of membership changes never wait for
//! the budget.

use std::collections::VecDeque;

use base::limits::SHARD_IN_FLIGHT_BYTES_MAX;
use base::{LogIndex, Timestamp};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::Leader;
use crate::backlog::BacklogShare;
use crate::inbox::{Queue, Request};
use crate::machine::StateMachine;
use crate::metrics::count;
use crate::owner::core::Core;
use crate::owner::deferred::Deferred;
use crate::owner::replication::backlog::is_budgeted;

/// The commit of an entry is overdue after so many ticks, or up to twice as many.
const OVERDUE_TICKS: u64 = 4;

/// The entries that a leader has proposed and not applied, and its part of the budget.
pub(crate) struct Admission {
    /// The times and sizes of these entries.
    unapplied: VecDeque<(LogIndex, Timestamp, usize)>,
    share: BacklogShare,
    /// The last entry at the previous look for overdue commits.
    due: LogIndex,
    /// Its place in the node's queue of leaders.
    queued: Option<oneshot::Receiver<OwnedSemaphorePermit>>,
    /// Whether commands have waited for the node's budget since the last evaluation.
    lacked_room: bool,
}

impl Admission {
    pub(super) fn new(share: BacklogShare, first: LogIndex) -> Admission {
        Admission { unapplied: VecDeque::new(), share, due: first, queued: None, lacked_room: false }
    }

    /// Counts a proposed entry until it is applied.
    pub(super) fn note_proposed(&mut self, index: LogIndex, time: Timestamp, bytes: usize) {
        self.unapplied.push_back((index, time, bytes));
        self.share.add(bytes as u64);
    }

    /// The index before the first unapplied entry that is later than this time. `None` if there is no such entry.
    pub(super) fn before_later_entry(&self, time: Timestamp) -> Option<LogIndex> {
        let (later, ..) =
            self.unapplied.get(self.unapplied.partition_point(|(_, proposed, _)| *proposed <= time))?;
        Some(LogIndex(later.get() - 1))
    }

    /// Whether so many bytes are proposed and unapplied that commands have to wait.
    pub(super) fn is_throttled(&self) -> bool {
        self.share.bytes() >= SHARD_IN_FLIGHT_BYTES_MAX as u64
    }

    pub(super) fn note_applied(&mut self, applied: LogIndex) {
        while let Some((.., bytes)) = self.unapplied.pop_front_if(|(index, ..)| *index <= applied) {
            self.share.remove(bytes as u64);
        }
    }

    /// Counts as stalled what was proposed before the previous look and is not committed yet.
    pub(crate) fn tick(&mut self, core: &Core) {
        if core.ticks.now().is_multiple_of(OVERDUE_TICKS) {
            let (commit, due) =
                (core.group.commit(), std::mem::replace(&mut self.due, core.group.last_index()));
            let uncommitted = self.unapplied.iter().rev().take_while(|(index, ..)| *index > commit);
            let overdue = uncommitted.filter(|(index, ..)| *index <= due);
            self.share.set_stalled(overdue.map(|(.., bytes)| *bytes as u64).sum());
        }
    }

    pub(super) fn has_room(&self, core: &Core) -> bool {
        !is_budgeted(core) || self.share.has_room()
    }

    fn take_permit(&mut self) -> Option<OwnedSemaphorePermit> {
        let permit = self.queued.as_mut()?.try_recv().ok()?;
        self.queued = None;
        Some(permit)
    }

    #[cold]
    fn wait_for_room(&mut self, core: &Core) {
        if !std::mem::replace(&mut self.lacked_room, true) {
            count(&core.context.metrics.throttled, 1);
        }
        if self.share.is_busy() || self.queued.is_some() {
            return;
        }
        let (tell, told) = oneshot::channel();
        self.queued = Some(told);
        let (backlog, shared) = (core.context.backlog.clone(), core.shared.clone());
        core.context.options.spawner.spawn(Box::pin(async move {
            let permit = backlog.admit().await;
            if tell.send(permit).is_ok() {
                shared.owner.notify_one();
            }
        }));
    }
}

impl<M: StateMachine> Leader<M> {
    /// Evaluates the waiting commands if this replica may, and has room or is first in the queue. Returns whether it did.
    pub(crate) fn evaluate_if_admitted(
        &mut self,
        core: &mut Core,
        commands: &mut Queue<Request<M>>,
        deferred: &mut Deferred<M>,
    ) -> storage::Result<bool> {
        // Also without commands, because the next leader waits for this permit.
        let permit = self.admission.take_permit();
        if commands.waiting.is_empty() || !self.may_evaluate(core) || self.has_waiting_change() {
            return Ok(false);
        }
        if permit.is_none() && !self.admission.has_room(core) {
            self.admission.wait_for_room(core);
            return Ok(false);
        }
        if std::mem::take(&mut self.admission.lacked_room) && !deferred.is_full() {
            commands.receive_ready();
        }
        self.evaluate_commands(core, &mut commands.waiting, deferred)?;
        drop(permit);
        core.context.activity.withdraw_after(&core.slot, core.group.last_index());
        Ok(true)
    }

    /// Whether this leader waits for the store to apply entries, or lets others wait for that.
    pub(crate) fn awaits_applied(&self, core: &Core) -> bool {
        !self.may_evaluate(core) || self.admission.share.is_wanted()
    }
}
