//! Assembles the three roles of a node into a [`Router`]. `wire` calls it with typed commands ([`command`]), and `rpc` with the requests
//! of other nodes ([`peer`]). They depend on no role directly.
//!
//! | crate | what it does |
//! |---|---|
//! | [`shard`] | executes operations on the replicas of this node, and sends them to those of others |
//! | [`controller`] | makes this node's replicas, indexes and reshards match the catalog; defines collections; balances the cluster |
//! | [`coordinator`] | takes a client's command to the shards that it affects, and merges their replies |
//!
//! Each depends only on those above it, and on [`cluster`], which has what they share.

mod node;
mod backend;

pub use backend::{
    AccessBackend, Backend, BackupBackend, ClusterBackend, CursorBackend, DefinitionBackend,
    ExecutionBackend, HistoryBackend, MonitoringBackend, ReadBackend, ShardingBackend, TransactionBackend,
    WriteBackend,
};
pub use cluster::client_operations::{
    ClientOperations, OperationId, REFUSAL_ADVICE, REFUSALS, REFUSES_CLIENTS,
};
pub use cluster::command::search_index::{SearchIndexChange, SearchIndexSelector};
pub use cluster::command::{buckets, config_database};
pub use cluster::context::{offload, overlap, read_time, transaction};
pub use cluster::cursor::CursorMetrics;
pub use cluster::members::Members;
pub use cluster::peer::{ClientRequest, SessionSelection};
pub use cluster::retry::{aborts_transaction, ends_command};
pub use cluster::search_indexes::open_segments;
pub use cluster::shard_machine::{Host, ShardHandle, ShardMachine};
pub use cluster::survey::{NodeAnswer, Survey, refresh_ms};
pub use cluster::{OperationContext, PlanStatistics, RouterOptions, command, peer};
pub use controller::ExpiryMetrics;
pub use controller::compact::Compacted;
pub use controller::copy_shard::CopyCounts;
pub use controller::nodes::preview::Shrink;
pub use controller::nodes::remove::NodeProgress;
pub use controller::nodes::{FIRST_NODE, found_cluster};
pub use controller::policies::PlacementRequest;
pub use controller::purge::PurgeProgress;
pub use controller::replication::ReplicationProgress;
pub use controller::sharding::{self, KeyCandidates, KeyRequest, ShardCount, ShardRequest, ShardSelector};
pub use coordinator::advice::leading_read;
pub use coordinator::second_disk::Changed;
pub use coordinator::transactions::{OpenTransaction, TransactionMetrics};
pub use node::Router;
pub use shard::directory::DirectoryMetrics;
pub use shard::executor::index_uses::UnusedIndex;
pub use shard::executor::metrics::QueryMetrics;
pub use shard::reads::pinned::PinnedMemory;
pub use shard::transactions::open::waits::LockWait;
