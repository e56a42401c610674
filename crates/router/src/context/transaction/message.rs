//! The part of a transaction's writes that goes to another node with an operation, and comes back with its reply.

use base::ShardId;
use bytes::Bytes;
use catalog::CollectionRecord;
use document::DocBuf;
use minicbor::{Decode, Encode};
use query::change_log::TransactionEvents;
use query::encoding::index_prefix;
use query::staged::{Layer, Owner, Staging};
use query::transaction::{Retried, ShardAddress};

use super::events::Lane;
use super::shard::ShardWrites;

/// What a transaction has written to a shard, in messages between nodes.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Written {
    /// The shard. `None` if the transaction has not written to it.
    #[n(0)]
    pub shard: Option<ShardAddress>,
    /// The changed keys of the shard with their new values. `None` for keys that are deleted.
    #[cbor(
        n(1),
        encode_with = "base::cbor::bytes::encode",
        decode_with = "query::cbor::decode_written_pairs"
    )]
    pub pairs: Vec<(Bytes, Option<Bytes>)>,
    /// Whether the collection was created after the transaction's snapshot. Then the shard was empty.
    #[cbor(n(2), default)]
    pub is_new: bool,
    /// Documents that the shard has removed because they belong to other shards now.
    #[cbor(n(3), default)]
    pub moved: Vec<DocBuf>,
    /// For a command that is executed as a transaction of its own: how to recognise a retry of it.
    #[n(4)]
    pub retried: Option<Retried>,
    /// What it has written to global unique indexes in the other shards of the collection.
    #[cbor(n(5), default)]
    pub unique: Vec<UniqueEntries>,
    /// In a reply: the events of the statements, each with the id of its statement. At the end of the transaction: all its events
    /// in the shard. Since the cluster's version 6.
    #[n(6)]
    pub events: Option<TransactionEvents>,
    /// In a request: that the transaction may be staged. In a reply: that it was, before `pairs` and `events` were written. Since
    /// the cluster's version 9.
    #[n(7)]
    pub large: Option<Box<Large>>,
}

/// What another node needs to read and to extend the area of a transaction.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Large {
    /// The transaction.
    #[n(0)]
    pub owner: Owner,
    /// What the shard has staged.
    #[n(1)]
    pub staging: Option<Staging>,
    /// Whether the router has sent only some of the changes that it keeps. Then nothing can be staged.
    #[n(2)]
    pub is_partial: bool,
    /// Whether it has sent the events that it keeps.
    #[n(3)]
    pub has_events: bool,
    /// In a request: the slot for the events of the statement with the id 0. In a reply: the first one that is unused.
    #[n(4)]
    pub slot: u64,
    /// The numbers in a slot that the shard may use.
    #[n(5)]
    pub lane: Lane,
}

/// What a transaction has written to global unique indexes in one shard.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct UniqueEntries {
    /// The shard.
    #[n(0)]
    pub shard: ShardId,
    /// The keys of new index entries, sorted.
    #[cbor(n(1), with = "base::cbor::bytes")]
    pub added: Vec<Bytes>,
    /// The keys of removed index entries, sorted.
    #[cbor(n(2), with = "base::cbor::bytes")]
    pub removed: Vec<Bytes>,
    /// What the shard has staged before these. Since the cluster's version 9.
    #[n(3)]
    pub staged: Option<Layer>,
}

impl UniqueEntries {
    pub(super) fn new(record: &CollectionRecord, writes: &ShardWrites) -> UniqueEntries {
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        for index in record.global_indexes() {
            let prefix = Bytes::from(index_prefix(index.id));
            let entries = writes
                .content
                .changes
                .range(prefix.clone()..)
                .take_while(|(key, _)| key.starts_with(&prefix));
            for (key, value) in entries {
                if value.is_some() { &mut added } else { &mut removed }.push(key.clone());
            }
        }
        let staging = writes.content.staging.as_ref().filter(|_| record.global_indexes().next().is_some());
        UniqueEntries {
            shard: writes.address.shard,
            added,
            removed,
            staged: staging.map(|staging| staging.layer.clone()),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty() && self.staged.is_none()
    }

    /// Whether a new entry has this index and these fields.
    pub(crate) fn adds(&self, key: &Bytes) -> bool {
        let next = self.added.get(self.added.partition_point(|entry| entry < key));
        next.is_some_and(|entry| entry.starts_with(key))
    }
}
