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
/// The ticks between two pre-votes of a witness that is ahead of a copy.
const CAMPAIGN_TICKS: u64 = 2;

/// What a witness keeps for the copies. It counts in the node's totals until it is dropped.
pub(super) struct Retained {
    totals: Arc<WitnessTotals>,
    /// Every voting copy has the entries up to this index on disk.
    floor: LogIndex,
    counted: LogAmount,
    /// Whether a voting copy has lately lacked some of these entries.
    is_ahead: bool,
    /// A copy that must have the entries up to an index on disk, although it has not said so.
    inferred: Option<(ReplicaId, LogIndex)>,
}

impl Retained {
    pub(super) fn new(totals: Arc<WitnessTotals>, floor: LogIndex) -> Retained {
        Retained { totals, floor, counted: LogAmount::default(), is_ahead: false, inferred: None }
    }

    pub(super) fn raise_floor(&mut self, floor: LogIndex) {
        self.floor = self.floor.max(floor);
    }

    /// The last entry that a copy must have.
    pub(super) fn inferred(&self, copy: ReplicaId) -> LogIndex {
        self.inferred.filter(|(known, _)| *known == copy).map_or(LogIndex(0), |(_, index)| index)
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
        *self.shared.witnessed.lock() =
            (after, self.log_sizes.between(after, self.group.last_index()), self.retained.counted);
    }

    /// Adds to a witness's response whether the logs of its node's witnesses are full.
    pub(super) fn report_full_log(&self, message: &mut Message) {
        if M::IS_WITNESS && has_report(message) {
            message.log_term = self.context.witness_log().is_full().into();
        }
    }

    /// Takes from a message whether a copy lacks entries of this witness.
    pub(super) fn note_lagging_copy(&mut self, message: &Message) {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat if message.term >= self.group.term().get() => {
                self.retained.is_ahead = message.index < message.commit;
            }
            MessageType::MsgRequestPreVote
                if self.memberships.current().voting_copies().any(|copy| copy.get() == message.from) =>
            {
                self.retained.is_ahead = self.group.is_ahead_of(message);
                if self.retained.is_ahead {
                    self.group.campaign_if_free(self.context.options.entropy.as_ref());
                }
            }
            MessageType::MsgAppendResponse if message.reject => self.infer_from_rejection(message),
            _ => {}
        }
    }

    /// If one of two copies lacks an entry that an earlier leader has committed, the other copy has it. Without this, the whole log
    /// would be kept for the failed leader that has written it.
    fn infer_from_rejection(&mut self, rejection: &Message) {
        let (membership, commit) = (self.memberships.current(), self.group.commit());
        // Until this leader commits, the commit index is older than the rejection, and the membership is that at this index.
        let is_inherited = self
            .role
            .leader()
            .is_some_and(|leader| leader.term.get() == rejection.term && commit < leader.evaluates_from)
            && self.group.leads()
            && self.shared.commit.index() == commit;
        // A replica that does not exist names no entry. It may have lost some.
        let lacks_commit = (1..commit.get()).contains(&rejection.reject_hint);
        let copies = Vec::from_iter(membership.voting_copies());
        let is_of_three = !membership.is_joint() && membership.voters.len() == 3 && copies.len() == 2;
        if is_inherited && lacks_commit && is_of_three && copies.contains(&ReplicaId(rejection.from)) {
            let other = copies.into_iter().find(|copy| copy.get() != rejection.from);
            self.retained.inferred = other.map(|copy| (copy, commit));
        }
    }

    /// Lets a witness campaign early and often while a copy cannot get its vote. Such a copy has often just returned, and misses or
    /// ignores the first requests. Called in each tick.
    pub(super) fn campaign_if_ahead(&mut self) {
        if self.retained.is_ahead && self.ticks.now().is_multiple_of(CAMPAIGN_TICKS) {
            self.group.campaign_if_free(self.context.options.entropy.as_ref());
        }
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
