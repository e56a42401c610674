//! The [`Router`] of a node: it puts the roles together, and is what `server` and `rpc` call. Client commands reach it through
//! `backend`.

mod first_use;
mod members;
mod scripts;
mod serve;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use base::ShardId;
use cluster::{ClientOperations, Cluster, RouterOptions};
use controller::Controller;
use coordinator::Coordinator;
use futures::FutureExt;
use futures::future::BoxFuture;
use shard::ShardService;
use shard::client::ShardClient;
use shard::reads::pinned::PinnedMemory;

/// Executes commands. Each node has one, which all connections share.
pub struct Router {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) shards: Arc<ShardService>,
    pub(crate) controller: Arc<Controller>,
    pub(crate) coordinator: Coordinator,
    pub(crate) history: undo::History,
}

impl Router {
    /// A router without cursors. [`Router::keep_reconciled`] must run in the background.
    pub fn new(options: RouterOptions) -> Arc<Router> {
        let describe = Arc::clone(&options.describe);
        let cluster = Arc::new(Cluster::new(options));
        let client = ShardClient::new(&cluster);
        let shards = Arc::clone(client.service());
        let controller = Arc::new(Controller::new(&cluster, &shards, &client, &describe));
        let coordinator =
            Coordinator::new(cluster.clone(), client, controller.definitions.clone(), &controller.status);
        let history = undo::History::new(&cluster, &controller.definitions, &coordinator);
        Arc::new(Router { cluster, shards, controller, coordinator, history })
    }

    /// Makes this node's replicas match the catalog whenever it changes, and replaces damaged ones, until the task is
    /// dropped.
    pub fn keep_reconciled(&self) -> BoxFuture<'static, ()> {
        self.controller.clone().keep_reconciled()
    }

    /// Balances the cluster while this node leads the catalog, until the task is dropped.
    pub fn keep_balanced(&self) -> BoxFuture<'static, ()> {
        self.controller.balancer.clone().keep_balanced()
    }

    /// Deletes expired documents and old events of the shards that this node leads, until the task is dropped.
    pub fn keep_expired(&self) -> BoxFuture<'static, ()> {
        self.controller.clone().keep_expired()
    }

    /// Builds and merges the segments of search indexes and columns, until the task is dropped.
    pub fn keep_indexed(&self) -> BoxFuture<'static, ()> {
        let indexes = controller::segment_upkeep::keep_indexed(self.cluster.clone());
        let columns = controller::column_upkeep::keep_columns(self.cluster.clone());
        futures::future::join(indexes, columns).map(drop).boxed()
    }

    /// Looks for damage in this node's files and replicas, from time to time and on request, until the task is dropped.
    pub fn keep_scrubbed(&self) -> BoxFuture<'static, ()> {
        self.controller.scrubber.clone().keep_scrubbed()
    }

    /// Rewrites this node's replicas without the values of removed histories. See [`controller::purge::purge`].
    pub fn purge<'a>(
        &'a self,
        requests: &'a [catalog::ErasureRequest],
        progress: &'a mut controller::purge::PurgeProgress,
    ) -> BoxFuture<'a, base::Result<BTreeSet<ShardId>>> {
        controller::purge::purge(&self.cluster, requests, progress).boxed()
    }

    /// Says how large this node's disk is, of which the change logs may take a part.
    pub fn set_disk_size(&self, bytes: u64) {
        self.controller.change_logs.set_disk_size(bytes);
    }

    /// Sets how much memory a transaction keeps for a shard before the shard stages it. Tests make it small.
    pub fn set_staging_threshold(&self, bytes: usize) {
        self.cluster.transactions.set_staging_threshold(bytes);
    }

    /// Lets reads use the key directory even where it does not pay, and builds small tables again too. For tests.
    pub fn use_directory_eagerly(&self) {
        self.shards.directory.set_eager();
    }

    /// Gives the tables of the key directory only this much memory. For tests.
    pub fn limit_directory(&self, bytes_max: usize) {
        self.shards.directory.limit(bytes_max);
    }

    /// Lets index builds scan small shards as they do large ones. For tests.
    pub fn build_in_tiny_runs(&self) {
        self.controller.use_tiny_runs();
    }

    /// Lets reshards copy small shards as they do large ones. For tests.
    pub fn copy_in_tiny_pieces(&self) {
        self.controller.reshard_copies.use_tiny_pieces();
        self.controller.vacate_small_shards();
    }

    /// Lets the reshards that this node begins build even small targets from tables. For tests.
    pub fn build_small_targets(&self) {
        self.controller.resharding.build_small_targets();
    }

    /// Whether this node relies on a promise that the catalog gets no further entry up to a time. For tests.
    pub fn has_closed_catalog_ahead(&self, time: base::Timestamp) -> bool {
        self.cluster.cutoffs.closed_ahead.covers(time)
    }

    /// Sets where the operations of this node's clients are found. Call it before clients are served.
    pub fn set_client_operations(&self, clients: Weak<dyn ClientOperations>) {
        assert!(self.cluster.clients.local.set(clients).is_ok(), "a node has one list of clients");
    }

    /// Closes cursors that have been idle for too long, forgets dropped shards, and dates the uses of indexes. Call it about once a minute.
    pub fn expire_cursors(&self) {
        let now = self.cluster.clock.monotonic();
        self.coordinator.expire(now);
        self.shards.reader.cursors().expire(now);
        self.shards.directory.sweep();
        self.shards.executor.date_index_uses();
    }

    /// Protects the snapshots of transactions that take longer than most. Call it several times a second.
    pub fn announce_lasting_transactions(&self) {
        self.coordinator.transactions.announce_lasting();
    }

    /// The state of [`Router::limit_pinned`], before its first call.
    pub fn pinned_memory(&self) -> PinnedMemory {
        self.shards.reader.pinned_memory()
    }

    /// Keeps what read views pin within the memory budget. Call it a few times a second, from a thread that may block.
    pub fn limit_pinned(&self, pinned: &mut PinnedMemory) {
        self.shards.reader.limit_pinned(pinned);
    }

    /// The number of cursors that this node holds for routers. Each is for one shard.
    pub fn open_cursor_parts(&self) -> usize {
        self.shards.reader.cursors().open()
    }
}
