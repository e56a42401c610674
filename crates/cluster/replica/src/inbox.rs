//! What other tasks send to an owner loop: commands of clients, and controls of the Raft group.
//!
//! Commands wait in their channel while the leader cannot evaluate more of them, so that clients are slowed down.
//! Controls are always received.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::limits::MAILBOX_REQUESTS_MAX;
use base::{LogIndex, NodeId, ReplicaId, Timestamp};
use raft::eraftpb::Message;
use storage::misses::Misses;
use tokio::sync::{mpsc, oneshot};

use crate::machine::StateMachine;
use crate::membership::{MemberChange, Membership};
use crate::pace::Bill;
use crate::shared::ReadLease;
use crate::vouch::{EntryId, Vouch};

/// Commands evaluated in one turn at most.
const TURN_COMMANDS_MAX: usize = 1_024;
/// Controls that wait for one replica, at most.
const CONTROLS_MAX: usize = 1_024;

/// A command, and where its answer goes.
pub(crate) struct Request<M: StateMachine> {
    pub(crate) command: M::Command,
    pub(crate) answer: Answer<M::Reply>,
    pub(crate) deferral: Option<Box<Deferral>>,
    /// Where its CPU time counts, if it is background work.
    pub(crate) bill: Option<Bill>,
    pub(crate) vouchee: Option<Box<Vouchee>>,
}

/// A client that takes its answer before the commit, if it gets a vouch for the replica on its node.
pub(crate) struct Vouchee {
    pub(crate) node: NodeId,
    pub(crate) vouch: oneshot::Sender<Vouch>,
}

/// What a command has once it was deferred (`owner::deferred`).
pub(crate) struct Deferral {
    pub(crate) ticket: Ticket,
    /// How often blocks were loaded for it.
    pub(crate) loads: u32,
    pub(crate) misses: Misses,
}

/// Orders the deferred commands of a replica by their arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(pub(crate) u64);

/// A message of a peer, or a request that concerns the replica's Raft group.
pub(crate) enum Control {
    /// A peer's message, and the node that sent it.
    Receive(NodeId, Message),
    /// Changes of the given membership. The answer is the index of their entry, once that is committed.
    ChangeMembership(Arc<Membership>, Vec<MemberChange>, Answer<LogIndex>),
    /// On the leader: answers once so many copies have every entry that is committed now.
    AwaitCopies(usize, Answer<()>),
    /// Transfers leadership to this voter.
    TransferTo(ReplicaId),
    /// Transfers leadership to the most advanced voter.
    TransferLeadership,
    /// Starts an election if nobody leads.
    Campaign,
    /// The leader's node is lost or was restarted. A quiesced group would not notice.
    PeerLost,
    /// On the leader: up to which index each member's log is known to match.
    Progress(oneshot::Sender<BTreeMap<ReplicaId, LogIndex>>),
    /// The same, for live members only.
    ProgressOfLive(oneshot::Sender<BTreeMap<ReplicaId, LogIndex>>),
    /// Lets the follower on a node answer reads.
    GrantReadLease { node: NodeId, entries_max: u64, answer: oneshot::Sender<Option<ReadLease>> },
    /// Wakes the group if it is quiesced.
    Wake,
    /// Closes the shard at a time that the node's clock has reached, and that other nodes may have promised or reached.
    Close { time: Timestamp, promised: Vec<NodeId>, reached_on: Option<NodeId>, answer: Answer<Closed> },
    /// On a follower: this entry is committed.
    Committed(EntryId),
    /// Asks for the term, and a leader for the end of its log.
    Position(oneshot::Sender<crate::Position>),
}

/// No entry after the index has a time up to this one, or ever gets one.
pub(crate) type Closed = (Timestamp, LogIndex);

/// The channel of an answer.
pub(crate) type Answer<R> = oneshot::Sender<base::Result<R>>;

/// Answers that are not sent yet, with their channels.
pub(crate) type Answers<R> = Vec<(Answer<R>, base::Result<R>)>;

/// The receiving end, in the owner loop.
pub(crate) struct Inbox<M: StateMachine> {
    pub(crate) commands: Queue<Request<M>>,
    pub(crate) controls: Queue<Control>,
}

/// The sending end, in the replica's handles.
pub(crate) struct InboxSender<M: StateMachine> {
    pub(crate) commands: mpsc::Sender<Request<M>>,
    /// A message of a peer is dropped when this channel is full.
    pub(crate) controls: mpsc::Sender<Control>,
}

impl<M: StateMachine> Clone for InboxSender<M> {
    fn clone(&self) -> InboxSender<M> {
        InboxSender { commands: self.commands.clone(), controls: self.controls.clone() }
    }
}

impl<M: StateMachine> Inbox<M> {
    /// Both ends for a new owner loop.
    pub(crate) fn open() -> (InboxSender<M>, Inbox<M>) {
        let (commands, command_receiver) = mpsc::channel(MAILBOX_REQUESTS_MAX);
        let (controls, control_receiver) = mpsc::channel(CONTROLS_MAX);
        let inbox = Inbox {
            commands: Queue::new(command_receiver, TURN_COMMANDS_MAX),
            controls: Queue::new(control_receiver, CONTROLS_MAX),
        };
        (InboxSender { commands, controls }, inbox)
    }

    /// Whether all handles are gone and everything they sent was received.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.controls.receiver.is_closed() && self.controls.receiver.is_empty()
    }
}

/// A channel, and the items that were received and not handled yet.
pub(crate) struct Queue<T> {
    receiver: mpsc::Receiver<T>,
    pub(crate) waiting: Vec<T>,
    /// Items received at a time.
    batch_max: usize,
}

impl<T> Queue<T> {
    fn new(receiver: mpsc::Receiver<T>, batch_max: usize) -> Queue<T> {
        Queue { receiver, waiting: Vec::new(), batch_max }
    }

    /// Waits for items and receives them. Returns 0 if all senders are gone. No item is lost when the future is
    /// dropped.
    pub(crate) async fn receive(&mut self) -> usize {
        if self.waiting.capacity() == 0 {
            // Usually one item comes. Room for four commands would be more than the allocator keeps ready.
            self.waiting.reserve_exact(2);
        }
        self.receiver.recv_many(&mut self.waiting, self.batch_max).await
    }

    /// Receives the items that are there already, up to one batch. Returns how many wait.
    pub(crate) fn receive_ready(&mut self) -> usize {
        while self.waiting.len() < self.batch_max
            && let Ok(item) = self.receiver.try_recv()
        {
            self.waiting.push(item);
        }
        self.waiting.len()
    }

    /// Lets nobody send any more, and receives all that was sent.
    pub(crate) fn close(&mut self) {
        self.receiver.close();
        while let Ok(item) = self.receiver.try_recv() {
            self.waiting.push(item);
        }
    }
}
