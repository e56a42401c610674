//! The messages of the key directory (`docs/decisions/069-key-directory.md`).

use base::{BootId, Epoch, IndexId, NodeId, RequestId, SessionId, ShardId, Term};
use bytes::Bytes;
use catalog::{CollectionRecord, ShardPlacement};
use document::HashRange;
use minicbor::{Decode, Encode};
use replica::pace::Priority;

/// A request to the primary of a shard, as the directory shard of some keys or as their location.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum DirectoryCommand {
    /// Which shards may have these keys?
    #[n(0)]
    Lookup(#[n(0)] KeyLookup),
    /// Discards the tables that have other indexes.
    #[n(1)]
    Revoke(#[n(0)] Layout),
    /// On return, each write that has registered keys or has got a fence before is in the store, or must begin again.
    #[n(2)]
    Barrier,
    /// A page of the hashes of an index's keys.
    #[n(3)]
    Keys {
        /// The index.
        #[n(0)]
        index: IndexId,
        /// The first and the last hash of each range that is wanted, in ascending order.
        #[n(1)]
        ranges: Vec<(u64, u64)>,
        /// Where the page begins. Empty for the first.
        #[cbor(n(2), with = "base::cbor::bytes")]
        from: Bytes,
        /// That of the scan. `None` from older programs, which pace only their requests.
        #[n(3)]
        priority: Option<Priority>,
    },
    /// A page of the sessions that have retry records, and where it begins.
    #[n(4)]
    Sessions(#[cbor(n(0), with = "base::cbor::bytes")] Bytes),
    /// Names a sealed source to a target that does not serve yet.
    #[n(5)]
    Succeed(#[n(0)] Predecessor),
}

/// What a table depends on in the definition of its collection.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Layout {
    /// The version of the shard map that has added its newest shard. Shards are named by their positions in it.
    #[n(0)]
    pub shards: Epoch,
    /// The indexes among which a statement chooses.
    #[n(1)]
    pub indexes: Vec<IndexId>,
}

impl Layout {
    /// The current layout of a collection.
    pub fn of(record: &CollectionRecord) -> Layout {
        let indexes = query::directory::indexes(record).map(|spec| spec.id).collect();
        Layout { shards: Layout::shards_of(record), indexes }
    }

    /// Only its [`Layout::shards`].
    pub fn shards_of(record: &CollectionRecord) -> Epoch {
        let newest = record.shard_map.shards.iter().map(|placement| placement.since).max();
        newest.unwrap_or(record.shard_map.epoch)
    }
}

/// A question to the directory shard of some keys.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct KeyLookup {
    /// The collection as the sender knows it.
    #[n(0)]
    pub layout: Layout,
    /// The index.
    #[n(1)]
    pub index: IndexId,
    /// The hashes of the keys.
    #[n(2)]
    pub hashes: Vec<u64>,
    /// What the directory shard does in the same step.
    #[n(3)]
    pub intent: Intent,
}

/// Why keys are looked up.
#[derive(Clone, Copy, Debug, Encode, Decode)]
#[cbor(map)]
pub enum Intent {
    /// To find their documents.
    #[n(0)]
    Read,
    /// The shard at this position is about to add them.
    #[n(1)]
    Register(#[n(0)] u16),
    /// For a retryable write. Only its first attempt gets an answer.
    #[n(2)]
    Claim(#[n(0)] Attempt),
}

/// An attempt at some statements of a retryable write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Attempt {
    /// The client's session.
    #[n(0)]
    pub session: SessionId,
    /// Its transaction number.
    #[n(1)]
    pub txn: i64,
    /// The lowest and the highest id of the statements.
    #[n(2)]
    pub statements: (i32, i32),
    /// The router that makes it.
    #[n(3)]
    pub router: BootId,
}

/// The reply to a [`DirectoryCommand`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum DirectoryReply {
    /// To `Lookup`. `None` if any shard may have the keys.
    #[n(0)]
    Locations(#[n(0)] Option<Listing>),
    /// To `Revoke`, `Barrier` and `Succeed`.
    #[n(1)]
    Done,
    /// To `Keys` and `Sessions`.
    #[n(2)]
    Page(#[n(0)] DirectoryPage),
}

/// The answer of a complete table.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Listing {
    /// The build that has made the table.
    #[n(0)]
    pub build: RequestId,
    /// The position of a key in the lookup, and that of a shard that may have it.
    #[n(1)]
    pub locations: Vec<(usize, u16)>,
}

/// A part of what a shard contributes to a table.
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct DirectoryPage {
    /// Hashes of keys.
    #[n(0)]
    pub hashes: Vec<u64>,
    /// Sessions with a transaction number that they have used.
    #[n(1)]
    pub sessions: Vec<(SessionId, i64)>,
    /// Where the next page begins. Empty after the last.
    #[cbor(n(2), with = "base::cbor::bytes")]
    pub rest: Bytes,
}

/// A shard, in a form that outlasts its shard map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Location {
    /// Its id.
    #[n(0)]
    pub shard: ShardId,
    /// Its hashes.
    #[n(1)]
    pub hashes: HashRange,
}

impl Location {
    /// The shard of a placement.
    pub fn of(placement: &ShardPlacement) -> Location {
        Location { shard: placement.shard, hashes: placement.hashes }
    }
}

/// A former leader of a directory shard, which may still have its tables.
#[derive(Clone, Copy, Debug, Encode, Decode)]
#[cbor(array)]
pub struct Predecessor {
    /// The shard.
    #[n(0)]
    pub location: Location,
    /// The term in which it has led.
    #[n(1)]
    pub term: Term,
    /// Its node.
    #[n(2)]
    pub node: NodeId,
}

/// Asks a [`Predecessor`] for a page of a table. From then on, it answers no lookups in its term.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct TableRequest {
    /// Its shard.
    #[n(0)]
    pub shard: ShardId,
    /// Its term.
    #[n(1)]
    pub term: Term,
    /// The index of the table.
    #[n(2)]
    pub index: IndexId,
    /// The indexes that the table's layout must have.
    #[n(3)]
    pub indexes: Vec<IndexId>,
    /// The hashes that are still wanted.
    #[n(4)]
    pub hashes: Option<HashRange>,
    /// The last session of the earlier pages.
    #[n(5)]
    pub sessions_after: Option<SessionId>,
}

/// The reply to a [`TableRequest`].
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct TablePage {
    /// The hashes of the keys that each location may have, as far as the table keeps their bits.
    #[n(0)]
    pub keys: Vec<(Location, Vec<u64>)>,
    /// The first hash of the next page, if there is one.
    #[n(1)]
    pub rest: Option<u64>,
    /// The first hash for which the table had no memory.
    #[n(2)]
    pub unknown_from: Option<u64>,
    /// The next sessions with their highest transaction numbers. Empty after the last.
    #[n(3)]
    pub sessions: Vec<(SessionId, i64)>,
    /// If the table has not inherited yet: its own predecessors, which have the other entries, in the order of their hashes.
    #[n(4)]
    pub earlier: Option<Vec<Predecessor>>,
}
