//! When a leader gives its leadership to another voter: on request, when it stops, when its disk is stalled, or as a witness.
//!
//! Always holds: the successor is a copy, never a witness.

use base::ReplicaId;
use raft::eraftpb::MessageType;

use super::Owner;
use crate::bugs::Bug;
use crate::machine::StateMachine;
use crate::trace::Event;

impl<M: StateMachine> Owner<M> {
    /// Transfers leadership to the most advanced voter, once a term.
    pub(super) fn transfer_leadership(&mut self) {
        self.update_role();
        let has_transferred = self.role.leader().is_some_and(|leader| leader.has_transferred());
        if self.core.has_successors() && !has_transferred {
            self.transfer_to_most_advanced();
        }
    }

    pub(super) fn transfer_to(&mut self, replica: ReplicaId) {
        self.update_role();
        let is_other_voter = self.core.successors().any(|voter| voter == replica);
        // During a transfer nothing is proposed, for as long as an election may take. So the other replica must be up.
        let may_transfer = is_other_voter
            && self.core.could_succeed(replica)
            && !self.replication.grants.postpones_transfer(&self.core, replica);
        if may_transfer && let Some(leader) = self.role.leader_mut() {
            leader.transfer_to(&mut self.core, replica);
        }
    }

    pub(super) fn transfer_to_most_advanced(&mut self) {
        if let Some(voter) = self.most_advanced_voter() {
            self.transfer_to(voter);
        }
    }

    /// The other voter with the longest log, preferably one that responds.
    fn most_advanced_voter(&self) -> Option<ReplicaId> {
        let (core, space) = (&self.core, &self.replication.space);
        core.successors().max_by_key(|voter| {
            (core.is_responding(*voter), !space.is_paused(*voter), core.group.matched(*voter))
        })
    }

    /// Lets a witness that leads transfer its leadership to the first copy that has all entries.
    pub(super) fn hand_over(&mut self) -> storage::Result<()> {
        let (core, group) = (&self.core, &self.core.group);
        if !group.leads() || group.is_transferring() || core.has_bug(Bug::WitnessKeepsLeading) {
            return Ok(());
        }
        let is_level =
            |copy: &ReplicaId| core.could_succeed(*copy) && group.matched(*copy) == Some(group.last_index());
        let Some(copy) = core.successors().find(is_level) else { return Ok(()) };
        self.transfer_to(copy);
        self.drive()
    }

    /// Stops leading because a change of the membership, proposed by an earlier leader, has taken this replica's vote.
    /// The most advanced voter is asked to campaign.
    pub(super) fn step_down(&mut self) {
        self.core.shared.lease.revoke();
        let successor = self.most_advanced_voter();
        self.core.group.step_down();
        self.update_role();
        if let Some(to) = successor {
            self.core.trace(|| Event::Transfers { to });
            let message = self.core.group.message(MessageType::MsgTimeoutNow, to);
            self.send_messages(vec![message]);
        }
    }
}
