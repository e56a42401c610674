//! Builds the jobs of the coordinator, and executes the commands that need several of them.

use std::sync::Arc;

use base::limits::{CURSORS_MAX, CURSORS_PER_CONNECTION_MAX};
use base::{MonoTime, Result};
use cluster::command::{AggregateCommand, CursorReply};
use cluster::cursor::Registry;
use cluster::{Cluster, OperationContext};
use controller::{Definitions, Status};
use futures::FutureExt;
use shard::client::ShardClient;

use crate::advice::Advisor;
use crate::backup::Backups;
use crate::catalog_views::CatalogViews;
use crate::changes::{ChangeStreams, is_change_stream};
use crate::dispatch::Dispatcher;

use crate::read_times::ReadTimes;
use crate::reads::Reads;
use crate::reads::cursors::Cursors;
use crate::second_disk::SecondDisk;
use crate::statistics::Statistics;
use crate::transactions::Transactions;
use crate::writes::Writes;

/// The coordinator role of one node's router.
pub struct Coordinator {
    pub(crate) cluster: Arc<Cluster>,
    /// The way to the shards.
    pub dispatcher: Arc<Dispatcher>,
    pub(crate) definitions: Arc<Definitions>,
    /// Snapshots, open transactions, and their commits.
    pub transactions: Arc<Transactions>,
    /// Inserts, updates and deletes.
    pub writes: Arc<Writes>,
    /// The sizes of collections and indexes.
    pub statistics: Arc<Statistics>,
    /// Suggests indexes.
    pub advisor: Arc<Advisor>,
    /// Change streams.
    pub changes: Arc<ChangeStreams>,
    /// The open cursors of clients.
    pub cursors: Arc<Cursors>,
    /// Lets replies wait for the second copies of pairs.
    pub second_disk: SecondDisk,
    /// Queries and aggregations.
    pub reads: Arc<Reads>,
    /// What a backup reads.
    pub backups: Backups,
}

impl Coordinator {
    /// A coordinator without cursors.
    pub fn new(
        cluster: Arc<Cluster>,
        client: Arc<ShardClient>,
        definitions: Arc<Definitions>,
        status: &Arc<Status>,
    ) -> Coordinator {
        let registry = Arc::new(Registry::new(CURSORS_MAX, CURSORS_PER_CONNECTION_MAX));
        // Weak, so that a cursor may hold what holds the transactions.
        let open = Arc::downgrade(&registry);
        let close_cursor = Box::new(move |cursor| _ = open.upgrade().map(|open| open.kill(cursor)));
        let read_times = Arc::new(ReadTimes::new(cluster.clone()));
        let dispatcher = Arc::new(Dispatcher::new(&client, &read_times));
        let transactions =
            Arc::new(Transactions::new(cluster.clone(), dispatcher.clone(), read_times, close_cursor));
        let writes = Arc::new(Writes::new(&cluster, &dispatcher, &definitions, &transactions));
        let statistics = Arc::new(Statistics { cluster: cluster.clone(), dispatcher: dispatcher.clone() });
        let advisor = Arc::new(Advisor { cluster: cluster.clone(), dispatcher: dispatcher.clone() });
        let changes = Arc::new(ChangeStreams::new(cluster.clone(), client.service().clone()));
        let catalog_views = Arc::new(CatalogViews {
            cluster: cluster.clone(),
            dispatcher: dispatcher.clone(),
            status: status.clone(),
            changes: changes.clone(),
        });
        let cursors = Arc::new(Cursors::new(&cluster, &transactions, &registry));
        let reads = Arc::new(Reads {
            cluster: cluster.clone(),
            dispatcher: dispatcher.clone(),
            definitions: definitions.clone(),
            writes: writes.clone(),
            statistics: statistics.clone(),
            advisor: advisor.clone(),
            catalog_views,
            cursors: cursors.clone(),
        });
        let second_disk = SecondDisk { dispatcher: dispatcher.clone() };
        let backups = Backups::new(&cluster, &transactions, &reads);

        Coordinator {
            cluster,
            dispatcher,
            definitions,
            transactions,
            writes,
            statistics,
            advisor,
            changes,
            cursors,
            second_disk,
            reads,
            backups,
        }
    }

    /// Forgets idle cursors, old transactions, and the shards of dropped collections.
    pub fn expire(&self, now: MonoTime) {
        self.dispatcher.forget_dropped();
        self.cursors.registry().expire(now);
        self.dispatcher.renew_cursors();
        self.transactions.expire(now);
    }

    /// `aggregate`, which may open a change stream.
    pub async fn aggregate(&self, cx: &OperationContext, command: AggregateCommand) -> Result<CursorReply> {
        if !is_change_stream(&command.pipeline) {
            return self.reads.aggregate(cx, command).await;
        }
        let opened = self.changes.watch(&self.reads, cx, command).boxed().await?;
        if cx.reads.is_majority && !opened.batch.is_empty() && self.second_disk.is_needed() {
            self.second_disk.after_events(cx, &opened.scope).boxed().await?;
        }
        self.cursors.reply_with_stream(cx, opened)
    }

    /// See `router::BackupBackend::changes`.
    pub async fn watch_everything(
        &self,
        cx: &OperationContext,
        after: Option<String>,
    ) -> Result<CursorReply> {
        self.cursors.reply_with_stream(cx, self.changes.watch_everything(&self.reads, cx, after).await?)
    }
}
