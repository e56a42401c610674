//! Snapshots: the whole state of a shard, for replicas that are new or need entries that the leader has compacted.
//!
//! Snapshots do not pass through the consensus library. The leader's owner loop makes a [`SnapshotOffer`] from a read
//! view, and the transport sends it to the other node. There it fills a new generation of the replica's keyspace. One
//! fsynced write of the Raft log makes that generation the replica's state. Then the replica is opened again and
//! acknowledges the snapshot. Always holds: before that write the replica has its old state, after it the new one. A
//! snapshot contains the membership at its index.

mod chunk;
mod delivery;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::{LogIndex, ReplicaId, ShardId, Term};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::eraftpb::{Message, MessageType};
use storage::{Fault, View};
use tokio::sync::watch;

pub(crate) use self::chunk::check_values;
pub use self::chunk::{Blocks, CHUNK_BYTES, Chunk, Chunks, MessageBytes};
pub(crate) use self::delivery::OUTAGE_MAX;
pub use self::delivery::{Step, Undelivered};
use crate::membership::Membership;
use crate::pace::{Priority, Task};

/// The name by which `PSDB_LOG` selects the messages about refused snapshots.
const LOG_TARGET: &str = "replica::install";

/// Describes a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SnapshotHeader {
    /// The shard.
    #[n(0)]
    pub shard: ShardId,
    /// The leader that sends it.
    #[n(1)]
    pub from: ReplicaId,
    /// The replica that it is for.
    #[n(2)]
    pub to: ReplicaId,
    /// The sender's term.
    #[n(3)]
    pub term: Term,
    /// The last entry that the snapshot covers.
    #[n(4)]
    pub index: LogIndex,
    /// That entry's term.
    #[n(5)]
    pub index_term: Term,
    /// The membership at that entry in its stored form, with a time that no covered entry exceeds.
    #[cbor(n(6), with = "base::cbor::bytes")]
    pub membership: Bytes,
}

/// Faults if the state machine could not read keys and values.
pub(crate) type Check = fn(&mut dyn Iterator<Item = (&[u8], &[u8])>) -> storage::Result<()>;
type Contain = Box<dyn Fn(&Fault) -> bool + Send + Sync>;

/// A snapshot to send. The receiver's answer must be passed to the sender's replica before the offer is dropped.
pub struct SnapshotOffer {
    /// Describes the snapshot.
    pub header: SnapshotHeader,
    view: Arc<dyn View>,
    check: Check,
    contain: Contain,
    attempt: Arc<Attempt>,
}

/// What an offer and the owner loop that made it tell each other.
pub(crate) struct Attempt {
    /// The owner loop sets its priority.
    pub(crate) task: Task,
    /// Set when the offer is dropped.
    pub(crate) has_ended: AtomicBool,
    /// Set by the owner loop when the snapshot should not continue after an interruption.
    pub(crate) is_outdated: AtomicBool,
    /// Set by the owner loop when nothing more may be sent: the receiver has left the group, or the sender's replica has ended.
    pub(crate) is_cancelled: watch::Sender<bool>,

    /// Whether it has more than one chunk of blocks.
    is_worth_resuming: AtomicBool,
}

impl Attempt {
    pub(crate) fn new(task: Task) -> Attempt {
        Attempt {
            task,
            has_ended: false.into(),
            is_outdated: false.into(),
            is_cancelled: watch::Sender::new(false),
            is_worth_resuming: false.into(),
        }
    }
}

impl Drop for SnapshotOffer {
    fn drop(&mut self) {
        self.attempt.has_ended.store(true, Ordering::SeqCst);
        // A quiesced owner loop keeps the attempt until it wakes.
        self.attempt.task.hide();
    }
}

impl SnapshotOffer {
    pub(crate) fn new(
        header: SnapshotHeader,
        view: Arc<dyn View>,
        check: Check,
        contain: Contain,
        attempt: Arc<Attempt>,
    ) -> SnapshotOffer {
        SnapshotOffer { header, view, check, contain, attempt }
    }

    /// Whether the rest should be sent without pauses, because the Raft log cannot keep the entries that follow the
    /// snapshot for much longer, or the group has no majority without the receiver.
    pub fn is_urgent(&self) -> bool {
        self.task().priority() == Priority::Urgent
    }

    /// Whether no further stream should begin.
    pub fn is_outdated(&self) -> bool {
        self.attempt.is_outdated.load(Ordering::SeqCst)
    }

    /// Whether the receiver must get nothing more, and need not keep what it has.
    pub fn is_cancelled(&self) -> bool {
        *self.attempt.is_cancelled.borrow()
    }

    /// The sender paces this task after each chunk.
    pub fn task(&self) -> &Task {
        &self.attempt.task
    }

    /// Stops the sender's replica if a fault of its chunks concerns it alone. If not, it returns false, and the caller
    /// must stop the node.
    pub fn contain(&self, fault: &Fault) -> bool {
        (self.contain)(fault)
    }
}

impl SnapshotHeader {
    /// Whether the receiver is a witness. The snapshot then has no data.
    pub fn is_for_witness(&self) -> bool {
        Membership::decode(&self.membership).is_ok_and(|membership| membership.is_witness(self.to))
    }

    /// Logs why the snapshot is refused.
    pub(crate) fn refuse(&self, reason: &str) -> NotInstalled {
        let (shard, sender) = (self.shard, self.from);
        tracing::warn!(target: LOG_TARGET, %shard, %sender, reason, "refused a snapshot of another node");
        NotInstalled::Damaged
    }

    /// The message of a replica that has the snapshot: its log matches up to the last covered entry.
    pub(crate) fn acknowledgement(&self) -> Message {
        Message {
            msg_type: MessageType::MsgAppendResponse,
            from: self.to.get(),
            to: self.from.get(),
            term: self.term.get(),
            index: self.index.get(),
            commit: self.index.get(),
            ..Message::default()
        }
    }
}

/// Why a snapshot was not installed.
#[derive(Clone, Debug, PartialEq)]
pub enum NotInstalled {
    /// The replica already has all covered entries. The message acknowledges them to the sender's replica.
    NotNeeded(Box<Message>),
    /// The snapshot is damaged, incomplete or outdated. It may be sent again.
    Damaged,
    /// The receiver has the snapshot up to this key, and a new stream may continue after it.
    Incomplete(Bytes),
    /// The disk of the receiving node has no room for it.
    NoSpace,
    /// The receiving node has a fault and stops.
    Fault(Fault),
}
