//! The messages with which nodes tell each other where they are.

use std::collections::BTreeMap;

use base::NodeId;
use minicbor::{Decode, Encode};

/// What a node says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Introduction {
    #[n(0)]
    pub(crate) cluster_id: String,
    #[n(1)]
    pub(crate) from: NodeId,
    /// The node that the sender expects to reach.
    #[n(2)]
    pub(crate) to: NodeId,
    /// Where other nodes reach the sender, `host:port`.
    #[n(3)]
    pub(crate) address: String,
}

/// The answer to an introduction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct KnownAddresses {
    #[n(0)]
    pub(crate) members: BTreeMap<NodeId, String>,
}
