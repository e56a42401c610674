//! What the owner loop of a witness does differently: how long it keeps entries, and when it campaigns.
//!
//! [`crate::witness`] explains the protocol. Always holds: a witness removes no entry above its floor, whatever its budget says. It
//! reports a full log instead, in a field that Raft does not use in these responses.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId};
use raft::eraftpb::{Message, MessageType};

use super::compact::Keeping;
use crate::bugs::Bug;
use crate::machine::StateMachine;
use crate::owner::core::Core;
use crate::owner::replication::Replication;
use crate::owner::replication::space::has_report;
use crate::owner::role::Role;
use crate::retention::{KeptLog, LogAmount};
use crate::witness::WitnessTotals;

/// A compaction removes at least one of this many parts of the log, because the engine copies its index of the remaining entries.
const COMPACTED_PARTS: u64 = 4;
/// The ticks between two pre-votes of a witness that is ahead of a copy.
const CAMPAIGN_TICKS: u64 = 2;

/// What a witness keeps for the copies. It counts in the node's totals until it is dropped.
pub(crate) struct Retained {
    totals: Arc<WitnessTotals>,
    /// Every voting copy has the entries up to this index on disk.
    floor: LogIndex,
    counted: LogAmount,
    /// Whether a voting copy has lately lacked some of these entries.
    is_ahead: bool,
    /// A copy that must have the entries up to an index on disk, although it has not said so.
    inferred: Option<(ReplicaId, LogIndex)>,
}

impl Drop for Retained {
    fn drop(&mut self) {
        self.count(LogAmount::default());
    }
}

impl Retained {
    pub(crate) fn new(totals: Arc<WitnessTotals>, floor: LogIndex) -> Retained {
        Retained { totals, floor, counted: LogAmount::default(), is_ahead: false, inferred: None }
    }

    fn raise_floor(&mut self, floor: LogIndex) {
        self.floor = self.floor.max(floor);
    }

    fn count(&mut self, amount: LogAmount) {
        let before = std::mem::replace(&mut self.counted, amount);
        self.totals.entries.fetch_add(amount.entries.wrapping_sub(before.entries), Ordering::Relaxed);
        self.totals.bytes.fetch_add(amount.bytes.wrapping_sub(before.bytes), Ordering::Relaxed);
    }

    /// The floor that this replica finds as a leader. Zero if it does not lead.
    pub(crate) fn advance_floor<M: StateMachine>(&self, core: &Core, role: &mut Role<M>) -> LogIndex {
        role.leader_mut().map_or(LogIndex(0), |leader| leader.feed.advance_floor(core, self.inferred))
    }

    /// Removes the entries up to the floor, however few they are, and publishes what stays.
    pub(crate) fn compact_to_floor<M: StateMachine>(
        &mut self,
        core: &mut Core,
        role: &mut Role<M>,
        keeping: &mut Keeping,
        replication: &Replication,
    ) {
        let (commit, floor) = (core.shared.commit.index(), self.advance_floor(core, role));
        self.raise_floor(floor);
        if core.has_bug(Bug::WitnessReleasesLog) {
            let lacked = core.log_sizes.between(self.floor, commit);
            let is_over = lacked.exceeds(core.context.kept_max()) || core.context.witness_log().is_full();
            self.raise_floor(if is_over { commit } else { core.shared.released.index() });
        }
        let (truncated, durable) =
            (core.group.log().truncated().0, core.shared.durable.index().min(core.applied));
        let end = self.floor.min(durable);
        if end > truncated
            && (core.shared.compaction_wanted.swap(false, Ordering::SeqCst)
                || (end.get() - truncated.get()) * COMPACTED_PARTS >= durable.get() - truncated.get())
        {
            keeping.compact_to(core, replication, end);
        }
        self.count(core.log_sizes.between(self.floor, commit));
        let after = core.group.log().truncated().0;
        let amount = core.log_sizes.between(after, keeping.stored(durable));
        *core.shared.kept.lock() = Some(KeptLog { replica: core.own(), after, amount });
        *core.shared.witnessed.lock() =
            (after, core.log_sizes.between(after, core.group.last_index()), self.counted);
    }

    /// Takes from a message the floor, and whether a copy lacks entries of this witness.
    pub(crate) fn note_floor_and_lag<M: StateMachine>(
        &mut self,
        core: &mut Core,
        role: &Role<M>,
        message: &Message,
    ) {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat if message.term >= core.group.term().get() => {
                self.raise_floor(LogIndex(message.index));
                self.is_ahead = message.index < message.commit;
            }
            MessageType::MsgRequestPreVote
                if core.members().voting_copies().any(|copy| copy.get() == message.from) =>
            {
                self.is_ahead = core.group.is_ahead_of(message);
                if self.is_ahead {
                    core.group.campaign_if_free();
                }
            }
            MessageType::MsgAppendResponse if message.reject => {
                self.infer_from_rejection(core, role, message)
            }
            _ => {}
        }
    }

    /// If one of two copies lacks an entry that an earlier leader has committed, the other copy has it. Without this, the whole log
    /// would be kept for the failed leader that has written it.
    fn infer_from_rejection<M: StateMachine>(&mut self, core: &Core, role: &Role<M>, rejection: &Message) {
        let (membership, commit) = (core.members(), core.group.commit());
        // Until this leader commits, the commit index is older than the rejection, and the membership is that at this index.
        let is_inherited = role
            .leader()
            .is_some_and(|leader| leader.term().get() == rejection.term && !leader.has_begun_at(commit))
            && core.group.leads()
            && core.shared.commit.index() == commit;
        // A replica that does not exist names no entry. It may have lost some.
        let lacks_commit = (1..commit.get()).contains(&rejection.reject_hint);
        let copies = Vec::from_iter(membership.voting_copies());
        let is_of_three = !membership.is_joint() && membership.voters.len() == 3 && copies.len() == 2;
        if is_inherited && lacks_commit && is_of_three && copies.contains(&ReplicaId(rejection.from)) {
            let other = copies.into_iter().find(|copy| copy.get() != rejection.from);
            self.inferred = other.map(|copy| (copy, commit));
        }
    }

    /// Lets a witness campaign early and often while a copy cannot get its vote. Such a copy has often just returned, and misses or
    /// ignores the first requests. Called in each tick.
    pub(crate) fn campaign_if_ahead(&self, core: &mut Core) {
        if self.is_ahead && core.ticks.now().is_multiple_of(CAMPAIGN_TICKS) {
            core.group.campaign_if_free();
        }
    }
}

/// Adds to a witness's response whether the logs of its node's witnesses are full.
pub(crate) fn report_full_log(core: &Core, message: &mut Message) {
    if core.shared.is_witness && has_report(message) {
        message.log_term = core.context.witness_log().is_full().into();
    }
}
