//! Replaces an outdated archive: copies each of its logs to the archive of its database, and then drops it (`catalog::confinement`).
//!
//! The node of its primary does that, and the next one goes on with the logs that are left. Always holds: the catalog names the new place
//! of a log before the old one goes, so streams, backups and undos lose no event.

use std::sync::Arc;

use base::id::CATALOG_SHARD;
use base::{CollectionId, EventPosition, Result, Timestamp};
use catalog::Command;
use catalog::log::{EndedLog, LogRecord, ended_logs};
use cluster::ShardHandle;
use query::Failure;
use query::change_log::{LogHead, LogId};
use storage::Direction;

use super::Archiver;

impl Archiver {
    /// Replaces an outdated archive in the background, if this node's replica leads.
    pub(crate) fn replace_archive(self: &Arc<Self>, archive: CollectionId, replica: ShardHandle) {
        self.in_background(replica, move |archiver, replica| async move {
            archiver.replace(archive, &replica).await
        });
    }

    async fn replace(self: &Arc<Self>, archive: CollectionId, replica: &ShardHandle) -> Result<()> {
        let before = self.cluster.catalog.now().await?;
        for log in self.logs_in(archive).await? {
            // Only the name of a collection that was gone before the list was made cannot change any more.
            let is_gone = before.collection(log.collection).is_none();
            self.move_log(replica, log, is_gone).await?;
        }
        self.cluster.catalog.change(Command::DropCollection { collection: archive }).await.map(drop)
    }

    async fn logs_in(&self, archive: CollectionId) -> Result<Vec<EndedLog>> {
        let (view, catalog) = self.cluster.catalog.replica().read_behind().await?;
        let Some(archive) = catalog.collection(archive).cloned() else { return Ok(Vec::new()) };
        let ended = self.cluster.threads.run(async move {
            let records = view
                .scan(LogRecord::range(EventPosition::first_at(Timestamp::default())), Direction::Forward);
            ended_logs(records, |id| Some(catalog.collection(id)?.namespace.clone()))
        });
        let mut ended = self.cluster.replicas.step(CATALOG_SHARD, ended.await?.map_err(Failure::from))?;
        ended.retain(|log| log.archive.as_deref() == archive.archive_key());
        Ok(ended)
    }

    async fn move_log(self: &Arc<Self>, replica: &ShardHandle, log: EndedLog, is_gone: bool) -> Result<()> {
        let (EndedLog { collection, namespace, shard, newest, .. }, (view, _)) =
            (log, replica.read_internal().await?);
        let head = self
            .cluster
            .replicas
            .step(replica.shard(), LogHead::read(&view, LogId::Archived(shard)).map_err(Failure::from))?;
        if !head.is_copied || head.bytes == 0 {
            return Ok(());
        }
        let database = is_gone.then_some(namespace.database.as_str());
        let archive = self.copy_log(replica, view, (collection, shard), database).await?.unwrap_or_default();
        self.cluster.catalog.change(Command::LogMoved { collection, shard, newest, archive }).await.map(drop)
    }
}
