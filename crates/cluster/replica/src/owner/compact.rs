//! When an owner loop removes entries from its Raft log, and which entries it keeps for other replicas.
//!
//! The leader keeps what any member lacks, also an absent member or the receiver of a snapshot. Its heartbeats tell the followers to keep
//! the same, because one of them may lead when that member returns. A replica that has restarted keeps its whole log until it knows more.
//! The entries are *released* when a snapshot is cheaper, when they exceed the node's budget (`retention`), or on request.
//!
//! Heartbeats carry this in fields that Raft does not use there. Older programs ignore them and leave them zero. A heartbeat to a
//! witness has its floor there, and the witness follows its own rules (`witness`).
//!
//! Called at the end of every turn. Always holds: an entry is removed only after the store durably has its changes.

use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId};
use raft::eraftpb::{Message, MessageType};
use storage::ReplicaWrites;

use super::Owner;
use crate::machine::StateMachine;
use crate::metrics::count;
use crate::retention::{KeptLog, LogAmount};
use crate::trace::Event;

/// A replica that responds may lag by this many times the policy's limits, even after a release. Its entries may also cost this many
/// snapshots. Otherwise each snapshot of a busy shard could be outdated when it arrives.
const BEHIND_FACTOR: u64 = 8;
/// That lag doubles whenever the writers have outrun such a replica, up to the node's budget of bytes and so many entries.
const BEHIND_ENTRIES_MAX: u64 = 1 << 20;
/// Snapshots are no longer throttled once this many times the kept entries would be released.
const HURRY_FACTOR: u64 = 2;
/// A snapshot counts as this many bytes of entries for each stored byte, because tables are compressed and entries are not.
const LOGGED_PER_STORED_BYTE: u64 = 2;

/// What the members of a group need of its log.
#[derive(Clone, Copy)]
struct Need {
    /// They have the entries up to this index.
    after: LogIndex,
    /// A member that does not count, because it needs a snapshot anyway.
    except: Option<ReplicaId>,
}

/// What an owner loop knows of the entries that it keeps.
pub(super) struct Keeping {
    /// What earlier leaders have found. For a leader, it stands for the members that have not answered in its term.
    inherited: Need,
    /// What this replica has last found as a leader.
    found: Need,
    /// The applied index when the replica was opened. It stands for the durable index until the first flush.
    pub(super) opened: LogIndex,
    /// The durable index at the last look, if nothing before it was needed. Only a flush can then allow a compaction.
    settled: Option<LogIndex>,
    /// [`BEHIND_FACTOR`], with its doublings since all members were last up to date.
    behind_factor: u64,
}

impl Keeping {
    pub(super) fn new(truncated: LogIndex, applied: LogIndex) -> Keeping {
        let all = Need { after: truncated, except: None };
        Keeping { inherited: all, found: all, opened: applied, settled: None, behind_factor: BEHIND_FACTOR }
    }

    pub(super) fn end_term(&mut self) {
        self.inherit(self.found);
    }

    /// A leader that has restarted knows less than its predecessors, so the index never goes back.
    fn inherit(&mut self, need: Need) {
        if need.after >= self.inherited.after {
            self.inherited = need;
        }
    }
}

impl<M: StateMachine> Owner<M> {
    /// Adds to a heartbeat what the group needs.
    pub(super) fn announce_need(&mut self, message: &mut Message) {
        if message.get_msg_type() == MessageType::MsgHeartbeat {
            if self.memberships.current().is_witness(ReplicaId(message.to)) {
                message.index = self.advance_floor().get();
                return;
            }
            self.find_need();
            let Need { after, except } = self.keeping.found;
            (message.index, message.reject_hint) = (after.get(), except.map_or(0, ReplicaId::get));
        }
    }

    /// Takes from a heartbeat what the group needs.
    pub(super) fn note_need(&mut self, message: &Message) {
        if message.get_msg_type() == MessageType::MsgHeartbeat && message.term >= self.group.term().get() {
            if M::IS_WITNESS {
                return self.retained.raise_floor(LogIndex(message.index));
            }
            let after = LogIndex(if message.index == 0 { message.commit } else { message.index });
            let except = (message.reject_hint != 0).then_some(ReplicaId(message.reject_hint));
            self.keeping.inherit(Need { after: after.min(self.group.last_index()), except });
        }
    }

    /// Removes entries that are no longer needed, if there are enough of them.
    pub(super) fn compact(&mut self) {
        if self.keeps_change() {
            return;
        }
        let durable = self.shared.durable.index().min(self.applied);
        let truncated = self.group.log().truncated().0;
        let wanted = durable > truncated && self.shared.compaction_wanted.swap(false, Ordering::SeqCst);
        if !wanted && self.keeping.settled == Some(durable) {
            return;
        }
        let stored = durable.max(self.keeping.opened);
        let kept_after = self.keep_up_to(stored);
        self.keeping.settled = kept_after.is_none().then_some(durable);
        if kept_after.is_none() && self.keeping.found.except.is_none() && self.sending.is_empty() {
            self.keeping.behind_factor = BEHIND_FACTOR;
        }
        let end = kept_after.map_or(durable, |after| after.min(durable));
        // The engine copies its index of the remaining entries, so a long log shrinks in large steps.
        let mut gain = self.log_sizes.between(truncated, end);
        if kept_after.is_none() {
            gain.bytes = self.log_sizes.between(truncated, self.group.commit()).bytes;
        }
        if end > truncated && (wanted || gain.reaches(self.usual_log())) {
            self.compact_to(end);
        }
    }

