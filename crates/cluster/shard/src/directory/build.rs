//! Builds the tables of an index, at once for all shards that this node leads and that need the same [`Job`].
//!
//! Tables without a predecessor are filled in four steps:
//! 1. The directory shards get empty tables, which record registrations from now on.
//! 2. The current catalog confirms the layout, and all directory shards discard tables with other indexes.
//! 3. Each shard passes a barrier. What has registered earlier is then in its store, or must register again.
//! 4. Each shard is scanned for keys and sessions.
//!
//! Always holds: a table has one build at a time. A table that was discarded or handed over meanwhile is not changed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, CollectionId, Error, IndexId, RequestId, Result, SessionId, ShardId};
use bytes::Bytes;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::peer::{
    DirectoryCommand, DirectoryReply, Layout, Location, PeerReply, PeerRequest, Predecessor, TablePage,
    TableRequest,
};
use cluster::resolve::{ShardRef, mapped_shards};
use document::HashRange;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, try_join_all};
use parking_lot::Mutex;
use query::directory::HINTED;
use replica::bugs::Bug;
use replica::pace::{Kind, Priority, Task};
use tokio::sync::oneshot;

use super::Directory;
use super::lookup::{malformed, to_all};
use super::partition::{Partition, serving};
use super::table::{Table, positions};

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
/// How long an heir waits for a page of its predecessor. Primaries leave busy nodes, and a scan instead would burden all shards.
const PREDECESSOR_WAIT: Duration = Duration::from_secs(5);
/// An heir goes back through at most so many transfers and reshards.
const CHAIN_MAX: u32 = 4;
/// So many further entries are never a reason to build a table again.
const GARBAGE_MIN: u64 = 4_096;
/// Lookups wait for a build for this long after its start, and until it has needed this many pages beyond the first of each shard.
pub(super) const AWAITED: Duration = Duration::from_secs(10);
const AWAITED_PAGES_MAX: u64 = 32;
/// They also stop waiting when a request has failed this often. Right after a reshard, some nodes do not know its shards yet.
const AWAITED_ATTEMPTS_MAX: u32 = 4;
/// The scan of a page costs about as much as this many requests to shards.
const REQUESTS_PER_PAGE: u64 = 256;

/// Is ready when lookups should no longer wait for a build.
pub(super) type Awaited = Shared<BoxFuture<'static, ()>>;

/// What a build does. Different jobs run side by side, so that a paced one delays no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    /// Copies the table of this shard from its predecessors (`handover`).
    Inherit(ShardId),
    /// Makes new tables from all shards.
    Fill,
    /// The same for tables that answer for a part of their hashes, when there is memory again.
    Widen,
    /// Scans the targets of reshards, so that tables can forget their sources. It needs no barrier: a target has each copied key in
    /// its store, and registers any other.
    Refine,
}

impl Job {
    /// Whether its tables answer nothing until it ends.
    pub(super) fn is_awaited(self) -> bool {
        matches!(self, Job::Inherit(_) | Job::Fill)
    }
}

struct Build<'a> {
    directory: &'a Directory,
    id: RequestId,
    job: Job,
    record: Arc<CollectionRecord>,
    index: IndexId,
    /// In the order of their hashes.
    partitions: Vec<ShardRef>,
    task: Task,
    /// Dropped when it turns out to be slow.
    awaited: Mutex<Option<oneshot::Sender<()>>>,
}

impl Directory {
    /// What a shard's table needs for a layout.
    pub(super) fn needed_job(&self, shard: ShardId, table: Option<&Table>, layout: &Layout) -> Option<Job> {
        match table.filter(|table| table.layout.indexes == layout.indexes) {
            Some(Table { is_heir: true, .. }) => Some(Job::Inherit(shard)),
            None | Some(Table { built: None, .. }) => Some(Job::Fill),
            Some(Table { builder: Some(_), .. }) => None,
            Some(table) if table.layout.shards < layout.shards => Some(Job::Refine),
            Some(table) => (!table.is_whole() && self.table_memory.has_plenty()).then_some(Job::Widen),
        }
    }

