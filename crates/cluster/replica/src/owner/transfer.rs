//! When a leader gives its leadership to another voter: on request, when it stops, or when its disk is stalled.
//!
//! Always holds: the successor is a copy, never a witness.

use base::ReplicaId;

use super::Owner;
use crate::group::TICK_MS;
use crate::machine::StateMachine;
use crate::trace::Event;

impl<M: StateMachine> Owner<M> {
    /// Transfers leadership to the most advanced voter, once a term.
    pub(super) fn transfer_leadership(&mut self) {
        self.update_role();
        let has_transferred = self.role.leader().is_some_and(|leader| leader.has_transferred);
        if self.has_successors() && !has_transferred {
            self.transfer_to_most_advanced();
        }
    }

    /// Whether this replica leads a group with other voting copies.
    pub(super) fn has_successors(&self) -> bool {
        self.group.leads() && self.successors().next().is_some()
    }

    fn successors(&self) -> impl Iterator<Item = ReplicaId> {
        let (own, membership) = (self.shared.name.replica, self.memberships.current());
        membership.voters.iter().copied().filter(move |voter| *voter != own && !membership.is_witness(*voter))
    }

    pub(super) fn transfer_to(&mut self, replica: ReplicaId) {
        self.update_role();
        let is_other_voter = self.successors().any(|voter| voter == replica);
        // During a transfer nothing is proposed, for as long as an election may take. So the other replica must be up.
        let may_transfer = is_other_voter && self.could_succeed(replica) && !self.postpones_transfer(replica);
        let Some(leader) = self.role.leader_mut().filter(|_| may_transfer) else { return };
        // The lease ends first: the other replica may win its election at any time from now on.
        self.shared.lease.revoke();
        leader.has_transferred = true;
        self.trace(|| Event::Transfers { to: replica });
        self.group.transfer_to(replica);
    }

    fn transfer_to_most_advanced(&mut self) {
        if let Some(voter) = self.most_advanced_voter() {
            self.transfer_to(voter);
        }
    }

    /// The other voter with the longest log, preferably one that responds.
    fn most_advanced_voter(&self) -> Option<ReplicaId> {
        self.successors().max_by_key(|voter| {
            (self.is_responding(*voter), !self.is_paused(*voter), self.group.matched(*voter))
        })
    }

    /// Transfers leadership when the disk of the Raft log is stalled: no client of this leader gets an answer, although
    /// the other replicas may have all entries.
    pub(super) fn watch_log(&mut self) {
        let (durable_number, is_idle) = (self.group.durable_number(), self.group.is_idle());
        let Some(leader) = self.role.leader_mut() else { return };
        let stalled_ticks = leader.log_stall.tick(durable_number, is_idle);
        if stalled_ticks > 0
            && stalled_ticks.is_multiple_of(leader.log_stall.ticks_max())
            && self.has_successors()
        {
            let stalled_ms = stalled_ticks * TICK_MS;
            let shard = self.shard();
            tracing::warn!(%shard, stalled_ms, "the Raft log's disk is stalled: transferring leadership");
            self.transfer_to_most_advanced();
        }
    }

    /// Stops leading because a change of the membership, proposed by an earlier leader, has taken this replica's vote.
    /// The most advanced voter is asked to campaign.
    pub(super) fn step_down(&mut self) {
        self.shared.lease.revoke();
        let successor = self.most_advanced_voter();
        self.group.step_down(self.context.options.entropy.as_ref());
        self.update_role();
        if let Some(to) = successor {
            self.trace(|| Event::Transfers { to });
            let message = self.group.campaign_now(to);
            self.send_messages(vec![message]);
        }
    }
}
