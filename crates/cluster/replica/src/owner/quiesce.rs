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

use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId};
use raft::eraftpb::{Message, MessageType};

use super::Owner;
use crate::group::{TICK_MS, is_awaited};
use crate::machine::StateMachine;
use crate::trace::Event;

/// Ticks without anything to do after which a leader quiesces its group.
const IDLE_TICKS_MAX: u64 = 100;
/// For how many ticks a pre-vote, or a follower that is awake, keeps an idle leader awake, beyond the round trip to the sender. A node that has
/// restarted sends a pre-vote in each of its groups, and only needs to hear who leads.
const BRIEF_WAKE_TICKS: u64 = 12;
/// The ticks between two attempts of a learner to find its leader.
const SEARCH_TICKS: u64 = 16;
/// The context of the heartbeat that tells the followers, and of the response of a follower that is awake. Part of the protocol between nodes.
const QUIESCE_CONTEXT: &[u8] = b"sleep";

/// Whether a replica is quiesced.
#[derive(Default)]
pub(super) struct Quiescence {
    is_quiesced: bool,
    /// The tick in which the replica was last woken.
    woken_at: u64,
}

impl Quiescence {
    pub(super) fn woken_at(&self) -> u64 {
        self.woken_at
    }
}

impl<M: StateMachine> Owner<M> {
    /// Whether the replica has no ticks.
    pub(super) fn is_quiesced(&self) -> bool {
        self.quiescence.is_quiesced && !self.shared.stopping.load(Ordering::SeqCst)
    }

    /// Wakes the replica if it is quiesced, and keeps it awake for a while.
    pub(super) fn wake(&mut self) {
        if std::mem::take(&mut self.quiescence.is_quiesced) {
            self.quiescence.woken_at = self.ticks.now();
        }
        if let Some(leader) = self.role.leader_mut() {
            leader.idle_ticks = 0;
        }
    }

    /// Wakes the replica when a message arrives, unless the message only responds to one of this leader.
    pub(super) fn wake_on_message(&mut self, message: &Message) {
        let is_response = match message.get_msg_type() {
            MessageType::MsgHeartbeatResponse => message.context != QUIESCE_CONTEXT,
            MessageType::MsgAppendResponse => !message.reject,
            _ => false,
        };
        if is_response {
            return;
        }
        if self.quiescence.is_quiesced {
            self.wake_leader_after(message);
        }
        let idle_ticks = match self.role.leader() {
            Some(_) if self.quiescence.is_quiesced => IDLE_TICKS_MAX,
            leader => leader.map_or(0, |leader| leader.idle_ticks),
        };
        self.wake();
        let is_brief = matches!(
            message.get_msg_type(),
            MessageType::MsgRequestPreVote | MessageType::MsgHeartbeatResponse
        );
        if is_brief {
            self.shorten_wake(ReplicaId(message.from), idle_ticks);
        }
    }

    /// Lets a leader that was idle for `idle_ticks` quiesce again soon. Its heartbeats wake the followers, whose responses would wake it
    /// once more if they came too late. So it waits for a round trip to the sender, which may be a distant learner.
    #[cold]
    fn shorten_wake(&mut self, sender: ReplicaId, idle_ticks: u64) {
        let (node, transport) =
            (self.memberships.current().nodes.get(&sender), &self.context.options.transport);
        let round_trip_ticks =
            node.map_or(0, |node| transport.round_trip(*node).as_millis() as u64 / TICK_MS);
        if let Some(leader) = self.role.leader_mut() {
            leader.idle_ticks =
                idle_ticks.min(IDLE_TICKS_MAX.saturating_sub(BRIEF_WAKE_TICKS + round_trip_ticks));
        }
    }

