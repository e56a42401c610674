//! The messages of a snapshot's stream.

use base::Timestamp;
use bytes::Bytes;
use minicbor::{Decode, Decoder, Encode};
use replica::pace::Priority;
use replica::snapshot::{Chunk, MessageBytes, SnapshotHeader};

use super::hello::Hello;
use super::raft_message::RaftMessage;

/// One part of a snapshot: the start, a chunk, or the end. Without the end, the snapshot is incomplete.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map, context_bound = "MessageBytes")]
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
        /// It decides the slot of the stream.
        #[n(3)]
        priority: Option<Priority>,
        /// Whether it needs no slot of a snapshot, because it only asks for the position or withdraws the snapshot.
        #[n(4)]
        is_question: Option<bool>,
    },
    /// Keys and values.
    #[n(1)]
    Chunk(#[n(0)] Chunk),
    /// The last part.
    #[n(2)]
    End {
        /// The number of chunks that were sent on this stream. With any other number, the receiver removes what it has.
        #[n(0)]
        chunks: u64,
    },
    /// In place of chunks and the end: asks for the receiver's position.
    #[n(3)]
    Ask,
}

impl SnapshotPart {
    /// The length of a chunk's message, with room for the lengths of its blocks.
    pub(crate) fn reserved_bytes(&self) -> usize {
        match self {
            SnapshotPart::Chunk(chunk) => chunk.size_bytes() / 16 * 17,
            _ => 0,
        }
    }

    /// Like `base::cbor::decode`, but blocks are slices of the message.
    pub(crate) fn decode_shared(message: &Bytes) -> base::Result<SnapshotPart> {
        base::cbor::decode::<AnyValue>(message)?;
        minicbor::decode_with(message, &mut message.clone())
            .map_err(|error| base::Error::failed_to_parse(format!("a message of another node: {error}")))
    }
}

/// Decoding it checks only the limits that all messages have.
struct AnyValue;

impl<C> Decode<'_, C> for AnyValue {
    fn decode(decoder: &mut Decoder<'_>, _: &mut C) -> Result<AnyValue, minicbor::decode::Error> {
        decoder.skip().map(|()| AnyValue)
    }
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
