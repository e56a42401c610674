//! The identity of a transaction, which the keys of a shard and the messages about the transaction contain.

use base::SessionId;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Identifies a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[cbor(map)]
pub struct TransactionId {
    /// The client's session.
    #[n(0)]
    pub session: SessionId,
    /// The transaction's number in the session.
    #[n(1)]
    pub number: i64,
}