    /// Begins a build in the background, unless one is running or has just ended. `None` if the collection is gone.
    pub(super) fn start_build(
        self: &Arc<Self>,
        collection: CollectionId,
        index: IndexId,
        job: Job,
    ) -> Option<Awaited> {
        let mut building = self.building.lock();
        if let Some(running) = building.get(&(collection, index, job)) {
            return Some(running.clone());
        }
        let record = Arc::clone(self.cluster.catalog.copy().collection(collection)?);
        let (awaited, ended) = oneshot::channel();
        let ended = tokio::time::timeout(AWAITED, ended).map(drop).boxed().shared();
        building.insert((collection, index, job), ended.clone());
        drop(building);
        let directory = Arc::clone(self);
        self.cluster.spawner.spawn_query(Box::pin(async move {
            let (id, namespace) = (directory.cluster.ids.next_request(), record.namespace.clone());
            let (partitions, awaited) = (Vec::new(), Mutex::new(Some(awaited)));
            let task = directory.cluster.host.scheduler().begin(Kind::KeyDirectory, None);
            let built = Build { directory: &directory, id, job, record, index, partitions, task, awaited }
                .run()
                .await;
            if let Err(error) = &built {
                tracing::info!(%namespace, ?job, %error, "a build of the key directory was interrupted");
                // Hints are scanned for only if that pays.
                if matches!(job, Job::Inherit(_)) && index != HINTED {
                    drop(directory.start_build(collection, index, Job::Fill));
                }
            }
            tokio::time::sleep(if built.is_ok() { PAUSE } else { LONG_PAUSE }).await;
            directory.building.lock().remove(&(collection, index, job));
        }));
        Some(ended)
    }
}

