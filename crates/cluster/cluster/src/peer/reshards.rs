//! How the builder of a reshard's target reads the scan of a source (`controller::copy_shard`).
//!
//! Always holds: a request names its position, so it may be repeated, and may go to a later primary.

use base::{ReshardId, ShardId};
use bytes::Bytes;
use document::HashRange;
use minicbor::{Decode, Encode};
use query::copy::Page;
use replica::pace::Priority;

/// Asks the node of a source's primary for the next page of a target.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct SourcePageRequest {
    /// The source.
    #[n(0)]
    pub source: ShardId,
    /// The reshard.
    #[n(1)]
    pub reshard: ReshardId,
    /// The hashes of the target.
    #[n(2)]
    pub hashes: HashRange,
    /// The key at which the previous page has ended. Empty for the first page.
    #[cbor(n(3), encode_with = "base::cbor::bytes::encode", decode_with = "query::cbor::decode_scanned_key")]
    pub after: Bytes,
}

/// The page that was asked for.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct SourcePage {
    /// The priority of the scan, which the builder takes over.
    #[n(0)]
    pub priority: Priority,
    /// Its keys and values.
    #[n(1)]
    pub page: Page,
}

/// What the primary of a source asks the node of some builders, while clients insert.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct BirthProgressRequest {
    /// The targets.
    #[n(0)]
    pub targets: Vec<ShardId>,
    /// Whether the inserts outrun their sorts and snapshots.
    #[n(1)]
    pub is_urgent: bool,
}
