//! The messages on the streams between two nodes.
//!
//! Always holds: each request, reply and Raft message is encoded separately within its frame. If a node does not
//! understand one from a newer node, only that one fails, and not the connection.

use base::cbor::Rope;
use base::{BootId, ShardId, Timestamp};
use bytes::Bytes;
use minicbor::{Decode, Encode};

use super::hello::Hello;

/// Messages that are sent together.
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Frame {
    /// In the first frame of a stream, and in no other.
    #[n(0)]
    pub(crate) hello: Option<Hello>,
    /// The sender's clock. The receiver advances its own to it first.
    #[n(1)]
    pub(crate) clock: Timestamp,
    /// Raft messages by shard.
    #[cbor(n(2), default)]
    pub(crate) raft: Vec<RaftMessages>,
    /// Requests. Only from the caller.
    #[cbor(n(3), default)]
    pub(crate) requests: Vec<Numbered>,
    /// Replies to requests, in any order. Only from the callee.
    #[cbor(n(4), default)]
    pub(crate) answers: Vec<Numbered>,
    /// The numbers of requests that the caller cancels. From the caller only.
    #[cbor(n(5), default)]
    pub(crate) cancelled: Vec<u64>,
    /// The number of writes to the sender's Raft log (`replica::history`). From the caller only.
    #[n(6)]
    pub(crate) writes: Option<u64>,
    /// The count of the last of these writes that had Raft entries. Since version 27.
    #[n(7)]
    pub(crate) appended: Option<u64>,
    /// A part of a large frame, beside which no other field counts (`pieces`). Since version 28.
    #[n(8)]
    pub(crate) piece: Option<Piece>,
}

/// Consecutive bytes of an encoded frame.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(array)]
pub(crate) struct Piece {
    /// How many bytes follow in further pieces.
    #[n(0)]
    pub(crate) rest: u64,
    #[cbor(n(1), with = "base::cbor::bytes")]
    pub(crate) content: Bytes,
}

impl Frame {
    /// Its messages, requests and replies.
    pub(crate) fn contents(&self) -> impl Iterator<Item = &Rope> {
        let numbered = self.requests.iter().chain(&self.answers).map(|each| &each.content);
        self.raft.iter().flat_map(|group| &group.messages).chain(numbered)
    }

    /// The length of its replies, with room for the fields around a large one.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.answers.iter().map(|answer| answer.content.len_bytes()).sum::<usize>() / 64 * 65
    }
}

/// A request or its reply.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub(crate) struct Numbered {
    /// The number of the request on its stream. A reply has the number of its request.
    #[n(0)]
    pub(crate) sequence: u64,
    /// An encoded `PeerRequest`, or an encoded `Result<PeerReply, PeerFailure>`.
    #[cbor(n(1), with = "base::cbor::bytes")]
    pub(crate) content: Rope,
}

/// Messages of one shard's replica on the sending node, for one replica on the receiving node.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub(crate) struct RaftMessages {
    /// The shard.
    #[n(0)]
    pub(crate) shard: ShardId,
    /// Encoded `RaftMessage`s, in the order in which they were sent.
    #[cbor(n(1), with = "base::cbor::bytes")]
    pub(crate) messages: Vec<Rope>,
}

/// Asks the other node whether it is alive.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Ping {
    /// In the first ping of a stream, and in no other.
    #[n(0)]
    pub(crate) hello: Option<Hello>,
    /// Counts the pings of the stream.
    #[n(1)]
    pub(crate) number: u64,
    /// As in a frame.
    #[n(2)]
    pub(crate) writes: Option<u64>,
    /// As in a frame.
    #[n(3)]
    pub(crate) appended: Option<u64>,
}

/// The reply to a ping.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Pong {
    /// The ping's number.
    #[n(0)]
    pub(crate) number: u64,
    /// The id of the process that replies.
    #[n(1)]
    pub(crate) boot: BootId,
}
