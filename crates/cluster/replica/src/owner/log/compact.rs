//! When an owner loop removes entries from its Raft log, and which entries it keeps for other replicas.
//!
//! The leader keeps what any member lacks, also an absent member or the receiver of a snapshot. Its heartbeats tell the followers to keep
//! the same, because one of them may lead when that member returns. A replica that has restarted keeps its whole log until it knows more.
//! The entries are *released* when a snapshot is cheaper, when they exceed the node's budget (`retention`), or on request.
//!
//! Heartbeats carry this in fields that Raft does not use there. A heartbeat to a witness has its floor there, and the witness
//! follows its own rules (`witness`).
//!
//! Called at the end of every turn. Always holds: an entry is removed only after the store durably has its changes.

use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId};
use raft::eraftpb::Message;

use super::writes::write_state;
use crate::metrics::count;
use crate::owner::core::Core;
use crate::owner::replication::Replication;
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
pub(crate) struct Keeping {
    /// What earlier leaders have found. For a leader, it stands for the members that have not answered in its term.
    inherited: Need,
    /// What this replica has last found as a leader.
    found: Need,
    /// The applied index when the replica was opened. It stands for the durable index until the first flush.
    opened: LogIndex,
    /// The durable index at the last look, if nothing before it was needed. Only a flush can then allow a compaction.
    settled: Option<LogIndex>,
    /// [`BEHIND_FACTOR`], with its doublings since all members were last up to date.
    behind_factor: u64,
}

impl Keeping {
    pub(crate) fn new(truncated: LogIndex, applied: LogIndex) -> Keeping {
        let all = Need { after: truncated, except: None };
        Keeping { inherited: all, found: all, opened: applied, settled: None, behind_factor: BEHIND_FACTOR }
    }

    pub(crate) fn end_term(&mut self) {
        self.inherit(self.found);
    }

    /// A leader that has restarted knows less than its predecessors, so the index never goes back.
    fn inherit(&mut self, need: Need) {
        if need.after >= self.inherited.after {
            self.inherited = need;
        }
    }

    /// Adds to a heartbeat for a copy what the group needs.
    pub(crate) fn announce_need(&mut self, core: &Core, replication: &Replication, heartbeat: &mut Message) {
        self.find_need(core, replication);
        let Need { after, except } = self.found;
        (heartbeat.index, heartbeat.reject_hint) = (after.get(), except.map_or(0, ReplicaId::get));
    }

    /// Takes from a heartbeat of the leader what the group needs.
    pub(crate) fn note_need(&mut self, core: &Core, heartbeat: &Message) {
        let after = LogIndex(if heartbeat.index == 0 { heartbeat.commit } else { heartbeat.index });
        let except = (heartbeat.reject_hint != 0).then_some(ReplicaId(heartbeat.reject_hint));
        self.inherit(Need { after: after.min(core.group.last_index()), except });
    }

    /// The last entry that the store is known to have durably.
    pub(crate) fn stored(&self, durable: LogIndex) -> LogIndex {
        durable.max(self.opened)
    }

    /// Removes entries that are no longer needed, if there are enough of them.
    pub(crate) fn compact(&mut self, core: &mut Core, replication: &mut Replication) {
        if core.keeps_change() {
            return;
        }
        let durable = core.shared.durable.index().min(core.applied);
        let truncated = core.group.log().truncated().0;
        let wanted = durable > truncated && core.shared.compaction_wanted.swap(false, Ordering::SeqCst);
        if !wanted && self.settled == Some(durable) {
            return;
        }
        let kept_after = self.keep_up_to(core, replication, self.stored(durable));
        self.settled = kept_after.is_none().then_some(durable);
        if kept_after.is_none() && self.found.except.is_none() && replication.sending.is_empty() {
            self.behind_factor = BEHIND_FACTOR;
        }
        let end = kept_after.map_or(durable, |after| after.min(durable));
        // The engine copies its index of the remaining entries, so a long log shrinks in large steps.
        let mut gain = core.log_sizes.between(truncated, end);
        if kept_after.is_none() {
            gain.bytes = core.log_sizes.between(truncated, core.group.commit()).bytes;
        }
        if end > truncated && (wanted || gain.reaches(usual_log(core))) {
            self.compact_to(core, replication, end);
        }
    }

    pub(crate) fn compact_to(&mut self, core: &mut Core, replication: &Replication, end: LogIndex) {
        let is_outrun = |member| self.position_of(core, replication, member).is_some_and(|index| index < end);
        if core.group.leads() && core.responding().any(is_outrun) {
            self.behind_factor = self.behind_factor.saturating_mul(2);
        }
        let term =
            core.group.log().term_of(end).expect("an applied entry is in the log until it is compacted");
        core.group.log_mut().compact(end, term);
        core.log_sizes.compact(end);
        core.memberships.set_last_timestamp(core.newest_time);
        write_state(core, Some(end));
        count(&core.context.metrics.compactions, 1);
        core.trace(|| Event::Compacted { index: end });
    }

