//! What a replica knows of the other members of its group: who leads, who responds, and how far away they are.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{NodeId, ReplicaId};
use raft::eraftpb::Message;

use super::Core;
use crate::shared::nanos;

/// Senders remembered that are not in this replica's membership, at most.
const UNKNOWN_SENDERS_MAX: usize = 64;
/// A replica counts as responding if its last message came at most this many ticks ago.
const RESPONDING_TICKS_MAX: u64 = 30;
/// A replica counts as live if its last message came at most this many ticks ago: the shortest election timeout of a
/// follower.
const LIVE_TICKS_MAX: u64 = 8;

/// What the other replicas of the group have told this one. Stays true when the role changes.
#[derive(Default)]
pub(crate) struct Peers {
    /// The tick in which each member last sent a message.
    last_heard: BTreeMap<ReplicaId, u64>,
    /// The nodes of senders that are not in this replica's membership.
    unknown_senders: BTreeMap<ReplicaId, NodeId>,
    /// The highest index that a leader has announced as committed.
    leader_commit: u64,
    /// The last entry that this replica has acknowledged, and the term of that message.
    acknowledged: (u64, u64),
}

impl Peers {
    /// Forgets replicas that have left the group.
    pub(crate) fn retain_members(&mut self, nodes: &BTreeMap<ReplicaId, NodeId>) {
        self.last_heard.retain(|replica, _| nodes.contains_key(replica));
    }

    /// Whether an acknowledgement tells the leader something new.
    pub(crate) fn note_acknowledgement(&mut self, message: &Message) -> bool {
        let acknowledged = (message.term, message.index);
        let is_new = acknowledged > self.acknowledged;
        self.acknowledged = acknowledged.max(self.acknowledged);
        is_new
    }
}

impl Core {
    /// Notes that a replica on the node `from` has sent a message. Returns whether it is a member.
    pub(crate) fn note_sender(&mut self, sender: ReplicaId, from: NodeId) -> bool {
        let is_member = self.members().nodes.contains_key(&sender);
        if is_member {
            self.peers.last_heard.insert(sender, self.ticks.now());
        } else {
            // A replica that is behind must answer members that it does not know yet.
            if self.peers.unknown_senders.len() >= UNKNOWN_SENDERS_MAX {
                self.peers.unknown_senders.clear();
            }
            self.peers.unknown_senders.insert(sender, from);
        }
        is_member
    }

    pub(crate) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.members().nodes.get(&replica).or_else(|| self.peers.unknown_senders.get(&replica)).copied()
    }

    /// The round trip to a member. Zero for other replicas.
    pub(crate) fn round_trip(&self, member: ReplicaId) -> Duration {
        let node = self.members().nodes.get(&member);
        node.map_or(Duration::ZERO, |node| self.context.options.transport.round_trip(*node))
    }

    /// Takes note of the commit index that the leader has announced. The replica is up to date when it has applied that
    /// much.
    pub(crate) fn note_leader_commit(&mut self, commit: u64) {
        self.peers.leader_commit = commit.max(self.peers.leader_commit);
        if self.applied.get() >= self.peers.leader_commit {
            self.shared.fresh_ns.raise(nanos(self.clock().monotonic()));
        }
    }

    /// The leader, if it is another replica and serves clients. Requests wait while a witness leads, as during an election.
    pub(crate) fn other_primary(&self) -> Option<ReplicaId> {
        self.group.other_leader().filter(|leader| !self.members().is_witness(*leader))
    }

    /// Whether this replica is the only member of its group.
    pub(crate) fn is_alone(&self) -> bool {
        let nodes = &self.members().nodes;
        nodes.len() == usize::from(nodes.contains_key(&self.own()))
    }

    /// Whether this replica leads a group with other voting copies.
    pub(crate) fn has_successors(&self) -> bool {
        self.group.leads() && self.successors().next().is_some()
    }

    /// The other copies that vote.
    pub(crate) fn successors(&self) -> impl Iterator<Item = ReplicaId> {
        let (own, membership) = (self.own(), self.members());
        membership.voters.iter().copied().filter(move |voter| *voter != own && !membership.is_witness(*voter))
    }

    /// Whether a member has sent a message in the last seconds.
    pub(crate) fn is_responding(&self, replica: ReplicaId) -> bool {
        self.was_heard_within(replica, RESPONDING_TICKS_MAX)
    }

    /// Whether a member could win an election now: it has sent a message within an election timeout.
    pub(crate) fn could_succeed(&self, replica: ReplicaId) -> bool {
        self.was_heard_within(replica, LIVE_TICKS_MAX)
    }

    /// Whether a member is surely up. Messages from before the group was quiesced do not count, because there were no
    /// ticks since.
    pub(crate) fn is_live(&self, replica: ReplicaId) -> bool {
        let last_heard = self.peers.last_heard.get(&replica);
        let heard_awake = last_heard.is_some_and(|heard| *heard > self.quiescence.woken_at());
        !self.is_quiesced() && heard_awake && self.could_succeed(replica)
    }

    /// The members that have sent a message in the last seconds.
    pub(crate) fn responding(&self) -> impl Iterator<Item = ReplicaId> {
        self.peers.last_heard.keys().copied().filter(move |replica| self.is_responding(*replica))
    }

    fn was_heard_within(&self, replica: ReplicaId, ticks_max: u64) -> bool {
        let ticks_max = ticks_max * self.ticks.timeout_factor();
        self.peers.last_heard.get(&replica).is_some_and(|heard| self.ticks.now() - heard <= ticks_max)
    }
}
