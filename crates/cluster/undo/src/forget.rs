//! Removes the history of a collection for good.
//!
//! Always holds: on return, no log has an event of it from before the command, and no dropped collection with its name is kept. Every node
//! that answers refuses older snapshots and cursors of it (`catalog::Forgotten`), and each node will erase its files (`server::erasure`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use access::{Authority, actions};
use base::versions::Feature;
use base::{Code, CollectionId, Error, Namespace, Result, Timestamp};
use bson::{Document, doc};
use catalog::{Catalog, CollectionRecord, CollectionState, Command, Forgotten};
use cluster::OperationContext;
use cluster::command::Scope;
use cluster::peer::{ClientRequest, Operation, PeerRequest};
use cluster::resolve::{ShardRef, sole_shard};
use cluster::retry::{Retries, unavailable};
use futures::future::join_all;
use query::change_log::{HistoryRead, Selection, TrimLimits};
use shard::client::ShardCall;

use crate::collections::{Journal, side_name};
use crate::history::History;
use crate::sight::Sight;
use crate::tally::may_be_wide;

/// How long the newest event stays, so that the streams and backups of whole databases, which are a moment behind, can pass it.
const GRACE: Duration = Duration::from_secs(2);
/// How long another node may take to learn of the removal.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// Of the collections that have had the name, only so many of the newest are remembered.
const REMEMBERED_MAX: usize = 8;

/// The collections whose history is removed: the one that has a name, and those that were dropped with it.
#[derive(Clone, Copy)]
struct Target<'n> {
    name: &'n Namespace,
    spared: Option<CollectionId>,
}

impl Target<'_> {
    fn records(self, catalog: &Catalog) -> impl Iterator<Item = &Arc<CollectionRecord>> {
        catalog.collections().filter(move |record| self.has(record.id, &record.namespace))
    }

    /// Whether a collection has the name, or has lost it only for a merge.
    fn has(self, id: CollectionId, own: &Namespace) -> bool {
        Some(id) != self.spared && (own == self.name || *own == side_name(self.name, id))
    }
}

impl History {
    pub(crate) async fn forget(
        &self,
        cx: &OperationContext,
        name: &Namespace,
        only_dropped: bool,
        authority: Option<Arc<Authority>>,
    ) -> Result<Document> {
        let scope = Scope::Collection(name.clone());
        let sight = self.sight(cx, &scope, authority).await?;
        sight.check_undo(name, const { actions("remove") })?;
        let limits = TrimLimits::new(self.changes.present(cx, &scope).await?, u64::MAX);
        let spared =
            self.cluster.catalog.now().await?.find(name).filter(|_| only_dropped).map(|record| record.id);
        let target = Target { name, spared };
        let is_former = |record: &Arc<CollectionRecord>| {
            record.kept_drop.as_ref().is_some_and(|kept| sight.is_former(name, kept.time))
        };
        if target.records(self.cluster.catalog.now().await?.as_ref()).any(is_former) {
            let message = format!(
                "not authorized on {name}: the history has a collection of the database's former owner under this name. A user who may \
                 read all databases can remove it"
            );
            return Err(Error::new(Code::UNAUTHORIZED, message));
        }
        let ids = self.remember(cx, target, limits.until).await?;
        let mut not_reached = self.inform_nodes(&[]).await;
        let (mut released, keeps_replies) = (0, !self.cluster.catalog.copy().has(Feature::Erasure));
        // It may be dropped meanwhile.
        loop {
            self.with_retries(cx, name, || self.trim_own_logs(cx, target, limits)).await?;
            for record in target.records(self.cluster.catalog.now().await?.as_ref()) {
                if let Some(kept) = &record.kept_drop {
                    self.cluster
                        .catalog
                        .change(Command::ReleaseCollection { collection: record.id, dropped: kept.time })
                        .await?;
                    released += 1;
                }
            }
            let is_settled = |catalog: &Catalog| {
                let is_archived = |record: &CollectionRecord| {
                    record.logging_shards().all(|shard| catalog.kept(shard).is_some())
                };
                target
                    .records(catalog)
                    .all(|record| is_archived(record) || record.kept_drop.is_some())
                    .then(|| lasting_archives(catalog, name))?
            };
            let archives = self.cluster.catalog.wait_for(cx, is_settled).await?;
            self.with_retries(cx, name, || self.trim_archives(cx, target, limits)).await?;
            let catalog = self.cluster.catalog.now().await?;
            if target.records(&catalog).all(|record| record.kept_drop.is_none())
                && lasting_archives(&catalog, name) == Some(archives)
            {
                self.check_forgotten(cx, target, limits.until).await?;
                // A misspelt name must not pass for an erasure.
                if ids.is_empty() {
                    let kind = if only_dropped { "dropped collection" } else { "collection" };
                    let message =
                        format!("Nothing was removed: the history has no {kind} with the name {name}");
                    return Err(Error::new(Code::NAMESPACE_NOT_FOUND, message));
                }
                self.request_erasure(&ids).await?;
                // The profiler has recorded the values of commands.
                self.cluster
                    .clients
                    .execute(None, ClientRequest::ForgetProfile(name.database.clone()))
                    .await?;
                not_reached.extend(self.inform_nodes(&not_reached).await);
                let former = self.names_of_predecessors(&sight, name, &ids).await?;
                let mut reply =
                    doc! { "droppedCollections": released, "notReached": not_reached, "formerNames": former };
                reply.extend(keeps_replies.then(|| ("keepsReplies".to_owned(), true.into())));
                return Ok(reply);
            }
        }
    }

