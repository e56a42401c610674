//! The Raft log of a replica: what the owner loop writes to it, and when it removes entries.

pub(crate) mod compact;
pub(crate) mod witness;
pub(crate) mod writes;