    /// Decides which of the entries up to `stored` stay for other replicas, and publishes that. Returns the index before them.
    fn keep_up_to(
        &mut self,
        core: &Core,
        replication: &mut Replication,
        stored: LogIndex,
    ) -> Option<LogIndex> {
        while let Some(after) = self.find_need(core, replication).filter(|after| *after < stored) {
            let amount = core.log_sizes.between(after, stored);
            let kept = KeptLog { replica: core.own(), after, amount };
            let is_released = after < core.shared.released.index();
            if !is_released && let Some(reason) = self.reason_to_release(core, replication, after, amount) {
                core.context.note_released(core.shard(), amount, reason);
                core.shared.released.raise(after.next().get());
                continue;
            }
            if amount.reaches(usual_log(core).times(HURRY_FACTOR))
                && (is_released || self.is_near_release(core, replication, kept))
            {
                replication.sending.hurry();
            }
            *core.shared.kept.lock() = (!is_released).then_some(kept);
            return Some(after);
        }
        *core.shared.kept.lock() = None;
        None
    }

    fn is_near_release(&self, core: &Core, replication: &Replication, kept: KeptLog) -> bool {
        self.reason_to_release(core, replication, kept.after, kept.amount.times(HURRY_FACTOR)).is_some()
            || core.context.kept().times(HURRY_FACTOR).exceeds(core.context.kept_max())
    }

    fn reason_to_release(
        &self,
        core: &Core,
        replication: &Replication,
        after: LogIndex,
        amount: LogAmount,
    ) -> Option<&'static str> {
        if amount.exceeds(core.context.kept_max()) {
            return Some("they exceed the node's budget");
        }
        // Followers leave this to the leader, which knows who responds.
        if !core.group.leads() || amount.bytes <= usual_log(core).bytes {
            return None;
        }
        let is_awaited = core.responding().any(|member| {
            !replication.space.is_paused(member) && self.has_up_to(core, replication, member) == Some(after)
        });
        let snapshot_bytes = (core.stored_bytes() * LOGGED_PER_STORED_BYTE).max(usual_log(core).bytes);
        (amount.bytes > snapshot_bytes * if is_awaited { BEHIND_FACTOR } else { 1 })
            .then_some("a snapshot is cheaper")
    }

    /// The index after which other replicas need this log.
    fn find_need(&mut self, core: &Core, replication: &Replication) -> Option<LogIndex> {
        if !core.group.leads() {
            return Some(self.inherited.after).filter(|after| *after >= core.shared.released.index());
        }
        let mut need = Need { after: core.applied, except: None };
        for &member in core.members().nodes.keys().filter(|member| **member != core.own()) {
            match self.has_up_to(core, replication, member) {
                Some(index) => need.after = need.after.min(index),
                None if core.members().is_witness(member) => {}
                None => need.except = need.except.or(Some(member)),
            }
        }
        self.found = need;
        Some(need.after)
    }

    /// On a leader, the last entry that a member has, or will have after its snapshot. `None` if the log lacks the next one.
    fn position_of(&self, core: &Core, replication: &Replication, member: ReplicaId) -> Option<LogIndex> {
        let (matched, inherited) = (core.group.matched(member)?, self.inherited);
        let assumed = (matched == LogIndex(0) && inherited.except != Some(member)).then_some(inherited.after);
        let mut known = [Some(matched), replication.sending.index(member), assumed].into_iter().flatten();
        known.find(|index| *index >= core.group.log().truncated().0)
    }

    /// The position of a member for which entries are kept.
    fn has_up_to(&self, core: &Core, replication: &Replication, member: ReplicaId) -> Option<LogIndex> {
        let index = self
            .position_of(core, replication, member)
            .filter(|index| !core.skips_entries(member, *index))?;
        let is_close = || {
            let lag = core.log_sizes.between(index, core.shared.durable.index());
            core.is_responding(member) && !replication.space.is_paused(member) && self.tolerates(core, lag)
        };
        (index >= core.shared.released.index() || is_close()).then_some(index)
    }

    fn tolerates(&self, core: &Core, lag: LogAmount) -> bool {
        let is_within = |factor| !lag.reaches(usual_log(core).times(factor));
        is_within(BEHIND_FACTOR)
            || is_within(self.behind_factor)
                && !lag.reaches(LogAmount { entries: BEHIND_ENTRIES_MAX, ..core.context.kept_max() })
    }
}

fn usual_log(core: &Core) -> LogAmount {
    core.context.options.compaction.usual_log()
}
