//! What is checked or recorded before a command runs: who the client is, what it may do, and whether this node may serve it.

pub(crate) mod audit;
pub(crate) mod authentication;
pub(crate) mod authorization;
pub(crate) mod audited_command;
pub(crate) mod encrypted_fields;
pub(crate) mod collection_uuid;
pub(crate) mod read_only;
pub(crate) mod removed_node;
pub(crate) mod other_cluster;
pub(crate) mod query_settings;
