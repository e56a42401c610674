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

mod backend;
pub mod buckets;
mod client_operations;
mod cluster;
pub mod command;
pub mod config_database;
mod controller;
mod coordinator;
mod cursor;
mod divide;
mod members;
pub mod peer;
mod plan_statistics;
pub mod read_time;
mod search_index;
mod serve;
mod shard_client;
mod shard_machine;
mod shard_service;
mod survey;
pub mod transaction;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use base::{BootId, Entropy, MemoryBudget, NodeId, SpillArea};
use cluster::Cluster;
use controller::Controller;
use coordinator::Coordinator;
use futures::future::BoxFuture;
use replica::spawn::Spawner;
use shard_client::ShardClient;
use shard_service::ShardService;

pub use backend::Backend;
pub use client_operations::{ClientOperations, ClientRequest, OperationId, SessionSelection};
pub use cluster::offload;
pub use cluster::retry::{aborts_transaction, ends_command};
pub use command::OperationContext;
pub use controller::ExpiryMetrics;
pub use controller::administer::NodeProgress;
pub use controller::copy_shard::CopyCounts;
pub use controller::nodes::{FIRST_NODE, found_cluster};
pub use controller::sharding::{self, ShardRequest, ShardSelector};
pub use coordinator::advice::leading_read;
pub use coordinator::transactions::{OpenTransaction, TRANSACTION_LIFETIME, TransactionMetrics};
pub use cursor::CursorMetrics;
pub use plan_statistics::PlanStatistics;
pub use search_index::{SearchIndexChange, SearchIndexSelector};
pub use shard_machine::{Host, ShardHandle, ShardMachine};
pub use shard_service::metrics::QueryMetrics;
pub use survey::{NodeAnswer, Survey, refresh_ms};

/// The parts that a router needs.
pub struct RouterOptions {
    /// This node.
    pub node: NodeId,
    /// The replicas of this node, including one of the catalog, and its clock.
    pub host: Arc<Host>,
    /// The connections to other nodes.
    pub peers: Arc<dyn peer::Peers>,
    /// Describes this process, for [`Router::cluster_status`].
    pub describe: Arc<dyn Fn() -> bson::Document + Send + Sync>,
    /// Randomness, for UUIDs and cursor ids.
    pub entropy: Arc<dyn Entropy>,
    /// Runs index builds and other background tasks.
    pub spawner: Arc<dyn Spawner>,
    /// The memory for this node's clients.
    pub memory: MemoryBudget,
    /// Where pipelines put what exceeds the memory of their stages. Without it, they fail.
    pub spill: Option<&'static dyn SpillArea>,
}

/// Executes commands. Each node has one, which all connections share.
pub struct Router {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    controller: Arc<Controller>,
    coordinator: Coordinator,
}

impl Router {
    /// A router without cursors. [`Router::keep_reconciled`] must run in the background.
    pub fn new(options: RouterOptions) -> Arc<Router> {
        let RouterOptions { node, host, peers, describe, entropy, spawner, memory, spill } = options;
        let boot = BootId(entropy.next_u64());
        let cluster = Arc::new(Cluster {
            node,
            clock: host.clock().clone(),
            host,
            peers,
            boot,
            seeds: AtomicU64::new(boot.0),
            entropy,
            spawner,
            memory,
            spill,
            clients: std::sync::OnceLock::new(),
            use_check: std::sync::OnceLock::new(),
            requests: AtomicU64::new(0),
            unreconciled: tokio::sync::Notify::new(),
        });
        let client = Arc::new_cyclic(|client: &Weak<ShardClient>| {
            ShardClient::new(cluster.clone(), Arc::new(ShardService::new(cluster.clone(), client.clone())))
        });
        let shards = Arc::clone(client.service());
        let controller = Controller::new(cluster.clone(), shards.clone(), client.clone(), describe);
        let coordinator = Coordinator::new(cluster.clone(), shards.clone(), client, controller.clone());
        Arc::new(Router { cluster, shards, controller, coordinator })
    }

    /// Makes this node's replicas match the catalog whenever it changes, and replaces damaged ones, until the task is
    /// dropped.
    pub fn keep_reconciled(&self) -> BoxFuture<'static, ()> {
        self.controller.clone().keep_reconciled()
    }

    /// Balances the cluster while this node leads the catalog, until the task is dropped.
    pub fn keep_balanced(&self) -> BoxFuture<'static, ()> {
        self.controller.clone().keep_balanced()
    }

    /// Deletes expired documents of the shards that this node leads, until the task is dropped.
    pub fn keep_expired(&self) -> BoxFuture<'static, ()> {
        self.controller.clone().keep_expired()
    }

    /// Looks for damage in this node's files and replicas, from time to time and on request, until the task is dropped.
    pub fn keep_scrubbed(&self) -> BoxFuture<'static, ()> {
        self.controller.clone().keep_scrubbed()
    }

    /// Closes cursors that have been idle for too long, and forgets dropped shards. Call it about once a minute.
    pub fn expire_cursors(&self) {
        self.coordinator.forget_dropped_shards();
        let now = self.cluster.clock.monotonic();
        self.coordinator.cursors().expire(now);
        self.coordinator.expire_transactions(now);
        self.shards.cursors().expire(now);
    }

    /// The number of cursors that this node holds for routers. Each is for one shard.
    pub fn open_cursor_parts(&self) -> usize {
        self.shards.cursors().len()
    }
}
