//! The store of data directory format 1. No new directory has it: a node uses it until `disk_store::legacy` has migrated it.

pub(crate) mod fjall_store;
