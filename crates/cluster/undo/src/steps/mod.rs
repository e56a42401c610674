//! The terms of an undo of documents: events as it sees them, the values that they move, and the writes that take them back.

pub(crate) mod entry;
pub(crate) mod values;
pub(crate) mod step;
pub(crate) mod forecast;
