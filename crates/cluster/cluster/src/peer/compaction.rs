//! The messages of `compact`.

use base::CollectionId;
use minicbor::{Decode, Encode};

/// Asks a node to free the unused space of its replicas of a collection.
#[derive(Clone, Copy, Debug, Encode, Decode)]
#[cbor(map)]
pub struct CompactRequest {
    /// The collection.
    #[n(0)]
    pub collection: CollectionId,
    /// See [`CompactCommand`].
    #[n(1)]
    pub command: CompactCommand,
}

/// The options of `compact`.
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct CompactCommand {
    /// Whether the space is only estimated.
    #[n(0)]
    pub is_dry_run: bool,
    /// A node that estimates less does nothing.
    #[n(1)]
    pub unused_bytes_min: u64,
}
