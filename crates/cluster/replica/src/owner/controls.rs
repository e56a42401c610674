//! What an owner loop does with the controls that it receives: messages of peers, and requests that concern the Raft
//! group.

use std::collections::BTreeMap;

use base::{LogIndex, ReplicaId};

use super::Owner;
use crate::Position;
use crate::bugs::Bug;
use crate::inbox::Control;
use crate::machine::StateMachine;

impl<M: StateMachine> Owner<M> {
    pub(super) fn handle_controls(&mut self) -> storage::Result<()> {
        for control in std::mem::take(&mut self.inbox.controls.waiting) {
            match control {
                Control::Receive(from, message) => self.receive(from, message),
                Control::ChangeMembership(from, changes, answer) => {
                    self.change_membership(from, changes, answer)
                }
                Control::AwaitCopies(copies, answer) => self.await_copies(copies, answer),
                Control::TransferTo(replica) => self.transfer_to(replica),
                Control::TransferLeadership => self.transfer_leadership(),
                Control::Campaign => self.campaign()?,
                Control::PeerLost => {
                    if self.is_quiesced() && self.context.has_bug(Bug::SleepThroughLoss) {
                        continue;
                    }
                    self.wake();
                    self.expect_election();
                }
                // The caller may have stopped waiting.
                Control::Progress(answer) => drop(answer.send(self.progress())),
                Control::ProgressOfLive(answer) => drop(answer.send(self.progress_of_live())),
                Control::GrantReadLease { node, entries_max, answer } => {
                    let _ = answer.send(self.grant_read_lease(node, entries_max));
                }
                Control::Position(answer) => drop(answer.send(self.position())),
                Control::Wake => self.wake(),
                Control::Close(time, promised, answer) => self.close(time, &promised, answer),
            }
        }
        Ok(())
    }

    fn position(&self) -> Position {
        let membership = self.memberships.current();
        let is_settled =
            self.role.leader().is_some_and(|leader| {
                self.applied >= leader.evaluates_from && leader.term == self.group.term()
            }) && !self.group.has_pending_change()
                && membership.voters_outgoing.is_empty();
        let voters = membership.voters.iter().filter_map(|voter| membership.nodes.get(voter)).copied();
        let voters = if is_settled { voters.collect() } else { Vec::new() };
        Position { term: self.group.term(), last: self.group.last_index(), voters }
    }

    fn progress(&self) -> BTreeMap<ReplicaId, LogIndex> {
        // A witness does not lag by the entries that this leader holds back.
        let held = self.held_witness().map(|(witness, _)| witness).filter(|witness| self.is_live(*witness));
        let matched = |replica: &ReplicaId| {
            let matched = self.group.matched(*replica)?;
            Some((*replica, if held == Some(*replica) { matched.max(self.group.commit()) } else { matched }))
        };
        self.memberships.current().nodes.keys().filter_map(matched).collect()
    }

    fn progress_of_live(&self) -> BTreeMap<ReplicaId, LogIndex> {
        let own = self.shared.name.replica;
        let mut progress = self.progress();
        progress.retain(|replica, _| *replica == own || self.is_live(*replica) && !self.is_paused(*replica));
        progress
    }
}
