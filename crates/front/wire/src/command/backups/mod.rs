//! The commands of `psdb backup`. They are specific to PSDB.

pub(super) mod hold;
pub(super) mod reads;
pub(super) mod restore_access;
