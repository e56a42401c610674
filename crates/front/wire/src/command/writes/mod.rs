//! The commands that write documents.

pub(crate) mod batch;
pub(crate) mod bulk_write;
pub(crate) mod config_writes;
pub(super) mod delete;
mod empty_timestamps;
pub(super) mod find_and_modify;
pub(super) mod insert;
mod insert_buckets;
pub(super) mod update;
