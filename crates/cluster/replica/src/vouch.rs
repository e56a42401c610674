//! How a node learns of a commit from another one, without a message of the Raft group (`docs/decisions/157-two-disks.md`).

use base::{LogIndex, ReplicaId, Term};
use minicbor::{Decode, Encode};

/// Names an entry of a Raft log, and with it all earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub struct EntryId {
    /// The term of the leader that has proposed it.
    #[n(0)]
    pub term: Term,
    /// Its index.
    #[n(1)]
    pub index: LogIndex,
}

/// A leader's word that an entry of its term is committed as soon as one follower has acknowledged it in that term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Vouch {
    /// The entry.
    #[n(0)]
    pub entry: EntryId,
    /// The follower.
    #[n(1)]
    pub follower: ReplicaId,
}
