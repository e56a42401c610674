//! What nodes send to each other. Numbers of fields and variants keep their meaning for ever.

pub(crate) mod frame;
pub(crate) mod hello;
pub(crate) mod introduction;
pub(crate) mod member;
pub(crate) mod raft_message;
pub(crate) mod relay;
pub(crate) mod snapshot;
