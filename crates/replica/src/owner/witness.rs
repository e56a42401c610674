//! What the owner loop of a witness does differently: how long it keeps entries, when it campaigns, and how it stops leading.
//!
//! [`crate::witness`] explains the protocol. Always holds: a witness removes no entry above its floor, whatever its budget says. It
//! reports a full log instead, in a field that Raft does not use in these responses.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId};
use raft::eraftpb::{Message, MessageType};

use super::Owner;
use super::space::has_report;
use crate::bugs::Bug;
use crate::machine::StateMachine;
use crate::retention::{KeptLog, LogAmount};
use crate::witness::WitnessTotals;

/// A compaction removes at least one of this many parts of the log, because the engine copies its index of the remaining entries.
const COMPACTED_PARTS: u64 = 4;

/// What a witness keeps for the copies. It counts in the node's totals until it is dropped.
pub(super) struct Retained {
    totals: Arc<WitnessTotals>,
    /// Every voting copy has the entries up to this index on disk.
    floor: LogIndex,
    counted: LogAmount,
}

impl Retained {
    pub(super) fn new(totals: Arc<WitnessTotals>, floor: LogIndex) -> Retained {
        Retained { totals, floor, counted: LogAmount::default() }
    }

    pub(super) fn raise_floor(&mut self, floor: LogIndex) {
        self.floor = self.floor.max(floor);
    }

    fn count(&mut self, amount: LogAmount) {
        let before = std::mem::replace(&mut self.counted, amount);
        self.totals.entries.fetch_add(amount.entries.wrapping_sub(before.entries), Ordering::Relaxed);
        self.totals.bytes.fetch_add(amount.bytes.wrapping_sub(before.bytes), Ordering::Relaxed);
    }
}

impl Drop for Retained {
    fn drop(&mut self) {
        self.count(LogAmount::default());
    }
}

impl<M: StateMachine> Owner<M> {
    /// Removes the entries up to the floor, however few they are, and publishes what stays.
    pub(super) fn compact_to_floor(&mut self) {
        let (commit, floor) = (self.shared.commit.index(), self.advance_floor());
        self.retained.raise_floor(floor);
        if self.context.has_bug(Bug::WitnessReleasesLog) {
            let lacked = self.log_sizes.between(self.retained.floor, commit);
            let is_over = lacked.exceeds(self.context.kept_max()) || self.context.witness_log().is_full();
            self.retained.raise_floor(if is_over { commit } else { self.shared.released.index() });
        }
        let (truncated, durable) =
            (self.group.log().truncated().0, self.shared.durable.index().min(self.applied));
        let end = self.retained.floor.min(durable);
        if end > truncated
            && (self.shared.compaction_wanted.swap(false, Ordering::SeqCst)
                || (end.get() - truncated.get()) * COMPACTED_PARTS >= durable.get() - truncated.get())
        {
            self.compact_to(end);
        }
        self.retained.count(self.log_sizes.between(self.retained.floor, commit));
        let after = self.group.log().truncated().0;
        let amount = self.log_sizes.between(after, durable.max(self.keeping.opened));
        *self.shared.kept.lock() = Some(KeptLog { replica: self.shared.name.replica, after, amount });
        *self.shared.witnessed.lock() = (after, self.log_sizes.between(after, self.group.last_index()));
    }

    /// Adds to a witness's response whether the logs of its node's witnesses are full.
    pub(super) fn report_full_log(&self, message: &mut Message) {
        if M::IS_WITNESS && has_report(message) {
            message.log_term = self.context.witness_log().is_full().into();
        }
    }

    /// Whether this is a witness, and the message is the pre-vote of a copy that cannot get its vote.
    pub(super) fn is_of_lagging_candidate(&self, message: &Message) -> bool {
        M::IS_WITNESS
            && message.get_msg_type() == MessageType::MsgRequestPreVote
            && self.memberships.current().voting_copies().any(|copy| copy.get() == message.from)
            && self.group.is_ahead_of(message)
    }

    /// Lets a witness that leads transfer its leadership to the first copy that has all entries.
    pub(super) fn hand_over(&mut self) -> storage::Result<()> {
        if !self.group.leads()
            || self.group.is_transferring()
            || self.context.has_bug(Bug::WitnessKeepsLeading)
        {
            return Ok(());
        }
        let membership = self.memberships.current();
        let is_level = |voter: &ReplicaId| {
            !membership.is_witness(*voter)
                && self.could_succeed(*voter)
                && self.group.matched(*voter) == Some(self.group.last_index())
        };
        let Some(copy) = membership.voters.iter().copied().find(is_level) else { return Ok(()) };
        self.transfer_to(copy);
        self.drive()
    }

    /// The leader, if it is another replica and serves clients. Requests wait while a witness leads, as during an election.
    pub(super) fn other_primary(&self) -> Option<ReplicaId> {
        self.group.other_leader().filter(|leader| !self.memberships.current().is_witness(*leader))
    }
}
