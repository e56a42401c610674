//! Answers that wait for the memory of a majority, and not for its disks (`docs/decisions/089-final-refusals.md`).
//!
//! A *light* entry has only changes that need no fsync ([`StateMachine::needs_no_fsync`]). A follower confirms it with a receipt as
//! soon as it has appended it. The consensus library sees no receipts, and commits the entry like any other. Always holds: an answer
//! is sent early only if every earlier entry is committed or light, and a majority of the voters has them all. So the next leader
//! has them too, unless one of these voters has also restarted.

use std::collections::{BTreeMap, VecDeque};

use base::{LogIndex, NodeId, ReplicaId};
use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};

use super::Owner;
use crate::bugs::Bug;
use crate::machine::StateMachine;
use crate::transport::Urgency;

/// The context of an append that wants a receipt, and of that receipt.
const RECEIPT: &[u8] = b"r";

/// What a leader knows of its light entries.
#[derive(Default)]
pub(super) struct Receipts {
    /// Those that may not be committed yet, in log order.
    light: VecDeque<LogIndex>,
    /// The last entry that each follower has confirmed.
    received: BTreeMap<ReplicaId, LogIndex>,
}

impl Receipts {
    pub(super) fn note_light(&mut self, index: LogIndex) {
        self.light.push_back(index);
    }

    /// Asks for a receipt if the message has a light entry.
    pub(super) fn request(&self, message: &mut Message) {
        if message.entries.iter().any(|entry| self.light.binary_search(&LogIndex(entry.index)).is_ok()) {
            message.context = Bytes::from_static(RECEIPT);
        }
    }
}

pub(super) fn is_receipt(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppendResponse && message.context == RECEIPT
}

impl<M: StateMachine> Owner<M> {
    /// Confirms an append that wants a receipt, if this replica takes its entries in this turn.
    pub(super) fn send_receipt(&self, to: NodeId, append: &Message) {
        if append.context == RECEIPT
            && append.term == self.group.term().get()
            && self.group.takes_entries(append)
            && let Some(last) = append.entries.last()
        {
            let receipt = Message {
                msg_type: MessageType::MsgAppendResponse,
                from: append.to,
                to: append.from,
                term: append.term,
                index: last.index,
                context: append.context.clone(),
                ..Message::default()
            };
            self.context.transport_to(to).send(to, self.shard(), vec![receipt], Urgency::Now);
        }
    }

    pub(super) fn note_receipt(&mut self, receipt: &Message) {
        let sender = ReplicaId(receipt.from);
        let is_member = self.memberships.current().nodes.contains_key(&sender);
        if let Some(leader) =
            self.role.leader_mut().filter(|leader| is_member && leader.term.get() == receipt.term)
        {
            let received = leader.receipts.received.entry(sender).or_insert(LogIndex(0));
            *received = LogIndex(receipt.index).max(*received);
            self.answer_received();
        }
    }

    /// Answers what needs no fsync and has reached a majority.
    pub(super) fn answer_received(&mut self) {
        let (commit, own) = (self.shared.commit.index(), self.shared.name.replica);
        let Some(leader) = self.role.leader_mut().filter(|leader| !leader.receipts.light.is_empty()) else {
            return;
        };
        let Receipts { light, received } = &mut leader.receipts;
        while light.pop_front_if(|index| *index <= commit).is_some() {}
        let membership = self.memberships.current();
        if self.group.has_pending_change() || !membership.voters_outgoing.is_empty() {
            return;
        }
        let has_majority = |index: LogIndex| {
            let has = |voter: &&ReplicaId| **voter == own || received.get(voter) >= Some(&index);
            2 * membership.voters.iter().filter(has).count() > membership.voters.len()
                || self.context.has_bug(Bug::RefusalOnLeaderAlone)
        };
        let mut settled = commit;
        for index in light.iter().copied() {
            if index != settled.next() || !has_majority(index) {
                break;
            }
            settled = index;
        }
        while let Some(waiting) = leader
            .awaiting_commit
            .pop_front_if(|waiting| waiting.is_light && (commit.next()..=settled).contains(&waiting.index))
        {
            waiting.answers.into_iter().for_each(|(answer, reply)| super::send(answer, reply));
        }
    }
}
