//! Snapshots: the whole state of a shard, for replicas that are new or need entries that the leader has compacted.
//!
//! Snapshots do not pass through the consensus library. The leader's owner loop makes a [`SnapshotOffer`] from a read
//! view, and the transport sends it to the other node. There it fills a new generation of the replica's keyspace. One
//! fsynced write of the Raft log makes that generation the replica's state. Then the replica is opened again and
//! acknowledges the snapshot. Always holds: before that write the replica has its old state, after it the new one. A
//! snapshot contains the membership at its index.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::{LogIndex, ReplicaId, ShardId, Term};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::eraftpb::{Message, MessageType};
use storage::{Direction, Fault, KeyRange, KvBatch, Scan, View};

use crate::membership::MEMBERSHIP_KEY;
use crate::pace::{Priority, Task};

/// The approximate size of keys and values in one chunk.
pub const CHUNK_BYTES: usize = 256 * 1024;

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

type Check = fn(&KvBatch) -> storage::Result<()>;
type Contain = Box<dyn Fn(&Fault) -> bool + Send + Sync>;

/// A snapshot to send. The receiver's answer must be passed to the sender's replica before the offer is dropped.
pub struct SnapshotOffer {
    /// Describes the snapshot.
    pub header: SnapshotHeader,
    view: Arc<dyn View>,
    /// Faults if the state machine could not read keys and values.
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
}

/// Keys and values, in key order.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Chunk {
    /// The pairs.
    #[cbor(n(0), with = "base::cbor::bytes")]
    pub pairs: Vec<(Bytes, Bytes)>,
    /// CRC-32 of all keys and values, each after its length.
    #[n(1)]
    pub checksum: u32,
}

impl Drop for SnapshotOffer {
    fn drop(&mut self) {
        self.attempt.has_ended.store(true, Ordering::SeqCst);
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
    /// snapshot for much longer.
    pub fn is_urgent(&self) -> bool {
        self.task().priority() == Priority::Urgent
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

    /// The chunks after the key `after`, so that an interrupted attempt can continue, or all of them.
    pub fn chunks(&self, after: Option<&Bytes>) -> Chunks {
        // Keys that begin with a zero byte belong to the store.
        let start = after.map_or(Bytes::from_static(&[1]), |key| [key, &[0][..]].concat().into());
        Chunks {
            scan: self.view.scan(KeyRange { start, end: None }, Direction::Forward),
            check: self.check,
            task: self.task().clone(),
        }
    }
}

/// Iterates over the chunks of a snapshot.
pub struct Chunks {
    scan: Scan,
    task: Task,
    check: Check,
}

impl Iterator for Chunks {
    type Item = storage::Result<Chunk>;

    fn next(&mut self) -> Option<storage::Result<Chunk>> {
        self.task.clone().run(|| self.read())
    }
}

impl Chunks {
    fn read(&mut self) -> Option<storage::Result<Chunk>> {
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        while bytes < CHUNK_BYTES
            && let Some(pair) = self.scan.next()
        {
            match pair {
                Ok((key, value)) => {
                    bytes += key.len() + value.len();
                    pairs.push((key, value));
                }
                Err(fault) => return Some(Err(fault)),
            }
        }
        // The receiver would refuse a damaged value again and again, and the sender would never learn why.
        let mut of_machine = KvBatch::default();
        for (key, value) in pairs.iter().filter(|(key, _)| key != MEMBERSHIP_KEY) {
            of_machine.put(key.clone(), value.clone());
        }
        (!pairs.is_empty()).then(|| (self.check)(&of_machine).map(|()| Chunk::new(pairs)))
    }
}

impl Chunk {
    /// A chunk with its checksum.
    pub fn new(pairs: Vec<(Bytes, Bytes)>) -> Chunk {
        let checksum = checksum(&pairs);
        Chunk { pairs, checksum }
    }

    /// The chunk as a batch, or `None` if its checksum is wrong.
    pub fn into_batch(self) -> Option<KvBatch> {
        if checksum(&self.pairs) != self.checksum {
            return None;
        }
        let mut batch = KvBatch::default();
        self.pairs.into_iter().for_each(|(key, value)| batch.put(key, value));
        Some(batch)
    }
}

fn checksum(pairs: &[(Bytes, Bytes)]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for slice in pairs.iter().flat_map(|(key, value)| [key, value]) {
        hasher.update(&(slice.len() as u64).to_le_bytes());
        hasher.update(slice);
    }
    hasher.finalize()
}

impl SnapshotHeader {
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
    /// The disk of the receiving node has no room for it.
    NoSpace,
    /// The receiving node has a fault and stops.
    Fault(Fault),
}
