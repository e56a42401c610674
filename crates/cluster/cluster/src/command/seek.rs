//! The search for the document of a write in all shards, because its filter does not determine the shard.

use base::{Namespace, ShardId, Timestamp};
use bytes::Bytes;
use document::DocBuf;
use minicbor::{Decode, Encode};
use query::evaluate::{Ballot, Fence};

use super::ReadSpec;

/// Asks a shard for the best match of a single-document write, and for permission to execute it
/// (`query::evaluate::probe`).
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct SeekCommand {
    /// The collection's name, for messages.
    #[n(0)]
    pub namespace: Namespace,
    /// How the statement finds its document.
    #[n(1)]
    pub target: ReadSpec,
    /// The statement's id.
    #[n(2)]
    pub statement_id: i32,
    /// The ballot of this attempt.
    #[n(3)]
    pub ballot: Ballot,
    /// For a member of a write queue: how many matches it wants to choose from.
    #[n(4)]
    pub choices: Option<u16>,
}

/// The first matches of a search, in the order of its sort.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub struct Choices {
    /// The matches.
    #[n(0)]
    pub documents: Vec<Choice>,
    /// Whether there is no other.
    #[n(1)]
    pub is_all: bool,
}

/// A match that a queue's worker may claim.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub struct Choice {
    /// Its shard.
    #[n(0)]
    pub shard: ShardId,
    /// Its sort key.
    #[cbor(n(1), with = "base::cbor::bytes")]
    pub sort_key: Bytes,
    /// Its key.
    #[cbor(
        n(2),
        encode_with = "base::cbor::bytes::encode",
        decode_with = "query::cbor::decode_one_document_key"
    )]
    pub key: Bytes,
    /// The time of its version.
    #[n(3)]
    pub version: Timestamp,
    /// That version.
    #[n(4)]
    pub document: DocBuf,
}

/// The reply to a [`SeekCommand`].
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub enum SeekReply {
    /// An earlier attempt at the statement was executed in this shard.
    #[n(0)]
    Executed,
    /// The shard may execute the statement.
    #[n(1)]
    Fenced {
        /// The permission.
        #[n(0)]
        fence: Fence,
        /// The sort key and the document key of the best match in this shard.
        #[cbor(
            n(1),
            encode_with = "base::cbor::bytes::encode",
            decode_with = "query::cbor::decode_ranked_key"
        )]
        found: Option<(Bytes, Bytes)>,
        /// If they were asked for: the matches of all shards that were searched with this one.
        #[n(2)]
        choices: Option<Choices>,
    },
    /// In a transaction, whose shards need no permission: the sort key and the document key of the best match in this shard.

    #[n(3)]
    Found(
        #[cbor(
            n(0),
            encode_with = "base::cbor::bytes::encode",
            decode_with = "query::cbor::decode_ranked_key"
        )]
        Option<(Bytes, Bytes)>,
    ),
    /// Another attempt has this higher ballot.
    #[n(2)]
    Outranked(#[n(0)] Ballot),
}
