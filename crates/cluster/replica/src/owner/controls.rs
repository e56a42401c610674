//! What an owner loop does with the controls that it receives: messages of peers, and requests that concern the Raft
//! group.

use std::collections::BTreeMap;

use base::{LogIndex, NodeId, ReplicaId};

use super::Owner;
use super::follower::{campaign, expect_election};
use super::leader::proofs::Closing;
use crate::bugs::Bug;
use crate::inbox::Control;
use crate::machine::StateMachine;
use crate::position::Position;
use crate::shared::ReadLease;

impl<M: StateMachine> Owner<M> {
    pub(super) fn handle_controls(&mut self) -> storage::Result<()> {
        for control in std::mem::take(&mut self.inbox.controls.waiting) {
            match control {
                Control::Receive(from, message) => self.receive(from, message),
                Control::ChangeMembership(from, changes, answer) => {
                    self.role.wake(&mut self.core);
                    self.update_role();
                    if let Some((leader, answer)) = self.role.leader_for(answer) {
                        let sending = &self.replication.sending;
                        leader.change_membership(&mut self.core, sending, from, changes, answer);
                    }
                }
                Control::AwaitCopies(copies, answer) => {
                    self.update_role();
                    if let Some((leader, answer)) = self.role.leader_for(answer) {
                        leader.await_copies(&self.core, copies, answer);
                    }
                }
                Control::TransferTo(replica) => self.transfer_to(replica),
                Control::TransferLeadership => self.transfer_leadership(),
                Control::Campaign => campaign(&mut self.core)?,
                Control::PeerLost => {
                    if self.core.is_quiesced() && self.core.has_bug(Bug::SleepThroughLoss) {
                        continue;
                    }
                    self.role.wake(&mut self.core);
                    expect_election(&mut self.core);
                }
                // The caller may have stopped waiting.
                Control::Progress(answer) => drop(answer.send(self.progress())),
                Control::ProgressOfLive(answer) => drop(answer.send(self.progress_of_live())),
                Control::GrantReadLease { node, entries_max, answer } => {
                    let _ = answer.send(self.grant_read_lease(node, entries_max));
                }
                Control::Position(answer) => drop(answer.send(self.position())),
                Control::Committed(entry) => self.core.group.learn_commit(entry),
                Control::Wake => self.role.wake(&mut self.core),
                Control::Close { time, promised, reached_on, answer } => {
                    self.update_role();
                    let closing = Closing::new(&self.core, time, &promised, reached_on);
                    if let Some((leader, answer)) = self.role.leader_for(answer) {
                        leader.close(&mut self.core, closing, answer);
                    }
                }
            }
        }
        Ok(())
    }

    fn grant_read_lease(&mut self, node: NodeId, entries_max: u64) -> Option<ReadLease> {
        self.update_role();
        let holder = self.replication.grants.holder_on(&mut self.core, node)?;
        self.role.wake(&mut self.core);
        self.replication.grants.grant(&self.core, holder, entries_max)
    }

    fn position(&self) -> Position {
        let membership = self.core.members();
        let is_settled = self.role.leader().is_some_and(|leader| {
            leader.has_begun_at(self.core.applied) && leader.term() == self.core.group.term()
        }) && !self.core.group.has_pending_change()
            && membership.voters_outgoing.is_empty();
        let voters = membership.voters.iter().filter_map(|voter| membership.nodes.get(voter)).copied();
        let voters = if is_settled { voters.collect() } else { Vec::new() };
        Position { term: self.core.group.term(), last: self.core.group.last_index(), voters }
    }

    fn progress(&self) -> BTreeMap<ReplicaId, LogIndex> {
        // A witness does not lag by the entries that this leader holds back.
        let core = &self.core;
        let held =
            self.role.held_witness().map(|(witness, _)| witness).filter(|witness| core.is_live(*witness));
        let matched = |replica: &ReplicaId| {
            let matched = core.group.matched(*replica)?;
            Some((*replica, if held == Some(*replica) { matched.max(core.group.commit()) } else { matched }))
        };
        core.members().nodes.keys().filter_map(matched).collect()
    }

    fn progress_of_live(&self) -> BTreeMap<ReplicaId, LogIndex> {
        let own = self.core.own();
        let mut progress = self.progress();
        progress.retain(|replica, _| {
            *replica == own || self.core.is_live(*replica) && !self.replication.space.is_paused(*replica)
        });
        progress
    }
}
