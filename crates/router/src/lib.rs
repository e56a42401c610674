//! Divides a client's command into operations on shards and merges their replies.
//!
//! `wire` calls it with typed commands ([`command`]), and `rpc` with the requests of other nodes ([`peer`]). A
//! [`Router`] has three roles. Each depends only on those below it:
//!
//! | role | what it does |
//! |---|---|
//! | [`coordinator`] | takes a client's command to the shards that it affects, and merges their replies |
//! | [`controller`] | makes this node's replicas, indexes and reshards match the catalog; defines collections; balances the cluster |
//! | [`shard_service`] | executes operations on the shards that this node hosts |
//!
//! The first two use [`shard_client`] to send an operation to the shard service on the node of the shard's primary.
//! All roles share [`cluster`], this node's view of the cluster. Always holds: a write that may be sent again has an
//! identity, so that it is executed once.

// What the roles say to each other, and the cursors that two of them keep.
mod context;
pub mod command;
pub mod peer;
mod cursor;

// This node's view of the cluster.
mod cluster;

// The roles, and the client through which the upper two reach shards.
mod shard_service;
mod shard_client;
mod controller;
mod coordinator;

// The router as a whole, and the traits through which client commands use it.
mod node;
mod backend;

pub use backend::{
    AccessBackend, Backend, BackupBackend, ClusterBackend, CursorBackend, DefinitionBackend,
    ExecutionBackend, MonitoringBackend, ReadBackend, ShardingBackend, TransactionBackend, WriteBackend,
};
pub use cluster::client_operations::{ClientOperations, OperationId, REFUSALS};
pub use cluster::members::Members;
pub use cluster::retry::{aborts_transaction, ends_command};
pub use cluster::search_indexes::open_segments;
pub use cluster::shard_machine::{Host, ShardHandle, ShardMachine};
pub use cluster::survey::{NodeAnswer, Survey, refresh_ms};
pub use command::search_index::{SearchIndexChange, SearchIndexSelector};
pub use command::{buckets, config_database};
pub use context::plan_statistics::PlanStatistics;
pub use context::{OperationContext, offload, read_time, transaction};
pub use controller::ExpiryMetrics;
pub use controller::compact::Compacted;
pub use controller::copy_shard::CopyCounts;
pub use controller::nodes::remove::NodeProgress;
pub use controller::nodes::{FIRST_NODE, found_cluster};
pub use controller::replication::ReplicationProgress;
pub use controller::sharding::{self, ShardRequest, ShardSelector};
pub use coordinator::advice::leading_read;
pub use coordinator::transactions::{OpenTransaction, TRANSACTION_LIFETIME, TransactionMetrics};
pub use cursor::CursorMetrics;
pub use node::{Router, RouterOptions};
pub use peer::{ClientRequest, SessionSelection};
pub use shard_service::directory::DirectoryMetrics;
pub use shard_service::index_uses::UnusedIndex;
pub use shard_service::metrics::QueryMetrics;
pub use shard_service::open_transactions::waits::LockWait;
pub use shard_service::pinned::PinnedMemory;