    /// Tells the leader that its message wakes this follower, unless the message shows that the leader has work.
    #[cold]
    fn wake_leader_after(&mut self, message: &Message) {
        let (term, last) = (self.group.term().get(), self.group.last_index().get());
        let has_work = is_awaited(message) || message.entries.last().is_some_and(|entry| entry.index > last);
        if has_work || message.term > term || self.group.other_leader() != Some(ReplicaId(message.from)) {
            return;
        }
        self.send_messages(vec![Message {
            msg_type: MessageType::MsgHeartbeatResponse,
            from: message.to,
            to: message.from,
            term,
            commit: self.group.commit().get(),
            context: QUIESCE_CONTEXT.into(),
            ..Message::default()
        }]);
    }

    /// Lets a learner that knows no leader wake its group. It never campaigns, so a quiesced leader would not hear of it. Its pre-vote
    /// names an empty log, so every voter refuses it.
    pub(super) fn search_leader(&mut self) {
        let (own, membership) = (self.shared.name.replica, self.memberships.current());
        if !self.ticks.now().is_multiple_of(SEARCH_TICKS) || !membership.learners.contains(&own) {
            return;
        }
        let pre_vote = |to: &ReplicaId| Message {
            msg_type: MessageType::MsgRequestPreVote,
            from: own.get(),
            to: to.get(),
            term: self.group.term().get(),
            ..Message::default()
        };
        let messages = membership.voters.iter().map(pre_vote).collect();
        self.send_messages(messages);
    }

    /// Counts a tick of a leader without anything to do.
    pub(super) fn count_idle_tick(&mut self) {
        let is_alone = self.is_alone();
        if let Some(leader) = self.role.leader_mut().filter(|_| !is_alone) {
            leader.idle_ticks += 1;
        }
    }

    /// Quiesces the group if it was idle for long enough. Called at the end of a turn: a message after the last
    /// heartbeat would wake the followers again.
    pub(super) fn quiesce_if_idle(&mut self) {
        if !self.may_quiesce() {
            return;
        }
        let others = self.memberships.current().nodes.keys();
        let others = others.filter(|replica| **replica != self.shared.name.replica);
        let messages: Vec<Message> = others.map(|replica| self.quiesce_message(*replica)).collect();
        self.send_messages(messages);
        self.quiesce();
    }

    /// Quiesces a follower if the message asks for it and the follower has everything that the leader has. Returns
    /// whether it did. Otherwise the library's response repeats the context, which wakes the leader.
    pub(super) fn accept_quiesce(&mut self, message: &Message) -> bool {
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

    /// Whether this replica is the only member of its group.
    pub(super) fn is_alone(&self) -> bool {
        self.memberships.current().nodes.keys().all(|replica| *replica == self.shared.name.replica)
    }

    fn may_quiesce(&self) -> bool {
        let Some(leader) = self.role.leader().filter(|leader| leader.idle_ticks >= IDLE_TICKS_MAX) else {
            return false;
        };
        let last = self.group.last_index();
        let has_all = |replica: &ReplicaId| {
            *replica == self.shared.name.replica || self.group.matched(*replica) == Some(last)
        };
        let membership = self.memberships.current();
        self.applied == last
            && leader.awaiting_commit.is_empty()
            && leader.awaiting_proof.is_empty()
            && !membership.is_joint()
            && self.group.is_idle()
            && membership.nodes.keys().all(has_all)
    }

    fn quiesce_message(&self, to: ReplicaId) -> Message {
        Message {
            msg_type: MessageType::MsgHeartbeat,
            from: self.shared.name.replica.get(),
            to: to.get(),
            term: self.group.term().get(),
            commit: self.group.last_index().get(),
            context: QUIESCE_CONTEXT.into(),
            ..Message::default()
        }
    }

    fn quiesce(&mut self) {
        self.quiescence = Quiescence { is_quiesced: true, woken_at: 0 };
        if let Some(leader) = self.role.leader_mut() {
            leader.idle_ticks = 0;
        }
        self.trace(|| Event::Quiesced);
    }
}
