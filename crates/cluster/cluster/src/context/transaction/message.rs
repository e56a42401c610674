//! The part of a transaction's writes that goes to another node with an operation, and comes back with its reply.

use std::collections::BTreeSet;

use base::{LogIndex, ShardId};
use bytes::Bytes;
use catalog::CollectionRecord;
use document::DocBuf;
use minicbor::{Decode, Encode};
use query::change_log::TransactionEvents;
use query::encoding::{TAG_META, index_prefix};
use query::layered::Changes;
use query::staged::{Layer, Owner, Staging};
use query::transaction::{Retried, ShardAddress, TransactionId};

use super::Pairs;
use super::counters::Counting;
use super::events::Lane;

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
    /// in the shard.
    #[n(6)]
    pub events: Option<TransactionEvents>,
    /// In a request: that the transaction may be staged. In a reply: that it was, before `pairs` and `events` were written.
    #[n(7)]
    pub large: Option<Box<Large>>,
    /// In a request: that the primary locks the documents that the statement writes.
    #[n(30)]
    pub locking: Option<Locking>,
    /// In a request: that the primary should cache `pairs` and `unique`. In a reply: that it has.
    #[n(31)]
    pub caching: Option<Caching>,
    /// In a reply: a replica that has applied this index has all entries of the snapshot.
    #[n(32)]
    pub closed: Option<LogIndex>,
    /// With a commit: earlier transactions that the anchor may forget.
    #[n(33)]
    pub settled: Option<Vec<TransactionId>>,
    /// With a statement: that it may become a counter. In its reply: that it has. With a prepare or a commit: those of the shard.
    #[n(34)]
    pub counting: Option<Box<Counting>>,
}

/// What a statement does if another transaction has locked a document that it writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Locking {
    /// It fails, because waiting could be a deadlock.
    #[n(0)]
    NoWait,
    /// It waits a moment. The document is the first one of its transaction.
    #[n(1)]
    Wait,
    /// It waits a moment for a younger transaction. Its client has its reply already, and the two may want each other's documents.
    #[n(2)]
    WaitForYounger,
}

/// The versions of a transaction's writes in a message (`cached`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Caching {
    /// The message has only what was changed since this version. `None` if it has all.
    #[n(0)]
    pub since: Option<u64>,
    /// The version with these changes.
    #[n(1)]
    pub version: u64,
}

/// What an operation on another node needs of a transaction's writes.
pub struct Needed {
    /// The only documents that it reads. `None` if it may read any.
    pub documents: Option<BTreeSet<Bytes>>,
    /// Whether it checks unique indexes.
    pub unique: bool,
    /// Whether it commits or stages the events.
    pub events: bool,
    /// Whether the primary should cache what it gets.
    pub is_cached: bool,
}

impl Needed {
    /// The changes of the operation's shard that it may read, in any order.
    pub(super) fn pairs(&self, record: &CollectionRecord, changes: &Changes) -> Pairs {
        let owned = |(key, value): (&Bytes, &Option<Bytes>)| (key.clone(), value.clone());
        let Some(documents) = &self.documents else { return changes.iter().map(owned).collect() };
        let unique =
            record.indexes.iter().filter(|(spec, _)| self.unique && spec.options.refuses_duplicates());
        let prefixes = Vec::from_iter(
            unique.map(|(spec, _)| index_prefix(spec.id)).chain([vec![TAG_META]]).map(Bytes::from),
        );
        let documents = documents.iter().filter_map(|key| changes.get_key_value(key));
        with_prefixes(changes, &prefixes).chain(documents).map(owned).collect()
    }
}

/// The prefixes of the entries of a collection's global unique indexes.
pub(super) fn global_prefixes(record: &CollectionRecord) -> Vec<Bytes> {
    record.global_indexes().map(|index| index_prefix(index.id).into()).collect()
}

/// The changes whose keys begin with one of these.
pub(super) fn with_prefixes<'a>(
    changes: &'a Changes,
    prefixes: &'a [Bytes],
) -> impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)> {
    prefixes.iter().flat_map(|prefix| {
        changes.range::<Bytes, _>(prefix..).take_while(move |(key, _)| key.starts_with(prefix))
    })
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
    /// What the shard has staged before these.
    #[n(3)]
    pub staged: Option<Layer>,
}

impl UniqueEntries {
    /// `None` if there is nothing.
    pub(super) fn new<'a>(
        shard: ShardId,
        entries: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>,
        staged: Option<&Layer>,
    ) -> Option<UniqueEntries> {
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        for (key, value) in entries {
            if value.is_some() { &mut added } else { &mut removed }.push(key.clone());
        }
        added.sort_unstable();
        removed.sort_unstable();
        let is_empty = added.is_empty() && removed.is_empty() && staged.is_none();
        (!is_empty).then(|| UniqueEntries { shard, added, removed, staged: staged.cloned() })
    }

    /// Whether a new entry has this index and these fields.
    pub fn adds(&self, key: &Bytes) -> bool {
        let next = self.added.get(self.added.partition_point(|entry| entry < key));
        next.is_some_and(|entry| entry.starts_with(key))
    }
}
