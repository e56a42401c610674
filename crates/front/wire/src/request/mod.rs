//! The parts of a request that many commands share.

pub(crate) mod transfer;
pub(crate) mod fields;
pub(crate) mod period;
pub(crate) mod read_preference;
pub(crate) mod write_concern;
