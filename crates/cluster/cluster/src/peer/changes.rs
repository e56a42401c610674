//! What a router asks other nodes for change streams, and for the snapshots of transactions.

use base::{BootId, CollectionId, LogIndex, ShardId, Timestamp};
use minicbor::{Decode, Encode};
use query::change_log::{LogPage, LogRead};
use replica::activity::{ChangeNumber, Report};

use super::{PeerFailure, decode_for_each_operation};

/// A request for a node's report (`replica::activity`).
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct ReportRequest {
    /// The last report that the sender has received. Without one, the report has all replicas.
    #[n(0)]
    pub since: Option<(BootId, ChangeNumber)>,
    /// For how many milliseconds the node waits until the catalog or a shard of `collections` has made progress.
    #[n(1)]
    pub hold_ms: u32,
    /// `None` for all.
    #[n(2)]
    pub collections: Option<Vec<CollectionId>>,
    /// For a snapshot: the node waits instead until its leaders have applied their entries up to this time.
    #[n(3)]
    pub applied_until: Option<Timestamp>,
}

/// The reply to a [`ReportRequest`].
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct ReportReply {
    /// The process that has numbered the changes.
    #[n(0)]
    pub boot: BootId,
    /// The report.
    #[n(1)]
    pub report: Report,
}

/// A read of a log in a shard's keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ShardRead {
    /// The shard.
    #[n(0)]
    pub shard: ShardId,
    /// The index that the replica must have applied. `None` if it must be the primary.
    #[n(1)]
    pub applied: Option<LogIndex>,
    /// The events.
    #[n(2)]
    pub read: LogRead,
}

/// Reads of several shards on one node.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(transparent)]
pub struct ShardReads(#[cbor(n(0), decode_with = "decode_for_each_operation")] pub Vec<ShardRead>);

/// The reply to [`ShardReads`], in their order.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(transparent)]
pub struct LogPages(
    #[cbor(n(0), decode_with = "decode_for_each_operation")] pub Vec<Result<LogPage, PeerFailure>>,
);
