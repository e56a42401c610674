//! Messages between a replica and the others of its group.
//!
//! Messages that somebody waits for are sent at once. The others leave with the node's next tick, so that all groups of
//! a node share frames and wake it up less often.

use std::collections::{BTreeMap, BTreeSet};

use base::id::CATALOG_SHARD;
use base::{LogIndex, NodeId, ReplicaId, Term};
use raft::eraftpb::{Message, MessageType};
use storage::Purpose;

use super::receipts::is_receipt;
use super::{Owner, ticks};
use crate::group;
use crate::machine::StateMachine;
use crate::trace::Event;
use crate::transport::{Urgency, repeats_commit};
use crate::witness::UNBORN_CONTEXT;

/// Senders remembered that are not in this replica's membership, at most.
const UNKNOWN_SENDERS_MAX: usize = 64;
/// A replica counts as responding if its last message came at most this many ticks ago.
const RESPONDING_TICKS_MAX: u64 = 30;
/// A replica counts as live if its last message came at most this many ticks ago: the shortest election timeout of a
/// follower.
const LIVE_TICKS_MAX: u64 = 8;

/// What the other replicas of the group have told this one. Stays true when the role changes.
pub(super) struct Peers {
    /// The tick in which each member last sent a message.
    last_heard: BTreeMap<ReplicaId, u64>,
    /// The nodes of senders that are not in this replica's membership.
    unknown_senders: BTreeMap<ReplicaId, NodeId>,
    /// The highest index that a leader has announced as committed.
    pub(super) leader_commit: LogIndex,
    /// The last entry that this replica has acknowledged, and the term of that message.
    acknowledged: (Term, LogIndex),
    /// The tick in which the refusal of a message was last logged.
    pub(super) refusal_logged: Option<u64>,
    /// The appends of the leader that have contradicted committed entries, since the last one that fitted.
    pub(super) contradictions: u32,
    /// The witness whose node has asked for its first snapshot in this turn.
    pub(super) unborn_witness: Option<ReplicaId>,
    /// The members whose entries are held back, because their nodes have too many unapplied ones.
    pub(super) backlogged: BTreeSet<ReplicaId>,
}

impl Peers {
    pub(super) fn new() -> Peers {
        Peers {
            last_heard: BTreeMap::new(),
            unknown_senders: BTreeMap::new(),
            leader_commit: LogIndex(0),
            acknowledged: (Term(0), LogIndex(0)),
            refusal_logged: None,
            contradictions: 0,
            unborn_witness: None,
            backlogged: BTreeSet::new(),
        }
    }

    /// Forgets replicas that have left the group.
    pub(super) fn retain_members(&mut self, nodes: &BTreeMap<ReplicaId, NodeId>) {
        self.last_heard.retain(|replica, _| nodes.contains_key(replica));
        self.backlogged.retain(|replica| nodes.contains_key(replica));
    }

    /// Whether an acknowledgement tells the leader something new.
    fn note_acknowledgement(&mut self, message: &Message) -> bool {
        let acknowledged = (Term(message.term), LogIndex(message.index));
        let is_new = acknowledged > self.acknowledged;
        self.acknowledged = acknowledged.max(self.acknowledged);
        is_new
    }
}

impl<M: StateMachine> Owner<M> {
    pub(super) fn receive(&mut self, from: NodeId, message: Message) {
        if let Err(reason) = self.check_message(from, &message) {
            return self.note_refused(from, &message, reason);
        }
        if self.peers.contradictions > 0 && self.group.takes_entries(&message) {
            self.peers.contradictions = 0;
        }
        if self.drops_entries(&message) {
            return;
        }
        if is_receipt(&message) {
            return self.note_receipt(&message);
        }
        let sender = ReplicaId(message.from);
        if message.get_msg_type() == MessageType::MsgRequestPreVoteResponse
            && message.context == UNBORN_CONTEXT
        {
            if !M::IS_WITNESS && self.memberships.current().is_witness(sender) {
                self.peers.unborn_witness = Some(sender);
                self.group.log_mut().add_behind(sender);
            }
            return;
        }
        if self.memberships.current().nodes.contains_key(&sender) {
            self.peers.last_heard.insert(sender, self.ticks.now());
            self.note_space(&message);
            self.note_backlog(&message);
            self.note_full_log(&message);
        } else {
            // A replica that is behind must answer members that it does not know yet.
            if self.peers.unknown_senders.len() >= UNKNOWN_SENDERS_MAX {
                self.peers.unknown_senders.clear();
            }
            self.peers.unknown_senders.insert(sender, from);
        }
        self.trace(|| Event::received(&message));
        self.note_need(&message);
        if M::IS_WITNESS {
            self.note_lagging_copy(&message);
        }
        if self.accept_quiesce(&message) {
            return;
        }
        self.wake_on_message(&message);
        if message.get_msg_type() == MessageType::MsgTimeoutNow {
            return self.receive_timeout_now(from, message);
        }
        let commit = LogIndex(message.commit);
        self.send_receipt(from, &message);
        self.step_within_leases(message);
        // A leader announces no more than it has sent, and it may send nothing to a full node.
        let may_be_paused = !self.context.disk.allows(Purpose::Replication) && self.shard() != CATALOG_SHARD;
        if self.other_primary() == Some(sender) && !may_be_paused && !self.refuses_entries() {
            self.note_leader_commit(commit);
        }
    }

