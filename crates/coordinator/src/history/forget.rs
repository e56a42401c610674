//! Removes the history of a collection for good.
//!
//! Always holds: on return, no log has an event of it from before the command, and no dropped collection with its name is kept.

use std::sync::Arc;

use access::{Authority, actions};
use base::{Code, CollectionId, Error, Namespace, Result, Timestamp};
use bson::{Document, doc};
use catalog::{Catalog, CollectionRecord, Command};
use cluster::OperationContext;
use cluster::command::Scope;
use cluster::peer::Operation;
use cluster::resolve::{ShardRef, sole_shard};
use cluster::retry::{Retries, unavailable};
use query::change_log::{HistoryRead, Selection, TrimLimits};

use super::History;
use super::sight::Sight;

impl History {
    pub(super) async fn forget(
        &self,
        cx: &OperationContext,
        name: &Namespace,
        authority: Option<Arc<Authority>>,
    ) -> Result<Document> {
        let scope = Scope::Collection(name.clone());
        Sight::new(&scope, authority)?.check_undo(name, const { actions("remove") })?;
        let limits = TrimLimits::new(self.changes.present(cx, &scope).await?, u64::MAX);
        let mut released = 0;
        // It may be dropped meanwhile.
        loop {
            self.with_retries(cx, name, || self.trim_own_logs(cx, name, limits)).await?;
            for record in named(self.cluster.catalog_now().await?.as_ref(), name) {
                if let Some(kept) = &record.kept_drop {
                    self.cluster
                        .change_catalog(Command::ReleaseCollection {
                            collection: record.id,
                            dropped: kept.time,
                        })
                        .await?;
                    released += 1;
                }
            }
            let is_settled = |catalog: &Catalog| {
                let is_archived = |record: &CollectionRecord| {
                    record.logging_shards().all(|shard| catalog.kept(shard).is_some())
                };
                named(catalog, name)
                    .all(|record| is_archived(record) || record.kept_drop.is_some())
                    .then(|| lasting_archives(catalog, name))?
            };
            let archives = self.cluster.await_catalog(cx, is_settled).await?;
            self.with_retries(cx, name, || self.trim_archives(cx, name, limits)).await?;
            let catalog = self.cluster.catalog_now().await?;
            if named(&catalog, name).all(|record| record.kept_drop.is_none())
                && lasting_archives(&catalog, name) == Some(archives)
            {
                self.check_forgotten(cx, name, limits.until).await?;
                return Ok(doc! { "droppedCollections": released });
            }
        }
    }

    /// Fails if events under the name are left, which are those of a collection that was renamed since.
    async fn check_forgotten(&self, cx: &OperationContext, name: &Namespace, until: Timestamp) -> Result<()> {
        let (own, all) = (name.clone(), HistoryRead::Outlines(Selection { until, ..Selection::default() }));
        let mut reader = self
            .changes
            .read_past((Timestamp::default(), until), all, move |watched| watched.namespace == own);
        while let Some(events) = reader.next(cx).await? {
            if !events.is_empty() {
                let message = format!(
                    "A collection that had the name {name} was renamed. Remove its history under its last name"
                );
                return Err(Error::new(Code::ILLEGAL_OPERATION, message));
            }
        }
        Ok(())
    }

    async fn with_retries<F: Future<Output = Result<()>> + Send>(
        &self,
        cx: &OperationContext,
        name: &Namespace,
        attempt: impl FnMut() -> F + Send,
    ) -> Result<()> {
        self.cluster.retry(cx, Retries::of_write(), attempt).await.map_err(|error| unavailable(name, error))
    }

    async fn trim_own_logs(&self, cx: &OperationContext, name: &Namespace, limits: TrimLimits) -> Result<()> {
        let (catalog, mut shards) = (self.cluster.catalog_now().await?, Vec::new());
        for record in named(&catalog, name) {
            let logging = record.all_shards().filter(|placement| record.must_archive(placement.shard));
            shards.extend(logging.map(|placement| ShardRef::of_placement(record, placement)));
        }
        self.client.ask_all(cx, shards, &Operation::TrimLogs(limits)).await.map(drop)
    }

    async fn trim_archives(&self, cx: &OperationContext, name: &Namespace, limits: TrimLimits) -> Result<()> {
        let catalog = self.cluster.catalog_now().await?;
        for (shard, area) in self.changes.ended_shards(name).await? {
            if let Some(archive) = catalog.archive(area.as_deref()).and_then(sole_shard) {
                let trim = Operation::TrimLogs(TrimLimits { only: Some(shard), ..limits });
                self.client.attempt(cx, &archive, trim).await?;
            }
        }
        Ok(())
    }
}

/// The archives that may have events under a name. `None` while one is being replaced, because its copy would bring trimmed events back.
fn lasting_archives(catalog: &Catalog, name: &Namespace) -> Option<Vec<CollectionId>> {
    catalog
        .archives_of(&name.database)
        .map(|archive| (!catalog.is_outdated_archive(archive)).then_some(archive.id))
        .collect()
}

/// The collection that has a name, and those that were dropped with it.
fn named<'c>(catalog: &'c Catalog, name: &'c Namespace) -> impl Iterator<Item = &'c Arc<CollectionRecord>> {
    catalog.collections().filter(move |record| record.namespace == *name)
}
