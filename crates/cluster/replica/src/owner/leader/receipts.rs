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

use super::Leader;
use crate::bugs::Bug;
use crate::group::response_to;
use crate::machine::StateMachine;
use crate::owner::core::Core;
use crate::owner::send;
use crate::transport::Urgency;

/// The context of an append that wants a receipt, and of that receipt.
const RECEIPT: &[u8] = b"r";

/// What a leader knows of its light entries.
#[derive(Default)]
pub(crate) struct Receipts {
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
    pub(crate) fn request(&self, message: &mut Message) {
        if message.entries.iter().any(|entry| self.light.binary_search(&LogIndex(entry.index)).is_ok()) {
            message.context = Bytes::from_static(RECEIPT);
        }
    }
}

pub(crate) fn is_receipt(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppendResponse && message.context == RECEIPT
}

impl<M: StateMachine> Leader<M> {
    pub(crate) fn note_receipt(&mut self, core: &Core, receipt: &Message) {
        let sender = ReplicaId(receipt.from);
        if core.members().nodes.contains_key(&sender) && self.term.get() == receipt.term {
            let received = self.receipts.received.entry(sender).or_insert(LogIndex(0));
            *received = LogIndex(receipt.index).max(*received);
            self.answer_received(core);
        }
    }

    /// Answers what needs no fsync and has reached a majority.
    pub(crate) fn answer_received(&mut self, core: &Core) {
        let (commit, own) = (core.shared.commit.index(), core.own());
        if self.receipts.light.is_empty() {
            return;
        }
        let Receipts { light, received } = &mut self.receipts;
        while light.pop_front_if(|index| *index <= commit).is_some() {}
        let membership = core.members();
        if core.group.has_pending_change() || !membership.voters_outgoing.is_empty() {
            return;
        }
        let has_majority = |index: LogIndex| {
            let has = |voter: &&ReplicaId| **voter == own || received.get(voter) >= Some(&index);
            2 * membership.voters.iter().filter(has).count() > membership.voters.len()
                || core.has_bug(Bug::RefusalOnLeaderAlone)
        };
        let mut settled = commit;
        for index in light.iter().copied() {
            if index != settled.next() || !has_majority(index) {
                break;
            }
            settled = index;
        }
        while let Some(waiting) = self
            .awaiting_commit
            .pop_front_if(|waiting| waiting.is_light && (commit.next()..=settled).contains(&waiting.index))
        {
            waiting.answers.into_iter().for_each(|(answer, reply)| send(answer, reply));
        }
    }
}

/// Confirms an append that wants a receipt, if this replica takes its entries in this turn.
pub(crate) fn send_receipt(core: &Core, to: NodeId, append: &Message) {
    if append.context == RECEIPT
        && append.term == core.group.term().get()
        && core.group.takes_entries(append)
        && let Some(last) = append.entries.last()
    {
        let receipt = Message {
            index: last.index,
            context: append.context.clone(),
            ..response_to(append, MessageType::MsgAppendResponse)
        };
        core.context.transport_to(to).send(to, core.shard(), vec![receipt], Urgency::Now);
    }
}