    pub(super) fn compact_to(&mut self, end: LogIndex) {
        let is_outrun = |member| self.position_of(member).is_some_and(|index| index < end);
        if self.group.leads() && self.responding().any(is_outrun) {
            self.keeping.behind_factor = self.keeping.behind_factor.saturating_mul(2);
        }
        let term =
            self.group.log().term_of(end).expect("an applied entry is in the log until it is compacted");
        self.group.log_mut().compact(end, term);
        self.log_sizes.compact(end);
        self.memberships.set_last_timestamp(self.entry_times.newest());
        let state = Some(self.log_state());
        let writes = ReplicaWrites { state, compact_to: Some(end), ..ReplicaWrites::default() };
        self.submit(vec![(self.shared.name.replica, writes)], None);
        count(&self.context.metrics.compactions, 1);
        self.trace(|| Event::Compacted { index: end });
    }

    /// Decides which of the entries up to `stored` stay for other replicas, and publishes that. Returns the index before them.
    fn keep_up_to(&mut self, stored: LogIndex) -> Option<LogIndex> {
        while let Some(after) = self.find_need().filter(|after| *after < stored) {
            let amount = self.log_sizes.between(after, stored);
            let kept = KeptLog { replica: self.shared.name.replica, after, amount };
            let is_released = after < self.shared.released.index();
            if !is_released && let Some(reason) = self.reason_to_release(after, amount) {
                self.context.note_released(self.shard(), amount, reason);
                self.shared.released.raise(after.next().get());
                continue;
            }
            if amount.reaches(self.usual_log().times(HURRY_FACTOR))
                && (is_released || self.is_near_release(kept))
            {
                self.sending.hurry();
            }
            *self.shared.kept.lock() = (!is_released).then_some(kept);
            return Some(after);
        }
        *self.shared.kept.lock() = None;
        None
    }

    fn is_near_release(&self, kept: KeptLog) -> bool {
        self.reason_to_release(kept.after, kept.amount.times(HURRY_FACTOR)).is_some()
            || self.context.kept().times(HURRY_FACTOR).exceeds(self.context.kept_max())
    }

    fn reason_to_release(&self, after: LogIndex, amount: LogAmount) -> Option<&'static str> {
        if amount.exceeds(self.context.kept_max()) {
            return Some("they exceed the node's budget");
        }
        // Followers leave this to the leader, which knows who responds.
        if !self.group.leads() || amount.bytes <= self.usual_log().bytes {
            return None;
        }
        let is_awaited =
            self.responding().any(|member| !self.is_paused(member) && self.has_up_to(member) == Some(after));
        let snapshot_bytes = (self.stored_bytes() * LOGGED_PER_STORED_BYTE).max(self.usual_log().bytes);
        (amount.bytes > snapshot_bytes * if is_awaited { BEHIND_FACTOR } else { 1 })
            .then_some("a snapshot is cheaper")
    }

    /// The index after which other replicas need this log.
    fn find_need(&mut self) -> Option<LogIndex> {
        if !self.group.leads() {
            return Some(self.keeping.inherited.after).filter(|after| *after >= self.shared.released.index());
        }
        let mut need = Need { after: self.applied, except: None };
        for &member in
            self.memberships.current().nodes.keys().filter(|member| **member != self.shared.name.replica)
        {
            match self.has_up_to(member) {
                Some(index) => need.after = need.after.min(index),
                None if self.memberships.current().is_witness(member) => {}
                None => need.except = need.except.or(Some(member)),
            }
        }
        self.keeping.found = need;
        Some(need.after)
    }

    /// On a leader, the last entry that a member has, or will have after its snapshot. `None` if the log lacks the next one.
    fn position_of(&self, member: ReplicaId) -> Option<LogIndex> {
        let (matched, inherited) = (self.group.matched(member)?, self.keeping.inherited);
        let assumed = (matched == LogIndex(0) && inherited.except != Some(member)).then_some(inherited.after);
        let mut known = [Some(matched), self.sending.index(member), assumed].into_iter().flatten();
        known.find(|index| *index >= self.group.log().truncated().0)
    }

    /// The position of a member for which entries are kept.
    fn has_up_to(&self, member: ReplicaId) -> Option<LogIndex> {
        let index = self.position_of(member).filter(|index| !self.skips_entries(member, *index))?;
        let is_close = || {
            let lag = self.log_sizes.between(index, self.shared.durable.index());
            self.is_responding(member) && !self.is_paused(member) && self.tolerates(lag)
        };
        (index >= self.shared.released.index() || is_close()).then_some(index)
    }

    fn tolerates(&self, lag: LogAmount) -> bool {
        let is_within = |factor| !lag.reaches(self.usual_log().times(factor));
        is_within(BEHIND_FACTOR)
            || is_within(self.keeping.behind_factor)
                && !lag.reaches(LogAmount { entries: BEHIND_ENTRIES_MAX, ..self.context.kept_max() })
    }

    fn usual_log(&self) -> LogAmount {
        self.context.options.compaction.usual_log()
    }
}
