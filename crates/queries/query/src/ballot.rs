//! What attempts at one command exclude each other with (`evaluate::probe`).

use base::{BootId, Timestamp};
use minicbor::{Decode, Encode};

/// The priority of an attempt. No two attempts have equal ballots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub struct Ballot {
    /// Increases with every attempt of a router.
    #[cbor(n(0), decode_with = "base::cbor::counter")]
    pub round: u64,
    /// The router.
    #[n(1)]
    pub boot: BootId,
}

impl Ballot {
    /// The ballot of an attempt that is known to be the first. A probe with it announces nothing.
    pub const FIRST: Ballot = Ballot { round: 0, boot: BootId(0) };
}

/// Permits a shard to execute an attempt, as long as there was no probe with a higher ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Fence {
    /// The ballot of the attempt.
    #[n(0)]
    pub ballot: Ballot,
    /// The time since when the shard has kept all ballots.
    #[n(1)]
    pub since: Timestamp,
}

/// A refusal that is not the client's answer yet, so that the shard does not record it (`evaluate::refusal`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Tentative {
    /// Nothing matches here, but the document may be in another shard.
    #[n(0)]
    Miss,
    /// An upsert meets a duplicate, which may be a matching document that was inserted since the search.
    #[n(1)]
    Duplicate,
}
