//! The interface through which replicas send messages to their peers.
//!
//! Owner loops call it, so it must not block. Messages may be lost, delayed, duplicated or reordered, but not changed.
//! Snapshots are sent separately, because they are large: see [`crate::snapshot`].

use std::time::Duration;

use base::{NodeId, ShardId};
use raft::eraftpb::{Message, MessageType};
use tokio::time::Instant;

use crate::snapshot::SnapshotOffer;

/// When messages have to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// At once.
    Now,
    /// At this time, or earlier together with other messages to the same node. Nobody waits for them, so they can share
    /// a frame. If the time has come, the transport still waits for messages that are about to be sent.
    By(Instant),
}

/// Carries Raft messages to other nodes.
pub trait Transport: Send + Sync + 'static {
    /// Sends messages of a shard's replica to one other replica, which is on node `to`. Entries stay in this order.
    fn send(&self, to: NodeId, shard: ShardId, messages: Vec<Message>, urgency: Urgency);

    /// Sends a snapshot to a replica on node `to` in the background. Each replica is offered one snapshot at a time.
    /// Dropping the offer ends the attempt.
    fn send_snapshot(&self, to: NodeId, offer: SnapshotOffer);

    /// The usual time for a message to a node and its response. Zero if it is unknown. Election timeouts grow with it.
    fn round_trip(&self, _to: NodeId) -> Duration {
        Duration::ZERO
    }

    /// The name by which commands know a node.
    fn name_of(&self, node: NodeId) -> String {
        node.to_string()
    }

    /// The time that a connected node has lately needed more than once. Followers wait longer for a leader that is so overloaded.
    fn peak_round_trip(&self, _to: NodeId) -> Duration {
        Duration::ZERO
    }
}

/// The transport of a node without peers.
#[derive(Debug, Default)]
pub struct NoPeers;

impl Transport for NoPeers {
    fn send(&self, to: NodeId, shard: ShardId, _messages: Vec<Message>, _urgency: Urgency) {
        panic!("the sole voter of {shard} sends a message to {to}");
    }

    fn send_snapshot(&self, to: NodeId, offer: SnapshotOffer) {
        panic!("the sole voter of {} sends a snapshot to {to}", offer.header.shard);
    }
}

/// Whether an earlier message only tells a commit index, and this one tells it too. If the earlier one is still waiting, a transport
/// need not send it.
pub fn repeats_commit(message: &Message, earlier: &Message) -> bool {
    let place = |message: &Message| (message.get_msg_type(), message.to, message.term, message.index);
    earlier.get_msg_type() == MessageType::MsgAppend
        && earlier.entries.is_empty()
        && place(message) == place(earlier)
        && message.commit >= earlier.commit
}
