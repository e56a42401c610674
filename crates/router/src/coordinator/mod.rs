//! The coordinator: takes a client's command to the shards that it affects, and merges their replies.
//!
//! Each job is a type, which holds only types from the rows above its own:
//!
//! | type | job |
//! |---|---|
//! | [`Transactions`] | snapshots, open transactions, and two-phase commit |
//! | [`Writes`] | routes and retries writes |
//! | [`Statistics`], [`Advisor`], [`CatalogViews`] | describe collections, plans and the catalog |
//! | [`ChangeStreams`] | merges the change logs into streams |
//! | [`Cursors`] | keeps what does not fit into a batch |
//! | [`Reads`] | queries and aggregations |
//! | [`Backups`] | what a backup reads |
//!
//! [`Coordinator`] builds them, and executes the few commands that need several of them (`get_more`, `at_time`).
//!
//! Always holds: a collection is looked up in this node's copy of the catalog. Before the coordinator reports that it does not exist, a
//! linearizable read of the catalog confirms it.

// Ways to ask shards.
mod route;
mod together;
mod locate;
mod batch_size;

mod read_times;
pub(crate) mod transactions;
mod writes;
mod statistics;
pub(crate) mod advice;
mod catalog_views;
pub(crate) mod changes;

mod cursors;
mod reads;

mod backup;
mod get_more;
mod at_time;

use std::sync::Arc;

use base::limits::{CURSORS_MAX, CURSORS_PER_CONNECTION_MAX};
use base::{MonoTime, Result};
use futures::FutureExt;

use self::advice::Advisor;
use self::backup::Backups;
use self::catalog_views::CatalogViews;
use self::changes::{ChangeStreams, is_change_stream};
use self::cursors::Cursors;
use self::reads::Reads;
use self::statistics::Statistics;
use self::transactions::Transactions;
use self::writes::Writes;
use crate::OperationContext;
use crate::cluster::Cluster;
use crate::command::{AggregateCommand, CursorReply};
use crate::controller::{Definitions, Status};
use crate::cursor::Registry;
use crate::shard_client::ShardClient;
use crate::shard_service::ShardService;

/// See the module's comment.
pub(crate) struct Coordinator {
    cluster: Arc<Cluster>,
    client: Arc<ShardClient>,
    definitions: Arc<Definitions>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) writes: Arc<Writes>,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) advisor: Arc<Advisor>,
    pub(crate) changes: Arc<ChangeStreams>,
    pub(crate) cursors: Arc<Cursors>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) backups: Backups,
}

impl Coordinator {
    /// A coordinator without cursors.
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        shards: Arc<ShardService>,
        client: Arc<ShardClient>,
        definitions: Arc<Definitions>,
        status: &Arc<Status>,
    ) -> Coordinator {
        let registry = Arc::new(Registry::new(CURSORS_MAX, CURSORS_PER_CONNECTION_MAX));
        // Weak, so that a cursor may hold what holds the transactions.
        let open = Arc::downgrade(&registry);
        let close_cursor = Box::new(move |cursor| _ = open.upgrade().map(|open| open.kill(cursor)));
        let transactions = Arc::new(Transactions::new(cluster.clone(), client.clone(), close_cursor));
        let writes = Arc::new(Writes::new(&cluster, &shards, &client, &definitions, &transactions));
        let statistics = Arc::new(Statistics::new(&cluster, &client));
        let advisor = Arc::new(Advisor::new(&cluster, &client));
        let catalog_views = Arc::new(CatalogViews::new(&cluster, &client, status));
        let changes = Arc::new(ChangeStreams::new(cluster.clone(), shards.clone()));
        let cursors = Arc::new(Cursors::new(&cluster, &transactions, &registry));
        let reads = Arc::new(Reads {
            cluster: cluster.clone(),
            shards,
            client: client.clone(),
            definitions: definitions.clone(),
            writes: writes.clone(),
            statistics: statistics.clone(),
            advisor: advisor.clone(),
            catalog_views,
            cursors: cursors.clone(),
        });
        let backups = Backups::new(&cluster, &transactions, &reads);
        Coordinator {
            cluster,
            client,
            definitions,
            transactions,
            writes,
            statistics,
            advisor,
            changes,
            cursors,
            reads,
            backups,
        }
    }

    /// Forgets idle cursors, old transactions, and the shards of dropped collections.
    pub(crate) fn expire(&self, now: MonoTime) {
        self.client.forget_dropped();
        self.cursors.registry().expire(now);
        self.transactions.expire(now);
    }

    /// `aggregate`, which may open a change stream.
    pub(crate) async fn aggregate(
        &self,
        cx: &OperationContext,
        command: AggregateCommand,
    ) -> Result<CursorReply> {
        if !is_change_stream(&command.pipeline) {
            return self.reads.aggregate(cx, command).await;
        }
        self.cursors.reply_with_stream(cx, self.changes.watch(&self.reads, cx, command).boxed().await?)
    }

    /// See [`crate::BackupBackend::changes`].
    pub(crate) async fn watch_everything(
        &self,
        cx: &OperationContext,
        after: Option<String>,
    ) -> Result<CursorReply> {
        self.cursors.reply_with_stream(cx, self.changes.watch_everything(&self.reads, cx, after).await?)
    }
}
