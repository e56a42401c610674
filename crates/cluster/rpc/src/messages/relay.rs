//! The message of a connection that a third node relays.

use base::NodeId;
use bytes::Bytes;
use minicbor::{Decode, Encode};

use super::hello::Hello;

/// A piece of the connection. The relay cannot read it, because the two ends have TLS of their own.
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Relayed {
    /// The caller, in its first message.
    #[n(0)]
    pub(crate) hello: Option<Hello>,
    /// The node to connect it to, in that message too.
    #[n(1)]
    pub(crate) to: Option<NodeId>,
    #[cbor(n(2), with = "base::cbor::bytes")]
    pub(crate) bytes: Bytes,
}