    /// Gives messages to the transport, grouped by replica.
    pub(super) fn send_messages(&mut self, mut messages: Vec<Message>) {
        self.publish_announced();
        messages.sort_by_key(|message| message.to);
        while let Some(first) = messages.first() {
            let replica = ReplicaId(first.to);
            let rest = messages.split_off(messages.partition_point(|message| message.to == replica.get()));
            let mut messages = std::mem::replace(&mut messages, rest);
            messages.dedup_by(|message, earlier| {
                let is_superseded = supersedes(message, earlier);
                if is_superseded {
                    std::mem::swap(message, earlier);
                }
                is_superseded
            });
            messages.retain_mut(|message| self.make_sendable(message));
            for message in &mut messages {
                self.report_space(message);
                self.report_backlog(message);
                self.report_full_log(message);
                self.announce_need(message);
            }
            if let Some(leader) = self.role.leader() {
                messages.iter_mut().for_each(|message| leader.receipts.request(message));
            }
            messages.iter().for_each(|message| self.publish_acknowledged(message));
            let is_urgent = messages.iter().filter(|message| self.is_urgent(message)).count() > 0;
            messages.iter().for_each(|message| self.trace(|| Event::sent(message, is_urgent)));
            let members = &self.memberships.current().nodes;
            // A replica without a node was removed after the message was made.
            if let Some(node) = members.get(&replica).or_else(|| self.peers.unknown_senders.get(&replica)) {
                let urgency = match is_urgent {
                    true => Urgency::Now,
                    false => Urgency::By(ticks::departure(self.context.origin)),
                };
                self.context.transport_to(*node).send(*node, self.shard(), messages, urgency);
            }
        }
    }

    /// Whether somebody waits for a message. These are not urgent:
    ///
    /// - The news that entries are committed: the next entries carry it as well. It is urgent in the catalog's group,
    ///   because a change of the catalog ends only when all nodes have it, and for the holder of a read lease.
    /// - Heartbeats whose proof nobody waits for.
    /// - Responses to such heartbeats, unless this replica has entries that are not committed: the leader may have
    ///   missed that it has them.
    /// - Repeated acknowledgements of committed entries.
    fn is_urgent(&mut self, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat => group::is_awaited(message),
            MessageType::MsgHeartbeatResponse => {
                group::is_awaited(message) || self.group.last_index() > self.group.commit()
            }
            MessageType::MsgAppend => {
                !message.entries.is_empty()
                    || self.shard() == CATALOG_SHARD
                    || self.grants.is_held_by(ReplicaId(message.to))
            }
            // A rejected index is not one that this replica has.
            MessageType::MsgAppendResponse if message.reject => true,
            MessageType::MsgAppendResponse => {
                let is_new = self.peers.note_acknowledgement(message);
                is_new || LogIndex(message.index) > self.group.commit()
            }
            _ => true,
        }
    }

    /// Whether a member has sent a message in the last seconds.
    pub(super) fn is_responding(&self, replica: ReplicaId) -> bool {
        self.was_heard_within(replica, RESPONDING_TICKS_MAX)
    }

    /// Whether a member could win an election now: it has sent a message within an election timeout.
    pub(super) fn could_succeed(&self, replica: ReplicaId) -> bool {
        self.was_heard_within(replica, LIVE_TICKS_MAX)
    }

    /// Whether a member is surely up. Messages from before the group was quiesced do not count, because there were no
    /// ticks since.
    pub(super) fn is_live(&self, replica: ReplicaId) -> bool {
        let last_heard = self.peers.last_heard.get(&replica);
        let heard_awake = last_heard.is_some_and(|heard| *heard > self.quiescence.woken_at());
        !self.is_quiesced() && heard_awake && self.could_succeed(replica)
    }

    /// The members that have sent a message in the last seconds.
    pub(super) fn responding(&self) -> impl Iterator<Item = ReplicaId> {
        self.peers.last_heard.keys().copied().filter(move |replica| self.is_responding(*replica))
    }

    fn was_heard_within(&self, replica: ReplicaId, ticks_max: u64) -> bool {
        let ticks_max = ticks_max * self.ticks.timeout_factor();
        self.peers.last_heard.get(&replica).is_some_and(|heard| self.ticks.now() - heard <= ticks_max)
    }
}

/// Whether a message makes an earlier one to the same replica unnecessary.
fn supersedes(message: &Message, earlier: &Message) -> bool {
    let is_heartbeat = |message: &Message| message.get_msg_type() == MessageType::MsgHeartbeat;
    (is_heartbeat(message) && is_heartbeat(earlier) && message.term == earlier.term)
        || repeats_commit(message, earlier)
}
