//! What nodes ask each other about their copies of shards, and their answers (`controller::copies`).

use base::{LogIndex, ReplicaId, ShardId};
use bson::Document;
use bytes::Bytes;
use minicbor::{Decode, Encode};
use replica::scrub::Digest;

/// A request about the copies of a node.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum CopyRequest {
    /// The running replicas of the node, including the catalog's.
    #[n(0)]
    Held,
    /// These replicas of the sender are damaged. Asks for the node's replicas of the same shards.
    #[n(1)]
    Damaged(#[n(0)] Vec<(ShardId, ReplicaId)>),
    /// The digest of a range of the node's replica of a shard, or of the catalog.
    #[n(2)]
    Digest {
        /// The shard.
        #[n(0)]
        shard: ShardId,
        /// The applied index at which it is wanted.
        #[n(1)]
        index: LogIndex,
        /// The first key.
        #[cbor(n(2), with = "base::cbor::bytes")]
        start: Bytes,
    },
    /// The node's replica of this shard differs from the sender's, so the node should compare it soon.
    #[n(3)]
    Suspect(#[n(0)] ShardId),
    /// Runs a scrub of the node, and waits for its end.
    #[n(4)]
    Scrub,
}

/// The reply to a [`CopyRequest`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum CopyReply {
    /// To `Held`: each replica with the last entry that it has.
    #[n(0)]
    Held(#[n(0)] Vec<(ReplicaId, LogIndex)>),
    /// To `Damaged`.
    #[n(1)]
    Groups {
        /// The replicas that run.
        #[n(0)]
        running: Vec<GroupReport>,
        /// All replicas of the node that are damaged.
        #[n(1)]
        damaged: Vec<ReplicaId>,
    },
    /// To `Digest`.
    #[n(2)]
    Digest(#[n(0)] DigestReport),
    /// To `Suspect`, and to `Digest` if the node has no running replica.
    #[n(3)]
    Nothing,
    /// To `Scrub`: the node's document in `psdb scrub --json`.
    #[n(4)]
    Scrubbed(#[cbor(n(0), with = "document::cbor")] Document),
}

/// A group as one of its running replicas sees it.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct GroupReport {
    /// The shard.
    #[n(0)]
    pub shard: ShardId,
    /// The replica that reports.
    #[n(1)]
    pub replica: ReplicaId,
    /// Its commit index.
    #[n(2)]
    pub commit: LogIndex,
    /// Whether it leads, as far as it knows.
    #[n(3)]
    pub leads: bool,
    /// The voters. During a change of several voters there are two lists, and each needs its majority.
    #[n(4)]
    pub voters: Vec<Vec<ReplicaId>>,
}

/// What a replica says when it is asked for a digest.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct DigestReport {
    /// The replica.
    #[n(0)]
    pub replica: ReplicaId,
    /// The index that it has applied by now.
    #[n(1)]
    pub applied: LogIndex,
    /// `None` if it had no view at the wanted index.
    #[n(2)]
    pub digest: Option<Digest>,
}

impl GroupReport {
    /// Whether the replicas for which `counts` holds are a majority of the group.
    pub fn has_majority(&self, counts: impl Fn(ReplicaId) -> bool) -> bool {
        let is_won = |voters: &Vec<ReplicaId>| {
            2 * voters.iter().filter(|voter| counts(**voter)).count() > voters.len()
        };
        self.voters.iter().all(is_won)
    }
}