    /// The other names that these collections have had, if the history still has a collection that was dropped under such a name before.
    /// That may be the original from which `$out` has made one of them.
    async fn names_of_predecessors(
        &self,
        sight: &Sight,
        name: &Namespace,
        ids: &[CollectionId],
    ) -> Result<Vec<String>> {
        let journal = Journal::read(&self.changes, sight, Timestamp::default()).await?;
        let (catalog, mut former) = (self.cluster.catalog.now().await?, journal.former_names(ids));
        former.retain(|own, renamed| {
            let is_predecessor =
                |(id, other, time)| other == *own && time <= *renamed && catalog.forgotten().of(id).is_none();
            *own != name && sight.may_see(own) && journal.drops().any(is_predecessor)
        });
        Ok(former.into_keys().map(Namespace::full_name).collect())
    }

    /// Stores in the catalog when statements have written the events that are about to be removed. Returns their collections.
    async fn remember(
        &self,
        cx: &OperationContext,
        target: Target<'_>,
        until: Timestamp,
    ) -> Result<Vec<CollectionId>> {
        let (catalog, ended) = (self.cluster.catalog.now().await?, self.changes.ended_logs().await?);
        let dropped =
            ended.iter().filter(|log| target.has(log.collection, &log.namespace)).map(|log| log.collection);
        let mut ids = Vec::from_iter(target.records(&catalog).map(|record| record.id).chain(dropped));
        let current = catalog.find(target.name).map(|record| record.id);
        ids.sort_unstable_by_key(|id| std::cmp::Reverse((Some(*id) == current, *id)));
        ids.dedup();
        ids.truncate(REMEMBERED_MAX);
        let mut all =
            BTreeMap::from_iter(ids.iter().map(|id| (*id, catalog.forgotten().of(*id).unwrap_or_default())));
        let read =
            HistoryRead::Outlines(Selection { until: Timestamp::from_u64(u64::MAX), ..Selection::default() });
        let mut reader =
            self.changes.read_past((Timestamp::default(), until), read, move |own| ids.contains(&own.id));
        let mut newest = Timestamp::default();
        while let Some(events) = reader.next(cx).await? {
            for past in events {
                let Some(known) = all.get_mut(&past.collection.id) else { continue };
                let time = past.logged.statement_time();
                newest = past.logged.position.time;
                known.written.add(time, time);
                if may_be_wide(&past.logged) {
                    known.shared.add(time.min(newest), time.max(newest));
                }
            }
        }
        let age_ms = u64::try_from(self.cluster.clock.now().millis() - newest.millis()).unwrap_or(0);
        tokio::time::sleep(GRACE.saturating_sub(Duration::from_millis(age_ms))).await;
        let (losses, ids) = (reader.into_losses(), Vec::from_iter(all.keys().copied()));
        for (id, mut known) in all {
            // Nothing is known of the events that were lost in another way.
            if let Some((_, lost)) = losses.collections.get(&id).filter(|(_, lost)| *lost > known.until) {
                known.written.add(known.until, *lost);
                known.shared.add(known.until, *lost);
            }
            let catalog = self.cluster.catalog.now().await?;
            // A concurrent command may have gone further.
            if !catalog.forgotten().covers(id, until) {
                self.cluster
                    .catalog
                    .change_settings(catalog.forgotten().remember(id, &Forgotten { until, ..known })?)
                    .await?;
            }
        }
        Ok(ids)
    }

