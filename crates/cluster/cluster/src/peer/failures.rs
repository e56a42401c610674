//! Names the work whose error a node keeps out of the catalog (`WithheldErrors::withhold`).

use base::{CollectionId, IndexId, ReshardId};
use minicbor::{Decode, Encode};

/// Work on a collection that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub enum FailedWork {
    /// The build of an index.
    #[n(0)]
    Index(#[n(0)] CollectionId, #[n(1)] IndexId),
    /// A reshard.
    #[n(1)]
    Reshard(#[n(0)] CollectionId, #[n(1)] ReshardId),
}