impl Build<'_> {
    async fn run(mut self) -> Result<()> {
        let (layout, began) = (Layout::of(&self.record), tokio::time::Instant::now());
        self.take_tables(&layout).await?;
        let Some(first) = self.partitions.first() else { return Ok(()) };
        if let Job::Inherit(_) = self.job {
            self.inherit(first, &layout).await?;
            self.complete(&BTreeSet::new()).await;
            self.directory.inherited.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        }
        let (replaced, successors) = self.replaced();
        if self.job != Job::Refine {
            self.fill(&layout).await?;
        } else if !self.directory.cluster.host.has_bug(Bug::SourceForgottenUnscanned) {
            self.scan_keys(successors).await?;
        }
        for partition in &self.partitions {
            self.with_table(partition, |table| table.layout.shards = layout.shards);
        }
        if self.job != Job::Refine || !replaced.is_empty() {
            self.complete(&replaced).await;
            self.directory.builds.fetch_add(1, Ordering::Relaxed);
            let (namespace, millis) = (&self.record.namespace, began.elapsed().as_millis());
            tracing::info!(%namespace, job = ?self.job, %millis, "the key directory has scanned an index");
        }
        Ok(())
    }

    /// Becomes the builder of the tables that need its job.
    async fn take_tables(&mut self, layout: &Layout) -> Result<()> {
        let Directory { cluster, table_memory, .. } = self.directory;
        for own in mapped_shards(&self.record) {
            let is_other = matches!(self.job, Job::Inherit(heir) if heir != own.shard);
            if is_other || !layout.indexes.contains(&self.index) || !cluster.replicas.leads(&own) {
                continue;
            }
            // A shard that is changing its leader must not hold up the others.
            let Ok((term, _)) = serving(&cluster.replicas.shard_of(&own)?).await else { continue };
            let Ok(mut partition) = self.directory.partition(&own, term) else { continue };
            if self.directory.needed_job(own.shard, partition.tables.get(&self.index), layout)
                != Some(self.job)
            {
                continue;
            }
            let kept = partition.tables.remove(&self.index).filter(|_| self.job != Job::Fill);
            let mut table =
                kept.unwrap_or_else(|| Table::new(layout.clone(), own.placement().hashes, table_memory));
            table.builder = Some(self.id);
            if self.job == Job::Widen {
                table.widen();
            }
            partition.tables.insert(self.index, table);
            self.partitions.push(own);
        }
        Ok(())
    }

    /// The locations of its tables that are not in the shard map, and the shards that may have their keys.
    fn replaced(&self) -> (BTreeSet<ShardId>, Vec<ShardRef>) {
        let (record, mut shards, mut successors) = (&self.record, BTreeSet::new(), BTreeSet::new());
        for partition in &self.partitions {
            let replaced = self.with_table(partition, |table| Vec::from_iter(table.replaced(record)));
            for location in replaced.into_iter().flatten() {
                if shards.insert(location.shard) && successors.len() < record.shard_map.shards.len() {
                    successors
                        .extend(positions(record, location).unwrap_or(0..=record.shard_map.shards.len() - 1));
                }
            }
        }
        (shards, successors.into_iter().map(|position| ShardRef::at(record, position)).collect())
    }

    async fn fill(&self, layout: &Layout) -> Result<()> {
        let cluster = &self.directory.cluster;
        cluster.catalog.now().await?;
        self.ask(&to_all(&self.record, &DirectoryCommand::Revoke(layout.clone()))).await?;
        // Each on its own: writes would starve if one shard's failures made the others repeat theirs.
        let barriers = to_all(&self.record, &DirectoryCommand::Barrier);
        try_join_all(Vec::from_iter(barriers.chunks(1).map(|barrier| self.ask(barrier)))).await?;
        self.scan_keys(mapped_shards(&self.record)).await?;
        if cluster.host.has_bug(Bug::BuildWithoutSessions) {
            return Ok(());
        }
        self.scan(mapped_shards(&self.record), &|from, _| DirectoryCommand::Sessions(from)).await
    }

    /// Copies the entries and the marks of a partition's predecessors. It is not paced: it costs less than lookups without it.
    async fn inherit(&self, heir: &ShardRef, layout: &Layout) -> Result<()> {
        self.task.set_priority(Priority::Urgent);
        let last =
            self.with_partition(heir, |partition| Vec::from_iter(partition.predecessors.values().copied()));
        let mut waiting = vec![(heir.placement().hashes, last.unwrap_or_default(), 1)];
        while let Some((wanted, predecessors, depth)) = waiting.pop() {
            let covered = HashRange::join(predecessors.iter().map(|known| known.location.hashes));
            covered.filter(|covered| covered.includes(wanted) && depth <= CHAIN_MAX).ok_or_else(lost)?;
            for predecessor in &predecessors {
                let Some(hashes) = wanted.intersection(predecessor.location.hashes) else { continue };
                let earlier = self.copy_table(heir, layout, predecessor, hashes).await?;
                waiting.extend(earlier.map(|earlier| (hashes, earlier, depth + 1)));
            }
        }
        Ok(())
    }

    /// Copies what one predecessor has for some hashes. Returns its own predecessors if they have the rest.
    async fn copy_table(
        &self,
        heir: &ShardRef,
        layout: &Layout,
        predecessor: &Predecessor,
        wanted: HashRange,
    ) -> Result<Option<Vec<Predecessor>>> {
        let mut request = TableRequest {
            shard: predecessor.location.shard,
            term: predecessor.term,
            index: self.index,
            indexes: layout.indexes.clone(),
            hashes: Some(wanted),
            sessions_after: None,
        };
        loop {
            let page = self.page_of(predecessor, &request).await.ok_or_else(lost)?;
            self.with_table(heir, |table| table.truncate(page.unknown_from.unwrap_or(u64::MAX)))
                .ok_or_else(lost)?;
            for (location, hashes) in &page.keys {
                self.add_keys(heir, *location, hashes).await;
            }
            self.add_sessions(heir, &page.sessions).await;
            request.hashes =
                page.rest.and_then(|first| wanted.intersection(HashRange { first, last: u64::MAX }));
            match page.sessions.last() {
                Some((last, _)) => request.sessions_after = Some(*last),
                // All pages agree on that, because no build completes the table of a closed partition.
                None if request.hashes.is_none() => return Ok(page.earlier),
                None => {}
            }
        }
    }

    async fn page_of(&self, predecessor: &Predecessor, request: &TableRequest) -> Option<TablePage> {
        let cluster = &self.directory.cluster;
        if predecessor.node == cluster.node {
            return self.directory.hand_over(request);
        }
        let request = PeerRequest::DirectoryTable(Box::new(request.clone()));
        match cluster.roster.ask_within(predecessor.node, request, PREDECESSOR_WAIT).await {
            Ok(PeerReply::DirectoryTable(page)) => page.map(|page| *page),
            _ => None,
        }
    }

    /// Lets its tables answer, without these locations.
    async fn complete(&self, retired: &BTreeSet<ShardId>) {
        // The replies have advanced the clock beyond the removal of each key that the build has not seen.
        let built = (self.id, self.directory.cluster.clock.tick());
        let slack = if self.directory.is_eager() { 8 } else { GARBAGE_MIN };
        for partition in &self.partitions {
            self.with_table(partition, |table| table.complete(built, retired));
            let mut next = (!retired.is_empty()).then_some((0, 0));
            while let Some(from) = next {
                next = self.task.run(|| self.with_table(partition, |table| table.purge(from))).flatten();
                self.task.pace(0).await;
                tokio::task::yield_now().await;
            }
            // Only a new table is free of garbage.
            let percent = if self.job == Job::Fill { 100 } else { 25 };
            self.with_table(partition, |table| table.postpone_review(percent, slack));
        }
    }

    /// `None` if its table was discarded or handed over.
    fn with_partition<T>(&self, own: &ShardRef, change: impl FnOnce(&mut Partition) -> T) -> Option<T> {
        let mut partitions = self.directory.partitions.lock();
        let partition = partitions.get_mut(&own.shard).filter(|partition| !partition.is_closed)?;
        (partition.tables.get(&self.index)?.builder == Some(self.id)).then(|| change(partition))
    }

    fn with_table<T>(&self, own: &ShardRef, change: impl FnOnce(&mut Table) -> T) -> Option<T> {
        self.with_partition(own, |partition| partition.tables.get_mut(&self.index).map(change))?
    }

    /// Fails if the layout has changed, or no table is left.
    fn check_wanted(&self) -> Result<()> {
        let cluster = &self.directory.cluster;
        let layout = cluster.catalog.copy().collection(self.record.id).map(|record| Layout::of(record));
        let is_wanted =
            |own: &ShardRef| cluster.replicas.leads(own) && self.with_table(own, |_| ()).is_some();
        match layout == Some(Layout::of(&self.record)) && self.partitions.iter().any(is_wanted) {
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
                    let is_brief = cluster::retry::is_stale(&error) && attempts <= AWAITED_ATTEMPTS_MAX;
                    self.awaited.lock().take_if(|_| !is_brief);
                    tokio::time::sleep(LONG_PAUSE.min(PAUSE * attempts)).await
                }
                replies => return replies,
            }
            attempts += 1;
        }
    }

    async fn scan_keys(&self, shards: Vec<ShardRef>) -> Result<()> {
        let page_from = |from, priority| {
            let recorded =
                self.partitions.iter().filter_map(|own| self.with_table(own, |table| table.recorded())?);
            let ranges = recorded.map(|range| (range.first, range.last)).collect();
            DirectoryCommand::Keys { index: self.index, ranges, from, priority: Some(priority) }
        };
        self.scan(shards, &page_from).await
    }

    /// Adds all pages of some shards. For new tables, it does not pause while lookups may be waiting, or while those without an
    /// answer have cost more than the scan.
    async fn scan(
        &self,
        shards: Vec<ShardRef>,
        page_from: &(dyn Fn(Bytes, Priority) -> DirectoryCommand + Sync),
    ) -> Result<()> {
        let requests =
            || self.directory.unanswered.load(Ordering::Relaxed) * self.record.shard_map.shards.len() as u64;
        let mut waiting = Vec::from_iter(shards.into_iter().map(|shard| (shard, Bytes::new())));
        let (requests_before, mut further_pages) = (requests(), 0);
        while !waiting.is_empty() {
            self.awaited.lock().take_if(|_| further_pages > AWAITED_PAGES_MAX);
            let is_missed = self.awaited.lock().is_some()
                || requests() - requests_before > further_pages * REQUESTS_PER_PAGE;
            let priority =
                if self.job == Job::Fill && is_missed { Priority::Urgent } else { Priority::Growth };
            self.task.set_priority(priority);
            let next = waiting.split_off(waiting.len().saturating_sub(SCANS_MAX));
            let asked =
                Vec::from_iter(next.into_iter().map(|(shard, from)| (shard, page_from(from, priority))));
            for (reply, (shard, _)) in self.ask(&asked).await?.into_iter().zip(asked) {
                let DirectoryReply::Page(mut page) = reply else { return Err(malformed()) };
                page.hashes.sort_unstable();
                for own in &self.partitions {
                    let HashRange { first, last } = own.placement().hashes;
                    let hashes = &page.hashes[page.hashes.partition_point(|hash| *hash < first)..];
                    let hashes = &hashes[..hashes.partition_point(|hash| *hash <= last)];
                    self.add_keys(own, Location::of(shard.placement()), hashes).await;
                    self.add_sessions(own, &page.sessions).await;
                }
                if !page.rest.is_empty() {
                    further_pages += 1;
                    waiting.push((shard, page.rest));
                }
            }
            self.task.pace(0).await;
        }
        Ok(())
    }

    async fn add_keys(&self, own: &ShardRef, location: Location, hashes: &[u64]) {
        for slice in hashes.chunks(SLICE_ENTRIES) {
            let add = |partition: &mut Partition| {
                partition.tables.retain(|index, table| *index != self.index || table.add(location, slice));
            };
            self.task.run(|| self.with_partition(own, add));
            self.directory.make_room();
            tokio::task::yield_now().await;
        }
    }

    async fn add_sessions(&self, own: &ShardRef, sessions: &[(SessionId, i64)]) {
        let now = self.directory.cluster.clock.monotonic();
        for slice in sessions.chunks(SLICE_ENTRIES) {
            self.with_partition(own, |partition| {
                slice
                    .iter()
                    .for_each(|(session, txn)| partition.first_ballots.note_executed(*session, *txn, now));
            });
            tokio::task::yield_now().await;
        }
    }
}

fn lost() -> Error {
    Error::new(Code::STALE_CONFIG, "the table of the previous primary is gone")
}

impl Drop for Build<'_> {
    fn drop(&mut self) {
        for own in &self.partitions {
            self.with_partition(own, |partition| match partition.tables.get_mut(&self.index) {
                Some(table) if table.built.is_some() => table.release(),
                _ => drop(partition.tables.remove(&self.index)),
            });
        }
    }
}
