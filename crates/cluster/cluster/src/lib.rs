//! What the three roles of a node share: the commands of clients, the messages between nodes, and this node's view of the cluster.
//!
//! The roles are the crates `shard`, `controller` and `coordinator`, and `router` assembles them. Always holds: a write that may be
//! sent again has an identity, so that it is executed once.

// What the roles say to each other, and the cursors that two of them keep.
pub mod context;
pub mod command;
pub mod peer;
pub mod cursor;

// This node's view of the cluster.
mod local;

pub use context::OperationContext;
pub use context::plan_statistics::PlanStatistics;
pub use local::client_operations::ClientOperations;
pub use local::options::RouterOptions;
pub use local::shard_machine::{Host, ShardHandle};
pub use local::{
    Cluster, build_progress, catalog, client_operations, collation, cutoff, eval_contexts, failures,
    far_nodes, ids, large_documents, large_transactions, members, names, omissions, own_copies,
    placement_key, pulse, query_threads, read_at, replicas, reports, resolve, retry, search_indexes,
    shard_machine, survey, work,
};
pub use peer::ClientRequest;
