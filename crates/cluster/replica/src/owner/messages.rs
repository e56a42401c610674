//! Messages between a replica and the others of its group.
//!
//! Messages that somebody waits for are sent at once. The others leave with the node's next tick, so that all groups of
//! a node share frames and wake it up less often.

use base::{LogIndex, NodeId, ReplicaId};
use raft::eraftpb::{Message, MessageType};
use storage::Purpose;

use super::Owner;
use super::core::Core;
use super::core::quiesce::wakes;
use super::core::ticks::departure;
use super::leader::receipts::{is_receipt, send_receipt};
use super::legacy::make_sendable;
use super::log::witness::report_full_log;
use super::replication::backlog::{drops_entries, refuses_entries, report_backlog};
use super::replication::read_leases::{Grants, publish_acknowledged};
use super::replication::space::report_space;
use super::role::Role;
use crate::group::is_awaited;
use crate::machine::StateMachine;
use crate::trace::Event;
use crate::transport::{Urgency, repeats_commit};
use crate::witness::UNBORN_CONTEXT;

impl<M: StateMachine> Owner<M> {
    /// Passes a message of the node `from` to the parts that it concerns, and to the group.
    pub(super) fn receive(&mut self, from: NodeId, message: Message) {
        let Owner { core, role, replication, .. } = self;
        if !self.check.accepts::<M>(core, from, &message) || drops_entries(core, &message) {
            return;
        }
        if is_receipt(&message) {
            return role.leader_mut().map_or((), |leader| leader.note_receipt(core, &message));
        }
        let (sender, kind) = (ReplicaId(message.from), message.get_msg_type());
        if kind == MessageType::MsgRequestPreVoteResponse && message.context == UNBORN_CONTEXT {
            return replication.sending.note_unborn(core, sender);
        }
        if core.note_sender(sender, from) {
            replication.space.note_space(core, &message);
            replication.catch_ups.note_backlog(core, &message);
            if let Role::Leader(leader) = role {
                leader.feed.note_full_log(core, &message);
            }
        }
        core.trace(|| Event::received(&message));
        if M::IS_WITNESS {
            self.retained.note_floor_and_lag(core, role, &message);
        } else if kind == MessageType::MsgHeartbeat && message.term >= core.group.term().get() {
            self.keeping.note_need(core, &message);
        }
        if core.accept_quiesce(&message) {
            return;
        }
        if wakes(&message) {
            self.wake_on_message(&message);
        }
        if kind == MessageType::MsgTimeoutNow {
            self.update_role();
            // If this replica leads already, the request is outdated.
            if let Role::Follower(follower) = &mut self.role {
                follower.receive_timeout_now(&self.core, from, message);
            }
            return;
        }
        let (core, commit) = (&mut self.core, message.commit);
        send_receipt(core, from, &message);
        self.replication.grants.step_within_leases(core, message);
        // A leader announces no more than it has sent, and it may send nothing to a full node.
        let may_be_paused = !core.context.disk.allows(Purpose::Replication) && !core.is_catalog();
        if core.other_primary() == Some(sender) && !may_be_paused && !refuses_entries(core) {
            core.note_leader_commit(commit);
        }
    }

    fn wake_on_message(&mut self, message: &Message) {
        if self.core.quiescence.is_set()
            && let Some(response) = self.core.awake_response(message)
        {
            self.send_messages(vec![response]);
        }
        match &mut self.role {
            Role::Leader(leader) => leader.wake_on_message(&mut self.core, message),
            Role::Follower(_) => self.core.end_quiescence(),
        }
    }

    /// Gives messages to the transport, grouped by replica.
    pub(super) fn send_messages(&mut self, mut messages: Vec<Message>) {
        let Owner { core, role, replication, keeping, retained, .. } = self;
        replication.grants.publish_announced(core);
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
            messages.retain_mut(|message| make_sendable(core.shard(), message));
            for message in &mut messages {
                report_space(core, message);
                report_backlog(core, message);
                report_full_log(core, message);
                if message.get_msg_type() == MessageType::MsgHeartbeat {
                    match core.members().is_witness(replica) {
                        true => message.index = retained.advance_floor(core, role).get(),
                        false => keeping.announce_need(core, replication, message),
                    }
                }
            }
            if let Some(leader) = role.leader() {
                messages.iter_mut().for_each(|message| leader.receipts.request(message));
            }
            messages.iter().for_each(|message| publish_acknowledged(core, message));
            let is_urgent =
                messages.iter().filter(|message| is_urgent(core, &replication.grants, message)).count() > 0;
            messages.iter().for_each(|message| core.trace(|| Event::sent(message, is_urgent)));
            // A replica without a node was removed after the message was made.
            if let Some(node) = core.node_of(replica) {
                let urgency = match is_urgent {
                    true => Urgency::Now,
                    false => Urgency::By(departure(core.context.origin)),
                };
                core.context.transport_to(node).send(node, core.shard(), messages, urgency);
            }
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
fn is_urgent(core: &mut Core, grants: &Grants, message: &Message) -> bool {
    match message.get_msg_type() {
        MessageType::MsgHeartbeat => is_awaited(message),
        MessageType::MsgHeartbeatResponse => {
            is_awaited(message) || core.group.last_index() > core.group.commit()
        }
        MessageType::MsgAppend => {
            !message.entries.is_empty() || core.is_catalog() || grants.is_held_by(ReplicaId(message.to))
        }
        // A rejected index is not one that this replica has.
        MessageType::MsgAppendResponse if message.reject => true,
        MessageType::MsgAppendResponse => {
            let is_new = core.peers.note_acknowledgement(message);
            is_new || LogIndex(message.index) > core.group.commit()
        }
        _ => true,
    }
}

/// Whether a message makes an earlier one to the same replica unnecessary.
fn supersedes(message: &Message, earlier: &Message) -> bool {
    let is_heartbeat = |message: &Message| message.get_msg_type() == MessageType::MsgHeartbeat;
    (is_heartbeat(message) && is_heartbeat(earlier) && message.term == earlier.term)
        || repeats_commit(message, earlier)
}
