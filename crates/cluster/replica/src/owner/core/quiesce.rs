//! Groups without traffic are quiesced: no ticks, no heartbeats, and so no lease.
//!
//! A leader quiesces its group when it has had nothing to do for a while and all followers have its whole log. It says
//! so in a last heartbeat and stops its ticks. A follower that has everything stops its ticks, too. Any other message,
//! a command, a read that needs a proof of leadership, or the loss of a node wakes a replica. Always holds: a quiesced
//! replica votes only for candidates that it would vote for otherwise, because its promise to the leader only lasts
//! longer without ticks. The host wakes followers whose leader's node is lost, because nobody else would. A replica that
//! has restarted learns its leader through a pre-vote, also if it is a learner.
//!
//! Followers that tick while their leader is quiesced would elect another one. So a follower tells its leader if it cannot quiesce, and
//! if a message wakes it that the last heartbeat may have overtaken.

use base::{LogIndex, ReplicaId};
use raft::eraftpb::{Message, MessageType};

use super::Core;
use crate::group::{is_awaited, response_to};
use crate::trace::Event;

/// The context of the heartbeat that tells the followers, and of the response of a follower that is awake. Part of the protocol between nodes.
const QUIESCE_CONTEXT: &[u8] = b"sleep";

/// Whether a replica is quiesced.
#[derive(Default)]
pub(crate) struct Quiescence {
    is_quiesced: bool,
    /// The tick in which the replica was last woken.
    woken_at: u64,
}

impl Quiescence {
    /// Whether it was quiesced and not woken since. A replica that stops has ticks anyway.
    pub(crate) fn is_set(&self) -> bool {
        self.is_quiesced
    }

    pub(crate) fn woken_at(&self) -> u64 {
        self.woken_at
    }
}

impl Core {
    /// Wakes the replica if it is quiesced. `Role::wake` also resets a leader's count of idle ticks.
    pub(crate) fn end_quiescence(&mut self) {
        if std::mem::take(&mut self.quiescence.is_quiesced) {
            self.quiescence.woken_at = self.ticks.now();
        }
    }

    /// Whether the replica has no ticks.
    pub(crate) fn is_quiesced(&self) -> bool {
        self.quiescence.is_quiesced && !self.is_stopping()
    }

    /// The response that tells the leader that its message wakes this follower, unless the message shows that the leader has work.
    #[cold]
    pub(crate) fn awake_response(&self, message: &Message) -> Option<Message> {
        let (term, last) = (self.group.term().get(), self.group.last_index().get());
        let has_work = is_awaited(message) || message.entries.last().is_some_and(|entry| entry.index > last);
        if has_work || message.term > term || self.group.other_leader() != Some(ReplicaId(message.from)) {
            return None;
        }
        Some(Message {
            term,
            commit: self.group.commit().get(),
            context: QUIESCE_CONTEXT.into(),
            ..response_to(message, MessageType::MsgHeartbeatResponse)
        })
    }

    /// The last heartbeat before a leader quiesces, for each other member.
    pub(crate) fn quiesce_messages(&self) -> Vec<Message> {
        let heartbeat = |to: &ReplicaId| Message {
            commit: self.group.last_index().get(),
            context: QUIESCE_CONTEXT.into(),
            ..self.group.message(MessageType::MsgHeartbeat, *to)
        };
        self.members().nodes.keys().filter(|member| **member != self.own()).map(heartbeat).collect()
    }

    pub(crate) fn quiesce(&mut self) {
        self.quiescence = Quiescence { is_quiesced: true, woken_at: 0 };
        self.trace(|| Event::Quiesced);
    }

    /// Quiesces a follower if the message asks for it and the follower has everything that the leader has. Returns
    /// whether it did. Otherwise the library's response repeats the context, which wakes the leader.
    pub(crate) fn accept_quiesce(&mut self, message: &Message) -> bool {
        if message.get_msg_type() != MessageType::MsgHeartbeat || message.context[..] != *QUIESCE_CONTEXT {
            return false;
        }
        let last = LogIndex(message.commit);
        let accepts = message.term == self.group.term().get()
            && self.group.other_leader() == Some(ReplicaId(message.from))
            && self.group.last_index() == last
            && self.applied == last
            && self.group.is_idle();
        if accepts {
            self.quiesce();
        }
        accepts
    }
}

/// Whether a message wakes its receiver. All do, except those that only respond to a leader.
pub(crate) fn wakes(message: &Message) -> bool {
    match message.get_msg_type() {
        MessageType::MsgHeartbeatResponse => message.context == QUIESCE_CONTEXT,
        MessageType::MsgAppendResponse => message.reject,
        _ => true,
    }
}
