//! The messages of a snapshot's stream.

use base::Timestamp;
use bytes::Bytes;
use minicbor::{Decode, Encode};
use replica::snapshot::{Chunk, SnapshotHeader};

use super::hello::Hello;
use super::raft_message::RaftMessage;

/// One part of a snapshot: the start, a chunk, or the end. Without the end, the snapshot is incomplete.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) enum SnapshotPart {
    /// The first part: the sender, the receiver, and the snapshot.
    #[n(0)]
    Start {
        #[n(0)]
        hello: Box<Hello>,
        /// The sender's clock, as in every frame.
        #[n(1)]
        clock: Timestamp,
        #[n(2)]
        header: SnapshotHeader,
    },
    /// Keys and values.
    #[n(1)]
    Chunk(#[n(0)] Chunk),
    /// The last part.
    #[n(2)]
    End {
        /// The number of chunks that were sent on this stream.
        #[n(0)]
        chunks: u64,
    },
    /// In place of chunks and the end: asks for the receiver's position. Since version 22.
    #[n(3)]
    Ask,
}

/// The reply to a snapshot.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) enum SnapshotAnswer {
    /// The snapshot was installed, or was not needed. The message tells the sender's replica how far the receiving
    /// one is.
    #[n(0)]
    Progress(#[n(0)] RaftMessage),
    /// The snapshot was damaged or incomplete, and may be sent again.
    #[n(1)]
    Damaged,
    /// The receiver has the snapshot up to this key. Only for a stream that has asked, or has had blocks.
    #[n(2)]
    Position(#[cbor(n(0), with = "base::cbor::bytes")] Bytes),
}
