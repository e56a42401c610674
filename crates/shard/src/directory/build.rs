//! Builds the missing tables of an index for all shards that this node leads, with one scan of each shard.
//!
//! 1. The directory shards get empty tables, which record registrations from now on.
//! 2. The current catalog confirms the layout, and all directory shards discard tables with another one.
//! 3. Each shard passes a barrier. What has registered earlier is then in its store, or must register again.
//! 4. Each shard is scanned for keys and sessions.
//!
//! Always holds: a table that was discarded meanwhile is not completed.

use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, CollectionId, Error, IndexId, RequestId, Result};
use bytes::Bytes;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::peer::{DirectoryCommand, DirectoryPage, DirectoryReply, Layout};
use cluster::resolve::{ShardRef, has_many_shards, mapped_shards};
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, Shared, try_join_all};
use parking_lot::Mutex;
use query::directory::HINTED;
use replica::bugs::Bug;
use replica::pace::{Kind, Priority};
use tokio::sync::oneshot;

use super::Directory;
use super::entries::Entries;
use super::lookup::{malformed, to_all};
use super::partition::{Partition, Table, serving};

/// The shards that are scanned at a time.
pub(super) const SCANS_MAX: usize = 8;
/// The entries that are added before lookups have their turn.
const SLICE_ENTRIES: usize = 512;
/// The pause after a build, and the first one before a request is repeated.
const PAUSE: Duration = Duration::from_millis(100);
/// The pause after an interrupted build, and the longest one before a request is repeated.
const LONG_PAUSE: Duration = Duration::from_secs(1);
/// A build waits about a minute for a shard.
const ATTEMPTS_MAX: u32 = 64;
/// The pause after a build for which the memory was too small.
const PAUSE_WITHOUT_MEMORY: Duration = Duration::from_secs(10 * 60);
/// So many entries beyond twice those of its build are never a reason to build a table again.
const GARBAGE_MIN: usize = 4_096;
/// Lookups wait for a build for this long after its start, and until it has needed this many pages beyond the first of each shard.
const AWAITED: Duration = Duration::from_secs(10);
const AWAITED_PAGES_MAX: usize = 32;
/// They also stop waiting when a request has failed this often.
const AWAITED_ATTEMPTS_MAX: u32 = 4;

/// Is ready when lookups should no longer wait for a build.
pub(super) type Awaited = Shared<BoxFuture<'static, ()>>;

struct Build<'a> {
    directory: &'a Directory,
    id: RequestId,
    record: Arc<CollectionRecord>,
    index: IndexId,
    /// In the order of their hashes.
    partitions: Vec<ShardRef>,
    /// Dropped when it turns out to be slow.
    awaited: Mutex<Option<oneshot::Sender<()>>>,
}

impl Directory {
    /// Begins a build in the background, unless one is running or has just ended.
    pub(super) fn start_build(self: &Arc<Self>, collection: CollectionId, index: IndexId) {
        let Some(record) = self.cluster.catalog_copy().collection(collection).cloned() else { return };
        let (awaited, ended) = oneshot::channel();
        match self.building.lock().entry((collection, index)) {
            Entry::Occupied(_) => return,
            Entry::Vacant(entry) => {
                entry.insert(tokio::time::timeout(AWAITED, ended).map(drop).boxed().shared())
            }
        };
        let directory = Arc::clone(self);
        self.cluster.spawn_query(Box::pin(async move {
            let (id, namespace) = (directory.cluster.next_request(), record.namespace.clone());
            let (partitions, awaited) = (Vec::new(), Mutex::new(Some(awaited)));
            let built = Build { directory: &directory, id, record, index, partitions, awaited }.run().await;
            let pause = match built {
                Ok(()) => PAUSE,
                Err(error) if error.code == Code::EXCEEDED_MEMORY_LIMIT => {
                    tracing::warn!(%namespace, "{}", error.message);
                    PAUSE_WITHOUT_MEMORY
                }
                Err(error) => {
                    tracing::debug!(%namespace, %error, "a build of the key directory was interrupted");
                    LONG_PAUSE
                }
            };
            tokio::time::sleep(pause).await;
            directory.building.lock().remove(&(collection, index));
        }));
    }

