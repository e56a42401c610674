//! Requests to the search indexes of a shard. A shard keeps nothing between them, so any replica can continue a search.

use base::{Epoch, LogIndex, ShardId};
use bytes::Bytes;
use document::DocBuf;
use fulltext::{Omissions, Statistics, Synonyms, Totals};
use minicbor::{Decode, Encode};

use crate::command::{ReadSpec, ScanSize};

/// Work with one search index.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct SearchCommand {
    /// The id of the index.
    #[n(0)]
    pub index: String,
    /// The version of its definition.
    #[n(1)]
    pub version: i64,
    /// What is wanted of it.
    #[n(2)]
    pub work: SearchWork,
    /// Further shards that the node searches as one with the first, as in a scan.
    #[n(3)]
    pub others: Vec<(ShardId, Epoch)>,
}

/// See [`SearchCommand`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum SearchWork {
    /// How far the replica has built it.
    #[n(0)]
    Progress,
    /// The shard's part of the statistics that the scores of a text search depend on.
    #[n(1)]
    Statistics(#[n(0)] SearchQuery),
    /// The best documents.
    #[n(2)]
    Page(#[n(0)] SearchQuery, #[n(1)] PageRequest),
}

/// What is searched for.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct SearchQuery {
    /// The argument of a `$search`, or a whole `$vectorSearch` that was resolved.
    #[n(0)]
    pub stage: DocBuf,
    /// The options of its command.
    #[n(1)]
    pub read: Box<ReadSpec>,
    /// Those that concern its words.
    #[n(2)]
    pub synonyms: Synonyms,
    /// Those of the whole collection. Without them, the shard uses its own, and returns them.
    #[n(3)]
    pub statistics: Option<Statistics>,
}

/// Which hits are wanted.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct PageRequest {
    /// Only those with a later rank.
    #[cbor(n(0), with = "base::cbor::bytes")]
    pub after: Option<Bytes>,
    /// How many. The first one may exceed the bytes.
    #[n(1)]
    pub size: ScanSize,
    /// Whether all matches are counted too.
    #[n(2)]
    pub wants_totals: bool,
}

/// The reply to a [`SearchCommand`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum SearchReply {
    /// To `Progress`, for each shard.
    #[n(0)]
    Progress(#[n(0)] Vec<BuildProgress>),
    /// To `Statistics`.
    #[n(1)]
    Statistics(#[n(0)] Statistics),
    /// To `Page`.
    #[n(2)]
    Page(#[n(0)] HitPage),
    /// To the first page of a vector search: the segments cannot serve it now, and a scan can.
    #[n(3)]
    NeedsScan,
}

/// The state of a search index on one replica.
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct BuildProgress {
    /// The documents of the shard.
    #[n(0)]
    pub documents: u64,
    /// While it is being built: how many of them the build has passed.
    #[n(1)]
    pub passed: Option<u64>,
    /// The number of its segments.
    #[n(2)]
    pub segments: u64,
    /// Their size.
    #[n(3)]
    pub bytes: u64,
    /// Why its background work fails.
    #[n(4)]
    pub failure: Option<String>,
    /// The documents that it has only in part, if there are any.
    #[n(5)]
    pub omissions: Option<Omissions>,
    /// How many of its segments are still to be revised, if any are.
    #[n(6)]
    pub outdated_segments: Option<u64>,
}

/// The hits of the shards of one request, in the order of their ranks.
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct HitPage {
    /// The hits.
    #[n(0)]
    pub hits: Vec<RankedHit>,
    /// Whether others may follow the last one.
    #[n(1)]
    pub has_more: bool,
    /// See [`PageRequest::wants_totals`].
    #[n(2)]
    pub totals: Totals,
    /// What the replicas of the other shards had applied.
    #[n(4)]
    pub others_applied: Vec<(ShardId, LogIndex)>,
    /// See [`SearchQuery::statistics`].
    #[n(3)]
    pub statistics: Option<Statistics>,
}

/// A document that a search has found.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(array)]
pub struct RankedHit {
    /// Its place among the hits of all shards. Lower bytes come first.
    #[cbor(n(0), with = "base::cbor::bytes")]
    pub rank: Bytes,
    /// Its score.
    #[n(1)]
    pub score: f64,
    /// The document.
    #[n(2)]
    pub document: DocBuf,
}