    /// Records that the logs have removed the events of these collections. A node that is down finds that when it returns.
    async fn request_erasure(&self, ids: &[CollectionId]) -> Result<()> {
        for id in ids {
            let catalog = self.cluster.catalog.now().await?;
            let Some(known) = catalog.forgotten().of(*id) else { continue };
            let known = Forgotten { trimmed: Some(self.cluster.clock.tick()), ..known };
            self.cluster.catalog.change_settings(catalog.forgotten().remember(*id, &known)?).await?;
        }
        Ok(())
    }

    /// Waits until the other nodes have the current catalog, except the `silent` ones. Returns the names of those that have not confirmed it.
    async fn inform_nodes(&self, silent: &[String]) -> Vec<String> {
        let catalog = &self.cluster.catalog.copy();
        let inform = |node| async move {
            let has_confirmed =
                self.cluster.roster.ask_within(node, PeerRequest::RefreshCatalog, NODE_TIMEOUT).await.is_ok();
            (!has_confirmed).then(|| catalog.name_of(node))
        };
        let others = catalog.nodes().filter(|node| {
            node.is_member() && node.id != self.cluster.node && !silent.contains(&node.facts.name)
        });
        let asked = Vec::from_iter(others.map(|node| inform(node.id)));
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Fails if events under the name are left, which are those of a collection that was renamed since.
    async fn check_forgotten(
        &self,
        cx: &OperationContext,
        target: Target<'_>,
        until: Timestamp,
    ) -> Result<()> {
        let Target { name, spared } = target;
        let (own, all) = (name.clone(), HistoryRead::Outlines(Selection { until, ..Selection::default() }));
        let mut reader = self.changes.read_past((Timestamp::default(), until), all, move |watched| {
            watched.namespace == own && Some(watched.id) != spared
        });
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
        Retries::of_write()
            .run(&self.cluster.catalog, cx, attempt)
            .await
            .map_err(|error| unavailable(name, error))
    }

    async fn trim_own_logs(
        &self,
        cx: &OperationContext,
        target: Target<'_>,
        limits: TrimLimits,
    ) -> Result<()> {
        let (catalog, mut shards) = (self.cluster.catalog.now().await?, Vec::new());
        for record in target.records(&catalog) {
            // A shard without a log has retry records too.
            let serving =
                if record.state == CollectionState::Active { record.shard_map.shards.len() } else { 0 };
            let all = record.all_shards().enumerate();
            let logging =
                all.filter(|(at, own)| *at < serving || record.must_archive(own.shard)).map(|(_, own)| own);
            shards.extend(logging.map(|placement| ShardRef::of_placement(record, placement)));
        }
        // An older node would answer a retry with "not executed", and its client would send the write again.
        let limits = TrimLimits { forgets_replies: catalog.has(Feature::Erasure).then_some(true), ..limits };
        let trim = |shard| ShardCall::new(shard, Operation::TrimLogs(limits));
        self.dispatcher.call_all(cx, shards.into_iter().map(trim).collect()).await.map(drop)
    }

    async fn trim_archives(
        &self,
        cx: &OperationContext,
        target: Target<'_>,
        limits: TrimLimits,
    ) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
        for log in self.changes.ended_logs().await? {
            if target.has(log.collection, &log.namespace)
                && let Some(archive) = catalog.archive(log.archive.as_deref()).and_then(sole_shard)
            {
                let trim = Operation::TrimLogs(TrimLimits { only: Some(log.shard), ..limits });
                self.dispatcher.call_shard(cx, &archive, trim).await?;
            }
        }
        Ok(())
    }
}

/// The archives that may have events under a name. `None` while one is being replaced, because its copy would bring trimmed events back.
fn lasting_archives(catalog: &Catalog, name: &Namespace) -> Option<Vec<CollectionId>> {
    catalog
        .confinement()
        .archives_of(&name.database)
        .map(|archive| (!catalog.confinement().is_outdated_archive(archive)).then_some(archive.id))
        .collect()
}