    /// Waits for the tables of an index, if their build is short. With many shards, operations that ask all of them would take the CPU from it.
    pub(super) async fn await_build(
        self: &Arc<Self>,
        cx: &OperationContext,
        record: &CollectionRecord,
        index: IndexId,
    ) {
        if has_many_shards(record) && index != HINTED {
            self.start_build(record.id, index);
            let awaited = self.building.lock().get(&(record.id, index)).cloned();
            let _ = tokio::time::timeout(
                cx.at_most(AWAITED, self.cluster.clock.monotonic()),
                OptionFuture::from(awaited),
            )
            .await;
        }
    }
}

impl Build<'_> {
    async fn run(mut self) -> Result<()> {
        let (cluster, layout, index) = (&self.directory.cluster, Layout::of(&self.record), self.index);
        if !cluster.has_bug(Bug::TableOfEarlierTerm) {
            self.directory.forget_former_partitions();
        }
        self.open_tables(&layout).await?;
        if self.partitions.is_empty() {
            return Ok(());
        }
        cluster.catalog_now().await?;
        self.ask(&to_all(&self.record, &DirectoryCommand::Revoke(layout))).await?;
        // Each on its own: writes would starve if one shard's failures made the others repeat theirs.
        let barriers = to_all(&self.record, &DirectoryCommand::Barrier);
        try_join_all(Vec::from_iter(barriers.chunks(1).map(|barrier| self.ask(barrier)))).await?;
        let hashes = self.partitions.iter().map(|partition| partition.placement().hashes);
        let ranges = Vec::from_iter(hashes.map(|range| (range.first, range.last)));
        self.scan(&|from| DirectoryCommand::Keys { index, ranges: ranges.clone(), from }).await?;
        if !cluster.has_bug(Bug::BuildWithoutSessions) {
            self.scan(&DirectoryCommand::Sessions).await?;
        }
        // The replies have advanced the clock beyond the removal of each key that the scan has not seen.
        let (since, garbage) =
            (cluster.clock.tick(), if self.directory.is_eager() { 8 } else { GARBAGE_MIN });
        for partition in &self.partitions {
            self.with_table(partition, |table| {
                (table.since, table.review_at) = (Some(since), 2 * table.entries.count() + garbage)
            });
        }
        self.directory.builds.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn open_tables(&mut self, layout: &Layout) -> Result<()> {
        let Directory { cluster, table_memory, .. } = self.directory;
        for shard_ref in mapped_shards(&self.record) {
            if !layout.indexes.contains(&self.index) || !cluster.leads(&shard_ref) {
                continue;
            }
            let (term, _) = serving(&cluster.shard_of(&shard_ref)?).await?;
            let mut partition = self.directory.partition(shard_ref.shard, term)?;
            if partition.tables.get(&self.index).is_none_or(|table| table.layout != *layout) {
                let (layout, entries) = (layout.clone(), Entries::new(table_memory.share()));
                partition.tables.insert(
                    self.index,
                    Table { build: self.id, layout, entries, since: None, review_at: usize::MAX },
                );
                self.partitions.push(shard_ref);
            }
        }
        Ok(())
    }

    fn with_partition<T>(&self, partition: &ShardRef, change: impl FnOnce(&mut Partition) -> T) -> Option<T> {
        self.directory.partitions.lock().get_mut(&partition.shard).map(change)
    }

    /// `None` if the table was discarded.
    fn with_table<T>(&self, partition: &ShardRef, change: impl FnOnce(&mut Table) -> T) -> Option<T> {
        self.with_partition(partition, |partition| {
            partition.tables.get_mut(&self.index).filter(|table| table.build == self.id).map(change)
        })?
    }

    /// Fails if the layout has changed, or no table is left.
    fn check_wanted(&self) -> Result<()> {
        let cluster = &self.directory.cluster;
        let layout = cluster.catalog_copy().collection(self.record.id).map(|record| Layout::of(record));
        let is_wanted = |partition: &ShardRef| {
            cluster.leads(partition)
                && self.with_table(partition, |table| Some(&table.layout) == layout.as_ref()) == Some(true)
        };
        match self.partitions.iter().any(is_wanted) {
            true => Ok(()),
            false => Err(Error::new(Code::STALE_CONFIG, "the collection or its primaries have changed")),
        }
    }

    async fn ask(&self, commands: &[(ShardRef, DirectoryCommand)]) -> Result<Vec<DirectoryReply>> {
        let mut attempts = 1;
        loop {
            self.check_wanted()?;
            match self.directory.ask(&OperationContext::default(), commands).await {
                Err(error) if attempts < ATTEMPTS_MAX => {
                    // Right after a reshard, some nodes do not know its shards yet.
                    self.awaited
                        .lock()
                        .take_if(|_| error.code != Code::STALE_CONFIG || attempts > AWAITED_ATTEMPTS_MAX);
                    tokio::time::sleep(LONG_PAUSE.min(PAUSE * attempts)).await
                }
                replies => return replies,
            }
            attempts += 1;
        }
    }

    /// Adds all pages of all shards. The scan does not pause while lookups may be waiting for it.
    async fn scan(&self, page_from: &(dyn Fn(Bytes) -> DirectoryCommand + Sync)) -> Result<()> {
        let mut waiting = to_all(&self.record, &page_from(Bytes::new()));
        let task = self.directory.cluster.host.scheduler().begin(Kind::KeyDirectory, None);
        let mut further_pages = 0;
        while !waiting.is_empty() {
            if further_pages > AWAITED_PAGES_MAX {
                self.awaited.lock().take();
            }
            let others = waiting.len().saturating_sub(SCANS_MAX);
            let asked = waiting.split_off(others);
            for (reply, (shard_ref, _)) in task.wait_for(self.ask(&asked)).await?.into_iter().zip(asked) {
                let DirectoryReply::Page(mut page) = reply else { return Err(malformed()) };
                self.add(shard_ref.position().ok_or_else(malformed)?, &mut page).await?;
                if !page.rest.is_empty() {
                    further_pages += 1;
                    waiting.push((shard_ref, page_from(page.rest)));
                }
            }
            if waiting.len() > others {
                task.set_priority(if self.awaited.lock().is_some() {
                    Priority::Urgent
                } else {
                    Priority::Growth
                });
                task.pace(0).await;
            }
        }
        Ok(())
    }

    async fn add(&self, shard: u16, page: &mut DirectoryPage) -> Result<()> {
        page.hashes.sort_unstable();
        for partition in &self.partitions {
            let (range, now) = (partition.placement().hashes, self.directory.cluster.clock.monotonic());
            let hashes = &page.hashes[page.hashes.partition_point(|hash| *hash < range.first)..];
            for slice in hashes[..hashes.partition_point(|hash| *hash <= range.last)].chunks(SLICE_ENTRIES) {
                if self
                    .with_table(partition, |table| slice.iter().all(|hash| table.entries.add(*hash, shard)))
                    == Some(false)
                {
                    let message = "The key directory has no memory for an index, so operations by its keys ask all shards. \
                                   Add nodes, or start this one with a larger --request-memory";
                    return Err(Error::new(Code::EXCEEDED_MEMORY_LIMIT, message));
                }
                tokio::task::yield_now().await;
            }
            for slice in page.sessions.chunks(SLICE_ENTRIES) {
                self.with_partition(partition, |partition| {
                    slice
                        .iter()
                        .for_each(|(session, txn)| partition.first_ballots.note_executed(*session, *txn, now))
                });
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }
}

impl Drop for Build<'_> {
    fn drop(&mut self) {
        for partition in &self.partitions {
            self.directory.retain(partition.shard, |table| table.build != self.id || table.since.is_some());
        }
    }
}
